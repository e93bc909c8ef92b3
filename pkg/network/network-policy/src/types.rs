//! The fields of pods and policies that this crate reads.

use std::collections::BTreeMap;
use std::net::IpAddr;

use apimachinery::json;
use component_helpers::meta::LabelledMeta;
use component_helpers::nodes::Node;
use serde::{Deserialize, Serialize};
use serde_json::Value;

pub type Labels = BTreeMap<String, String>;

/// A view of its own: a node holds it for all of the cluster's pods, and saves it to disk in this form.
#[derive(Clone, Debug, Default, Deserialize, Serialize)]
#[serde(default)]
pub struct Pod {
    pub metadata: LabelledMeta,
    pub spec: PodSpec,
    pub status: PodStatus,
}

#[derive(Clone, Debug, Default, Deserialize, Serialize)]
#[serde(rename_all = "camelCase", default)]
pub struct PodSpec {
    pub node_name: String,
    pub host_network: bool,
    pub containers: Vec<Container>,
    /// Sidecars have ports, too.
    pub init_containers: Vec<Container>,
}

#[derive(Clone, Debug, Default, Deserialize, Serialize)]
#[serde(default)]
pub struct Container {
    pub ports: Vec<ContainerPort>,
}

#[derive(Clone, Debug, Default, Deserialize, Serialize)]
#[serde(rename_all = "camelCase", default)]
pub struct ContainerPort {
    pub name: String,
    pub protocol: String,
    pub container_port: u16,
}

#[derive(Clone, Debug, Default, Deserialize, Serialize)]
#[serde(rename_all = "camelCase", default)]
pub struct PodStatus {
    pub phase: String,
    #[serde(rename = "podIPs")]
    pub pod_ips: Vec<PodIp>,
}

#[derive(Clone, Debug, Deserialize, Serialize)]
pub struct PodIp {
    pub ip: IpAddr,
}

/// The start of the UIDs of the pods that represent the gateway.
const GATEWAY_UID: &str = "coracle-gateway-";

impl Pod {
    /// Policies that allow an ingress controller name its pods, so a made-up pod represents the gateway. Its requests come
    /// from the address of the node's bridge.
    pub fn of_gateway(server: &Node) -> Self {
        let mut pod = Self::default();
        pod.metadata.uid = format!("{GATEWAY_UID}{}", server.metadata.name);
        "kube-system".clone_into(&mut pod.metadata.namespace);
        pod.metadata.labels.insert("app.kubernetes.io/name".to_owned(), "coracle-gateway".to_owned());
        pod.status.pod_ips.extend(server.pod_ranges().map(|range| PodIp { ip: families::address_at(&range, 1) }));
        pod
    }

    pub fn is_gateway(&self) -> bool {
        self.metadata.uid.starts_with(GATEWAY_UID)
    }

    pub fn has_ended(&self) -> bool {
        matches!(self.status.phase.as_str(), "Succeeded" | "Failed")
    }

    /// The addresses that belong to the pod alone. Pods in the host's network have none, and an ended pod has lost its own.
    pub fn addresses(&self) -> impl Iterator<Item = IpAddr> {
        let has_own = !self.spec.host_network && !self.has_ended();
        self.status.pod_ips.iter().filter(move |_| has_own).map(|ip| ip.ip)
    }

    /// The ports with this name and protocol.
    pub fn ports<'a>(&'a self, name: &'a str, protocol: Protocol) -> impl Iterator<Item = u16> {
        let containers = self.spec.containers.iter().chain(&self.spec.init_containers);
        let ports = containers.flat_map(|container| &container.ports);
        ports
            .filter(move |port| port.name == name && Protocol::of(&port.protocol) == Some(protocol))
            .map(|p| p.container_port)
    }
}

#[derive(Clone, Debug, Default, Deserialize, Serialize)]
#[serde(default)]
pub struct NetworkPolicy {
    pub metadata: LabelledMeta,
    pub spec: PolicySpec,
}

#[derive(Clone, Debug, Default, Deserialize, Serialize)]
#[serde(rename_all = "camelCase", default)]
pub struct PolicySpec {
    /// Empty or missing selects every pod of the namespace.
    pub pod_selector: SelectorText,
    pub policy_types: Vec<String>,
    pub ingress: Vec<PolicyRule>,
    pub egress: Vec<PolicyRule>,
}

/// A label selector as JSON text. As a value, it would take more memory than the rest of its policy.
#[derive(Clone, Debug, Default, Deserialize, Serialize)]
#[serde(from = "Value", into = "Value")]
pub struct SelectorText(Box<str>);

impl SelectorText {
    /// `null` if the selector is missing.
    pub fn to_value(&self) -> Value {
        json::from_str(&self.0).unwrap_or_default()
    }
}

impl From<Value> for SelectorText {
    fn from(value: Value) -> Self {
        Self(value.to_string().into())
    }
}

impl From<SelectorText> for Value {
    fn from(text: SelectorText) -> Self {
        text.to_value()
    }
}

/// A rule of either direction. No peers mean all peers, and no ports all ports.
#[derive(Clone, Debug, Default, Deserialize, Serialize)]
#[serde(default)]
pub struct PolicyRule {
    #[serde(alias = "to", deserialize_with = "client::null_as_empty")]
    pub from: Vec<PolicyPeer>,
    #[serde(deserialize_with = "client::null_as_empty")]
    pub ports: Vec<PolicyPort>,
}

#[derive(Clone, Debug, Default, Deserialize, Serialize)]
#[serde(rename_all = "camelCase", default)]
pub struct PolicyPeer {
    pub pod_selector: Option<SelectorText>,
    pub namespace_selector: Option<SelectorText>,
    pub ip_block: Option<IpBlock>,
}

#[derive(Clone, Debug, Default, Deserialize, Serialize)]
#[serde(default)]
pub struct IpBlock {
    pub cidr: String,
    pub except: Vec<String>,
}

#[derive(Clone, Debug, Default, Deserialize, Serialize)]
#[serde(rename_all = "camelCase", default)]
pub struct PolicyPort {
    pub protocol: String,
    /// A number, a name, or nothing for all ports of the protocol.
    pub port: Value,
    pub end_port: Option<u16>,
}

#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub enum Protocol {
    Tcp,
    Udp,
    Sctp,
}

impl Protocol {
    /// TCP is the default in pods and policies.
    pub fn of(text: &str) -> Option<Self> {
        match text {
            "" | "TCP" => Some(Self::Tcp),
            "UDP" => Some(Self::Udp),
            "SCTP" => Some(Self::Sctp),
            _ => None,
        }
    }

    pub fn as_str(self) -> &'static str {
        match self {
            Self::Tcp => "tcp",
            Self::Udp => "udp",
            Self::Sctp => "sctp",
        }
    }
}

client::cached!(Pod, "", "v1", "pods", at metadata);
client::cached!(NetworkPolicy, "networking.k8s.io", "v1", "networkpolicies", at metadata);
