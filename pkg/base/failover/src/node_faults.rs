//! Coracle's own conditions of a Node. Each is true while one part of the node fails, whatever its heartbeat says.
//!
//! The lifecycle controller turns them into a taint, and `coracle status` lists them with their remedies.

use std::borrow::Borrow;

use k8s_openapi::api::core::v1::{Node, NodeCondition};

/// The cause of a fault that has its condition only while it lasts.
pub type FaultCause = Option<String>;

pub const TAINT: &str = "coracle.io/faulty";

/// The effect of a fault on new pods. A greater one is stronger.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub enum NewPods {
    Unaffected,
    /// `PreferNoSchedule`: a pod that needs this node, as for its local volume, still gets it.
    PreferOthers,
    /// `NoSchedule`.
    StayAway,
}

#[derive(Debug)]
pub struct NodeFault {
    /// The type of the condition.
    pub condition: &'static str,
    pub is_network: bool,
    pub new_pods: NewPods,
    pub remedy: &'static str,
}

pub const POD_NETWORK_UNREACHABLE: &str = "PodNetworkUnreachable";
pub const POD_NETWORK_UNAVAILABLE: &str = "PodNetworkUnavailable";
pub const PEERS_UNREACHABLE: &str = "PeersUnreachable";
pub const LINK_LOSES_PACKETS: &str = "LinkLosesPackets";
pub const POD_MTU_TOO_LARGE: &str = "PodMTUTooLarge";
pub const ADDRESS_CONFLICT: &str = "AddressConflict";
pub const DNS_UNAVAILABLE: &str = "DNSUnavailable";
pub const DNS_STAND_INS_UNREACHABLE: &str = "DNSStandInsUnreachable";
pub const NETWORK_POLICIES_OUTDATED: &str = "NetworkPoliciesOutdated";
pub const UPSTREAM_DNS_UNAVAILABLE: &str = "UpstreamDNSUnavailable";
pub const SERVICE_PROXY_UNAVAILABLE: &str = "ServiceProxyUnavailable";
pub const KUBELET_UNREACHABLE: &str = "KubeletUnreachable";
pub const INGRESS_NOT_FORWARDED: &str = "IngressNotForwarded";
pub const PUBLISHED_PORTS_CLOSED: &str = "PublishedPortsClosed";
pub const DUPLICATE_MACHINE: &str = "DuplicateMachine";
pub const RUNTIME_UNRESPONSIVE: &str = "RuntimeUnresponsive";
pub const DISK_UNWRITABLE: &str = "DiskUnwritable";
pub const PODS_CANNOT_START: &str = "PodsCannotStart";
pub const PODS_UNREACHABLE: &str = "PodsUnreachable";
pub const PODS_CANNOT_REACH_SERVICES: &str = "PodsCannotReachServices";
pub const PODS_CANNOT_REACH_OUTSIDE: &str = "PodsCannotReachOutside";
/// An agent's part of `component_base::lasting`.
pub const COMPONENT_FAILING: &str = "ComponentFailing";

/// A POST to this path of a kubelet makes it try the start of a pod. The answer is the cause of a failure, or null.
pub const START_CHECK_PATH: &str = "/startCheck";

/// The reasons of a condition whose status is `Unknown`.
pub const CHECK_OFF: &str = "Disabled";
pub const CHECK_NOT_RUN: &str = "NotRun";
/// In a condition's message, this comes before a remedy that only the node knows.
pub const REMEDY_MARK: &str = " Remedy: ";
/// Ends the message of [`DISK_UNWRITABLE`] if only a disk for local volumes is full. The pods of these volumes can run nowhere else.
pub const ONLY_VOLUMES_MARK: &str = ", so new pods prefer other nodes";

impl NodeFault {
    /// The cause and the remedy, from the message of the condition.
    pub fn explain<'m>(&self, node: &str, message: &'m str) -> (&'m str, String) {
        match message.split_once(REMEDY_MARK) {
            Some((cause, remedy)) => (cause.trim_end_matches('.'), remedy.to_owned()),
            None => (message, self.remedy.replace("NAME", node)),
        }
    }
}

const fn network(condition: &'static str, new_pods: NewPods, remedy: &'static str) -> NodeFault {
    NodeFault { condition, is_network: true, new_pods, remedy }
}

