//! A server with a public address, and agents in two homes.

use anyhow::{Context as _, ensure};

use super::tools::{WIREGUARD, fetch, shows_clear_text, start_device, start_pod};
use crate::hosts::joining::refused;
use crate::hosts::nat::NatRouter;
use crate::hosts::together::step;
use crate::hosts::tunnels::streams_pass;
use crate::hosts::{Host, explained, pair, start, traffic};
use crate::kubectl::eventually;

/// As on many rented machines, the public address is not the node's.
fn add_private_link(server: &Host) -> anyhow::Result<()> {
    server.run("ip link add private0 up type bridge")?;
    server.run("ip address add 172.31.0.2/24 dev private0").map(drop)
}

fn start_cluster(hosts: &mut [Host], flags: &str) -> anyhow::Result<()> {
    for host in &*hosts {
        pair::own_logs(host)?;
        start_device(host)?;
    }
    start(hosts, 1, &format!(" --{WIREGUARD}{flags}"))
}

pub fn share_a_site() -> anyhow::Result<()> {
    let router = NatRouter::start(30)?;
    let server = Host::start("server", 1)?;
    let hosts = vec![server, router.start_host("agent-1", 11, 2)?, router.start_host("agent-2", 12, 3)?];
    explained(hosts, |hosts| {
        start_cluster(hosts, "")?;
        let k = hosts[0].kubectl()?;
        let pod = &start_pod(&k, &hosts[1])?[0];
        for host in [&hosts[0], &hosts[2]] {
            ensure!(!shows_clear_text(host, pod)?, "the cable of {} shows a pod's bytes", host.name);
        }

        start_pod(&k, &hosts[0])?;
        start_pod(&k, &hosts[2])?;
        let names = ["server", "agent-1", "agent-2"];
        for to in names {
            k.run(&format!("expose pod {to} --name=to-{to} --type=NodePort --port=8080"))?;
            for from in names {
                let url = format!("http://to-{to}.default.svc.cluster.local:8080/hostname");
                k.until(&format!("exec {from} -- /web get {url}"), |answer| answer.lines().any(|line| line == to))?;
            }

            let port = k.run(&format!("get service to-{to} -o jsonpath={{..nodePort}}"))?.parse()?;
            ensure!(eventually(|| traffic::ask(&hosts[0].address, port))? == to, "the node port misses {to}");
            k.until(&format!("get --raw /api/v1/namespaces/default/services/to-{to}/proxy/hostname"), |answer| {
                answer.trim() == to
            })?;
        }
        streams_pass(&k, &names)
    })
}

pub fn stay_connected() -> anyhow::Result<()> {
    let routers = [NatRouter::start(30)?, NatRouter::start(31)?];
    let server = Host::start("server", 1)?;
    let hosts = vec![server, routers[0].start_host("agent-1", 11, 2)?, routers[1].start_host("agent-2", 12, 2)?];
    explained(hosts, |hosts| {
        add_private_link(&hosts[0])?;
        let flags = format!(" --node-ip=172.31.0.2 --node-external-ip={} --wireguard-port=4000", hosts[0].address);
        start_cluster(hosts, &flags)?;
        let k = hosts[0].kubectl()?;
        let pods = [start_pod(&k, &hosts[1])?.remove(0), start_pod(&k, &hosts[2])?.remove(0)];
        let reaches_both =
            |server: &Host| eventually(|| fetch(server, &pods[0]).and_then(|()| fetch(server, &pods[1])));
        step("two sites have equal addresses", || reaches_both(&hosts[0]))?;

        step("the way back to VXLAN is refused", || {
            k.until("get node server -o jsonpath={.metadata.annotations}", |text| text.contains("NAT"))?;
            refused(&hosts[0], "settings set flannel-backend=vxlan", &["Node server reaches node agent-"])
        })?;
        step("a NAT changes its port", || {
            let before = endpoints(&hosts[0])?;
            routers[0].forget_udp_flows()?;
            reaches_both(&hosts[0])?;
            ensure!(endpoints(&hosts[0])? != before, "the ports are the same");
            Ok(())
        })?;
        step("the server restarts", || {
            let before = endpoints(&hosts[0])?;
            hosts[0].kill()?;
            reaches_both(&hosts[0])?;
            hosts[0].relaunch()?;
            k.until_ok("exec agent-1 -- true")?;
            ensure!(endpoints(&hosts[0])? == before, "the start has replaced an endpoint of {before:?}");
            Ok(())
        })?;
        step("the server reboots", || reboot(&mut hosts[0]).and_then(|()| reaches_both(&hosts[0])))?;
        step("a deleted Node is revoked", || {
            let gateway = k.run("get node server -o jsonpath={.spec.podCIDR}")?.replace("0/24", "1");
            let ask = format!("curl -ksS -m 3 https://{gateway}:6443/ping");
            hosts[2].kill()?;
            eventually(|| hosts[2].run(&ask))?;
            k.run("delete node agent-2")?;
            eventually(|| (endpoints(&hosts[0])?.len() == 1).then_some(()).context("the server keeps the peer"))?;
            ensure!(hosts[2].run(&ask).is_err(), "the machine is still in the pod network");
            Ok(())
        })
    })
}

fn endpoints(host: &Host) -> anyhow::Result<std::collections::BTreeSet<String>> {
    Ok(host.run("wg show coracle-wg endpoints")?.split_whitespace().skip(1).step_by(2).map(str::to_owned).collect())
}

/// The server must know the NATs' ports without a packet from the agents.
fn reboot(server: &mut Host) -> anyhow::Result<()> {
    let before = endpoints(server)?;
    for endpoint in &before {
        eventually(|| server.run(&format!("grep -q {endpoint} /var/lib/coracle/agent/last-known/pod-network.json")))?;
    }

    server.reboot()?;
    add_private_link(server)?;
    start_device(server)?;
    server.run("nft table ip deaf { chain in { type filter hook input priority 0; udp dport 4000 drop; }; }")?;
    server.relaunch()?;
    eventually(|| (endpoints(server)? == before).then_some(()).context("the server has forgotten the endpoints"))?;
    server.run("nft delete table ip deaf").map(drop)
}
