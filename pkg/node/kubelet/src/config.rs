//! The kubelet's settings.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use k8s_openapi::api::core::v1::{NodeAddress, Taint};
use kubelet_base::machine::{MachineInfo, NodeResources};
use kubelet_base::reservations::Reservations;
use kubelet_base::settings::{ContainerSettings, EvictionSettings, ImageGc};
use kubelet_images::containerd;
use kubelet_images::images::CredentialProviders;
use kubelet_images::peers::ImagePeers;

use crate::pod_network::PodNetwork;
use crate::resolv_conf::ResolvConfSource;
use crate::shutdown;

/// Where the node has the Secrets and tokens of its pods.
#[derive(Clone, Debug, Default)]
pub struct SecretStorage {
    /// Their volumes are tmpfs mounts, which needs root.
    pub are_in_memory: bool,
    /// Encrypted copies on disk let pods start after a reboot without a server.
    pub on_disk: kubelet_base::checkpoint::CopyKeys,
}

/// The node's relation to a cloud controller manager.
#[derive(Clone, Debug, Default)]
pub struct CloudProvider {
    /// A cloud controller manager initialises the node and owns its addresses.
    pub is_external: bool,
    /// The user chose the node's addresses, so that manager has to keep them.
    pub has_chosen_addresses: bool,
    pub provider_id: Option<String>,
}

/// The container runtime to use.
#[derive(Clone, Debug)]
pub enum RuntimeChoice {
    /// An existing runtime: `unix:///run/containerd/containerd.sock`.
    Endpoint(String),
    /// A private containerd, started by the kubelet.
    Private(Box<containerd::ContainerdOptions>),
}

/// The kubelet's validated configuration.
#[derive(Clone)]
pub struct Config {
    /// The client for the API server, as `system:node:<name>`. Without it only static and checkpointed pods run.
    pub client: Option<client::Client>,
    pub node_name: String,
    /// The first one is the InternalIP, which the API server connects to.
    pub node_ips: Vec<IpAddr>,
    /// Further addresses for the node's status.
    pub other_addresses: Vec<NodeAddress>,
    pub cloud: CloudProvider,
    pub runtime: RuntimeChoice,
    /// The runtime's stores, if it is containerd.
    pub(crate) containerd: Option<cri::containerd::Containerd>,
    /// Whether the runtime uses the systemd cgroup driver.
    pub(crate) systemd_cgroups: bool,
    /// The kubelet's state: pod volumes, checkpoints.
    pub root_dir: PathBuf,
    /// Image archives in this directory are imported at startup, and when they change.
    pub images_dir: Option<PathBuf>,
    pub credential_providers: Arc<CredentialProviders>,
    /// The places of the node's Docker logins.
    pub docker_config_files: Vec<PathBuf>,
    /// The nodes with which this one shares images.
    pub image_peers: Option<ImagePeers>,
    /// An image that a command has imported also satisfies the pull policy `Always`.
    pub prefers_imported_images: bool,
    /// Manifests in this directory are run as static pods.
    pub static_pods_dir: Option<PathBuf>,
    /// Has an error while even the simplest pod does not start.
    pub start_health: tokio::sync::watch::Sender<Option<Result<(), String>>>,
    /// Has an error while the runtime does not answer, long before the node turns NotReady.
    pub runtime_health: tokio::sync::watch::Sender<Option<Result<(), String>>>,
    pub cluster_dns: Vec<IpAddr>,
    pub cluster_domain: String,
    /// The node's own resolver settings, for pods that use them and for the search domains of cluster DNS.
    pub resolv_conf: ResolvConfSource,
    pub node_labels: BTreeMap<String, String>,
    /// The taints set at registration; later changes are up to the cluster.
    pub node_taints: Vec<Taint>,
    pub max_pods: u32,
    pub secrets: SecretStorage,
    /// The number of processes per pod; `None` for the node's limit.
    pub pod_pids_max: Option<i64>,
    pub server: Option<HttpsServerConfig>,
    pub timings: Timings,
    pub image_gc: ImageGc,
    pub eviction: EvictionSettings,
    pub reservations: Reservations,
    pub containers: ContainerSettings,
    /// How to stop pods when the machine shuts down; `None` leaves them to the system.
    pub node_shutdown: Option<shutdown::ShutdownSettings>,
    /// Filters the traffic of pods; `None` if another component does.
    pub pod_network: Option<Arc<dyn PodNetwork>>,
    /// While it is true, no pod starts that could reach something outside the cluster, and no remote volume is mounted.
    pub is_confined: tokio::sync::watch::Receiver<bool>,
    /// While it is true, containers that run stay as they are, and no other starts.
    pub holds_pods_back: tokio::sync::watch::Receiver<bool>,
    /// Needs `client`. `None` lets all pods run without permits.
    pub permits: Option<crate::permits::PermitSettings>,
    /// Needs `client`. Without it, the node follows no cluster with an ID.
    pub ask_cluster: Option<crate::followed_cluster::AskCluster>,
}

