//! The node on this machine.

use std::net::IpAddr;
use std::path::PathBuf;

use client::{Client, Informers};
use component_base::Shutdown;
use component_base::proxy::ProxySettings;
use config::{NetworkOptions, NodeOptions};
use families::PerFamily;

/// What is known about the node before it starts.
#[derive(Clone)]
pub struct LocalNode {
    pub name: String,
    pub ips: PerFamily<IpAddr>,
    pub data_dir: PathBuf,
    /// The cluster's network.
    pub network: NetworkOptions,
    pub options: NodeOptions,
    /// The address of the kubelet's own API.
    pub bind_address: IpAddr,
    /// The TCP ports of this process that pods may use, whatever the machine's firewall says.
    pub ports_for_pods: Vec<u16>,
    /// Packaged components that are left out.
    pub disable: Vec<String>,
    /// Whether a server runs in the same process.
    pub is_server: bool,
    pub kubelet_inlet: kubelet::KubeletInlet,
    /// Where this node reaches the API, if that differs from the endpoints of the Service `kubernetes`.
    pub api_endpoints: tokio::sync::watch::Sender<Vec<std::net::SocketAddr>>,
    /// Whether an agent's own settings name `flannel-backend`.
    pub is_backend_fixed: bool,
    /// The backend and the MTU in use, once the node runs. Unlike `options`, they follow the cluster's settings.
    pub pod_transport: tokio::sync::watch::Sender<overlay::Transport>,
    /// The networks that may reach pods and cluster IPs. An agent adds the cluster's to those of `options`.
    pub routed_networks: tokio::sync::watch::Sender<Vec<ipnet::IpNet>>,
    /// Whether its pods must reach nothing outside the cluster, as in a rehearsal that nobody has opened.
    pub is_confined: tokio::sync::watch::Sender<bool>,
    /// Whether no container may start yet, because this server's data may be outdated.
    pub holds_pods_back: tokio::sync::watch::Sender<bool>,
    /// The pods of DNS and the gateway, under another network plugin.
    pub dns_pod: tokio::sync::watch::Sender<built_in_pods::LocalPod>,
    pub gateway_pod: tokio::sync::watch::Sender<built_in_pods::LocalPod>,
    /// The machines that this node cannot reach, once it runs.
    pub peers: reachability::Peers,
    /// The nodes that have not answered it for several seconds. A server reports them.
    pub silent_nodes: reachability::SilentNodes,
}

/// What the kubelet's own API presents, and the CA of its clients.
#[derive(Clone)]
pub struct KubeletTls {
    pub identity: pki::TlsIdentity,
    pub clients: pki::ClientVerifier,
    /// The CAs of other kubelets, and the identity that this node shows them.
    pub for_peers: (pki::Roots, pki::TlsIdentity),
    pub for_guard: kubelet::permits::GuardAccess,
}

/// Provides the [`KubeletTls`] for the node's present addresses, and keeps it valid until the shutdown.
pub type KubeletTlsSource = Box<dyn Fn(&LocalNode, &Shutdown) -> anyhow::Result<KubeletTls> + Send + Sync>;

impl LocalNode {
    /// Informers that keep their objects on disk, so that `component` works without a server.
    pub fn saved_informers(&self, component: &str, client: Client, shutdown: &Shutdown) -> Informers {
        Informers::new(client, shutdown.clone()).saved_in(self.data_dir.join("agent/last-known").join(component))
    }

    /// The proxies of the environment, for everything outside the cluster.
    pub fn proxies(&self) -> ProxySettings {
        let ranges = self.network.cluster_cidr.iter().chain(self.network.service_cidr.iter()).map(ToString::to_string);
        let names = [".svc".to_owned(), format!(".{}", self.network.cluster_domain)];
        let cluster: Vec<String> = ranges.chain(self.ips.iter().map(ToString::to_string)).chain(names).collect();
        ProxySettings::read(|name| std::env::var(name).ok(), &cluster)
    }

    /// Whether another CNI plugin connects the pods.
    pub fn has_other_plugin(&self) -> bool {
        self.options.flannel_backend() == "none"
    }

    pub fn is_disabled(&self, component: &str) -> bool {
        self.disable.iter().any(|disabled| disabled == component)
    }
}

/// The network over which nodes check each other and answer DNS queries for each other.
pub fn peer_network(options: &NodeOptions) -> reachability::NodeNetwork {
    if options.flannel_backend() == "none" { reachability::NodeNetwork::Nodes } else { reachability::NodeNetwork::Pods }
}

/// The ports of the pod network. With another backend, a Service may have that of WireGuard, as for the user's own VPN.
pub fn udp_ports(options: &NodeOptions) -> impl Iterator<Item = u16> {
    let has_wireguard = options.flannel_backend() == overlay::Backend::WireGuard.as_str();
    std::iter::once(overlay::PORT).chain(has_wireguard.then_some(options.wireguard_port))
}
