//! Checks the flags and the machine before a node starts.

use anyhow::{Context as _, bail};
use component_base::programs::is_installed;
use futures::future::LocalBoxFuture;
use host::cgroups;
use kubelet::config::RuntimeChoice;

use crate::cni_directories::CniDirectories;
use crate::node::LocalNode;

/// When the settings of a machine are checked.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CheckOccasion {
    Start,
    /// The service may be running.
    NextStart,
    /// The programs of a node come afterwards.
    Installation,
    /// The URL and the token of a join come afterwards too.
    Preparation,
}

impl CheckOccasion {
    pub fn needs_programs(self) -> bool {
        matches!(self, Self::Start | Self::NextStart)
    }
}

/// A node whose flags and machine passed all checks.
pub struct CheckedNode {
    /// Without the connections to the cluster.
    pub kubelet: kubelet::Config,
    pub cni: CniDirectories,
}

impl CheckedNode {
    /// Checks the flags and the machine before anything starts. Every error names the flag or the remedy.
    pub fn check(node: &LocalNode, occasion: CheckOccasion) -> LocalBoxFuture<'_, anyhow::Result<Self>> {
        Box::pin(async move {
            if occasion == CheckOccasion::Start && !rustix::process::geteuid().is_root() {
                bail!(
                    "a node runs containers and needs root; use sudo, or --disable-agent to run only the control plane"
                );
            }
            let options = &node.options;
            crate::node_settings::check_pod_network(options, &node.network)?;
            let kubelet = crate::node_settings::read(options, &node.data_dir)?;
            let cni = check_runtime(&kubelet.runtime).await?;
            if occasion.needs_programs() {
                check_programs(node, &kubelet.runtime)?;
            }
            if let Some(missing) = cgroups::fatal(cgroups::ROOT.as_ref()) {
                bail!("no container can start without {}: {}", missing.what, missing.remedy.unwrap_or_default());
            }
            kubelet::preconditions::check_cgroups(&kubelet)?;
            Ok(Self { kubelet, cni })
        })
    }

    /// How pods are stopped when the machine shuts down.
    pub fn machine_shutdown(&self) -> Option<kubelet::shutdown::ShutdownSettings> {
        self.kubelet.node_shutdown.clone()
    }
}

async fn check_runtime(runtime: &RuntimeChoice) -> anyhow::Result<CniDirectories> {
    match runtime {
        RuntimeChoice::Private(private) => {
            Ok(CniDirectories { bin: private.cni_bin_dir.clone(), conf: private.cni_conf_dir.clone() })
        }
        RuntimeChoice::Endpoint(endpoint) => {
            let cni = CniDirectories::of_runtime(endpoint).await;
            cni.with_context(|| format!("--container-runtime-endpoint {endpoint}: no runtime answers"))
        }
    }
}

fn check_programs(node: &LocalNode, runtime: &RuntimeChoice) -> anyhow::Result<()> {
    for program in ["containerd", "runc"] {
        if matches!(runtime, RuntimeChoice::Private(_)) && !is_installed(program) {
            bail!(
                "{program} is not on PATH; install it (apt-get install {program}), give --container-runtime-endpoint, or \
                 --disable-agent to run only the control plane"
            );
        }
    }
    if (!node.is_disabled("proxy") || !node.has_other_plugin()) && !is_installed("nft") {
        bail!("nft is not on PATH; install it (apt-get install nftables)");
    }
    Ok(())
}
