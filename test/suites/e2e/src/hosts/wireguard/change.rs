//! A running dual-stack cluster changes its backend and its MTU.

use std::sync::atomic::{AtomicBool, Ordering};

use anyhow::{anyhow, ensure};

use super::tools::{WIREGUARD, fetch, shows_clear_text, start_device, start_pod, until_fault};
use crate::families::{Families, at};
use crate::hosts::joining::refused;
use crate::hosts::together::{hosts_with, step, together};
use crate::hosts::{GATEWAY, Host, explained, start};
use crate::kubectl::{Kubectl, eventually};

const CONTAINERS: &str = "get pods -o jsonpath={..containerID}";

pub fn under_traffic() -> anyhow::Result<()> {
    explained(hosts_with(3, 1, Families::Dual)?, |hosts| {
        for host in &*hosts {
            start_device(host)?;
        }
        start(hosts, 3, &format!(" {}", Families::Dual.flags().join(" ")))?;
        let k = &hosts[0].kubectl()?;
        let pods = &[start_pod(k, &hosts[0])?, start_pod(k, &hosts[3])?];
        let containers = k.run(CONTAINERS)?;
        step("VXLAN admits only members", || admits_only_members(&hosts[0], &hosts[3], &pods[0][0]))?;
        step("a node that cannot follow is named", || refusals(k, hosts))?;

        for (setting, mtu, is_clear) in [
            (WIREGUARD, "1420", false),
            ("flannel-backend=vxlan", "1430", true),
            ("pod-mtu=1300", "1300", true),
            ("flannel-backend=host-gw pod-mtu=9000", "1500", true),
            (WIREGUARD, "1420", false),
        ] {
            step(setting, || {
                with_requests(&hosts[0], pods, || hosts[0].coracle(&format!("settings set {setting}")))?;
                k.until("exec agent-1 -- cat /sys/class/net/eth0/mtu", |text| text.trim() == mtu)?;
                for pod in &pods[0] {
                    ensure!(shows_clear_text(&hosts[3], pod)? == is_clear, "clear text to {pod}: {}", !is_clear);
                }
                Ok(())
            })?;
        }
        ensure!(k.run(CONTAINERS)? == containers, "a pod has restarted");
        ensure!(hosts[3].run("ip link show type vxlan")?.is_empty(), "VXLAN is still open");

        step("nothing falls back to clear text", || stays_sealed(k, &hosts[3], &pods[0]))?;
        step("an agent boots without servers", || {
            for server in &mut hosts[..3] {
                server.kill()?;
            }
            hosts[3].reboot()?;
            start_device(&hosts[3])?;
            hosts[3].relaunch()?;
            eventually(|| fetch(&hosts[3], &pods[0][0]))
        })
    })
}

pub fn reaches_everything() -> anyhow::Result<()> {
    let hosts = hosts_with(1, 1, Families::Dual)?;
    for host in &hosts {
        start_device(host)?;
    }
    together(hosts, 1, &format!(" --{WIREGUARD} {}", Families::Dual.flags().join(" ")))
}

/// The Nodes in the snapshot have orders for VXLAN.
pub fn not_by_a_restore() -> anyhow::Result<()> {
    explained(hosts_with(1, 1, Families::V4)?, |hosts| {
        hosts.iter().try_for_each(start_device)?;
        start(hosts, 1, "")?;
        let k = hosts[0].kubectl()?;
        let pod = &start_pod(&k, &hosts[0])?[0];
        hosts[0].coracle("settings set pod-mtu=1300")?;
        ensure!(shows_clear_text(&hosts[1], pod)?, "the capture misses the clear text of VXLAN");
        let saved = hosts[0].coracle("snapshot save")?;
        hosts[0].coracle(&format!("settings set {WIREGUARD}"))?;

        hosts[0].terminate()?;
        hosts[0].coracle(&format!("snapshot restore {}", saved.split_whitespace().next().unwrap_or_default()))?;
        hosts[0].relaunch()?;
        let backends = r"get nodes -o 'jsonpath={..annotations.flannel\.alpha\.coreos\.com/backend-type}'";
        k.until(backends, |text| text.matches("wireguard").count() == 2)?;
        ensure!(!shows_clear_text(&hosts[1], pod)?, "the cable shows a pod's bytes");

        for host in &*hosts {
            let changes = std::fs::read_to_string(host.log_path())?.matches("changing the backend").count();
            ensure!(changes == 1, "{} has changed its backend {changes} times", host.name);
        }
        Ok(())
    })
}

/// An absent node keeps no clear text open, and follows when it returns.
pub fn without_a_node() -> anyhow::Result<()> {
    explained(hosts_with(1, 1, Families::V6)?, |hosts| {
        for host in &*hosts {
            start_device(host)?;
        }
        start(hosts, 1, &format!(" {}", Families::V6.flags().join(" ")))?;
        let k = hosts[0].kubectl()?;
        let pod = &start_pod(&k, &hosts[0])?[0];
        eventually(|| fetch(&hosts[1], pod))?;

        let stranger = Host::start_with("stranger", 20, Families::V6)?;
        stranger.run(&format!("ip route add {pod} via {}", hosts[0].address))?;

        hosts[1].kill()?;
        let said = hosts[0].coracle(&format!("settings set {WIREGUARD}"))?;
        ensure!(said.contains("Node agent-1 is not Ready"), "the command says: {said}");
        ensure!(fetch(&hosts[1], pod).is_err(), "VXLAN still works");
        ensure!(fetch(&stranger, pod).is_err(), "a neighbour reaches the pod in clear text");

        hosts[1].relaunch()?;
        eventually(|| fetch(&hosts[1], pod))?;
        ensure!(!shows_clear_text(&hosts[1], pod)?, "the node has returned with clear text");

        // A node's own address works as a source and as a destination.
        let own = &hosts[1].address;
        hosts[1].run(&format!("curl -gsSf -m 10 --interface {own} http://{}/hostname", at(pod, 8080)))?;
        k.until_ok(&format!("exec server-1 -- /web get http://{}/healthz", at(own, 10256))).map(drop)
    })
}

