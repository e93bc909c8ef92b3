//! The kubelet's configuration.

use std::error::Error;
use std::net::IpAddr;
use std::sync::Arc;

use client::Client;
use component_base::Shutdown;
use component_base::task::supervise_to_end;
use futures::future::BoxFuture;
use k8s_openapi::api::core::v1::Pod;
use kubelet::pod_network::PodNetwork;

use crate::agent::node::{CheckedNode, KubeletTls, LocalNode};

/// Starts the kubelet.
pub fn start(
    checked: CheckedNode,
    node: &LocalNode,
    client: Client,
    policies: Option<network_policy::Gate>,
    tls: &KubeletTls,
    shutdown: &Shutdown,
) -> anyhow::Result<()> {
    let (options, agent) = (&node.options, node.data_dir.join("agent"));
    let (clients, tls) = (tls.clients.clone(), pki::tls::server_config(&tls.identity, tls.clients.roots().clone())?);
    let mut config = kubelet::Config::new(&node.name, agent.join("kubelet"), checked.runtime);
    config.client = Some(client);
    config.node_ips = node.ips.iter().copied().collect();
    config.images_dir = Some(agent.join("images"));
    config.static_pods_dir = options.pod_manifest_path.clone();
    config.cluster_dns = vec![*node.network.dns_addresses().primary()];
    config.cluster_domain = node.network.cluster_domain.clone();
    config.node_labels.extend(checked.labels);
    config.node_taints = checked.taints;
    config.node_shutdown = checked.shutdown;
    config.pod_network = policies.map(|gate| Arc::new(PolicyGate(gate)) as Arc<dyn PodNetwork>);
    config.secrets = kubelet::config::Secrets { are_in_memory: true, are_kept: !node.is_disabled("offline-secrets") };
    config.max_pods = options.max_pods;
    config.eviction_hard = options.eviction_hard.clone();
    config.server = Some(kubelet::config::Server {
        address: node.bind_address,
        port: options.kubelet_port,
        tls: tls.into(),
        clients,
    });
    let stop = shutdown.clone();
    supervise_to_end("kubelet", shutdown, move || kubelet::run(config.clone(), stop.clone()));
    Ok(())
}

/// Connects the kubelet with the network policies.
struct PolicyGate(network_policy::Gate);

impl PodNetwork for PolicyGate {
    fn enter<'a>(
        &'a self,
        pod: &'a Pod,
        addresses: &'a [IpAddr],
    ) -> BoxFuture<'a, Result<(), Box<dyn Error + Send + Sync>>> {
        Box::pin(async move { Ok(self.0.enter(serde_json::to_value(pod)?, addresses).await?) })
    }

    fn leave(&self, uid: &str) {
        self.0.leave(uid);
    }
}
