//! The node's pod network.

use std::path::PathBuf;

use anyhow::Context as _;
use client::{Informers, Recorder, Scope, Subscription};
use component_base::Shutdown;
use component_base::task::{supervise, supervise_to_end};
use families::PerFamily;
use ipnet::IpNet;
use k8s_openapi::api::core::v1::Node;

use crate::agent::node::{CniFolders, LocalNode};

/// Configures the pod network as soon as the node has its pod CIDRs, and maintains the routes to other nodes' pods.
/// These are two tasks, so that a node that cannot reach others still runs pods.
pub fn start_pods(node: &LocalNode, cni: &CniFolders, informers: Informers, shutdown: &Shutdown) -> anyhow::Result<()> {
    let options = &node.options;
    if options.flannel_backend() == "none" {
        return Ok(());
    }
    let backend: overlay::Backend = options.flannel_backend().parse().map_err(anyhow::Error::msg)?;
    let uplink = match &node.options.flannel_iface {
        Some(name) => overlay::Uplink::Interface(name.clone()),
        None => overlay::Uplink::Addresses(node.ips),
    };
    let pod_network = PodNetwork {
        node_name: node.name.clone(),
        bin_dir: cni.bin.clone(),
        conf_dir: cni.conf.clone(),
        data_dir: node.data_dir.join("agent/cni"),
        cluster_cidr: node.network.cluster_cidr,
        service_cidr: node.network.service_cidr,
        backend,
        uplink: uplink.clone(),
    };
    let client = informers.client();
    let config = overlay::Config {
        informers: node.saved_informers("overlay", client.clone(), shutdown),
        client: client.clone(),
        recorder: Recorder::new(client.clone(), "coracle-overlay", &node.name, shutdown),
        node_name: node.name.clone(),
        backend,
        uplink,
    };
    supervise("pod network", shutdown, move || pod_network.clone().follow(informers.clone()));
    let stop = shutdown.clone();
    supervise_to_end("overlay", shutdown, move || overlay::run(config.clone(), stop.clone()));
    Ok(())
}

/// Configures the CNI plugin of this node.
#[derive(Clone)]
struct PodNetwork {
    node_name: String,
    bin_dir: PathBuf,
    conf_dir: PathBuf,
    data_dir: PathBuf,
    cluster_cidr: PerFamily<IpNet>,
    service_cidr: PerFamily<IpNet>,
    backend: overlay::Backend,
    uplink: overlay::Uplink,
}

impl PodNetwork {
    async fn follow(self, informers: Informers) -> anyhow::Result<()> {
        let mut changes = informers.get::<Node>(Scope::object("", &self.node_name)).subscribe();
        // After a reboot, pods can start before any server answers.
        let mut current = self.saved_cidrs();
        loop {
            let families = current.iter().flat_map(PerFamily::families);
            let tables = nft::Watch::open(families.map(|family| format!("{} {}", nft::prefix(family), cni::TABLE)))?;
            if let Some(cidrs) = current {
                self.configure(&cidrs).await?;
                self.save_cidrs(cidrs).await?;
            }
            tokio::select! {
                () = tables.removed() => {}
                cidrs = other_cidrs(&mut changes, current) => current = Some(cidrs?),
            }
        }
    }

    async fn save_cidrs(&self, cidrs: PerFamily<IpNet>) -> anyhow::Result<()> {
        if self.saved_cidrs() == Some(cidrs) {
            return Ok(());
        }
        let file = self.saved_cidrs_file();
        let written = tokio::task::spawn_blocking(move || pki::write_private(&file, cidrs.to_string().as_bytes()));
        written.await?.context("saving the node's podCIDRs")
    }

    async fn configure(&self, pod_cidrs: &PerFamily<IpNet>) -> anyhow::Result<()> {
        let options = cni::Options {
            bin_dir: self.bin_dir.clone(),
            conf_dir: self.conf_dir.clone(),
            data_dir: self.data_dir.clone(),
            pod_cidrs: *pod_cidrs,
            cluster_cidr: self.cluster_cidr,
            service_cidr: Some(self.service_cidr),
            bridge: "cni0".into(),
            mtu: overlay::pod_mtu(&self.uplink, self.backend, pod_cidrs.families()).await,
        };
        tokio::task::spawn_blocking(move || cni::configure(&options)).await??;
        tracing::info!(pod_cidr = %pod_cidrs, "configured the pod network");
        Ok(())
    }

    fn saved_cidrs_file(&self) -> PathBuf {
        self.data_dir.join("pod-cidr")
    }

    /// The podCIDRs of the last start, if the file exists and is valid.
    fn saved_cidrs(&self) -> Option<PerFamily<IpNet>> {
        std::fs::read_to_string(self.saved_cidrs_file()).ok()?.parse().ok()
    }
}

/// Waits until the node has other pod ranges than `current`.
async fn other_cidrs(
    changes: &mut Subscription<Node>,
    current: Option<PerFamily<IpNet>>,
) -> anyhow::Result<PerFamily<IpNet>> {
    while let Some(change) = changes.next().await {
        let Some(text) = change.new.as_ref().and_then(|node| pod_cidrs(node)) else { continue };
        let cidrs =
            text.parse().map_err(anyhow::Error::msg).with_context(|| format!("the node's podCIDRs {text:?}"))?;
        if current != Some(cidrs) {
            return Ok(cidrs);
        }
    }
    // Only a shutdown ends the changes.
    std::future::pending().await
}

/// The node's pod ranges, separated by commas, once it has them.
fn pod_cidrs(node: &Node) -> Option<String> {
    let spec = node.spec.as_ref()?;
    let all = spec.pod_cidrs.as_ref().filter(|all| !all.is_empty()).map(|all| all.join(","));
    all.or_else(|| spec.pod_cidr.clone())
}
