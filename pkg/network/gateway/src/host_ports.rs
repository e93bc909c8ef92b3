//! The pods behind the host ports of nodes. Pods are many, so the gateway follows them only while a reference can lead to a
//! node, and keeps only the names of those without a host port.

use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use client::{Handler, Index, Informer, Informers, WatchScope};
use component_helpers::meta::{ObjectMeta, StringMap};
use parking_lot::RwLock;
use serde::{Deserialize, Serialize};
use serde_json::json;

use crate::changes::{PendingChanges, on_change};

#[derive(Default)]
pub struct HostPorts(RwLock<Option<FollowedPods>>);

struct FollowedPods {
    informer: Informer<Pod>,
    by_host_port: Index<Pod>,
    _handler: Handler<Pod>,
}

/// The port of a pod that a host port leads to.
pub struct HostPortTarget {
    pub namespace: String,
    pub pod: Arc<PublishedPod>,
    pub port: u16,
}

impl HostPorts {
    /// Returns after the first list.
    pub async fn follow(&self, informers: &Informers, pending: &Arc<PendingChanges>) {
        if self.0.read().is_some() {
            return;
        }

        let informer = informers.get::<Pod>(WatchScope::all().fields("status.phase!=Succeeded,status.phase!=Failed"));
        let by_host_port = informer.store().index("host port", |pod: &Pod| {
            pod.published.iter().flat_map(|pod| &pod.ports).map(|port| port.host_port.to_string().into()).collect()
        });
        let handler = on_change(&informer, pending, |changes, change| {
            let [old, new] = [&change.old, &change.new].map(|side| side.as_ref()?.published.as_ref());
            changes.routes |= old != new;
        });
        *self.0.write() = Some(FollowedPods { informer: informer.clone(), by_host_port, _handler: handler });
        informer.synced().await;
    }

    pub fn forget(&self) {
        *self.0.write() = None;
    }

    pub fn are_known(&self) -> bool {
        self.0.read().as_ref().is_some_and(|pods| pods.informer.is_synced())
    }

    /// `has_address` tells by the name of a node whether it may have the address.
    pub fn targets(&self, address: SocketAddr, has_address: impl Fn(&str) -> bool) -> Vec<HostPortTarget> {
        let pods = self.0.read().as_ref().map(|pods| pods.by_host_port.get(&address.port().to_string()));
        let mut targets = Vec::new();
        for object in pods.unwrap_or_default() {
            let Some(pod) = &object.published else { continue };
            for port in pod.ports.iter().filter(|port| port.host_port == address.port()) {
                // A program in the host's network chooses its addresses by itself.
                let bound = port.host_ip.parse().ok().filter(|ip: &IpAddr| !ip.is_unspecified() && !pod.host_network);
                if bound.map_or_else(|| has_address(&pod.node), |ip| ip == address.ip()) {
                    let namespace = object.metadata.namespace.clone();
                    targets.push(HostPortTarget { namespace, pod: pod.clone(), port: port.container_port });
                }
            }
        }
        targets
    }
}

#[derive(Deserialize)]
#[serde(from = "PodFields")]
struct Pod {
    metadata: ObjectMeta,
    published: Option<Arc<PublishedPod>>,
}

client::cached!(Pod, "", "v1", "pods", at metadata; saved as saved_form);

/// Keeps the pods' variables and commands off the disk.
fn saved_form(object: &str) -> serde_json::Result<String> {
    let Pod { metadata, published } = apimachinery::json::from_str(object)?;
    let ObjectMeta { name, namespace, resource_version, .. } = metadata;
    let mut saved = json!({"metadata": {"name": name, "namespace": namespace, "resourceVersion": resource_version}});

    if let Some(pod) = published {
        saved["metadata"]["labels"] = json!(pod.labels);
        saved["spec"] =
            json!({"nodeName": pod.node, "hostNetwork": pod.host_network, "containers": [{"ports": pod.ports}]});
    }
    Ok(saved.to_string())
}

/// A pod on a node, with host ports for TCP.
#[derive(PartialEq)]
pub struct PublishedPod {
    pub labels: StringMap,
    pub host_network: bool,
    node: String,
    ports: Vec<ContainerPort>,
}

impl From<PodFields> for Pod {
    fn from(PodFields { metadata, spec }: PodFields) -> Self {
        let ObjectMeta { name, namespace, resource_version, labels, .. } = metadata;
        let containers = spec.containers.into_iter().chain(spec.init_containers);
        let mut ports: Vec<_> = containers.flat_map(|container| container.ports).collect();
        ports.retain(|port| port.host_port != 0 && matches!(port.protocol.as_str(), "" | "TCP"));

        let is_published = !ports.is_empty() && !spec.node_name.is_empty();
        let published = PublishedPod { labels, host_network: spec.host_network, node: spec.node_name, ports };
        Self {
            metadata: ObjectMeta { name, namespace, resource_version, ..ObjectMeta::default() },
            published: is_published.then(|| Arc::new(published)),
        }
    }
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct PodFields {
    metadata: ObjectMeta<StringMap>,
    spec: PodSpec,
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct PodSpec {
    node_name: String,
    host_network: bool,
    #[serde(deserialize_with = "client::null_as_empty")]
    containers: Vec<Container>,
    #[serde(deserialize_with = "client::null_as_empty")]
    init_containers: Vec<Container>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Container {
    #[serde(deserialize_with = "client::null_as_empty")]
    ports: Vec<ContainerPort>,
}

#[derive(Default, Deserialize, PartialEq, Serialize)]
#[serde(rename_all = "camelCase", default)]
struct ContainerPort {
    container_port: u16,
    host_port: u16,
    #[serde(rename = "hostIP")]
    host_ip: String,
    protocol: String,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_saved_pod_has_its_host_ports_and_no_variables() {
        for host_port in [0, 8080] {
            let ports = json!([{"containerPort": 80, "hostPort": host_port, "hostIP": "192.0.2.1"}]);
            let container = json!({"env": [{"name": "PASSWORD", "value": "hunter2"}], "ports": ports});
            let metadata =
                json!({"name": "web", "namespace": "shop", "resourceVersion": "7", "labels": {"app": "web"}});
            let whole =
                json!({"metadata": metadata, "spec": {"nodeName": "one", "initContainers": [container]}}).to_string();

            let saved = saved_form(&whole).unwrap();
            assert!(!saved.contains("hunter2"), "{saved}");

            let [before, after] = [&whole, &saved].map(|text| apimachinery::json::from_str::<Pod>(text).unwrap());
            assert_eq!(after.metadata, before.metadata);
            assert_eq!(after.published.is_some(), host_port != 0);
            assert!(after.published == before.published, "{saved}");
        }
    }
}
