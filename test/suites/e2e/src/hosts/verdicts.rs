//! Each fault gives one verdict, and its printed remedy helps.

use std::net::TcpListener;

use anyhow::ensure;

use super::remedies::{agree, drop_packets, follow, only, restart, shows, until_clean, verdict, verdicts};
use super::scenarios::explained;
use super::together::{hosts, start, step};
use super::wireguard::tools::{WIREGUARD, start_device, start_pod};
use super::{Host, traffic};
use crate::kubectl::eventually;

const NO_PEER_CHECKS: &str = "disable: [peer-checks]\n";
const STRICT_AUDIT: &str =
    "audit-policy-file: /etc/coracle/audit.yaml\naudit-log-path: /run/audit/api.log\naudit-log-mode: blocking-strict\n";
/// Probes are left out, so `/readyz` does not fail for its own event.
const AUDIT_POLICY: &str = "{apiVersion: audit.k8s.io/v1, kind: Policy, \
    rules: [{level: None, nonResourceURLs: [/readyz]}, {level: Metadata}]}";

pub fn on_servers() -> anyhow::Result<()> {
    explained(hosts(3, 0)?, |hosts| {
        let other_program = traffic::from(&hosts[2].proc_dir(), || Ok(TcpListener::bind("0.0.0.0:80")?))?;
        start(hosts, 3, "")?;
        publish(&hosts[0], "coracle")?;
        step("a taken port", || taken_port(hosts))?;
        drop(other_program);

        step("ports that only others find closed", || closed_for_others(hosts))?;
        step("lost servers", || lost_servers(hosts))
    })
}

pub fn on_nodes() -> anyhow::Result<()> {
    explained(hosts(1, 1)?, |hosts| {
        for host in &*hosts {
            start_device(host)?;
            host.write("etc/config.yaml", NO_PEER_CHECKS)?;
        }
        start(hosts, 1, &format!(" --{WIREGUARD}"))?;

        step("Ingresses that nobody serves", || unserved(&mut hosts[0]))?;
        step("firewalls close the Ingress", || firewalls(&mut hosts[0]))?;
        step("a closed port of WireGuard", || closed_pod_port(hosts))
    })
}

pub fn without_the_api() -> anyhow::Result<()> {
    explained(hosts(1, 0)?, |hosts| {
        let server = &mut hosts[0];
        server.run("mount --mkdir -t tmpfs -o size=16m audit /run/audit")?;
        server.write("etc/audit.yaml", AUDIT_POLICY)?;
        server.write("etc/config.yaml", STRICT_AUDIT)?;
        server.launch("server --disable-agent")?;
        until_clean(server)?;

        step("a full audit log", || full_audit_log(server))?;
        step("a server that does not run", || outages(server))?;
        step("reported faults", || reported_faults(server))
    })
}

fn publish(server: &Host, class: &str) -> anyhow::Result<()> {
    let k = server.kubectl()?;
    start_pod(&k, server)?;
    k.run(&format!("expose pod {} --name=web --port=8080", server.name))?;
    k.run(&format!("create ingress web --class={class} '--rule=/*=web:8080'")).map(drop)
}

fn serves(server: &Host) -> anyhow::Result<()> {
    eventually(|| traffic::ask(&server.address, 80))?;
    until_clean(server)
}

fn taken_port(hosts: &mut [Host]) -> anyhow::Result<()> {
    let found = only(&hosts[0], "server-3", "IngressNotListening", "port 80: another program")?;
    shows(&mut hosts[2], &found, "ss", &format!("pid={}", std::process::id()))?;
    follow(&mut hosts[2], &found.remedy, "mkdir")?;
    restart(&mut hosts[2], &found.remedy)?;

    let others = format!("{} {}", hosts[0].address, hosts[1].address);
    until_clean(&hosts[2])?;
    hosts[0].kubectl()?.until("get ingress web -o jsonpath={.status..ip}", |addresses| addresses == others)?;
    hosts[..2].iter().try_for_each(serves)
}

fn closed_for_others(hosts: &mut [Host]) -> anyhow::Result<()> {
    for (port, reason) in [(80, "IngressUnreachable"), (6443, "ServerPortClosed")] {
        drop_packets(&hosts[1], &format!("iifname eth0 tcp dport {port}"))?;
        let found = only(&hosts[0], "server-2", reason, &format!(":{port}"))?;
        shows(&mut hosts[1], &found, "nft", &format!("dport {port} drop"))?;
        hosts[1].run("nft delete table inet fault")?;
    }
    until_clean(&hosts[0])
}

fn lost_servers(hosts: &mut [Host]) -> anyhow::Result<()> {
    hosts[1].unplug()?;
    hosts[1].kill()?;
    let found = only(&hosts[0], "server-2", "ServerSilent", "pings")?;

    hosts[2].kill()?;
    verdict(&hosts[0], "", "there is no leader")?;
    let subjects = Vec::from_iter(verdicts(&hosts[0])?.into_iter().map(|it| it.subject));
    ensure!(subjects == ["", "server-2", "server-3"], "{subjects:?}");

    hosts[1].plug_in()?;
    restart(&mut hosts[1], &found.remedy)?;
    let found = only(&hosts[0], "server-3", "ServerSilent", "")?;
    eventually(|| hosts[1].coracle("kubectl get --raw /readyz"))?;
    agree(&mut hosts[0], &found.remedy, "coracle machine")?;
    until_clean(&hosts[0])
}

