//! Nodes that most servers cannot reach. Each server reports on its own Node, and a controller turns the reports into
//! a taint.

use std::borrow::Borrow;
use std::collections::BTreeSet;
use std::time::Duration;

use k8s_openapi::api::core::v1::{Node, Taint};

/// With the effect `NoSchedule` while a node is suspected, and with `PreferNoSchedule` for a while after its return.
pub const TAINT: &str = "coracle.io/suspected";
/// Values of the taint: the node was cordoned or shut down; only its pod network fails; it has answered again.
pub const PLANNED: &str = "planned";
pub const CUT_OFF: &str = "pod-network";
pub const RETURNED: &str = "returned";
/// A part of the message of the condition `Ready` while the machine shuts down, as in Kubernetes.
pub const SHUTDOWN_MESSAGE: &str = "node is shutting down";
/// An annotation on the Node of a server: the nodes that have not answered its pings for five seconds, with commas.
pub const REPORT: &str = "coracle.io/silent-nodes";
/// Nodes cannot give this label to themselves, so an agent's report never counts.
pub const SERVER_LABEL: &str = "node-role.kubernetes.io/control-plane";
/// The shortest grace period of a node. With a shorter one, one late heartbeat would make it NotReady.
pub const NODE_GRACE_MIN: Duration = Duration::from_secs(15);

const UNREACHABLE: &str = "node.kubernetes.io/unreachable";
/// So many of the longest names fill half of the room for annotations.
const REPORTED_MAX: usize = 500;

fn keeps_pods_away(node: &Node, key: &str) -> bool {
    let is_it = |taint: &Taint| taint.key == key && taint.effect == "NoSchedule";
    node.spec.iter().flat_map(|spec| spec.taints.iter().flatten()).any(is_it)
}

/// Whether the machine may be off: it answers no server, and has sent no heartbeat since.
pub fn is_suspected(node: &Node) -> bool {
    is_silent(node) && !is_cut_off(node)
}

/// Whether the node sends heartbeats, but the servers cannot reach its pods. It keeps its permits and its volumes.
pub fn is_cut_off(node: &Node) -> bool {
    taint_value(node) == Some(CUT_OFF)
}

/// Whether the node is suspected or cut off.
pub fn is_silent(node: &Node) -> bool {
    keeps_pods_away(node, TAINT)
}

pub fn taint_value(node: &Node) -> Option<&str> {
    node.spec.as_ref()?.taints.as_ref()?.iter().find(|taint| taint.key == TAINT)?.value.as_deref()
}

/// Whether the node has announced a shutdown. That ends when its heartbeats have been missing for their grace period.
pub fn is_shutting_down(node: &Node) -> bool {
    let mut conditions = node.status.iter().flat_map(|status| status.conditions.iter().flatten());
    conditions.any(|it| it.type_ == "Ready" && it.message.as_ref().is_some_and(|text| text.contains(SHUTDOWN_MESSAGE)))
}

/// Whether the node is suspected, or has sent no heartbeat for its grace period.
pub fn is_lost(node: &Node) -> bool {
    is_suspected(node) || keeps_pods_away(node, UNREACHABLE)
}

/// Whether the node's pods serve nobody on other nodes, and so need spares.
pub fn strands_pods(node: &Node) -> bool {
    is_lost(node) || is_cut_off(node)
}

pub fn is_server(node: &Node) -> bool {
    node.metadata.labels.as_ref().is_some_and(|labels| labels.contains_key(SERVER_LABEL))
}

/// The value of [`REPORT`] that names these nodes. Without any, there is no annotation.
pub fn report_of(silent: &BTreeSet<String>) -> Option<String> {
    let names: Vec<&str> = silent.iter().take(REPORTED_MAX).map(String::as_str).collect();
    (!names.is_empty()).then(|| names.join(","))
}

pub fn report(server: &Node) -> Option<&str> {
    server.metadata.annotations.as_ref()?.get(REPORT).map(String::as_str)
}

