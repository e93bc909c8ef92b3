//! Faults on the way of clients and of the next pod. No pod has failed, yet the status names one machine for each.

use anyhow::{Context as _, ensure};

use super::{is_clean, shell, with_cluster};
use crate::host;
use crate::hosts::application::{LOAD_BALANCER_IP, SERVERS, VIP};
use crate::hosts::remedies::{Verdict, follow, restart, until_clean, verdict, verdicts};
use crate::hosts::together::{self, hosts, step};
use crate::hosts::{GATEWAY, Host, SWITCH, explained, traffic};
use crate::kubectl::eventually;

const AGENT: usize = SERVERS;
const SWITCH_MAC: &str = "02:00:00:00:08:01";
const ARCHIVE: &str = "/var/lib/coracle/agent/images/broken.tar";
const EXTENSIONS: &str = "
apiVersion: apiregistration.k8s.io/v1
kind: APIService
metadata: {name: v1.gone.example}
spec: {group: gone.example, version: v1, groupPriorityMinimum: 1, versionPriority: 1, service: {namespace: default, name: gone}}
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingWebhookConfiguration
metadata: {name: policies}
webhooks:
- name: gone.example.org
  admissionReviewVersions: [v1]
  sideEffects: None
  clientConfig: {service: {namespace: default, name: gone}}
  rules: [{apiGroups: [''], apiVersions: [v1], operations: [CREATE], resources: [pods]}]
";

pub fn is_taken() -> anyhow::Result<()> {
    with_cluster(hosts(3, 1)?, |hosts| {
        step("a hypervisor filters the virtual IP", || filtered_address(hosts))?;
        step("one server misses it, or another program answers", || wrong_ways(hosts))?;
        step("a silent device has the addresses", || rivals(&hosts[0]))?;
        step("the runtime breaks under running pods", || broken_runtimes(hosts))?;
        step("two nodes lose their routes", || lost_routes(hosts))?;
        step("three nodes stop their pods' packets", || stopped_packets(hosts))?;
        step("components keep failing", || lasting_problems(hosts))
    })
}

pub fn needs_no_way_out() -> anyhow::Result<()> {
    explained(hosts(1, 1)?, |hosts| {
        hosts[0].run("ip route del default")?;
        hosts[1].run("ip route replace default via 172.30.8.250")?;
        together::start(hosts, 1, "")?;

        let reasons =
            r#"get nodes -o 'jsonpath={.items[*].status.conditions[?(@.type=="PodsCannotReachOutside")].reason}'"#;
        hosts[0].kubectl()?.until(reasons, |reasons| reasons == "Disabled Disabled")?;
        is_clean(&hosts[0])
    })
}

fn holder(hosts: &[Host]) -> anyhow::Result<usize> {
    let has_it = |host: &Host| host.run("ip -br address").is_ok_and(|all| all.contains(&format!("{VIP}/")));
    eventually(|| hosts.iter().position(has_it).context("no server has the virtual IP"))
}

/// Waits for the verdict, and checks that the status has no other.
fn only_verdict(witness: &Host, subject: &str, text: &str) -> anyhow::Result<Verdict> {
    let found = verdict(witness, subject, text)?;
    let all = verdicts(witness)?;
    ensure!(all.len() == 1, "one fault has the verdicts {all:?}");
    Ok(found)
}

fn add_rule(host: &Host, kind: &str, hook: &str, rule: &str) -> anyhow::Result<()> {
    shell(host, &format!("nft 'table ip fault {{ chain c {{ type {kind} hook {hook} priority -110; {rule}; }}; }}'"))
}

fn filtered_address(hosts: &mut [Host]) -> anyhow::Result<()> {
    let active = holder(hosts)?;
    let chain = "chain c { type filter hook prerouting priority 0 ;";
    host::shell(&format!(
        "nft table bridge f {{ {chain} iifname {} ip saddr {VIP} drop ; }} ; }}",
        hosts[active].plug
    ))?;

    let name = hosts[active].name.clone();
    only_verdict(&hosts[(active + 1) % SERVERS], &name, "cannot connect to the virtual IP")?;
    let found = only_verdict(&hosts[active], &name, "cannot connect to the virtual IP")?;
    restart(&mut hosts[active], &found.remedy)?;
    eventually(|| traffic::ask(VIP, 80))?;
    until_clean(&hosts[(active + 1) % SERVERS])?;
    host::shell("nft delete table bridge f").map(drop)
}

