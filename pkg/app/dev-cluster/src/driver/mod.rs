//! Starts and ends nodes, in containers or in namespaces. Both kinds have the same files and the same first process.

mod engine;
mod host_network;
pub(crate) mod namespaces;
pub(crate) mod root_fs;

use std::io::IsTerminal as _;
use std::process::Stdio;

use anyhow::ensure;
use clap::ValueEnum as _;
use component_base::programs::is_installed;
use config::dev::{DevDriver, NodeAction};
use dev_description::ClusterDescription;

use crate::program;
use crate::record::{DevCluster, DevNode};

/// The driver that the description names, or else the first that works here.
pub(crate) async fn choose(description: &ClusterDescription) -> anyhow::Result<DevDriver> {
    let driver = match description.driver {
        Some(DevDriver::Docker) => engine::check_docker().await.map(|()| DevDriver::Docker)?,
        Some(driver) => driver,
        None if engine::check_docker().await.is_ok() => DevDriver::Docker,
        None if is_installed("podman") => DevDriver::Podman,
        None => DevDriver::Namespaces,
    };
    ensure!(driver != DevDriver::Podman || is_installed("podman"), "podman is not on PATH");
    match description.image {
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
    for mount in nodes.iter().flat_map(|node| &node.description.mounts) {
        ensure!(mount.source.exists(), "{} is gone; the nodes mount it", mount.source.display());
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

/// Gives the forwarder the ports that only root may open.
pub(crate) async fn bind_privileged_ports(cluster: &DevCluster) -> anyhow::Result<()> {
    let mut command = match cluster.driver {
        DevDriver::Namespaces => program::as_root(std::env::current_exe()?),
        _ => engine::coracle_in_host_network(cluster)?,
    };
    let directory =
        if cluster.driver == DevDriver::Namespaces { cluster.directory.clone() } else { root_fs::SHARED.into() };
    program::output(command.args(["dev-process", "bind"]).arg(directory)).await.map(drop)
}

/// A command that runs these words on a node, or else a shell.
pub fn shell(cluster: &DevCluster, node: &DevNode, words: &[String]) -> std::process::Command {
    let mut command = match cluster.driver {
        DevDriver::Namespaces => namespaces::exec(cluster),
        _ => engine::engine(cluster, &["exec", "--interactive"]),
    };
    if std::io::stdin().is_terminal() && std::io::stdout().is_terminal() {
        command.args(["--tty", "--env=TERM=xterm"]);
    }
    command.arg(format!("--env=PATH={}", root_fs::PATH)).arg(engine::container(cluster, node)).stdin(Stdio::inherit());

    match words {
        [] => command.args(["/bin/sh", "-c", "exec $(command -v bash || echo sh)"]),
        words => command.args(words),
    };
    command.into_std()
}

async fn act_as_root(cluster: &DevCluster, action: NodeAction, nodes: &[DevNode]) -> anyhow::Result<()> {
    let mut command = program::as_root(std::env::current_exe()?);
    command.args(["dev-process", "namespaces"]).arg(&cluster.directory);
    command.args(action.to_possible_value().map(|value| value.get_name().to_owned()));
    let output = command.args(nodes.iter().map(|node| &node.name)).stderr(Stdio::piped()).output().await?;
    let message = String::from_utf8_lossy(&output.stderr);
    ensure!(output.status.success(), "{}", message.trim().trim_start_matches("error: "));
    std::io::Write::write_all(&mut std::io::stderr(), message.as_bytes())?;
    Ok(())
}