fn unserved(server: &mut Host) -> anyhow::Result<()> {
    publish(server, "missing")?;
    let found = only(server, "default/web", "IngressNotServed", "IngressClass")?;
    follow(server, &found.remedy, "")?;
    serves(server)?;

    server.coracle("settings set disable=ingress")?;
    let found = only(server, "", "IngressNotServed", "default/web")?;
    follow(server, &found.remedy, "")?;
    serves(server)
}

fn firewalls(server: &mut Host) -> anyhow::Result<()> {
    let open = |server: &mut Host| {
        ensure!(traffic::ask(&server.address, 80).is_err(), "the port is open");
        let found = only(server, "server-1", "IngressPortClosed", "TCP 80 for")?;
        follow(server, &found.remedy, "")?;
        serves(server)
    };

    for rule in ["-i lo", "-m conntrack --ctstate ESTABLISHED", "-p udp", "-p tcp --dport 6443", "-s 10.43.0.0/16"] {
        server.run(&format!("iptables -A INPUT {rule} -j ACCEPT"))?;
    }
    server.run("iptables -P INPUT DROP")?;
    open(server)?;

    drop_packets(server, "tcp dport 80")?;
    open(server)
}

fn closed_pod_port(hosts: &mut [Host]) -> anyhow::Result<()> {
    let status = eventually(|| hosts[0].coracle("status --strict"))?;
    ensure!(status.contains("peer-checks is disabled") && !status.contains("No problem was found"), "{status}");

    drop_packets(&hosts[1], "udp dport 51820")?;
    let found = only(&hosts[0], "agent-1", "DNSStandInsUnreachable", "")?;
    ensure!(found.remedy.contains("Open UDP 51820") && !found.remedy.contains("10053"), "{found:?}");
    shows(&mut hosts[1], &found, "nft", "dport 51820 drop")?;
    hosts[1].run("nft delete table inet fault")?;
    until_clean(&hosts[0])
}

fn full_audit_log(server: &mut Host) -> anyhow::Result<()> {
    let fill = |server: &Host| {
        ensure!(server.run("cp /dev/zero /run/audit/other").is_err(), "the disk has no end");
        let found = verdict(server, "server-1", "/run/audit/api.log")?;
        let readiness = server.run("curl -sk --noproxy * https://127.0.0.1:6443/readyz")?;
        ensure!(found.reason == "AuditLogFailing" && readiness.contains("[-]audit-log"), "{found:?} {readiness}");
        ensure!(server.coracle("kubectl get namespaces").is_err(), "an ordinary request passes");
        Ok(found)
    };

    fill(server)?;
    server.run("rm /run/audit/other")?;
    until_clean(server)?;

    let found = fill(server)?;
    follow(server, &found.remedy, "")?;
    eventually(|| server.coracle("kubectl get namespaces"))?;
    ensure!(server.log_tail(usize::MAX).contains("root requests a change"), "the change is not in the log");
    server.run("rm /run/audit/other")?;
    server.write("etc/config.yaml", &STRICT_AUDIT.replace("-strict", ""))
}

fn outages(server: &mut Host) -> anyhow::Result<()> {
    server.terminate()?;
    let stopped = only(server, "server-1", "ServerSilent", "it does not run")?;
    let other_program = traffic::from(&server.proc_dir(), || Ok(TcpListener::bind("127.0.0.2:6443")?))?;
    follow(server, &stopped.remedy, "")?;

    let failed = only(server, "server-1", "ServerFailed", "port 6443 is in use")?;
    drop(other_program);
    follow(server, &failed.remedy, "")?;
    until_clean(server)?;

    server.run("rm /etc/coracle/coracle.yaml")?;
    let found = only(server, "server-1", "APIUnreachable", "coracle.yaml")?;
    follow(server, &found.remedy, "")?;
    until_clean(server)
}

/// These remedies only show where to look, so a report without its fault will do.
fn reported_faults(server: &mut Host) -> anyhow::Result<()> {
    let k = server.kubectl()?;
    for (kind, text) in [
        ("MemoryPressure", "RSS"),
        ("PIDPressure", " "),
        ("LinkLosesPackets", "errors"),
        ("AddressConflict", "INTERNAL-IP"),
        ("DiskUnwritable", "Avail"),
    ] {
        let name = kind.to_lowercase();
        let conditions = format!("[{{type: Ready, status: 'True'}}, {{type: {kind}, status: 'True'}}]");
        k.apply(&format!(
            "apiVersion: v1\nkind: Node\nmetadata: {{name: {name}}}\nstatus: {{conditions: {conditions}}}"
        ))?;
        let found = verdict(server, &name, kind)?;
        shows(server, &found, "", text)?;
    }

    server.write("data/server/manifests/broken.yaml", "kind: Nothing\n")?;
    let found = verdict(server, "server-1", "broken.yaml")?;
    eventually(|| shows(server, &found, "", "broken"))
}
