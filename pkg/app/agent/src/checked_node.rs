//! Checks the flags and the machine before a node starts, and chooses its container runtime.

use std::path::PathBuf;

use anyhow::{Context as _, bail};
use futures::future::LocalBoxFuture;
use host::cgroups;
use host::requirements::is_installed;
use kubelet::config::RuntimeChoice;

use crate::node::LocalNode;

/// A node whose flags and machine passed all checks.
pub struct CheckedNode {
    /// Without the connections to the cluster.
    pub kubelet: kubelet::Config,
    pub cni: CniDirectories,
}

/// Where the container runtime looks for network plugins and their configuration.
pub struct CniDirectories {
    pub bin: PathBuf,
    pub conf: PathBuf,
}

impl CniDirectories {
    /// Asks a runtime that is already running, and falls back to the usual directories.
    async fn of_runtime(endpoint: &str) -> anyhow::Result<Self> {
        let setup = cri::RemoteRuntime::new(endpoint)?.setup().await?;
        Ok(Self {
            bin: setup.cni_bin_dir.unwrap_or_else(|| "/opt/cni/bin".into()),
            conf: setup.cni_conf_dir.unwrap_or_else(|| "/etc/cni/net.d".into()),
        })
    }
}

impl CheckedNode {
    /// Checks the flags and the machine before anything starts. Every error names the flag or the remedy.
    pub fn check(node: &LocalNode) -> LocalBoxFuture<'_, anyhow::Result<Self>> {
        Box::pin(async move {
            if !rustix::process::geteuid().is_root() {
                bail!(
                    "a node runs containers and needs root; use sudo, or --disable-agent to run only the control plane"
                );
            }
            let options = &node.options;
            let (runtime, cni) = container_runtime(node).await?;
            if (!node.is_disabled("proxy") || options.flannel_backend() != "none") && !is_installed("nft") {
                bail!("nft is not on PATH; install it (apt-get install nftables)");
            }
            if let Some(missing) = cgroups::fatal(cgroups::ROOT.as_ref()) {
                bail!("no container can start without {}: {}", missing.what, missing.remedy.unwrap_or_default());
            }
            Ok(Self { kubelet: crate::kubelet::configure(node, runtime)?, cni })
        })
    }

    /// How pods are stopped when the machine shuts down.
    pub fn machine_shutdown(&self) -> Option<kubelet::shutdown::ShutdownSettings> {
        self.kubelet.node_shutdown.clone()
    }
}

async fn container_runtime(node: &LocalNode) -> anyhow::Result<(RuntimeChoice, CniDirectories)> {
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
        let cni = CniDirectories::of_runtime(endpoint).await;
        let cni = cni.with_context(|| format!("--container-runtime-endpoint {endpoint}: no runtime answers"))?;
        return Ok((RuntimeChoice::Endpoint(endpoint.clone()), cni));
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
    let cni = CniDirectories { bin: private.cni_bin_dir.clone(), conf: private.cni_conf_dir.clone() };
    Ok((RuntimeChoice::Private(Box::new(private)), cni))
}

/// The containerd that the kubelet starts for itself.
fn private_runtime(node: &LocalNode) -> anyhow::Result<kubelet::containerd::ContainerdOptions> {
    let agent = node.data_dir.join("agent");
    let run = &node.options.run_dir;
    let own_network = node.options.flannel_backend() != "none";
    let flags = &node.options.containerd;
    let options = kubelet::containerd::ContainerdOptions {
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
