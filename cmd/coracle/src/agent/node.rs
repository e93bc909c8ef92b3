//! The node on this machine, checked before it starts.

use std::net::IpAddr;
use std::path::PathBuf;

use anyhow::{Context as _, bail};
use client::{Client, Informers};
use component_base::Shutdown;
use component_base::proxy::Proxies;
use families::PerFamily;
use kubelet::config::Runtime;

use crate::flags::{NetworkOptions, NodeOptions};
use crate::system::cgroups;
use crate::system::requirements::is_installed;

/// What is known about the node before it starts.
pub struct LocalNode {
    pub name: String,
    pub ips: PerFamily<IpAddr>,
    pub data_dir: PathBuf,
    /// The cluster's network.
    pub network: NetworkOptions,
    pub options: NodeOptions,
    /// The address of the kubelet's own API.
    pub bind_address: IpAddr,
    /// Packaged components that are left out.
    pub disable: Vec<String>,
    /// The machines that this node cannot reach, once it runs.
    pub peers: reachability::Peers,
    /// The nodes that have not answered it for several seconds. A server reports them.
    pub silent_nodes: reachability::SilentNodes,
}

/// What the kubelet's own API presents, and the authority of its clients.
pub struct KubeletTls {
    pub identity: pki::Identity,
    pub clients: pki::ClientVerifier,
    /// The authorities of other kubelets, and the identity that this node shows them.
    pub for_peers: (pki::Roots, pki::Identity),
    pub for_guard: kubelet::permits::Access,
}

/// A node whose flags and machine passed all checks.
pub struct CheckedNode {
    /// Without the connections to the cluster.
    pub kubelet: kubelet::Config,
    pub cni: CniFolders,
}

/// Where the container runtime looks for network plugins and their configuration.
pub struct CniFolders {
    pub bin: PathBuf,
    pub conf: PathBuf,
}

impl CniFolders {
    /// Asks a runtime that is already running, and falls back to the usual folders.
    async fn of_runtime(endpoint: &str) -> anyhow::Result<Self> {
        let setup = cri::Remote::new(endpoint)?.setup().await?;
        Ok(Self {
            bin: setup.cni_bin_dir.unwrap_or_else(|| "/opt/cni/bin".into()),
            conf: setup.cni_conf_dir.unwrap_or_else(|| "/etc/cni/net.d".into()),
        })
    }
}

impl CheckedNode {
    /// Checks the flags and the machine before anything starts. Every error names the flag or the remedy.
    pub async fn check(node: &LocalNode) -> anyhow::Result<Self> {
        if !rustix::process::geteuid().is_root() {
            bail!("a node runs containers and needs root; use sudo, or --disable-agent to run only the control plane");
        }
        let options = &node.options;
        let (runtime, cni) = container_runtime(node).await?;
        if (!node.is_disabled("proxy") || options.flannel_backend() != "none") && !is_installed("nft") {
            bail!("nft is not on PATH; install it (apt-get install nftables)");
        }
        if let Some(missing) = cgroups::fatal(cgroups::ROOT.as_ref()) {
            bail!("no container can start without {}: {}", missing.what, missing.remedy.unwrap_or_default());
        }
        Ok(Self { kubelet: super::kubelet::configure(node, runtime)?, cni })
    }

    /// How pods are stopped when the machine shuts down.
    pub fn machine_shutdown(&self) -> Option<kubelet::shutdown::Settings> {
        self.kubelet.node_shutdown.clone()
    }
}

impl LocalNode {
    /// Informers that keep their objects on disk, so that `component` works without a server.
    pub fn saved_informers(&self, component: &str, client: Client, shutdown: &Shutdown) -> Informers {
        Informers::new(client, shutdown.clone()).saved_in(self.data_dir.join("agent/last-known").join(component))
    }

    /// The proxies of the environment, for everything outside the cluster.
    pub fn proxies(&self) -> Proxies {
        let ranges = self.network.cluster_cidr.iter().chain(self.network.service_cidr.iter()).map(ToString::to_string);
        let names = [".svc".to_owned(), format!(".{}", self.network.cluster_domain)];
        let cluster: Vec<String> = ranges.chain(self.ips.iter().map(ToString::to_string)).chain(names).collect();
        Proxies::read(|name| std::env::var(name).ok(), &cluster)
    }

    pub fn is_disabled(&self, component: &str) -> bool {
        self.disable.iter().any(|disabled| disabled == component)
    }
}

/// The network over which nodes check each other and answer DNS queries for each other.
pub fn peer_network(options: &NodeOptions) -> reachability::Network {
    if options.flannel_backend() == "none" { reachability::Network::Nodes } else { reachability::Network::Pods }
}

async fn container_runtime(node: &LocalNode) -> anyhow::Result<(Runtime, CniFolders)> {
    if let Some(endpoint) = &node.options.container_runtime_endpoint {
        let given = node.options.containerd.given();
        if !given.is_empty() {
            bail!(
                "{}: only for the private containerd; with --container-runtime-endpoint, configure that runtime",
                given.join(", ")
            );
        }
        if !node.options.containerd.registries().is_ok_and(|registries| registries.is_empty())
            && client::should_log("unused registries.yaml")
        {
            tracing::warn!("registries.yaml does not apply with --container-runtime-endpoint; configure that runtime");
        }
        let cni = CniFolders::of_runtime(endpoint).await;
        let cni = cni.with_context(|| format!("--container-runtime-endpoint {endpoint}: no runtime answers"))?;
        return Ok((Runtime::Endpoint(endpoint.clone()), cni));
    }
    for program in ["containerd", "runc"] {
        if !is_installed(program) {
            bail!(
                "{program} is not on PATH; install it (apt-get install {program}), give --container-runtime-endpoint, or \
                 --disable-agent to run only the control plane"
            );
        }
    }
    let private = private_runtime(node)?;
    let cni = CniFolders { bin: private.cni_bin_dir.clone(), conf: private.cni_conf_dir.clone() };
    Ok((Runtime::Private(Box::new(private)), cni))
}

/// The containerd that the kubelet starts for itself.
fn private_runtime(node: &LocalNode) -> anyhow::Result<kubelet::containerd::Options> {
    let (agent, run) = (node.data_dir.join("agent"), &node.options.run_dir);
    let own_network = node.options.flannel_backend() != "none";
    let flags = &node.options.containerd;
    let options = kubelet::containerd::Options {
        root: agent.join("containerd"),
        state: run.join("containerd"),
        cni_bin_dir: if own_network { agent.join("cni/bin") } else { "/opt/cni/bin".into() },
        cni_conf_dir: if own_network { agent.join("cni/net.d") } else { "/etc/cni/net.d".into() },
        registry_config_dir: agent.join("containerd/certs.d"),
        registries: flags.registries()?,
        drop_in_dir: Some(flags.drop_in_dir()?),
        runtimes: kubelet::containerd::runtimes::installed(),
        default_runtime: flags.default_runtime.clone(),
        snapshotter: flags.snapshotter.clone(),
        pause_image: flags.pause_image.clone(),
        selinux: flags.selinux,
        proxies: node.proxies(),
    };
    options.check()?;
    Ok(options)
}
