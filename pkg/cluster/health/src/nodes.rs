//! The problems of nodes, from their conditions and their heartbeats.

use std::collections::{BTreeMap, HashMap};

use admin_api::problem::{Problem, area};
use admin_api::remedies::LOST_MACHINE;
use client::{Api, Cached as _, Client};
use component_base::release::Release;
use failover::node_faults::{
    self, CHECK_NOT_RUN, DNS_STAND_INS_UNREACHABLE, PEERS_UNREACHABLE, POD_NETWORK_UNAVAILABLE,
    POD_NETWORK_UNREACHABLE, PODS_CANNOT_REACH_OUTSIDE, PODS_CANNOT_REACH_SERVICES, PODS_CANNOT_START,
    PODS_UNREACHABLE,
};
use failover::pod_network;
use failover::suspicion::{PLANNED, is_server, is_silent, is_suspected, taint_value};
use k8s_openapi::api::coordination::v1::Lease;
use k8s_openapi::api::core::v1::{Node, NodeCondition};
use kube::api::ListParams;
use serde::Serialize;

use crate::managers::OperatingSystems;
use crate::{CheckDepth, clocks, next_pods, shared_faults};

const READ_LOG: &str = "Read the log on NAME: `journalctl --unit=UNIT --lines=50`.";
const START: &str = "Start that machine, or run `systemctl restart UNIT` on it. It must reach a server's API port, TCP 6443 by default, so check its address and its routes too.";
const NAMED_MAX: usize = 5;

/// Kubernetes' conditions that are true for a fault, with their areas and remedies.
const PRESSURES: [(&str, &str, &str); 4] = [
    ("MemoryPressure", area::NODES, "Free memory on NAME. `ps -eo rss,pid,comm --sort=-rss | head` shows who has it."),
    (
        "DiskPressure",
        area::NODES,
        "Free disk space on NAME, for example with `coracle image prune`, which removes only images that it can pull again. \
         If `df -h` shows room, `df -i` shows a disk without free inodes; then delete many small files.",
    ),
    (
        "PIDPressure",
        area::NODES,
        "Stop the program that `ps -eLo comm | sort | uniq -c | sort -rn | head` shows on NAME.",
    ),
    (
        "NetworkUnavailable",
        area::NETWORK,
        "Read the log of the network plugin, whose pod is in `coracle kubectl get pods -A --field-selector spec.nodeName=NAME`.",
    ),
];

/// The conditions that are false once their check has passed, with what it tries.
const RESULTS: [(&str, &str); 4] = [
    (PODS_CANNOT_START, "starts of pods"),
    (PODS_UNREACHABLE, "traffic between pods"),
    (PODS_CANNOT_REACH_SERVICES, "the pods' way to the API and DNS"),
    (PODS_CANNOT_REACH_OUTSIDE, "the pods' way out"),
];

pub struct NodeFindings {
    pub count: NodeCount,
    pub problems: Vec<Problem>,
    pub checks_off: Vec<String>,
    pub systems: OperatingSystems,
}

#[derive(Clone, Copy, Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct NodeCount {
    pub total: usize,
    pub with_problems: usize,
}

/// A node's clock is compared with that of one server, which proves nothing unless the `servers_agree`.
pub async fn check(
    client: &Client,
    servers: &[&str],
    servers_agree: bool,
    depth: CheckDepth,
) -> kube::Result<NodeFindings> {
    let all = ListParams::default();
    let mut nodes = Api::<Node>::all(client.clone()).list(&all).await?.items;
    if depth == CheckDepth::Fresh {
        next_pods::try_on(client, &mut nodes).await;
    }
    let leases = Api::<Lease>::namespaced(client.clone(), "kube-node-lease").list(&all).await?.items;
    let leases: HashMap<&str, &Lease> = leases.iter().map(|lease| (lease.name(), lease)).collect();

    let leads = nodes.iter().filter_map(|node| Some((node.name(), clocks::lead_of(leases.get(node.name())?)?)));
    let mut wrong_clocks = if servers_agree { clocks::judge(&Vec::from_iter(leads), servers) } else { Vec::new() };

    let mut count = NodeCount { total: nodes.len(), with_problems: 0 };
    let mut problems = Vec::new();
    for node in &nodes {
        let mut own = judge(node, servers);
        own.extend(wrong_clocks.extract_if(.., |problem| problem.subject == node.name()));
        count.with_problems += usize::from(!own.is_empty());
        problems.extend(own);
    }
    shared_faults::merge(&mut problems, nodes.len());
    // A server need not have a node.
    problems.extend(wrong_clocks);

    let system =
        |node: &Node| Some((node.name().to_owned(), node.status.as_ref()?.node_info.as_ref()?.os_image.clone()));
    Ok(NodeFindings {
        count,
        problems,
        checks_off: checks_off(&nodes),
        systems: nodes.iter().filter_map(system).collect(),
    })
}

