//! The views of Services and EndpointSlices.

use std::net::IpAddr;

use serde::Deserialize;

use crate::meta::{ObjectMeta, StringMap};

/// A condition of a Service. Its message lists the addresses that a node with a pod answers for, separated by commas.
pub const ANNOUNCED_LOCALLY: &str = "coracle.io/AnnouncedLocally";

/// The EndpointSlices of the gateway's Service have this label while the setting of that name is on. Agents follow it.
pub const INGRESS_ON_AGENTS: &str = "coracle.io/ingress-on-agents";

/// The annotations that matter here. Others can be large.
#[derive(Clone, Debug, Default, Deserialize, PartialEq)]
#[serde(default)]
pub struct ServiceAnnotations {
    #[serde(rename = "service.beta.kubernetes.io/load-balancer-source-ranges")]
    pub source_ranges: String,
}

#[derive(Clone, Debug, Default, Deserialize, PartialEq)]
#[serde(default)]
pub struct Service {
    pub metadata: ObjectMeta<StringMap, ServiceAnnotations>,
    pub spec: ServiceSpec,
    pub status: ServiceStatus,
}

impl Service {
    /// The clients that the load balancer accepts: the field, or else the older annotation. Empty means all.
    pub fn source_ranges(&self) -> Vec<String> {
        let annotated = self.metadata.annotations.source_ranges.trim();
        match self.spec.load_balancer_source_ranges.as_slice() {
            [] if !annotated.is_empty() => annotated.split(',').map(str::to_owned).collect(),
            ranges => ranges.to_vec(),
        }
    }

    /// The Service's own addresses; none for headless and ExternalName Services.
    pub fn addresses(&self) -> Vec<IpAddr> {
        let single = std::slice::from_ref(&self.spec.cluster_ip);
        let texts = if self.spec.cluster_ips.is_empty() { single } else { &self.spec.cluster_ips };
        texts.iter().filter_map(|text| text.parse().ok()).collect()
    }
}

#[derive(Clone, Debug, Default, Deserialize, PartialEq)]
#[serde(rename_all = "camelCase", default)]
pub struct ServiceSpec {
    #[serde(rename = "type")]
    pub kind: String,
    #[serde(rename = "clusterIP")]
    pub cluster_ip: String,
    #[serde(rename = "clusterIPs")]
    pub cluster_ips: Vec<String>,
    #[serde(rename = "externalIPs")]
    pub external_ips: Vec<String>,
    pub external_name: String,
    #[serde(deserialize_with = "client::null_as_empty")]
    pub ports: Vec<ServicePort>,
    pub session_affinity: String,
    pub session_affinity_config: Option<SessionAffinityConfig>,
    pub external_traffic_policy: String,
    pub internal_traffic_policy: String,
    pub load_balancer_source_ranges: Vec<String>,
    pub health_check_node_port: u16,
}

#[derive(Clone, Debug, Default, Deserialize, PartialEq)]
#[serde(rename_all = "camelCase", default)]
pub struct ServicePort {
    pub name: String,
    /// Empty means TCP.
    pub protocol: String,
    pub port: u16,
    pub node_port: u16,
    pub app_protocol: String,
}

#[derive(Clone, Debug, Default, Deserialize, PartialEq)]
#[serde(default)]
pub struct SessionAffinityConfig {
    #[serde(rename = "clientIP")]
    pub client_ip: ClientIpConfig,
}

#[derive(Clone, Debug, Default, Deserialize, PartialEq)]
#[serde(rename_all = "camelCase", default)]
pub struct ClientIpConfig {
    pub timeout_seconds: Option<u32>,
}

#[derive(Clone, Debug, Default, Deserialize, PartialEq)]
#[serde(rename_all = "camelCase", default)]
pub struct ServiceStatus {
    pub load_balancer: LoadBalancer,
}

#[derive(Clone, Debug, Default, Deserialize, PartialEq)]
#[serde(default)]
pub struct LoadBalancer {
    #[serde(deserialize_with = "client::null_as_empty")]
    pub ingress: Vec<LoadBalancerIngress>,
}

impl LoadBalancer {
    /// `None` stands for a host name.
    pub fn addresses(&self) -> impl Iterator<Item = Option<IpAddr>> {
        self.ingress.iter().map(|ingress| ingress.ip.parse().ok())
    }
}

#[derive(Clone, Debug, Default, Deserialize, PartialEq)]
#[serde(rename_all = "camelCase", default)]
pub struct LoadBalancerIngress {
    pub ip: String,
    pub ip_mode: String,
}

#[derive(Clone, Debug, Default, Deserialize, PartialEq)]
#[serde(rename_all = "camelCase", default)]
pub struct EndpointSlice {
    pub metadata: ObjectMeta<StringMap>,
    pub address_type: String,
    #[serde(deserialize_with = "client::null_as_empty")]
    pub endpoints: Vec<Endpoint>,
    #[serde(deserialize_with = "client::null_as_empty")]
    pub ports: Vec<EndpointPort>,
}

impl EndpointSlice {
    /// The name of the Service that the slice belongs to.
    pub fn service(&self) -> Option<&str> {
        self.metadata.labels.get("kubernetes.io/service-name").map(String::as_str)
    }

    /// The same, but `None` for a slice that is marked as headless, which proxies leave alone.
    pub fn proxied_service(&self) -> Option<&str> {
        self.service().filter(|_| !self.metadata.labels.contains_key("service.kubernetes.io/headless"))
    }
}

#[derive(Clone, Debug, Default, Deserialize, PartialEq)]
#[serde(rename_all = "camelCase", default)]
pub struct Endpoint {
    pub addresses: Vec<String>,
    pub conditions: EndpointConditions,
    pub hostname: String,
    pub node_name: String,
    pub hints: EndpointHints,
}

impl Endpoint {
    /// Endpoints of a Service with `publishNotReadyAddresses` are always marked as ready.
    pub fn is_ready(&self) -> bool {
        self.conditions.ready.unwrap_or(true)
    }

    pub fn addresses(&self) -> impl Iterator<Item = IpAddr> + '_ {
        self.addresses.iter().filter_map(|text| text.parse().ok())
    }

    /// The address for traffic. Further addresses lead to the same endpoint.
    pub fn address(&self) -> Option<IpAddr> {
        self.addresses.first()?.parse().ok()
    }
}

/// The nodes and zones whose traffic an endpoint is meant for.
#[derive(Clone, Debug, Default, Deserialize, PartialEq)]
#[serde(rename_all = "camelCase", default)]
pub struct EndpointHints {
    pub for_nodes: Vec<HintedFor>,
    pub for_zones: Vec<HintedFor>,
}

#[derive(Clone, Debug, Default, Deserialize, PartialEq)]
#[serde(default)]
pub struct HintedFor {
    pub name: String,
}

#[derive(Clone, Debug, Default, Deserialize, PartialEq)]
#[serde(default)]
pub struct EndpointConditions {
    pub ready: Option<bool>,
    pub serving: Option<bool>,
    pub terminating: Option<bool>,
}

#[derive(Clone, Debug, Default, Deserialize, PartialEq)]
#[serde(default)]
pub struct EndpointPort {
    pub name: String,
    pub protocol: String,
    pub port: Option<u16>,
}

client::cached!(Service, "", "v1", "services", at metadata; shared);

client::cached!(EndpointSlice, "discovery.k8s.io", "v1", "endpointslices", at metadata; shared);
