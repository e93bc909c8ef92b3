//! The node on this machine, checked before it starts.

use std::net::IpAddr;
use std::path::PathBuf;

use anyhow::{Context as _, bail};
use client::{Client, Informers};
use component_base::Shutdown;
use families::PerFamily;
use k8s_openapi::api::core::v1::Taint;
use kubelet::config::Runtime;

use crate::agent::labels::{parse_label, parse_taint};
use crate::flags::{NetworkOptions, NodeOptions};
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
}

/// What the kubelet's own API presents, and the authority of its clients.
pub struct KubeletTls {
    pub identity: pki::Identity,
    pub clients: pki::ClientVerifier,
}

/// A node whose flags and machine passed all checks.
pub struct CheckedNode {
    pub runtime: Runtime,
    pub labels: Vec<(String, String)>,
    pub taints: Vec<Taint>,
    pub shutdown: Option<kubelet::shutdown::Settings>,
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
        let labels = options.node_label.iter().map(|text| parse_label(text)).collect::<anyhow::Result<_>>()?;
        let taints = options.node_taint.iter().map(|text| parse_taint(text)).collect::<anyhow::Result<_>>()?;
        let grace = options.shutdown_grace().map_err(anyhow::Error::msg)?;
        let switch = kubelet::shutdown::Switch::default();
        let shutdown = grace.map(|grace| kubelet::shutdown::Settings { grace, switch, logind: true });
        Ok(Self { runtime, labels, taints, shutdown, cni })
    }

    /// How pods are stopped when the machine shuts down.
    pub fn machine_shutdown(&self) -> Option<kubelet::shutdown::Settings> {
        self.shutdown.clone()
    }
}

impl LocalNode {
    /// Informers that keep their objects on disk, so that `component` works without a server.
    pub fn saved_informers(&self, component: &str, client: Client, shutdown: &Shutdown) -> Informers {
        Informers::new(client, shutdown.clone()).saved_in(self.data_dir.join("agent/last-known").join(component))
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
    let private = private_runtime(node);
    let cni = CniFolders { bin: private.cni_bin_dir.clone(), conf: private.cni_conf_dir.clone() };
    Ok((Runtime::Private(private), cni))
}

/// The containerd that the kubelet starts for itself.
fn private_runtime(node: &LocalNode) -> kubelet::containerd::Options {
    let (agent, run) = (node.data_dir.join("agent"), &node.options.run_dir);
    let own_network = node.options.flannel_backend() != "none";
    kubelet::containerd::Options {
        root: agent.join("containerd"),
        state: run.join("containerd"),
        cni_bin_dir: if own_network { agent.join("cni/bin") } else { "/opt/cni/bin".into() },
        cni_conf_dir: if own_network { agent.join("cni/net.d") } else { "/etc/cni/net.d".into() },
        registry_config_dir: agent.join("containerd/certs.d"),
    }
}