/// The nodes in a server's report.
pub fn reported_by(server: &Node) -> impl Iterator<Item = &str> {
    report(server).into_iter().flat_map(|names| names.split(','))
}

/// What the servers say about a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NodeVerdict {
    /// Most of them report it.
    Silent,
    NotSilent,
    /// No other server has a Node on which it could report.
    Unchecked,
}

impl NodeVerdict {
    /// A server has no say about itself. One that checks nobody speaks for the node.
    pub fn on(node: &str, servers: &[impl Borrow<Node>]) -> Self {
        let others = || servers.iter().map(Borrow::borrow).filter(|it| it.metadata.name.as_deref() != Some(node));
        let reports = others().filter(|server| reported_by(server).any(|name| name == node)).count();
        match others().count() {
            0 => Self::Unchecked,
            all if reports * 2 > all => Self::Silent,
            _ => Self::NotSilent,
        }
    }
}

/// Whether more than half of the nodes are lost. Taints are written one by one, so nodes count from their reports on.
pub fn is_mass_failure(nodes: &[impl Borrow<Node>]) -> bool {
    let all = || nodes.iter().map(Borrow::borrow);
    let servers: Vec<&Node> = all().filter(|node| is_server(node)).collect();
    let reported: BTreeSet<&str> = servers.iter().flat_map(|server| reported_by(server)).collect();
    let is_reported = |name: &str| reported.contains(name) && NodeVerdict::on(name, &servers) == NodeVerdict::Silent;
    all().filter(|node| strands_pods(node) || node.metadata.name.as_deref().is_some_and(is_reported)).count() * 2
        > nodes.len()
}

#[cfg(test)]
mod tests {
    use serde_json::{from_value, json};

    use super::*;

    fn server(name: &str, silent: &str) -> Node {
        let metadata = json!({"name": name, "labels": {SERVER_LABEL: "true"}, "annotations": {REPORT: silent}});
        from_value(json!({"metadata": metadata})).unwrap()
    }

    fn agent(name: &str, taint: &str, effect: &str) -> Node {
        from_value(json!({"metadata": {"name": name}, "spec": {"taints": [{"key": taint, "effect": effect}]}})).unwrap()
    }

    #[test]
    fn a_quorum_of_the_other_servers_decides() {
        let three = [server("s1", "a,b,s3"), server("s2", "ab,b,s3"), server("s3", "s1,s2")];
        for (node, wanted) in [
            ("a", NodeVerdict::NotSilent),
            ("b", NodeVerdict::Silent),
            ("s1", NodeVerdict::NotSilent),
            ("s3", NodeVerdict::Silent),
            ("c", NodeVerdict::NotSilent),
        ] {
            assert_eq!(NodeVerdict::on(node, &three), wanted, "{node}");
        }
        assert_eq!(NodeVerdict::on("a", &three[..1]), NodeVerdict::Silent);
        assert_eq!(NodeVerdict::on("a", &three[..2]), NodeVerdict::NotSilent);
        assert_eq!(NodeVerdict::on("s1", &three[..1]), NodeVerdict::Unchecked);
    }

    #[test]
    fn half_of_the_nodes_are_no_mass_failure() {
        let suspected = agent("a", TAINT, "NoSchedule");
        let returned = agent("b", TAINT, "PreferNoSchedule");
        assert!(!is_mass_failure(&[&server("s", "a"), &suspected]));
        assert!(!is_mass_failure(&[&server("s", "a"), &suspected, &returned]));
        assert!(is_mass_failure(&[&server("s", "a,b"), &suspected, &returned]));
        assert!(is_mass_failure(&[&server("s", "a"), &suspected, &agent("b", UNREACHABLE, "NoSchedule")]));
    }

    #[test]
    fn a_report_has_a_limit() {
        assert_eq!(report_of(&BTreeSet::new()), None);
        let many = report_of(&(0..5000).map(|number| format!("n{number}")).collect()).unwrap();
        assert_eq!(reported_by(&server("s", &many)).count(), REPORTED_MAX);
    }
}
