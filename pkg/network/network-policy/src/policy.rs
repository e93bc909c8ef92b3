//! A NetworkPolicy in the form that rules are made from.
//! See <https://kubernetes.io/docs/concepts/services-networking/network-policies/>.

use apimachinery::labels::{LabelSelector, SelectorError};
use ipnet::IpNet;
use serde_json::Value;

use crate::limits::check_size;
use crate::types::{IpBlock, Labels, NetworkPolicy, PolicyPeer, PolicyPort, PolicyRule, Protocol, SelectorText};

/// The direction of a connection, as seen from the pods of a policy.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub enum Direction {
    Ingress,
    Egress,
}

impl Direction {
    pub const BOTH: [Self; 2] = [Self::Ingress, Self::Egress];

    pub fn as_str(self) -> &'static str {
        match self {
            Self::Ingress => "ingress",
            Self::Egress => "egress",
        }
    }
}

#[derive(Clone, Debug)]
pub struct Policy {
    pub namespace: String,
    pub name: String,
    pub pods: LabelSelector,
    /// The allowed connections; `None` if the policy does not restrict this direction.
    pub ingress: Option<Vec<Rule>>,
    pub egress: Option<Vec<Rule>>,
}

/// Allows connections between the policy's pods and any of the peers at any of the ports.
#[derive(Clone, Debug)]
pub struct Rule {
    pub peers: Vec<Peer>,
    pub ports: Vec<Port>,
}

#[derive(Clone, Debug)]
pub enum Peer {
    Any,
    Pods(PeerPods),
    Block { cidr: IpNet, except: Vec<IpNet> },
}

/// Pods of one or several namespaces.
#[derive(Clone, Debug)]
pub struct PeerPods {
    pub namespaces: PeerNamespaces,
    pub pods: LabelSelector,
}

#[derive(Clone, Debug)]
pub enum PeerNamespaces {
    One(String),
    Selected(LabelSelector),
}

#[derive(Clone, Debug, Eq, PartialEq)]
pub enum Port {
    Any,
    Protocol(Protocol),
    Range(Protocol, u16, u16),
    Named(Protocol, String),
}

impl PeerPods {
    /// Identifies pods by the meaning of the selectors, so that equal ones share a set.
    pub fn text(&self) -> String {
        match &self.namespaces {
            PeerNamespaces::One(name) => format!("{name}: {}", self.pods),
            PeerNamespaces::Selected(selector) => format!("({selector}): {}", self.pods),
        }
    }

    pub fn matches(&self, namespace: &str, namespace_labels: Option<&Labels>, pod: &Labels) -> bool {
        self.namespaces.include(namespace, namespace_labels) && matches(&self.pods, pod)
    }
}

impl PeerNamespaces {
    pub fn include(&self, namespace: &str, labels: Option<&Labels>) -> bool {
        match self {
            Self::One(name) => name == namespace,
            Self::Selected(selector) => labels.is_some_and(|labels| matches(selector, labels)),
        }
    }
}

pub fn matches(selector: &LabelSelector, labels: &Labels) -> bool {
    selector.matches(&|key| labels.get(key).map(String::as_str))
}

impl Policy {
    /// Reads a policy. The API server has checked it, so errors come only from a newer server. One that is too
    /// large isolates its pods, and allows nothing.
    pub fn read(policy: &NetworkPolicy) -> Result<Self, SelectorError> {
        let spec = &policy.spec;
        let namespace = &policy.metadata.namespace;
        let restricts = |direction: &str| spec.policy_types.iter().any(|kind| kind == direction);
        let size = check_size(policy).inspect_err(|error| {
            tracing::warn!(%error, namespace, name = policy.metadata.name, "a network policy is too large, and allows nothing");
        });
        let rules = |rules: &[PolicyRule]| match size {
            Ok(()) => rules.iter().map(|one| rule(namespace, one)).collect::<Result<Vec<_>, _>>(),
            Err(_) => Ok(Vec::new()),
        };
        Ok(Self {
            namespace: namespace.clone(),
            name: policy.metadata.name.clone(),
            pods: selector(Some(&spec.pod_selector.to_value()))?,
            ingress: restricts("Ingress").then(|| rules(&spec.ingress)).transpose()?,
            egress: restricts("Egress").then(|| rules(&spec.egress)).transpose()?,
        })
    }

    /// A policy that selects all pods of its namespace and allows nothing.
    pub fn closed(namespace: &str, name: &str) -> Self {
        Self {
            namespace: namespace.to_owned(),
            name: name.to_owned(),
            pods: LabelSelector::everything(),
            ingress: Some(Vec::new()),
            egress: Some(Vec::new()),
        }
    }

    pub fn rules(&self, direction: Direction) -> Option<&[Rule]> {
        match direction {
            Direction::Ingress => self.ingress.as_deref(),
            Direction::Egress => self.egress.as_deref(),
        }
    }

    pub fn selects(&self, namespace: &str, labels: &Labels) -> bool {
        self.namespace == namespace && matches(&self.pods, labels)
    }
}

/// A missing selector selects everything, unlike in other kinds.
pub fn selector(value: Option<&Value>) -> Result<LabelSelector, SelectorError> {
    match value.filter(|value| !value.is_null()) {
        Some(value) => LabelSelector::from_value(Some(value)),
        None => Ok(LabelSelector::everything()),
    }
}

fn rule(namespace: &str, rule: &PolicyRule) -> Result<Rule, SelectorError> {
    let mut peers = Vec::new();
    for one in &rule.from {
        peers.extend(peer(namespace, one)?);
    }
    // Unreadable peers and ports allow nothing.
    let ports = rule.ports.iter().filter_map(port).collect();
    Ok(Rule {
        peers: if rule.from.is_empty() { vec![Peer::Any] } else { peers },
        ports: if rule.ports.is_empty() { vec![Port::Any] } else { ports },
    })
}

fn peer(namespace: &str, peer: &PolicyPeer) -> Result<Option<Peer>, SelectorError> {
    if let Some(IpBlock { cidr, except }) = &peer.ip_block {
        let except = except.iter().filter_map(|cidr| cidr.parse().ok()).collect();
        return Ok(cidr.parse().ok().map(|cidr| Peer::Block { cidr, except }));
    }
    let namespaces = match &peer.namespace_selector {
        Some(labels) => PeerNamespaces::Selected(selector(Some(&labels.to_value()))?),
        None => PeerNamespaces::One(namespace.to_owned()),
    };
    Ok(Some(Peer::Pods(PeerPods {
        namespaces,
        pods: selector(peer.pod_selector.as_ref().map(SelectorText::to_value).as_ref())?,
    })))
}

fn port(port: &PolicyPort) -> Option<Port> {
    let protocol = Protocol::of(&port.protocol)?;
    match &port.port {
        Value::Null => Some(Port::Protocol(protocol)),
        Value::String(name) => Some(Port::Named(protocol, name.clone())),
        number => {
            let first = u16::try_from(number.as_u64()?).ok()?;
            Some(Port::Range(protocol, first, port.end_port.unwrap_or(first)))
        }
    }
}