/// `port` is as in "UDP 8472". The firewall may be anywhere on the way, so the commands may not be enough.
pub fn open_port_remedy(port: &str, machine: &str) -> String {
    let (protocol, number) = port.split_once(' ').unwrap_or(("TCP", port));
    let protocol = protocol.to_lowercase();
    format!(
        "Open {port} between these machines in both directions, also in a cloud's firewall. \
         With ufw: `ufw allow proto {protocol} from NETWORK to any port {number}`. With firewalld: `firewall-cmd --permanent \
         --add-rich-rule='rule family=ipv4 source address=NETWORK port port={number} protocol={protocol} accept' && firewall-cmd --reload`. \
         If it is open, look for a wrong route or ARP entry at either end. \
         `nft list ruleset && ip rule && ip route show table all && ip neigh` on {machine} shows all three."
    )
}

/// A missing condition is no passed check. Nodes with the same gaps share a line.
fn checks_off(nodes: &[Node]) -> Vec<String> {
    let mut lines: BTreeMap<(String, &str), Vec<&str>> = BTreeMap::new();
    for node in nodes {
        let mut by_cause: BTreeMap<&str, Vec<&str>> = BTreeMap::new();
        for (kind, what) in RESULTS {
            let why = match condition(node, kind) {
                None => "the node has just started, or runs another version",
                Some(found) if found.reason.as_deref() == Some(node_faults::CHECK_OFF) => cause(found),
                Some(_) => continue,
            };
            by_cause.entry(why).or_default().push(what);
        }

        for (why, checks) in by_cause {
            lines.entry((checks.join(", "), why)).or_default().push(node.name());
        }
    }

    let line = |((checks, why), mut names): ((String, &str), Vec<&str>)| {
        let more = if names.len() > NAMED_MAX { " and more" } else { "" };
        names.truncate(NAMED_MAX);
        format!("{}{more}: {checks} ({why})", names.join(", "))
    };
    lines.into_iter().map(line).collect()
}

/// The remedy of a fault that a closed port of the pod network explains.
fn pod_port_remedy(node: &Node, kind: &str) -> Option<String> {
    let open = open_port_remedy(&format!("UDP {}", pod_network::port(node)?), "each");
    let has_passed = condition(node, PODS_UNREACHABLE).is_some_and(|found| found.status == "False");
    match kind {
        POD_NETWORK_UNREACHABLE => {
            Some(format!("{open} A node behind NAT needs `coracle settings set flannel-backend=wireguard-native`."))
        }
        PEERS_UNREACHABLE => Some(open),
        DNS_STAND_INS_UNREACHABLE if !has_passed => {
            Some(format!("These queries travel in the pod network, whose own check is off. {open}"))
        }
        _ => None,
    }
}

fn condition<'a>(node: &'a Node, kind: &str) -> Option<&'a NodeCondition> {
    node.status.as_ref()?.conditions.as_ref()?.iter().find(|condition| condition.type_ == kind)
}

fn cause(condition: &NodeCondition) -> &str {
    condition.message.as_deref().unwrap_or(&condition.type_)
}

fn judge(node: &Node, servers: &[&str]) -> Vec<Problem> {
    let name = node.name();
    // The Node of a server that has just joined has no label yet.
    let unit = if is_server(node) || servers.contains(&name) { "coracle" } else { "coracle-agent" };
    let problem = |area: &str, reason: &str, cause: &str, remedy: &str| {
        let remedy = remedy.replace("UNIT", unit).replace("NAME", name);
        Problem::new(area, reason, name, format!("node {name}: {cause}"), &remedy)
    };

    let absence_remedy = format!("{START} {LOST_MACHINE}");
    if taint_value(node) == Some(PLANNED) {
        return vec![problem(
            area::NODES,
            "Away",
            "it was cordoned or shut down, and does not answer",
            &absence_remedy,
        )];
    }

    // The servers refuse its reports, so its conditions are old.
    let version = node.status.as_ref().and_then(|status| status.node_info.as_ref()).map(|info| &*info.kubelet_version);
    if let Some(Err(refusal)) = version.and_then(Release::in_git_version).map(|release| release.check("it")) {
        let remedy = format!("Upgrade NAME, and start it if it is off. {LOST_MACHINE}");
        return vec![problem(area::NODES, "ReleaseTooOld", &refusal.to_string(), &remedy)];
    }

    // The other conditions of a silent node are old.
    let Some(ready) = condition(node, "Ready").filter(|ready| ready.status != "Unknown") else {
        let pings = if is_suspected(node) { ", and most servers get no answer to their pings" } else { "" };
        return vec![problem(
            area::NODES,
            "NoHeartbeat",
            &format!("its heartbeats do not arrive{pings}"),
            &absence_remedy,
        )];
    };

    let mut problems = Vec::new();
    if ready.status != "True" {
        problems.push(problem(area::NODES, "NotReady", cause(ready), READ_LOG));
    }
    // No open port would help a node that cannot set up its own end.
    let lacks_own_end = node_faults::has(node, POD_NETWORK_UNAVAILABLE);
    for (fault, found) in node_faults::of(node) {
        if lacks_own_end && fault.condition == POD_NETWORK_UNREACHABLE {
            continue;
        }
        let area = if fault.is_network { area::NETWORK } else { area::NODES };
        let (cause, remedy) = fault.explain(name, cause(found));
        let size = cause.split(' ').find_map(|word| word.strip_prefix("--pod-mtu=")?.parse::<u32>().ok());
        let remedy = size.map_or_else(|| remedy.clone(), |size| remedy.replace("SIZE", &size.to_string()));
        problems.push(problem(area, fault.condition, cause, &pod_port_remedy(node, fault.condition).unwrap_or(remedy)));
    }
    for (kind, what) in RESULTS {
        if let Some(found) = condition(node, kind).filter(|found| found.reason.as_deref() == Some(CHECK_NOT_RUN)) {
            problems.push(problem(
                area::NODES,
                "NotChecked",
                &format!("{what} cannot be checked: {}", cause(found)),
                READ_LOG,
            ));
        }
    }
    for (kind, area, remedy) in PRESSURES {
        if let Some(found) = condition(node, kind).filter(|found| found.status == "True") {
            problems.push(problem(area, kind, cause(found), remedy));
        }
    }
    if is_silent(node) && !lacks_own_end && !node_faults::has(node, POD_NETWORK_UNREACHABLE) {
        // Its heartbeats may still arrive.
        let remedy = format!("{absence_remedy} If it runs, check that the firewalls let the pod network through.");
        problems.push(problem(area::NODES, "Suspected", "most servers get no answer to their pings", &remedy));
    }
    problems
}

