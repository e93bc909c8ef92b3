//! Warns, in the log, with Events and with a condition, if another Node has this node's address, or if a network of this machine overlaps a
//! range of the cluster.

use std::sync::Arc;
use std::time::Duration;

use client::{Cached as _, Client, EventType, Informers, Recorder, WatchScope};
use component_base::Shutdown;
use ipnet::IpNet;
use reachability::Node;
use tokio::sync::watch;
use tokio::time::{Instant, sleep_until};

use crate::conditions::NodeConditionWriter;
use crate::node::LocalNode;

/// Machines that swap their addresses report them one after the other.
const SETTLE: Duration = Duration::from_secs(5);
/// Events expire after an hour.
const REPEAT: Duration = Duration::from_mins(30);

/// The ranges of the cluster with their flags. Another CNI plugin may give pods addresses of the machines' network.
fn ranges(node: &LocalNode) -> Vec<(&'static str, IpNet)> {
    let mut ranges: Vec<_> = node.network.service_cidr.iter().map(|range| ("--service-cidr", *range)).collect();
    if node.options.flannel_backend() != "none" {
        ranges.extend(node.network.cluster_cidr.iter().map(|range| ("--cluster-cidr", *range)));
    }
    ranges
}

/// Refuses ranges that contain the first node's own address, while they can still be changed.
pub fn check_new_cluster(node: &LocalNode) -> anyhow::Result<()> {
    for (flag, range) in ranges(node) {
        if let Some(address) = node.ips.iter().find(|address| range.contains(*address)) {
            anyhow::bail!(
                "this machine's address {address} is inside {flag} {range}; give a range that your networks do not use"
            );
        }
    }
    Ok(())
}

/// `nodes` reads all Nodes, and `client` has the node's identity.
pub(crate) fn start(
    node: &LocalNode,
    nodes: Informers,
    client: Client,
    conditions: &NodeConditionWriter,
    shutdown: &Shutdown,
) {
    let recorder = Recorder::new(client, "coracle-network", &node.name, shutdown);
    let fault = conditions.follow_fault(failover::node_faults::ADDRESS_CONFLICT);
    let transport = node.pod_transport.subscribe();
    shutdown.spawn_until_triggered(report(node.name.clone(), ranges(node), nodes, transport, recorder, fault));
}

async fn report(
    name: String,
    ranges: Vec<(&'static str, IpNet)>,
    informers: Informers,
    mut transport: watch::Receiver<overlay::Transport>,
    recorder: Recorder,
    fault: watch::Sender<Option<String>>,
) {
    let mut addresses = netlink::Watch::open(|event| matches!(event, netlink::Event::Address { .. })).ok();
    let nodes = informers.get::<Node>(WatchScope::all());
    let mut changes = nodes.subscribe();
    let mut due = Instant::now() + SETTLE;
    let reference = node_conditions::reference(&name);
    let warn = |reason, problems: &[String]| {
        for problem in problems {
            tracing::warn!("{problem}");
            recorder.event(&reference, EventType::Warning, reason, problem);
        }
    };

    loop {
        tokio::select! {
            Some(change) = changes.next() => {
                let both = change.old.zip(change.new);
                if both.is_none_or(|(old, new)| !old.internal_addresses().eq(new.internal_addresses())) {
                    due = due.min(Instant::now() + SETTLE);
                }
            }
            Ok(()) = transport.changed() => due = due.min(Instant::now() + SETTLE),
            Some(_) = async { addresses.as_mut()?.next().await } => due = due.min(Instant::now() + SETTLE),
            () = sleep_until(due) => {
                let overlaps = overlaps(&ranges, &host::interfaces::outer_networks().await);
                // WireGuard tells nodes apart by their keys.
                let may_share = transport.borrow().backend == overlay::Backend::WireGuard;
                let duplicates = if may_share { Vec::new() } else { duplicates(&name, &nodes.store().list()) };

                warn("NetworkOverlap", &overlaps);
                warn("DuplicateAddress", &duplicates);
                fault.send_replace(duplicates.into_iter().chain(overlaps).next());
                due = Instant::now() + REPEAT;
            }
        }
    }
}

fn overlaps(ranges: &[(&str, IpNet)], networks: &[(String, IpNet)]) -> Vec<String> {
    let mut problems = Vec::new();
    for (interface, network) in networks {
        let network = network.trunc();
        for (flag, range) in ranges.iter().filter(|(_, range)| range.contains(&network) || network.contains(range)) {
            problems.push(format!(
                "the network {network} of {interface} overlaps {flag} {range}; this node and its pods may not reach machines \
                 with addresses in both"
            ));
        }
    }
    problems
}

fn duplicates(name: &str, nodes: &[Arc<Node>]) -> Vec<String> {
    let own = nodes.iter().filter(|node| node.name() == name).flat_map(|node| node.internal_addresses());
    let mut problems = Vec::new();
    for address in own.filter(|address| !address.is_loopback()) {
        let holders = nodes.iter().filter(|node| node.internal_addresses().any(|theirs| theirs == address));
        if let Some(other) = holders.map(|node| node.name()).filter(|other| *other != name).min() {
            problems.push(format!(
                "node {other} has the address {address} too, so the traffic of pods may go to the wrong machine; \
                 give each machine its own --node-ip, or delete the Node of a machine that is gone"
            ));
        }
    }
    problems
}

#[cfg(test)]
mod tests {
    use serde_json::{from_value, json};

    use super::*;

    #[test]
    fn only_a_shared_internal_address_is_a_duplicate() {
        let nodes = [("a", "10.0.2.15"), ("b", "10.0.2.15"), ("c", "10.0.2.16")].map(|(name, internal)| {
            let addresses =
                json!([{ "type": "InternalIP", "address": internal }, { "type": "ExternalIP", "address": "192.0.2.1" }]);
            Arc::new(from_value(json!({ "metadata": { "name": name }, "status": { "addresses": addresses } })).unwrap())
        });
        assert!(duplicates("a", &nodes)[0].starts_with("node b has the address 10.0.2.15 too"));
        assert!(duplicates("c", &nodes).is_empty());
    }

    #[test]
    fn a_network_may_lie_inside_or_around_a_range() {
        let ranges = [("--cluster-cidr", "10.42.0.0/16".parse().unwrap())];
        for (network, count) in [("10.42.7.5/24", 1), ("10.1.2.3/8", 1), ("10.41.0.5/16", 0), ("fd00::1/64", 0)] {
            assert_eq!(overlaps(&ranges, &[("eth0".to_owned(), network.parse().unwrap())]).len(), count, "{network}");
        }
    }
}
