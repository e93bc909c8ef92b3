//! What add-ons expect of nodes with the built-in network.

use std::fs;
use std::net::UdpSocket;

use anyhow::{Context as _, ensure};
use serde_json::{Value, json};

use super::{LOOKUP, STANDARD_PLUGINS, are_installed, sleeping_process, start_pod};
use crate::hosts::together::{hosts, step};
use crate::hosts::{Host, explained, start, traffic};
use crate::kubectl::{Kubectl, eventually};

const CNI: &str = "/var/lib/coracle/agent/cni";
const BUSYBOX: &str = "--image=coracle.invalid/busybox:test";

pub fn add_ons_fit() -> anyhow::Result<()> {
    if !are_installed() {
        return Ok(());
    }

    explained(hosts(3, 1)?, |hosts| {
        let network = hosts[1].proc_dir();
        let taken = traffic::from(&network, || Ok(std::net::TcpListener::bind("127.0.0.1:6444")?))?;
        start(hosts, 3, "")?;
        drop(taken);

        let k = &hosts[0].kubectl()?;
        ensure!(
            k.run("-n kube-system get daemonsets,networkpolicies,pods -o name")?.is_empty(),
            "it has built-in pods"
        );
        step("bandwidth is limited", || limited_pod(k, &hosts[3], "vethq"))?;
        step("copied plugins work", || copied_plugins(k, &mut hosts[3]))?;
        step("the user's DNS server gets the queries", || own_dns(k, hosts))?;

        step("the local port leads to a live server", || {
            let kubeconfig = hosts[0].kubeconfig();
            let line = format!(
                "kubectl --kubeconfig {} -s https://127.0.0.1:6444 --request-timeout=5s get nodes",
                kubeconfig.display()
            );
            for server in &hosts[..3] {
                eventually(|| server.run(&line))?;
                server.signal("STOP")?;
                eventually(|| hosts[3].run(&line))?;
                server.signal("CONT")?;
            }
            Ok(())
        })
    })
}

/// `device` begins the name of the interface that delays outgoing packets.
fn limited_pod(k: &Kubectl, host: &Host, device: &str) -> anyhow::Result<()> {
    let limits = "--annotations=kubernetes.io/ingress-bandwidth=10M --annotations=kubernetes.io/egress-bandwidth=20M";
    start_pod(k, "client", host, &format!("{BUSYBOX} {limits} -- sleep 3600"))?;
    k.until_ok(LOOKUP)?;
    let queues = host.run("tc qdisc")?;
    ensure!(queues.contains("rate 10Mbit"), "{queues}");
    ensure!(queues.lines().any(|line| line.contains(device) && line.contains("rate 20Mbit")), "{queues}");
    ensure!(k.run("get events --field-selector reason=BandwidthNotLimited -o name")?.is_empty(), "a false warning");

    k.run("delete pod client")?;
    eventually(|| {
        ensure!(!host.run("tc qdisc")?.contains("tbf"), "a queue stays");
        Ok(())
    })
}

fn copied_plugins(k: &Kubectl, host: &mut Host) -> anyhow::Result<()> {
    host.terminate()?;
    ensure!(!host.path(&format!("{CNI}/bin/loopback")).is_symlink(), "cp would overwrite the program");
    host.run(&format!("cp -r {STANDARD_PLUGINS}/. {CNI}/bin"))?;

    let file = host.path(&format!("{CNI}/net.d/10-coracle.conflist"));
    let mut list: Value = serde_json::from_slice(&fs::read(&file)?)?;
    list["plugins"] = json!([list["plugins"][0], {"type": "bandwidth", "capabilities": {"bandwidth": true}}]);
    fs::write(file, list.to_string())?;

    host.relaunch()?;
    limited_pod(k, host, "bwp")?;
    host.run(&format!("cmp {STANDARD_PLUGINS}/loopback {CNI}/bin/loopback")).map(drop)
}

fn own_dns(k: &Kubectl, hosts: &[Host]) -> anyhow::Result<()> {
    start_pod(k, "client", &hosts[3], &format!("{BUSYBOX} -- sleep 3600"))?;
    let service = json!({"spec": {"selector": {"run": "dns"}}});
    k.run(&format!("-n kube-system patch service kube-dns -p '{service}'"))?;
    k.until_ok(LOOKUP)?;

    k.run(&format!("-n kube-system run dns {BUSYBOX} -- sleep 7353"))?;
    let pid = eventually(|| hosts.iter().find_map(|host| sleeping_process(host).ok()).context("the pod does not run"))?;
    let socket = traffic::from(format!("/proc/{pid}").as_ref(), || Ok(UdpSocket::bind("0.0.0.0:53")?))?;
    std::thread::spawn(move || answer_all(&socket));

    k.until("exec client -- nslookup -type=a a.home.example.", |text| text.contains("192.0.2.5"))?;
    eventually(|| hosts[3].run("busybox nslookup -type=a a.home.example. 10.43.0.10"))?;
    k.until_ok(&format!("{LOOKUP} 10.43.0.10:10053"))?;

    k.run("-n kube-system delete pod dns --now")?;
    k.until_ok(LOOKUP).map(drop)
}

/// Gives every name the address 192.0.2.5.
fn answer_all(socket: &UdpSocket) -> std::io::Result<()> {
    const FLAGS_AND_COUNTS: &[u8] = &[0x81, 0x80, 0, 1, 0, 1, 0, 0, 0, 0];
    const RECORD: &[u8] = &[0xc0, 12, 0, 1, 0, 1, 0, 0, 0, 1, 0, 4, 192, 0, 2, 5];
    let mut query = [0; 512];
    loop {
        let (size, client) = socket.recv_from(&mut query)?;
        socket.send_to(&[&query[..2], FLAGS_AND_COUNTS, &query[12..size], RECORD].concat(), client)?;
    }
}
