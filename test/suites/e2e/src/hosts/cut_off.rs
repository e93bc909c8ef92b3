//! Nodes that send heartbeats while their pod network fails.

use anyhow::{bail, ensure};
use testkit::{HANG_LIMIT, Wait};

use super::application::{self, CLUSTER_IP, VIP, pod_processes};
use super::nat::NatRouter;
use super::partial_faults::{NAMING_LIMIT, is_named, until_avoided};
use super::scenarios::explained;
use super::spares::{answer, is_relieved, serve, until_alone};
use super::together::{hosts, start, step};
use super::{Host, traffic};
use crate::kubectl::{Kubectl, eventually};

const CUT_OFF: &str = "PodNetworkUnreachable";
const VXLAN: &str = "udp dport 8472";

fn drop_arriving(host: &Host, packets: &str) -> anyhow::Result<()> {
    let chain = format!("chain in {{ type filter hook prerouting priority -150; {packets} drop; }}");
    host.run(&format!("nft table inet cloud {{ {chain}; }}")).map(drop)
}

fn repair(k: &Kubectl, host: &Host) -> anyhow::Result<()> {
    host.run("nft delete table inet cloud")?;
    let line = r#"get nodes -o 'jsonpath={..conditions[?(@.status=="True")].type}'"#;
    step("the repair ends all faults", || k.until(line, |kinds| kinds.split(' ').all(|kind| kind == "Ready"))).map(drop)
}

/// Waits until a condition of the node names the port of `peer`.
fn until_named(k: &Kubectl, node: &Host, kind: &str, peer: &Host) -> anyhow::Result<()> {
    let line = format!(r#"get node {} -o 'jsonpath={{.status.conditions[?(@.type=="{kind}")].message}}'"#, node.name);
    let wanted = format!("{} (vxlan at {}, UDP 8472)", peer.name, peer.address);
    step(&format!("{} has {kind}", node.name), || k.until(&line, |message| message.contains(&wanted))).map(drop)
}

fn until_in_status(server: &Host, node: &Host) -> anyhow::Result<()> {
    testkit::timed("naming the port", NAMING_LIMIT, || {
        Wait::polling().until_blocking(|| is_named(server, node, "8472"))
    })
    .map(drop)
}

fn always_answers(client: &Host, address: &str) -> anyhow::Result<()> {
    traffic::from(&client.proc_dir(), || (0..50).try_for_each(|_| traffic::ask(address, 80).map(drop)))
}

pub fn beside_one_server() -> anyhow::Result<()> {
    let router = NatRouter::start(30)?;
    let mut all = hosts(1, 2)?;
    all.push(router.start_host("at-home", 31, 2)?);

    explained(all, |hosts| {
        // This firewall lets packets pass to pods, but not to the machine.
        drop_arriving(&hosts[2], "iifname coracle.1 fib daddr type local ct state new")?;
        step("nodes are Ready", || start(hosts, 1, ""))?;
        let [server, agent, without_pings, at_home] = hosts else { bail!("four hosts") };
        let k = server.kubectl()?;

        until_named(&k, at_home, CUT_OFF, at_home)?;
        let events = k.run("get events --field-selector involvedObject.name=agent-2")?;
        ensure!(!events.contains("NodeSuspected"), "dropped pings have raised an alarm: {events}");
        at_home.switch_off()?;
        k.run("delete node at-home")?;
        repair(&k, without_pings)?;

        let original = serve(&k, &agent.name, server)?;
        drop_arriving(server, VXLAN)?;
        until_named(&k, agent, CUT_OFF, server)?;
        repair(&k, server)?;
        ensure!(answer(server, HANG_LIMIT)? == original, "a fault of the only server has moved a pod");

        drop_arriving(agent, VXLAN)?;
        until_in_status(server, agent)?;
        until_avoided(&k, agent)?;
        let spare = step("a spare answers", || answer(server, HANG_LIMIT))?;
        until_named(&k, agent, CUT_OFF, agent)?;
        is_relieved(&k, &original, &spare)?;
        repair(&k, agent)?;
        step("the spare goes", || until_alone(&k, &original))
    })
}

pub fn among_three_servers() -> anyhow::Result<()> {
    explained(application::hosts()?, |hosts| {
        step("the application answers", || application::start(hosts, ""))?;
        let k = hosts[0].kubectl()?;
        let [servers @ .., first, second] = &*hosts else { bail!("five hosts") };

        drop_arriving(first, &format!("ip saddr {} {VXLAN}", second.address))?;
        until_in_status(&servers[0], first)?;
        for (agent, other) in [(first, second), (second, first)] {
            until_named(&k, agent, "PeersUnreachable", other)?;
            always_answers(agent, CLUSTER_IP)?;
        }
        ensure!(!k.run("get events")?.contains("SpareCreated"), "a fault between two agents has moved a pod");
        repair(&k, first)?;

        let has_vip = |host: &&Host| host.run("ip address").is_ok_and(|text| text.contains(&format!("{VIP}/")));
        let Some(holder) = servers.iter().find(has_vip) else { bail!("no server has the virtual address") };
        super::permits::run_with_permit(&k, "alone", &holder.name)?;
        let alone = || pod_processes(holder).into_iter().find(|process| process.pod == "alone");
        let before = alone();

        drop_arriving(holder, VXLAN)?;
        until_in_status(&servers[1], holder)?;
        until_avoided(&k, holder)?;
        until_named(&k, holder, CUT_OFF, holder)?;
        let endpoints = "get endpointslices -l kubernetes.io/service-name=web -o jsonpath={..nodeName}";
        k.until(endpoints, |nodes| !nodes.contains(&holder.name))?;
        always_answers(first, CLUSTER_IP)?;
        step("the Ingress answers", || eventually(|| always_answers(first, VIP)))?;

        std::thread::sleep(super::permits::BEYOND_A_PERMIT);
        ensure!(before.is_some() && alone() == before, "the pod with a permit was stopped");
        repair(&k, holder)
    })
}
