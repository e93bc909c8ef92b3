//! Starts and ends nodes, in containers or in namespaces. Both kinds have the same files and the same first process.

mod engine;
mod host_network;
pub(crate) mod namespaces;
pub(crate) mod root_fs;

use anyhow::ensure;
use clap::ValueEnum as _;
use config::dev::{DevClusterOptions, DevDriver, NodeAction};
use host::requirements::is_installed;

use crate::program;
use crate::record::{DevCluster, DevNode};

/// The driver that the options name, or else the first that works here.
pub(crate) async fn choose(options: &DevClusterOptions) -> anyhow::Result<DevDriver> {
    let driver = match options.driver {
        Some(DevDriver::Docker) => engine::check_docker().await.map(|()| DevDriver::Docker)?,
        Some(driver) => driver,
        None if engine::check_docker().await.is_ok() => DevDriver::Docker,
        None if is_installed("podman") => DevDriver::Podman,
        None => DevDriver::Namespaces,
    };
    ensure!(driver != DevDriver::Podman || is_installed("podman"), "podman is not on PATH");
    match options.image {
        Some(_) => ensure!(driver != DevDriver::Namespaces, "--image needs Docker or Podman"),
        None => root_fs::check_host()?,
    }
    authorize(driver).await?;
    Ok(driver)
}

/// Nodes need real root, which only Docker's daemon has by itself.
pub(crate) async fn authorize(driver: DevDriver) -> anyhow::Result<()> {
    if driver == DevDriver::Docker { Ok(()) } else { program::authorize().await }
}

pub(crate) async fn start(cluster: &DevCluster, nodes: &[DevNode], is_new: bool) -> anyhow::Result<()> {
    for mount in &cluster.options.mount {
        ensure!(mount.source.exists(), "{} is gone; the nodes need it for --mount", mount.source.display());
    }
    match cluster.driver {
        DevDriver::Namespaces => act_as_root(cluster, NodeAction::Start, nodes).await,
        _ => engine::start(cluster, nodes, is_new).await,
    }
}

pub(crate) async fn end(cluster: &DevCluster, action: NodeAction, nodes: &[DevNode]) -> anyhow::Result<()> {
    match cluster.driver {
        DevDriver::Namespaces => act_as_root(cluster, action, nodes).await,
        _ => engine::end(cluster, action, nodes).await,
    }
}

async fn act_as_root(cluster: &DevCluster, action: NodeAction, nodes: &[DevNode]) -> anyhow::Result<()> {
    let mut command = program::as_root(std::env::current_exe()?);
    command.args(["dev-process", "namespaces"]).arg(&cluster.directory);
    command.args(action.to_possible_value().map(|value| value.get_name().to_owned()));
    let output =
        command.args(nodes.iter().map(|node| &node.name)).stderr(std::process::Stdio::piped()).output().await?;
    let message = String::from_utf8_lossy(&output.stderr);
    ensure!(output.status.success(), "{}", message.trim().trim_start_matches("error: "));
    std::io::Write::write_all(&mut std::io::stderr(), message.as_bytes())?;
    Ok(())
}
