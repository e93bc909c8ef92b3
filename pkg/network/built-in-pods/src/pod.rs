//! The fields of the built-in pods that their users read.

use std::net::IpAddr;

use component_helpers::meta::{ConditionState, DetailedMeta};
use serde::Deserialize;

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub struct Pod {
    pub metadata: DetailedMeta,
    spec: PodSpec,
    status: PodStatus,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct PodSpec {
    node_name: String,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
struct PodStatus {
    conditions: Vec<ConditionState>,
    #[serde(rename = "podIPs")]
    pod_ips: Vec<PodIp>,
}

#[derive(Debug, Deserialize)]
struct PodIp {
    ip: String,
}

impl Pod {
    pub fn node_name(&self) -> &str {
        &self.spec.node_name
    }

    pub fn addresses(&self) -> impl Iterator<Item = IpAddr> {
        self.status.pod_ips.iter().filter_map(|address| address.ip.parse().ok())
    }

    /// A pod that is being deleted is not ready.
    pub fn is_ready(&self) -> bool {
        self.metadata.deletion_timestamp.is_none() && self.status.conditions.iter().any(|it| it.is("Ready", "True"))
    }
}

client::cached!(Pod, "", "v1", "pods", at metadata);