#[cfg(test)]
mod tests {
    use serde_json::{from_value, json};

    use super::*;

    fn reasons(ready: &str, others: &[&str]) -> Vec<String> {
        let mut conditions = vec![json!({"type": "Ready", "status": ready})];
        conditions.extend(others.iter().map(|kind| json!({"type": kind, "status": "True", "message": "cause"})));
        let node = from_value(json!({"metadata": {"name": "a"}, "status": {"conditions": conditions}})).unwrap();
        let problems = judge(&node, &[]);
        assert!(problems.iter().all(|it| it.message.starts_with("node a: ") && !it.fails_status), "{problems:?}");
        problems.into_iter().map(|problem| problem.reason).collect()
    }

    #[test]
    fn a_remedy_names_the_unit_of_a_server_without_its_label() {
        let node = from_value(json!({"metadata": {"name": "a"}})).unwrap();
        assert!(judge(&node, &["a"])[0].remedy.contains("restart coracle`"));
        assert!(judge(&node, &["b"])[0].remedy.contains("restart coracle-agent`"));
    }

    #[test]
    fn a_node_of_an_old_release_is_named_for_that() {
        for (version, reason) in [("v1.37.0+coracle0.5.0", "ReleaseTooOld"), ("v1.37.0", "NoHeartbeat")] {
            let status = json!({"nodeInfo": {"kubeletVersion": version}});
            let node = from_value(json!({"metadata": {"name": "a"}, "status": status})).unwrap();
            assert_eq!(judge(&node, &[])[0].reason, reason);
        }
    }

    #[test]
    fn a_heartbeat_overrules_no_fault() {
        assert!(reasons("True", &["EtcdIsVoter"]).is_empty());
        assert_eq!(reasons("True", &[POD_NETWORK_UNREACHABLE, POD_NETWORK_UNAVAILABLE]), [POD_NETWORK_UNAVAILABLE]);
        for kind in node_faults::ALL.iter().map(|fault| fault.condition).chain(["DiskPressure"]) {
            assert_eq!(reasons("True", &[kind]), [kind]);
            assert_eq!(reasons("False", &[kind]), ["NotReady", kind]);
            assert_eq!(reasons("Unknown", &[kind]), ["NoHeartbeat"]);
        }
    }

    #[test]
    fn a_check_that_did_not_run_has_not_passed() {
        let node = |status: &str, reason: &str| -> [Node; 1] {
            let result = |(kind, _)| json!({"type": kind, "status": status, "reason": reason, "message": "why"});
            let mut conditions = RESULTS.map(result).to_vec();
            conditions.extend(["Ready", DNS_STAND_INS_UNREACHABLE].map(|kind| json!({"type": kind, "status": "True"})));
            let state = r#"{"wireguard": {"internal": ["192.0.2.1:51820"]}}"#;
            let annotations = json!({pod_network::BACKEND_TYPE: "wireguard", pod_network::STATE: state});
            let metadata = json!({"name": "a", "annotations": annotations});
            [from_value(json!({"metadata": metadata, "status": {"conditions": conditions}})).unwrap()]
        };

        let passed = node("False", "");
        assert!(checks_off(&passed).is_empty() && judge(&passed[0], &[])[0].remedy.contains("10053"));

        let off = node("Unknown", node_faults::CHECK_OFF);
        assert_eq!(
            checks_off(&off),
            ["a: starts of pods, traffic between pods, the pods' way to the API and DNS, the pods' way out (why)"]
        );
        assert!(matches!(&judge(&off[0], &[])[..], [only] if only.remedy.contains("Open UDP 51820")));

        assert_eq!(
            judge(&node("Unknown", CHECK_NOT_RUN)[0], &[])[1].message,
            "node a: starts of pods cannot be checked: why"
        );
        assert_eq!(checks_off(&[Node::default(), Node::default()]).len(), 1);
    }
}
