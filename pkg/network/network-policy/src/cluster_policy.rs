//! ClusterNetworkPolicies: rules of administrators for the pods of several namespaces.
//!
//! Connections pass three tiers: the policies of the tier `Admin`, the NetworkPolicies of the pod's namespace, and, if there
//! are none, the policies of the tier `Baseline`. The first rule that matches decides about its tier.

use apimachinery::labels::{LabelSelector, SelectorError};
use component_helpers::meta::LabelledMeta;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::policy::{Direction, Peer, PeerNamespaces, PeerPods, Port, Rule, selector};
use crate::types::Protocol;

#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub enum Tier {
    Admin,
    Baseline,
}

impl Tier {
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Admin => "admin",
            Self::Baseline => "baseline",
        }
    }
}

#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Action {
    Accept,
    Deny,
    /// Leaves the decision to the next tier.
    Pass,
}

/// A rule, and the fate of the connections that match it.
#[derive(Clone, Debug)]
pub struct ClusterPolicyRule {
    pub action: Action,
    pub rule: Rule,
}

#[derive(Clone, Debug)]
pub struct ClusterPolicy {
    pub tier: Tier,
    /// Lower numbers come first.
    pub priority: u32,
    pub name: String,
    pub subject: PeerPods,
    pub ingress: Vec<ClusterPolicyRule>,
    pub egress: Vec<ClusterPolicyRule>,
}

impl ClusterPolicy {
    /// Fails if the subject is not readable.
    pub fn read(policy: &ClusterNetworkPolicy) -> Result<Self, SelectorError> {
        let spec = &policy.spec;
        Ok(Self {
            tier: if spec.tier == "Baseline" { Tier::Baseline } else { Tier::Admin },
            priority: spec.priority,
            name: policy.metadata.name.clone(),
            subject: pods_of(&spec.subject)?.unwrap_or_else(nobody),
            ingress: spec.ingress.iter().filter_map(decision).collect(),
            egress: spec.egress.iter().filter_map(decision).collect(),
        })
    }

    pub fn decisions(&self, direction: Direction) -> &[ClusterPolicyRule] {
        match direction {
            Direction::Ingress => &self.ingress,
            Direction::Egress => &self.egress,
        }
    }
}

/// Peers and protocols that this version does not know fail closed, as the API demands: the rule then accepts nothing, or
/// denies everything.
fn decision(rule: &ClusterRule) -> Option<ClusterPolicyRule> {
    let action = match rule.action.as_str() {
        "Accept" => Action::Accept,
        "Pass" => Action::Pass,
        _ => Action::Deny,
    };
    let peers: Option<Vec<Vec<Peer>>> = rule.from.iter().map(peers).collect();
    let ports: Option<Vec<Vec<Port>>> = rule.protocols.iter().map(ports).collect();
    match (peers, ports) {
        (Some(peers), Some(ports)) => {
            let ports = if ports.is_empty() { vec![Port::Any] } else { ports.concat() };
            Some(ClusterPolicyRule { action, rule: Rule { peers: peers.concat(), ports } })
        }
        _ if action == Action::Accept => None,
        _ => Some(ClusterPolicyRule {
            action: Action::Deny,
            rule: Rule { peers: vec![Peer::Any], ports: vec![Port::Any] },
        }),
    }
}

fn peers(peer: &ClusterPeer) -> Option<Vec<Peer>> {
    if peer.networks.is_empty() {
        return Some(vec![Peer::Pods(pods_of(peer).ok()??)]);
    }
    let block = |cidr: &String| Some(Peer::Block { cidr: cidr.parse().ok()?, except: Vec::new() });
    peer.networks.iter().map(block).collect()
}