/// The pod of `host` asks the other one in both families while `work` runs, and no request may fail.
fn with_requests<T>(
    host: &Host,
    pods: &[Vec<String>; 2],
    work: impl FnOnce() -> anyhow::Result<T>,
) -> anyhow::Result<T> {
    let url = |far: &String| format!("http://{}/get?http://{}/bytes/20000", at(&pods[0][0], 8080), at(far, 8080));
    let urls = format!(" {} {}", url(&pods[1][0]), url(&pods[1][1])).repeat(10);
    let line = format!("curl -gsSf --fail-early --rate 20/s -m 10{urls}");
    eventually(|| host.run(&line))?;

    let is_done = AtomicBool::new(false);
    std::thread::scope(|scope| {
        let client = scope.spawn(|| {
            while !is_done.load(Ordering::Relaxed) {
                ensure!(host.run(&line)?.len() >= 400_000, "an answer is incomplete");
            }
            Ok(())
        });
        let outcome = work();
        is_done.store(true, Ordering::Relaxed);
        client.join().map_err(|_| anyhow!("the client panicked"))?.and(outcome)
    })
}

fn admits_only_members(node: &Host, member: &Host, pod: &str) -> anyhow::Result<()> {
    let stranger = Host::start("stranger", 20)?;
    let mac = node.run("cat /sys/class/net/coracle.1/address")?;
    stranger.run(&format!("ip link add other up type vxlan id 1 remote {} dstport 8472", node.address))?;
    // It poses as a pod, so that only the filter of VXLAN stands in its way.
    stranger.run("ip address add 10.42.200.1/32 dev other")?;
    node.run(&format!("ip route add 10.42.200.1 via {}", stranger.address))?;
    stranger.run(&format!("ip route add {pod} dev other src 10.42.200.1"))?;
    stranger.run(&format!("ip neighbour add {pod} lladdr {} dev other", mac.trim()))?;

    // The control: without the filter, the pod answers.
    node.signal("STOP")?;
    node.run("nft delete table ip coracle_overlay")?;
    let control = eventually(|| fetch(&stranger, pod));
    node.signal("CONT")?;
    control?;
    eventually(|| node.run("nft list table ip coracle_overlay"))?;
    ensure!(fetch(&stranger, pod).is_err(), "the pod answers a stranger");

    eventually(|| fetch(member, pod))?;
    node.run("ip address add 172.30.8.99/24 dev eth0")?;
    member.run(&format!(
        "nft table ip detour {{ chain out {{ type nat hook output priority 0; \
         ip daddr {} udp dport 8472 dnat to 172.30.8.99; }}; }}",
        node.address
    ))?;
    ensure!(fetch(member, pod).is_err(), "the pod answers at an address that its node does not announce");
    member.run("nft delete table ip detour")?;
    member.run("conntrack -F")?;
    node.run("ip address delete 172.30.8.99/24 dev eth0").map(drop)
}

fn refusals(k: &Kubectl, hosts: &mut [Host]) -> anyhow::Result<()> {
    let state = r"get node agent-1 -o 'jsonpath={.metadata.annotations.coracle\.io/pod-network}'";
    let line = hosts[3].launched().to_owned();
    hosts[3].terminate()?;
    hosts[3].launch(&format!("{line} --flannel-backend=vxlan"))?;
    k.until(state, |text| text.contains("obstacles"))?;
    refused(&hosts[0], &format!("settings set {WIREGUARD}"), &["nothing is changed", "agent-1 has flannel-backend"])?;
    k.run("expose pod agent-1 --name=vpn --type=LoadBalancer --protocol=UDP --port=51820")?;
    refused(&hosts[0], &format!("settings set {WIREGUARD}"), &["default/vpn has UDP 51820"])?;
    k.run("delete service vpn")?;
    refused(&hosts[0], "settings set pod-mtu=1200", &["IPv6 needs at least 1280"])?;

    hosts[3].terminate()?;
    hosts[3].launch(&line)?;
    k.until(state, |text| text.contains("vxlan") && !text.contains("obstacles")).map(drop)
}

fn stays_sealed(k: &Kubectl, host: &Host, far_pod: &[String]) -> anyhow::Result<()> {
    host.run(&format!("ip route add {} via {GATEWAY}", far_pod[0]))?;
    ensure!(fetch(host, &far_pod[0]).is_err(), "a foreign route works");
    ensure!(
        !host.run("nft list chain ip coracle_overlay clear-out")?.contains("packets 0 "),
        "the filter drops nothing"
    );
    host.run(&format!("ip route delete {}", far_pod[0]))?;

    host.signal("STOP")?;
    eventually(|| fetch(host, &far_pod[0]))?;
    host.run("ip link delete coracle-wg")?;
    for address in far_pod {
        let route = host.run(&format!("ip route get {address}"));
        ensure!(route.is_err(), "without the device, there is the route {route:?}");
    }

    // This link takes the name, so that a kernel with WireGuard fails too.
    host.run("ip link add coracle-wg type bridge")?;
    host.signal("CONT")?;
    until_fault(k, host, Some("cannot configure the WireGuard device"))?;

    host.signal("STOP")?;
    host.run("ip link delete coracle-wg")?;
    start_device(host)?;
    host.signal("CONT")?;
    until_fault(k, host, None)?;
    eventually(|| fetch(host, &far_pod[0]))
}