fn wrong_ways(hosts: &mut [Host]) -> anyhow::Result<()> {
    let active = holder(hosts)?;
    let other = (active + 1) % SERVERS;
    hosts[other].run(&format!("ip neigh replace {VIP} lladdr 02:00:00:00:00:99 dev eth0"))?;
    let found = only_verdict(&hosts[active], &hosts[other].name, "although most servers can")?;
    let shown = follow(&mut hosts[other], &found.remedy, "ip ")?;
    ensure!(shown.contains("02:00:00:00:00:99"), "{shown}");
    hosts[other].run(&format!("ip neigh del {VIP} dev eth0"))?;

    let server = &hosts[active];
    for (kind, rule, text) in [("filter", "80 drop", ":80"), ("nat", "6443 redirect to 10250", "cannot verify")] {
        add_rule(server, kind, "prerouting", &format!("ip daddr {VIP} tcp dport {rule}"))?;
        only_verdict(&hosts[other], &server.name, text)?;
        server.run("nft delete table ip fault")?;
    }
    until_clean(&hosts[0])
}

fn rivals(witness: &Host) -> anyhow::Result<()> {
    for address in [VIP, LOAD_BALANCER_IP] {
        host::shell(&format!("ip address add {address}/32 dev {SWITCH}"))?;
        let found = only_verdict(witness, "", address)?;
        ensure!(found.message.contains(SWITCH_MAC), "{}", found.message);

        host::shell(&format!("ip address del {address}/32 dev {SWITCH}"))?;
        until_clean(witness)?;
    }
    Ok(())
}

fn broken_runtimes(hosts: &[Host]) -> anyhow::Result<()> {
    // A node puts its own files back.
    shell(&hosts[2], "rm /var/lib/coracle/agent/cni/bin/coracle-cni /var/lib/coracle/agent/cni/net.d/*")?;
    let faults = [(AGENT, "runc"), (1, "containerd-shim-runc-v2")];
    for (position, program) in faults {
        shell(&hosts[position], &format!("mount --bind /bin/false $(command -v {program})"))?;
    }

    for (position, program) in faults {
        verdict(&hosts[0], &hosts[position].name, "new pods do not start")?;
        shell(&hosts[position], &format!("umount --lazy $(command -v {program})"))?;
    }
    eventually(|| shell(&hosts[2], "cd /var/lib/coracle/agent/cni; ls bin/coracle-cni net.d/10-coracle.conflist"))?;
    until_clean(&hosts[0])
}

fn lost_routes(hosts: &mut [Host]) -> anyhow::Result<()> {
    hosts[AGENT].run("ip route del default")?;
    hosts[1].run("ip route replace default via 172.30.8.250")?;
    // A node puts its own rules back.
    hosts[2].run("nft flush chain ip coracle_cni postrouting")?;

    for (position, text) in [(AGENT, "no default route"), (1, "172.30.8.250 does not answer")] {
        let found = verdict(&hosts[0], &hosts[position].name, text)?;
        follow(&mut hosts[position], &found.remedy, "ip route replace")?;
        let route = hosts[position].run("ip route show default")?;
        ensure!(route.contains(&format!("via {GATEWAY} ")), "{route}");
    }
    let rules = hosts[2].run("nft list chain ip coracle_cni postrouting")?;
    ensure!(rules.contains("masquerade"), "{rules}");
    until_clean(&hosts[0])
}

fn stopped_packets(hosts: &mut [Host]) -> anyhow::Result<()> {
    add_rule(&hosts[AGENT], "filter", "forward", "oifname eth0 ip daddr != 172.30.8.0/24 drop")?;
    add_rule(&hosts[1], "filter", "forward", "iifname eth0 drop")?;
    hosts[2].run("sysctl -w net.ipv4.conf.eth0.forwarding=0")?;

    for (position, text) in [(AGENT, "drops their packets"), (1, "do not return")] {
        let found = verdict(&hosts[0], &hosts[position].name, text)?;
        let shown = follow(&mut hosts[position], &found.remedy, "nft ")?;
        ensure!(shown.contains("table ip fault"), "{shown}");
        hosts[position].run("nft delete table ip fault")?;
    }
    let found = verdict(&hosts[0], &hosts[2].name, "does not forward")?;
    follow(&mut hosts[2], &found.remedy, "sysctl ")?;
    until_clean(&hosts[0])
}

fn lasting_problems(hosts: &mut [Host]) -> anyhow::Result<()> {
    let k = hosts[0].kubectl()?;
    k.apply(EXTENSIONS)?;
    k.refused("run refused --image=coracle.invalid/web:v1")?;
    let webhook = verdict(&hosts[0], "", "the webhook gone.example.org of policies")?;
    let listed = follow(&mut hosts[0], &webhook.remedy, "coracle ")?;
    ensure!(listed.contains("/policies"), "{listed}");
    k.run("delete validatingwebhookconfiguration policies")?;

    let api = verdict(&hosts[0], "apiservice/v1.gone.example", "not available")?;
    follow(&mut hosts[0], &api.remedy, "coracle kubectl delete")?;

    for host in [&hosts[1], &hosts[AGENT]] {
        shell(host, &format!("echo half a download >{ARCHIVE}"))?;
        verdict(&hosts[0], &host.name, ARCHIVE)?;
        shell(host, &format!("rm {ARCHIVE}"))?;
    }
    until_clean(&hosts[0])
}
