//! The directories of network plugins.

use std::path::PathBuf;

/// Where the container runtime looks for network plugins and their configuration.
#[derive(Clone)]
pub struct CniDirectories {
    pub bin: PathBuf,
    pub conf: PathBuf,
}

impl CniDirectories {
    /// Asks a runtime that is already running, and falls back to the usual directories.
    pub(crate) async fn of_runtime(endpoint: &str) -> anyhow::Result<Self> {
        let setup = cri::RemoteRuntime::new(endpoint)?.setup().await?;
        Ok(Self {
            bin: setup.cni_bin_dir.unwrap_or_else(|| "/opt/cni/bin".into()),
            conf: setup.cni_conf_dir.unwrap_or_else(|| "/etc/cni/net.d".into()),
        })
    }
}
