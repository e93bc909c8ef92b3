//! Flags of the scheduler: `coracle scheduler`, and its configuration file within a server.

use std::path::PathBuf;
use std::sync::Arc;

use anyhow::{Context as _, bail};
use clap::Args;
use scheduler_config::Configuration;

/// Anything larger is not a configuration file.
const SIZE_MAX: u64 = 1 << 20;

#[derive(Clone, Debug, Args)]
pub struct SchedulerOptions {
    /// KubeSchedulerConfiguration file: profiles, plugins and their arguments, extenders
    #[arg(long, value_name = "FILE", value_parser = read)]
    pub config: Option<Arc<Configuration>>,
    /// Kubeconfig with the API server's address and the credentials [default: the one in --config, or KUBECONFIG]
    #[arg(long, value_name = "FILE")]
    pub kubeconfig: Option<PathBuf>,
    /// Log level (info, debug) or filter, such as info,scheduler=debug
    #[arg(long, value_name = "FILTER", default_value = "info")]
    pub log_level: String,
}

impl SchedulerOptions {
    pub fn kubeconfig(&self) -> anyhow::Result<PathBuf> {
        let configured = self.config.as_ref().and_then(|config| config.client_connection.kubeconfig.clone());
        let variable = || std::env::var_os("KUBECONFIG").filter(|value| !value.is_empty()).map(PathBuf::from);
        self.kubeconfig.clone().or(configured).or_else(variable).context("--kubeconfig is missing")
    }
}

fn read_file(path: &str) -> anyhow::Result<Configuration> {
    if std::fs::metadata(path)?.len() > SIZE_MAX {
        bail!("larger than {SIZE_MAX} bytes; is this the right file?");
    }
    Ok(Configuration::read(&std::fs::read(path)?)?)
}

/// Reads a configuration file, so that its faults are those of the flag.
fn read(path: &str) -> Result<Arc<Configuration>, String> {
    read_file(path).map(Arc::new).map_err(|error| format!("{error:#}"))
}

/// The same for the scheduler within a server, which needs no kubeconfig.
pub(crate) fn read_for_server(path: &str) -> Result<Arc<Configuration>, String> {
    let configuration = read(path)?;
    if configuration.client_connection.kubeconfig.is_some() {
        return Err("clientConnection.kubeconfig: Forbidden: a server's own scheduler needs none; remove it".to_owned());
    }
    Ok(configuration)
}