const fn machine(condition: &'static str, new_pods: NewPods, remedy: &'static str) -> NodeFault {
    NodeFault { condition, is_network: false, new_pods, remedy }
}

const CHECK_CONFIG: &str = "Run `coracle check-config` on NAME, and read `journalctl --unit=UNIT --lines=50`.";
const FIND_NETWORK_CHANGE: &str = "Undo the last change of that machine's firewall, routes or sysctls; the node notices that by \
    itself. To see its rules, run `nft list ruleset && ip rule && ip route` there.";

pub const ALL: &[NodeFault] = &[
    network(
        POD_NETWORK_UNREACHABLE,
        NewPods::StayAway,
        "Open that port in both directions. A node behind NAT needs `flannel-backend: wireguard-native`.",
    ),
    network(POD_NETWORK_UNAVAILABLE, NewPods::StayAway, CHECK_CONFIG),
    network(
        PEERS_UNREACHABLE,
        NewPods::Unaffected,
        "If both machines run, open that port between them, in both directions.",
    ),
    network(
        POD_MTU_TOO_LARGE,
        NewPods::Unaffected,
        "Repair the path, or run `coracle settings set pod-mtu=SIZE`. All pods then send smaller packets, and keep running.",
    ),
    network(
        ADDRESS_CONFLICT,
        NewPods::Unaffected,
        "Change one of the two addresses. `coracle kubectl get nodes -o wide` lists those of the nodes.",
    ),
    network(DNS_UNAVAILABLE, NewPods::PreferOthers, CHECK_CONFIG),
    network(
        LINK_LOSES_PACKETS,
        NewPods::Unaffected,
        "Check that machine's cable and switch port, and limits on pings. `ip -s link` there counts the errors.",
    ),
    network(
        DNS_STAND_INS_UNREACHABLE,
        NewPods::Unaffected,
        "Allow TCP and UDP 10053 between these nodes. `nft list ruleset` on each shows its rules.",
    ),
    network(NETWORK_POLICIES_OUTDATED, NewPods::PreferOthers, CHECK_CONFIG),
    // The node asks through other nodes meanwhile, so its pods are no worse off than theirs.
    network(
        UPSTREAM_DNS_UNAVAILABLE,
        NewPods::Unaffected,
        "Allow port 53 to those servers, or name a working one in that file; the node notices that by itself. If another program \
         writes the file, give Coracle its own on NAME: `mkdir -p /etc/coracle/config.yaml.d && echo 'nameserver ADDRESS' \
         >/etc/coracle/resolv.conf && echo 'resolv-conf: /etc/coracle/resolv.conf' >/etc/coracle/config.yaml.d/resolv-conf.yaml`. \
         Then run `systemctl restart UNIT`; pods keep running. Without any DNS server, set `resolv-conf: /dev/null`.",
    ),
    network(SERVICE_PROXY_UNAVAILABLE, NewPods::PreferOthers, CHECK_CONFIG),
    network(
        KUBELET_UNREACHABLE,
        NewPods::Unaffected,
        "Open that port for the servers. `nft list ruleset` on NAME shows its rules.",
    ),
    network(
        INGRESS_NOT_FORWARDED,
        NewPods::Unaffected,
        "Let NAME reach ports 80 and 443 of the servers. `nft list ruleset` on each machine shows its rules.",
    ),
    network(PUBLISHED_PORTS_CLOSED, NewPods::Unaffected, CHECK_CONFIG),
    machine(
        DUPLICATE_MACHINE,
        NewPods::Unaffected,
        "Turn the copy off, or uninstall Coracle there and join under another name. Its log says how it can replace the original.",
    ),
    machine(
        RUNTIME_UNRESPONSIVE,
        NewPods::StayAway,
        "Check that machine's disk and load, then run `kill -9 $(cat /run/coracle/containerd/containerd.pid)` there. \
         containerd starts again, and containers keep running. With `container-runtime-endpoint`, restart that runtime instead.",
    ),
    machine(
        DISK_UNWRITABLE,
        NewPods::StayAway,
        "If it is full, free space: see `df -h` on NAME. Otherwise repair or replace it: `dmesg` on the machine shows its errors.",
    ),
    machine(
        PODS_CANNOT_START,
        NewPods::StayAway,
        "Repair what the error names; the node notices that by itself. Workloads replace their waiting pods elsewhere after \
         `coracle kubectl delete pods -A --wait=false --field-selector=spec.nodeName=NAME,status.phase=Pending`.",
    ),
    network(PODS_UNREACHABLE, NewPods::StayAway, FIND_NETWORK_CHANGE),
    network(PODS_CANNOT_REACH_SERVICES, NewPods::PreferOthers, FIND_NETWORK_CHANGE),
    // Most pods need no way out, and some machines lack it on purpose.
    network(PODS_CANNOT_REACH_OUTSIDE, NewPods::Unaffected, FIND_NETWORK_CHANGE),
    machine(COMPONENT_FAILING, NewPods::Unaffected, "Repair what the error names."),
];