/// The kubelet's own HTTPS server.
#[derive(Clone)]
pub struct HttpsServerConfig {
    pub address: IpAddr,
    pub port: u16,
    pub inlet: crate::inlet::KubeletInlet,
    /// Requests, but does not require, client certificates of the cluster's client CA.
    pub tls: Arc<rustls::ServerConfig>,
    pub clients: pki::ClientVerifier,
    /// The node's `server` and `client` certificates, for the metrics.
    pub certificates: Vec<(&'static str, pki::TlsIdentity)>,
}

/// Intervals; the defaults are upstream's.
#[derive(Clone, Copy, Debug)]
pub struct Timings {
    pub lease_renew: Duration,
    pub lease_seconds: i32,
    /// How often the node's status is computed; it is sent if it has changed.
    pub node_status: Duration,
    /// How often an unchanged status is sent.
    pub node_status_report: Duration,
    /// How often all pods are checked, in case the runtime's events missed something.
    pub relist: Duration,
}

impl Default for Timings {
    fn default() -> Self {
        Self {
            lease_renew: Duration::from_secs(10),
            lease_seconds: 40,
            node_status: Duration::from_secs(10),
            node_status_report: Duration::from_secs(300),
            relist: Duration::from_secs(300),
        }
    }
}

impl Config {
    /// The default configuration for `node_name`.
    pub fn new(node_name: &str, root_dir: PathBuf, runtime: RuntimeChoice) -> Self {
        Self {
            client: None,
            node_name: node_name.to_owned(),
            node_ips: Vec::new(),
            other_addresses: Vec::new(),
            cloud: CloudProvider::default(),
            containerd: None,
            runtime,
            systemd_cgroups: false,
            root_dir,
            images_dir: None,
            credential_providers: Arc::default(),
            docker_config_files: Vec::new(),
            image_peers: None,
            prefers_imported_images: false,
            static_pods_dir: None,
            start_health: Default::default(),
            runtime_health: Default::default(),
            cluster_dns: Vec::new(),
            cluster_domain: "cluster.local".to_owned(),
            resolv_conf: ResolvConfSource::Node,
            node_labels: BTreeMap::new(),
            node_taints: Vec::new(),
            max_pods: 110,
            secrets: SecretStorage::default(),
            pod_pids_max: None,
            server: None,
            timings: Timings::default(),
            image_gc: ImageGc::default(),
            eviction: EvictionSettings::default(),
            reservations: Reservations::default(),
            containers: ContainerSettings::default(),
            node_shutdown: None,
            pod_network: None,
            is_confined: tokio::sync::watch::channel(false).1,
            holds_pods_back: tokio::sync::watch::channel(false).1,
            permits: None,
            ask_cluster: None,
        }
    }

    /// The resources that pods may request on this machine.
    pub fn allocatable(&self, machine: &MachineInfo) -> NodeResources {
        self.reservations.allocatable(machine, &self.eviction.hard)
    }

    #[cfg(test)]
    pub(crate) fn for_tests() -> Self {
        let mut config =
            Self::new("node-1", PathBuf::from("/nonexistent"), RuntimeChoice::Endpoint("/nonexistent".into()));
        config.resolv_conf = ResolvConfSource::Fixed(Default::default());
        config.node_ips = vec![IpAddr::from([192, 0, 2, 1])];
        config
    }
}