/// The pods that a subject or a peer names, if it names any.
fn pods_of(peer: &ClusterPeer) -> Result<Option<PeerPods>, SelectorError> {
    Ok(match (&peer.namespaces, &peer.pods) {
        (Some(namespaces), _) => Some(PeerPods {
            namespaces: PeerNamespaces::Selected(selector(Some(namespaces))?),
            pods: LabelSelector::everything(),
        }),
        (None, Some(pods)) => Some(PeerPods {
            namespaces: PeerNamespaces::Selected(selector(Some(&pods.namespace_selector))?),
            pods: selector(Some(&pods.pod_selector))?,
        }),
        (None, None) => None,
    })
}

/// No namespace has an empty name.
fn nobody() -> PeerPods {
    PeerPods { namespaces: PeerNamespaces::One(String::new()), pods: LabelSelector::everything() }
}

fn ports(protocol: &ClusterProtocol) -> Option<Vec<Port>> {
    let ClusterProtocol { tcp, udp, sctp, destination_named_port: name } = protocol;
    let known = [(Protocol::Tcp, tcp), (Protocol::Udp, udp), (Protocol::Sctp, sctp)];
    if !name.is_empty() {
        return Some(known.map(|(protocol, _)| Port::Named(protocol, name.clone())).into());
    }
    let (protocol, details) = known.into_iter().find_map(|(protocol, details)| Some((protocol, details.as_ref()?)))?;
    Some(vec![match &details.destination_port {
        None => Port::Protocol(protocol),
        Some(PortNumber { range: Some(range), .. }) => Port::Range(protocol, range.start, range.end),
        Some(PortNumber { number, .. }) => Port::Range(protocol, *number, *number),
    }])
}

/// The object, with the fields that this crate reads.
#[derive(Clone, Debug, Default, Deserialize, Serialize)]
#[serde(default)]
pub struct ClusterNetworkPolicy {
    pub metadata: LabelledMeta,
    pub spec: ClusterPolicySpec,
}

#[derive(Clone, Debug, Default, Deserialize, Serialize)]
#[serde(default)]
pub struct ClusterPolicySpec {
    pub tier: String,
    pub priority: u32,
    pub subject: ClusterPeer,
    pub ingress: Vec<ClusterRule>,
    pub egress: Vec<ClusterRule>,
}

/// A rule of either direction.
#[derive(Clone, Debug, Default, Deserialize, Serialize)]
#[serde(default)]
pub struct ClusterRule {
    pub action: String,
    #[serde(alias = "to")]
    pub from: Vec<ClusterPeer>,
    pub protocols: Vec<ClusterProtocol>,
}

#[derive(Clone, Debug, Default, Deserialize, Serialize)]
#[serde(default)]
pub struct ClusterPeer {
    pub namespaces: Option<Value>,
    pub pods: Option<NamespacedPods>,
    pub networks: Vec<String>,
}

#[derive(Clone, Debug, Default, Deserialize, Serialize)]
#[serde(rename_all = "camelCase", default)]
pub struct NamespacedPods {
    pub namespace_selector: Value,
    pub pod_selector: Value,
}

/// One of the fields is set.
#[derive(Clone, Debug, Default, Deserialize, Serialize)]
#[serde(rename_all = "camelCase", default)]
pub struct ClusterProtocol {
    pub tcp: Option<PortMatch>,
    pub udp: Option<PortMatch>,
    pub sctp: Option<PortMatch>,
    pub destination_named_port: String,
}

#[derive(Clone, Debug, Default, Deserialize, Serialize)]
#[serde(rename_all = "camelCase", default)]
pub struct PortMatch {
    pub destination_port: Option<PortNumber>,
}

#[derive(Clone, Debug, Default, Deserialize, Serialize)]
#[serde(default)]
pub struct PortNumber {
    pub number: u16,
    pub range: Option<PortRange>,
}

#[derive(Clone, Debug, Default, Deserialize, Serialize)]
#[serde(default)]
pub struct PortRange {
    pub start: u16,
    pub end: u16,
}

client::cached!(ClusterNetworkPolicy, "policy.networking.k8s.io", "v1alpha2", "clusternetworkpolicies", at metadata);
