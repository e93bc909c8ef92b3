//! The node's components: pod network, kubelet, service proxy and DNS.

use std::net::IpAddr;

use client::{Client, Informers};
use component_base::Shutdown;
use failover::node_faults::{DISK_UNWRITABLE, PODS_CANNOT_START, RUNTIME_UNRESPONSIVE};
use families::PerFamily;
use tokio::sync::watch;

use crate::checked_node::CheckedNode;
use crate::conditions::NodeConditionWriter;
use crate::disks::NodeDirectories;
use crate::node::{KubeletTlsSource, LocalNode};
use crate::{address_conflicts, kubelet, network, own_pods, prepare_host, services};

/// Clients of the node's components, each with its own identity.
pub struct NodeClients {
    pub kubelet: Client,
    pub proxy: Client,
    pub dns: Client,
    pub policies: Client,
    /// The certificate with which an agent forwards the ports of Ingresses. A server has the gateway itself.
    pub to_gateways: Option<(pki::TlsIdentity, gateway::NodeCertificateFiles)>,
}

/// Starts all components. Each waits by itself for what it needs. `addresses` begins with those of `node`.
pub fn start(
    mut checked: CheckedNode,
    node: &LocalNode,
    addresses: watch::Receiver<PerFamily<IpAddr>>,
    clients: NodeClients,
    tls: KubeletTlsSource,
    shutdown: &Shutdown,
) -> anyhow::Result<()> {
    prepare_host::prepare(node);
    network::restore_transport(node);
    let own_node = Informers::new(clients.kubelet.clone(), shutdown.clone());
    let conditions = NodeConditionWriter::new(own_node.clone(), &node.name, shutdown);
    if !node.is_server {
        conditions.follow_lasting_problems();
    }
    checked.kubelet.runtime_health = conditions.follow(RUNTIME_UNRESPONSIVE, false);
    checked.kubelet.start_health = conditions.follow(PODS_CANNOT_START, false);
    let directories = NodeDirectories::of(&node.data_dir, &checked.kubelet);
    shutdown.spawn_until_triggered(directories.follow(conditions.follow(DISK_UNWRITABLE, false)));
    own_pods::start(node, &checked.kubelet.runtime, &own_node, shutdown)?;

    let namespaces = Informers::new(clients.policies.clone(), shutdown.clone());
    let policies = services::start_policies(node, clients.policies, &conditions, shutdown);
    let informers = node.saved_informers("proxy", clients.proxy, shutdown);
    let (pod_network, configured_network) = watch::channel(None);
    let addressed = AddressedComponents {
        checked,
        node: node.clone(),
        own_node,
        nodes: informers.clone(),
        namespaces,
        policies,
        pod_network,
        tls,
    };
    let term = Shutdown::new();
    addressed.start(&term)?;
    shutdown.spawn(addressed.follow(addresses, term, shutdown.clone()));
    services::start_peer_checks(node, informers.clone(), &conditions, shutdown);
    services::start_proxy(node, informers.clone(), &conditions, shutdown);
    if let Some(identity) = clients.to_gateways {
        services::start_ingress_ports(node, informers.clone(), identity, &conditions, shutdown);
    }
    let (dns_replacement, is_dns_replaced) = watch::channel(false);
    services::start_dns(node, clients.dns, informers.clone(), dns_replacement, &conditions, shutdown);
    services::start_pod_checks(node, informers, configured_network, is_dns_replaced, &conditions, shutdown);
    Ok(())
}

/// The components that know the node's addresses. They start again when those change; containers keep running.
struct AddressedComponents {
    checked: CheckedNode,
    node: LocalNode,
    own_node: Informers,
    nodes: Informers,
    namespaces: Informers,
    policies: Option<network_policy::LocalPodAddresses>,
    pod_network: watch::Sender<Option<cni::NodeNetworkOptions>>,
    tls: KubeletTlsSource,
}

impl AddressedComponents {
    fn start(&self, term: &Shutdown) -> anyhow::Result<()> {
        let conditions = NodeConditionWriter::new(self.own_node.clone(), &self.node.name, term);
        network::start_pods(
            &self.node,
            &self.checked.cni,
            self.own_node.clone(),
            self.nodes.clone(),
            &self.pod_network,
            &conditions,
            term,
        )?;
        services::start_local_addresses(&self.node, self.nodes.clone(), term);
        address_conflicts::start(&self.node, self.nodes.clone(), self.own_node.client().clone(), &conditions, term);
        let connections = kubelet::KubeletConnections {
            client: self.own_node.client().clone(),
            policies: self.policies.clone(),
            nodes: self.nodes.clone(),
            namespaces: self.namespaces.clone(),
            cni: self.checked.cni.clone(),
            tls: &(self.tls)(&self.node, term)?,
        };
        kubelet::start(self.checked.kubelet.clone(), &self.node, connections, term)
    }

    async fn follow(mut self, mut addresses: watch::Receiver<PerFamily<IpAddr>>, mut term: Shutdown, end: Shutdown) {
        while let Some(Ok(())) = end.race(addresses.changed()).await {
            host::service::stop([std::mem::take(&mut term)]).await;
            self.node.ips = *addresses.borrow_and_update();
            if let Err(error) = self.start(&term) {
                tracing::error!(error = format!("{error:#}"), "cannot start the node with its new address");
            }
        }
        end.triggered().await;
        host::service::stop([term]).await;
    }
}