/// The faults that the node has, with their conditions.
pub fn of(node: &Node) -> impl Iterator<Item = (&'static NodeFault, &NodeCondition)> {
    let conditions = node.status.iter().flat_map(|status| status.conditions.iter().flatten());
    conditions
        .filter(|condition| condition.status == "True")
        .filter_map(|condition| Some((ALL.iter().find(|fault| fault.condition == condition.type_)?, condition)))
}

pub fn has(node: &Node, condition: &str) -> bool {
    of(node).any(|(fault, _)| fault.condition == condition)
}

impl NewPods {
    /// The strongest effect of the node's faults.
    pub fn on(node: &Node) -> Self {
        let effect = |(fault, condition): (&NodeFault, &NodeCondition)| match &condition.message {
            Some(message) if message.ends_with(ONLY_VOLUMES_MARK) => Self::PreferOthers,
            _ => fault.new_pods,
        };
        of(node).map(effect).max().unwrap_or(Self::Unaffected)
    }
}

/// The effect of the node's [`TAINT`]. If most nodes would refuse new pods, the check itself may be at fault, so none does.
pub fn taint_effect<N: Borrow<Node>>(node: &Node, all_nodes: impl FnOnce() -> Vec<N>) -> Option<&'static str> {
    let is_minority = || {
        let nodes = all_nodes();
        nodes.iter().filter(|node| NewPods::on((*node).borrow()) == NewPods::StayAway).count() * 2 <= nodes.len()
    };
    match NewPods::on(node) {
        NewPods::Unaffected => None,
        NewPods::StayAway if is_minority() => Some("NoSchedule"),
        NewPods::StayAway | NewPods::PreferOthers => Some("PreferNoSchedule"),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn node(kind: &str, status: &str) -> Node {
        serde_json::from_value(json!({"status": {"conditions": [{"type": kind, "status": status}]}})).unwrap()
    }

    #[test]
    fn a_remedy_in_the_message_replaces_the_usual_one() {
        let fault = machine("Broken", NewPods::Unaffected, "Look at NAME.");
        assert_eq!(fault.explain("a", "it fails"), ("it fails", "Look at a.".to_owned()));
        assert_eq!(fault.explain("a", "it fails. Remedy: Run `x`."), ("it fails", "Run `x`.".to_owned()));
    }

    #[test]
    fn a_full_disk_for_volumes_still_takes_their_pods() {
        let message = format!("the disk of /srv is full{ONLY_VOLUMES_MARK}");
        let condition = json!({"type": DISK_UNWRITABLE, "status": "True", "message": message});
        let full: Node = serde_json::from_value(json!({"status": {"conditions": [condition]}})).unwrap();
        let sound = node(DISK_UNWRITABLE, "False");
        assert_eq!(taint_effect(&full, || vec![&full, &sound]), Some("PreferNoSchedule"));
    }

    #[test]
    fn only_a_minority_refuses_new_pods() {
        let broken = node(DISK_UNWRITABLE, "True");
        let sound = node(DISK_UNWRITABLE, "False");
        assert_eq!(taint_effect(&broken, || vec![&broken, &sound]), Some("NoSchedule"));
        assert_eq!(taint_effect(&broken, || vec![&broken, &broken, &sound]), Some("PreferNoSchedule"));
        assert_eq!(taint_effect(&sound, || vec![&broken, &sound]), None);
        assert_eq!(taint_effect(&node("Ready", "True"), || vec![&sound]), None);
    }
}
