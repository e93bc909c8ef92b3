//! The node's components: pod network, kubelet, service proxy and DNS.

use client::{Client, Informers};
use component_base::Shutdown;

use crate::checked_node::CheckedNode;
use crate::conditions::NodeConditionWriter;
use crate::node::{KubeletTls, LocalNode};
use crate::{kubelet, network, prepare_host, services};

/// Clients of the node's components, each with its own identity.
pub struct NodeClients {
    pub kubelet: Client,
    pub proxy: Client,
    pub dns: Client,
    pub policies: Client,
}

/// Starts all components. Each waits by itself for what it needs.
pub fn start(
    checked: CheckedNode,
    node: &LocalNode,
    clients: NodeClients,
    tls: &KubeletTls,
    shutdown: &Shutdown,
) -> anyhow::Result<()> {
    prepare_host::prepare(node);
    let own_node = Informers::new(clients.kubelet.clone(), shutdown.clone());
    network::start_pods(node, &checked.cni, own_node.clone(), shutdown)?;
    let policies = services::start_policies(node, clients.policies, shutdown);
    let informers = node.saved_informers("proxy", clients.proxy, shutdown);
    let connections = kubelet::KubeletConnections { client: clients.kubelet, policies, nodes: informers.clone(), tls };
    kubelet::start(checked.kubelet, node, connections, shutdown)?;
    let conditions = NodeConditionWriter::new(own_node, &node.name, shutdown);
    services::start_peer_checks(node, informers.clone(), shutdown);
    services::start_proxy(node, informers.clone(), &conditions, shutdown);
    services::start_dns(node, clients.dns, informers, &conditions, shutdown);
    Ok(())
}
