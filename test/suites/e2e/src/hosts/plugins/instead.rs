//! `flannel-backend: none`, with the standard plugins and [`super::filter`]. The server routes to its pods, as Calico does,
//! and the agent has a bridge, as flannel does.

use std::fs;

use anyhow::ensure;
use serde_json::json;

use super::filter::enforce;
use super::{LOOKUP, STANDARD_PLUGINS, are_installed, sleeping_process, start_pod};
use crate::families::Families;
use crate::host::{binary, previous_binary};
use crate::hosts::together::{hosts_with, step};
use crate::hosts::{Host, explained, wait_nodes};
use crate::kubectl::{Kubectl, eventually};

const SYSTEM: &str = "namespaceSelector: {matchLabels: {kubernetes.io/metadata.name: kube-system}}";
const PORTS: &str = "ports: [{protocol: UDP, port: 53}, {protocol: TCP, port: 53}]";
const DNS_ENDPOINTS: &str = "-n kube-system get endpoints kube-dns -o jsonpath={..targetRef.name}";
const NSLOOKUP: &str = "busybox nslookup -type=a kubernetes.default.svc.cluster.local. 10.43.0.10";
const BRIDGE_FILTER: &str = "/proc/sys/net/bridge/bridge-nf-call-iptables";

pub fn policies_work() -> anyhow::Result<()> {
    if !are_installed() {
        return Ok(());
    }

    explained(hosts_with(1, 1, Families::Dual)?, |hosts| {
        let k = &start(hosts)?;
        step("default-deny closes DNS and the Ingress", || deny_all(k, hosts))?;
        step("the usual policies open them", || usual_policies(k, hosts))?;

        step("new pods take over", || {
            k.run("-n kube-system delete pods -l coracle.io/built-in")?;
            k.until(DNS_ENDPOINTS, |names| names.split_whitespace().count() == 4)?;
            both_work(k, hosts)
        })?;
        step("another node's pod answers for a killed agent", || {
            let line = lookup_without_kubelet(&hosts[1])?;
            hosts[1].kill()?;
            eventually(|| hosts[1].run(&line))?;
            hosts[1].relaunch()
        })?;
        step("a restarted server has its pod at the first request", || {
            hosts[0].terminate()?;
            hosts[0].relaunch()?;
            let line =
                format!("curl -sS -m 20 -o /dev/null -w %{{http_code}} -H Host:web.example {}", hosts[0].address);
            let status = eventually(|| hosts[1].run(&line))?;
            ensure!(status == "200", "the gateway answers {status}");
            both_work(k, hosts)
        })?;
        step("a rebooted agent finds its pod", || {
            hosts[1].reboot()?;
            prepare(&hosts[1])?;
            connect(k, &hosts[1], &hosts[0], "bridge")?;
            hosts[1].relaunch()?;
            both_work(k, hosts)?;
            eventually(|| {
                ensure!(hosts[1].run("nft list table ip coracle_dns")?.contains("masquerade"), "it uses no own pod");
                Ok(())
            })
        })?;
        step("br_netfilter is on, and DNS works without it", || {
            hosts[1].run(&format!("grep -qx 1 {BRIDGE_FILTER}"))?;
            hosts[1].run("sysctl net.bridge.bridge-nf-call-iptables=0")?;
            let checks = hosts[1].command(&binary()).arg("check-config").output()?.stdout;
            ensure!(String::from_utf8_lossy(&checks).contains("modprobe br_netfilter"), "check-config is silent");
            both_work(k, hosts)
        })?;
        step("the pods leave the Service to the user", || {
            k.run(r#"-n kube-system patch service kube-dns -p '{"spec": {"selector": {"k8s-app": "kube-dns"}}}'"#)?;
            k.until("-n kube-system get pods -l k8s-app=kube-dns -o name", str::is_empty).map(drop)
        })
    })
}

pub fn upgraded() -> anyhow::Result<()> {
    let Some(old) = previous_binary() else { return Ok(()) };
    if !are_installed() {
        return Ok(());
    }

    explained(hosts_with(1, 1, Families::Dual)?, |hosts| {
        for host in &mut *hosts {
            host.program.clone_from(&old);
        }
        let k = &start(hosts)?;
        let containers = k.run("get pods -o jsonpath={..containerID}")?;
        k.until(DNS_ENDPOINTS, |names| names.split_whitespace().count() == 4)?;
        deny_all(k, hosts)?;
        usual_policies(k, hosts)?;

        for number in 0..2 {
            hosts[number].terminate()?;
            hosts[number].program = binary();
            hosts[number].relaunch()?;
            step("the policies work after a machine's upgrade", || both_work(k, hosts))?;
        }
        ensure!(k.run("get pods -o jsonpath={..containerID}")? == containers, "a pod has restarted");

        hosts[0].coracle("settings set disable=built-in-pods")?;
        k.until("-n kube-system get pods,daemonsets -o name", str::is_empty)?;
        k.run("delete networkpolicies --all")?;
        both_work(k, hosts)
    })
}

fn prepare(host: &Host) -> anyhow::Result<()> {
    host.run("mkdir -p /opt/cni/bin /etc/cni/net.d")?;
    host.run(&format!("mount --bind -o ro {STANDARD_PLUGINS} /opt/cni/bin"))?;
    host.run("mount -t tmpfs cni /etc/cni/net.d")?;
    host.run("sysctl net.bridge.bridge-nf-call-iptables=0 net.ipv4.ip_forward=1").map(drop)
}

/// Installs the plugin on `host`, with routes to the pods of `other`.
fn connect(k: &Kubectl, host: &Host, other: &Host, plugin: &str) -> anyhow::Result<()> {
    let ranges = |of: &Host| {
        k.until(&format!("get node {} -o jsonpath={{.spec.podCIDRs[*]}}", of.name), |text| !text.is_empty())
    };
    for (range, address) in ranges(other)?.split_whitespace().zip(&other.addresses) {
        host.run(&format!("ip route add {range} via {address}"))?;
    }

    let own: Vec<_> = ranges(host)?.split_whitespace().map(|range| json!([{"subnet": range}])).collect();
    let routes = json!([{"dst": "0.0.0.0/0"}, {"dst": "::/0"}]);
    let ipam = json!({"type": "host-local", "dataDir": "/var/lib/coracle/ipam", "ranges": own, "routes": routes});
    let list =
        json!({"cniVersion": "1.0.0", "name": "other", "plugins": [{"type": plugin, "isGateway": true, "ipam": ipam}]});
    Ok(fs::write(host.path("/etc/cni/net.d/10-other.conflist"), list.to_string())?)
}

fn start(hosts: &mut [Host]) -> anyhow::Result<Kubectl> {
    hosts.iter().try_for_each(prepare)?;
    hosts[0].launch(&format!("server --flannel-backend=none {}", Families::Dual.flags().join(" ")))?;
    let k = hosts[0].kubectl()?;
    hosts[1].launch(&format!("agent --server https://{}:6443 --token {}", hosts[0].address, hosts[0].token()?))?;
    step("DNS answers before the plugin is there", || {
        eventually(|| {
            hosts[1].run("ip address show dev lo").and_then(|text| {
                ensure!(text.contains("10.43.0.10"), "the node has no DNS address");
                hosts[1].run(NSLOOKUP)
            })
        })
    })?;

    connect(&k, &hosts[0], &hosts[1], "ptp")?;
    connect(&k, &hosts[1], &hosts[0], "bridge")?;
    wait_nodes(&k, hosts, 2)?;
    start_pod(&k, "client", &hosts[1], "--image=coracle.invalid/busybox:test -- sleep 7353")?;
    start_pod(&k, "near", &hosts[0], "--image=coracle.invalid/busybox:test --labels=run=client -- sleep 3600")?;
    start_pod(&k, "web", &hosts[1], "--image=coracle.invalid/web:v1 --port=8080 --expose")?;
    k.run("create ingress web '--rule=web.example/*=web:8080'")?;
    step("all works without policies", || both_work(&k, hosts))?;
    Ok(k)
}

/// The command for a lookup from the network of the pod `client`.
fn lookup_without_kubelet(host: &Host) -> anyhow::Result<String> {
    let pid = sleeping_process(host)?;
    Ok(format!("nsenter --net --target {pid} {NSLOOKUP}"))
}

fn apply_policy(k: &Kubectl, namespace: &str, name: &str, spec: &str) -> anyhow::Result<()> {
    let metadata = format!("{{name: {name}, namespace: {namespace}}}");
    k.apply(&format!("apiVersion: networking.k8s.io/v1\nkind: NetworkPolicy\nmetadata: {metadata}\nspec: {{{spec}}}"))
        .map(drop)
}

fn deny_all(k: &Kubectl, hosts: &[Host]) -> anyhow::Result<()> {
    for namespace in ["default", "kube-system"] {
        apply_policy(k, namespace, "deny", "podSelector: {}, policyTypes: [Ingress, Egress]")?;
    }
    enforce(k, hosts)?;
    ensure!(k.run(LOOKUP).is_err(), "DNS passes the filter");
    ensure!(request(hosts).is_err(), "the Ingress passes the filter");
    Ok(())
}

fn usual_policies(k: &Kubectl, hosts: &[Host]) -> anyhow::Result<()> {
    let labelled = |label: &str| format!("{SYSTEM}, podSelector: {{matchLabels: {{{label}}}}}");
    for (egress, from) in [
        (PORTS.to_owned(), "namespaceSelector: {}".to_owned()),
        ("to: [{namespaceSelector: {}}]".to_owned(), SYSTEM.to_owned()),
        (
            format!("to: [{{{}}}], {PORTS}", labelled("k8s-app: kube-dns")),
            labelled("app.kubernetes.io/name: coracle-gateway"),
        ),
    ] {
        apply_policy(
            k,
            "default",
            "dns",
            &format!("podSelector: {{matchLabels: {{run: client}}}}, egress: [{{{egress}}}]"),
        )?;
        apply_policy(
            k,
            "default",
            "web",
            &format!("podSelector: {{matchLabels: {{run: web}}}}, ingress: [{{from: [{{{from}}}]}}]"),
        )?;
        both_work(k, hosts)?;
    }
    k.until_ok(&format!("{LOOKUP} {}", k.run("-n kube-system get service kube-dns -o jsonpath={.spec.clusterIPs[1]}")?))
        .map(drop)
}

fn request(hosts: &[Host]) -> anyhow::Result<String> {
    hosts[1].run(&format!("curl -sSf -m 5 -H Host:web.example http://{}/hostname", hosts[0].address))
}

fn both_work(k: &Kubectl, hosts: &[Host]) -> anyhow::Result<()> {
    eventually(|| {
        enforce(k, hosts)?;
        let outcomes = [k.run(LOOKUP), k.run(&LOOKUP.replace("client", "near")), request(hosts)];
        let failures: Vec<_> = outcomes.into_iter().filter_map(Result::err).map(|error| error.to_string()).collect();
        ensure!(failures.is_empty(), "{}", failures.join("\n"));
        Ok(())
    })
}
