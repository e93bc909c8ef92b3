//! The fields of Pods that DNS needs.

use component_helpers::meta::ObjectMeta;
use serde::Deserialize;

/// A view of its own, with only the addresses: a node may hold it for all of the cluster's pods.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub struct Pod {
    metadata: ObjectMeta,
    status: PodStatus,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
struct PodStatus {
    #[serde(rename = "podIPs")]
    pod_ips: Vec<k8s_openapi::api::core::v1::PodIP>,
}

impl Pod {
    pub fn addresses(&self) -> impl Iterator<Item = &str> {
        self.status.pod_ips.iter().map(|address| address.ip.as_str())
    }
}

client::cached!(Pod, "", "v1", "pods", at metadata);
