//! Nodes as containers of Docker or Podman, through their command lines. The network, the image and the containers have
//! the cluster's ID in their names.
//!
//! A container is replaced when its mounts or the binary's path change, and made again after a prune. The node's data is
//! in a volume, and a commit keeps its other files.

use std::io::Write as _;
use std::path::PathBuf;

use anyhow::{Context as _, ensure};
use component_base::durable;
use config::dev::{DevDriver, HostMount, NodeAction};
use futures::future::join_all;
use serde::{Deserialize, Serialize};
use tokio::process::Command;

use super::root_fs;
use crate::control::STOP_LIMIT;
use crate::program::{self, output};
use crate::record::{self, DevCluster, DevNode};

const LABEL: &str = "coracle.io/dev-cluster";

/// The nodes need real root, and this machine's files and network.
pub(super) async fn check_docker() -> anyhow::Result<()> {
    let endpoint = ["context", "inspect", "--format", "{{.Endpoints.docker.Host}}"];
    let endpoint = output(program::command("docker").args(endpoint)).await?;
    let is_remote = std::env::var("DOCKER_HOST").is_ok_and(|host| !host.is_empty() && !host.starts_with("unix:"));
    ensure!(!is_remote && endpoint.starts_with("unix:"), "Docker runs on another machine; use --driver namespaces");
    let format = "{{.ServerVersion}};{{.OperatingSystem}};{{.SecurityOptions}}";
    let info = output(program::command("docker").args(["info", "--format", format])).await?;
    ensure!(!info.starts_with(';'), "Docker's daemon does not answer");
    ensure!(
        !["rootless", "name=userns", "Docker Desktop", "Ubuntu Core"].iter().any(|kind| info.contains(kind)),
        "Docker cannot run nodes if it is rootless, remaps users, or is Docker Desktop or a snap; use --driver namespaces"
    );
    Ok(())
}

pub(super) fn engine(cluster: &DevCluster, words: &[&str]) -> Command {
    let mut command = match cluster.driver {
        DevDriver::Podman => program::as_root("podman"),
        _ => program::command("docker"),
    };
    command.args(words);
    command
}

pub(super) fn container(cluster: &DevCluster, node: &DevNode) -> String {
    format!("{}-{}", cluster.id(), node.name)
}

fn own_image(cluster: &DevCluster) -> String {
    format!("coracle.invalid/{}:node", cluster.id())
}

fn base_image(cluster: &DevCluster) -> String {
    cluster.description.image.clone().unwrap_or_else(|| own_image(cluster))
}

/// Has the files of a container that was replaced.
fn committed_image(cluster: &DevCluster, node: &DevNode) -> String {
    format!("{}-{}", own_image(cluster), node.name)
}

/// How a node's container was created. [`start_again`] migrates an old one, which has no such file and a volume without a name.
#[derive(Default, Serialize, Deserialize)]
struct ContainerRecord {
    mounts: Vec<HostMount>,
    volume: Option<String>,
}

fn record_file(cluster: &DevCluster, node: &DevNode) -> PathBuf {
    cluster.directory.join(format!("{}.container", node.name))
}

async fn exists(cluster: &DevCluster, kind: &str, name: &str) -> bool {
    output(&mut engine(cluster, &[kind, "inspect", name])).await.is_ok()
}

/// Those of the `wanted` names that a command lists.
async fn listed(
    cluster: &DevCluster,
    words: &[&str],
    wanted: impl IntoIterator<Item = String>,
) -> anyhow::Result<Vec<String>> {
    let lines = output(&mut engine(cluster, words)).await?;
    Ok(wanted.into_iter().filter(|name| lines.lines().any(|line| line == name)).collect())
}

async fn present_containers(cluster: &DevCluster, nodes: &[DevNode]) -> anyhow::Result<Vec<String>> {
    listed(cluster, &["ps", "--all", "--format", "{{.Names}}"], nodes.iter().map(|node| container(cluster, node))).await
}

pub(super) async fn start(cluster: &DevCluster, nodes: &[DevNode], is_new: bool) -> anyhow::Result<()> {
    // Each step runs to its end, so that a removal after a failure finds everything.
    if is_new {
        let (network, image) = tokio::join!(create_network(cluster), create_image(cluster));
        network.and(image)?;
        let runs = nodes.iter().map(|node| run(cluster, node, base_image(cluster), container(cluster, node)));
        return join_all(runs).await.into_iter().collect();
    }

    let present = present_containers(cluster, nodes).await?;
    let had_network = exists(cluster, "network", &cluster.id()).await;
    if !had_network {
        create_network(cluster).await?;
    }
    if !exists(cluster, "image", &own_image(cluster)).await {
        create_image(cluster).await?;
    }
    let starts =
        nodes.iter().map(|node| start_again(cluster, node, present.contains(&container(cluster, node)), had_network));
    join_all(starts).await.into_iter().collect()
}

async fn start_again(cluster: &DevCluster, node: &DevNode, is_present: bool, had_network: bool) -> anyhow::Result<()> {
    let name = container(cluster, node);
    let committed = committed_image(cluster, node);
    let mut known: ContainerRecord = record::read_or_default(&record_file(cluster, node))?;
    if is_present && had_network && known.mounts == root_fs::mounts(cluster, node)? {
        return output(&mut engine(cluster, &["start", &name])).await.map(drop);
    }

    if is_present {
        let format =
            r#"{{range .Mounts}}{{if eq .Destination "DIR"}}{{.Name}}{{end}}{{end}}"#.replace("DIR", root_fs::DATA_DIR);
        let volume = output(&mut engine(cluster, &["container", "inspect", "--format", &format, &name])).await?;
        known.volume = volume.split_whitespace().next().map(str::to_owned);
        durable::write_private(&record_file(cluster, node), &serde_json::to_vec(&known)?)?;
        output(&mut engine(cluster, &["commit", &name, &committed])).await?;
        output(&mut engine(cluster, &["rm", "--force", &name])).await?;
    } else if let Some(volume) = &known.volume {
        let kept = if exists(cluster, "volume", volume).await { root_fs::DATA_DIR } else { "its name" };
        tracing::warn!("the container of {} is gone; the new one keeps only {kept}", node.name);
    } else {
        // Every other node may have been added just now.
        ensure!(
            node.name != cluster.first_server()?.name,
            "the container {name} is gone, and its volume has no name; `coracle dev down {}` removes the cluster",
            cluster.name
        );
    }

    let image = if exists(cluster, "image", &committed).await { committed } else { base_image(cluster) };
    run(cluster, node, image, known.volume.unwrap_or(name)).await
}

async fn create_network(cluster: &DevCluster) -> anyhow::Result<()> {
    let mut command = engine(cluster, &["network", "create"]);
    command.args([format!("--subnet={}", cluster.subnet()), format!("--gateway={}", cluster.gateway())]);
    // Podman would start a DNS server on the host.
    command.args((cluster.driver == DevDriver::Podman).then_some("--disable-dns"));
    output(command.arg(format!("--label={LABEL}={}", cluster.name)).arg(cluster.id())).await.map(drop)
}

async fn create_image(cluster: &DevCluster) -> anyhow::Result<()> {
    if cluster.description.image.is_some() {
        return Ok(());
    }
    let mut archive = tempfile::NamedTempFile::new_in(&cluster.directory)?;
    archive.write_all(&root_fs::skeleton()?)?;
    output(engine(cluster, &["import"]).arg(archive.path()).arg(own_image(cluster))).await.map(drop)
}

fn volume_flag(mount: &HostMount) -> String {
    let mode = if mount.is_read_only { "ro" } else { "rw" };
    let propagation = if mount.follows_host { ",rslave" } else { "" };
    format!("--volume={}:{}:{mode}{propagation}", mount.source.display(), mount.target.display())
}

async fn run(cluster: &DevCluster, node: &DevNode, image: String, volume: String) -> anyhow::Result<()> {
    let (variable, config_file) = root_fs::CONFIG_VARIABLE;
    let mut command = engine(cluster, &["run", "--detach", "--privileged", "--cgroupns=private", "--tmpfs=/run"]);
    command.args([
        format!("--name={}", container(cluster, node)),
        format!("--hostname={}", node.name),
        format!("--label={LABEL}={}", cluster.name),
        format!("--network={}", cluster.id()),
        format!("--ip={}", node.address),
        format!("--env={variable}={config_file}"),
    ]);
    // Podman would allow 2,048 processes. An overlay cannot lie on an overlay, so the data needs a volume.
    command.arg("--pids-limit=-1");
    if !node.description.is_mounted(root_fs::DATA_DIR.as_ref()) {
        command.arg(format!("--volume={volume}:{}", root_fs::DATA_DIR));
    }
    let known = ContainerRecord { mounts: root_fs::mounts(cluster, node)?, volume: Some(volume) };
    let [program, arguments @ ..] = root_fs::init(node);
    command.args(known.mounts.iter().map(volume_flag)).args(["--entrypoint", program, "--", &image]).args(arguments);

    durable::write_private(&record_file(cluster, node), &serde_json::to_vec(&known)?)?;
    output(&mut command).await.map(drop).with_context(|| format!("starting {}", node.name))
}

/// Runs this program as root in the host's network. With Docker, that needs no sudo.
pub(super) fn coracle_in_host_network(cluster: &DevCluster) -> anyhow::Result<Command> {
    let mut command = engine(cluster, &["run", "--rm", "--network=host", "--security-opt=label=disable"]);
    command.args(root_fs::base_mounts(cluster)?.iter().map(volume_flag));
    command.args(["--entrypoint", root_fs::BINARY, "--", &base_image(cluster)]);
    Ok(command)
}

pub(super) async fn end(cluster: &DevCluster, action: NodeAction, nodes: &[DevNode]) -> anyhow::Result<()> {
    let present = present_containers(cluster, nodes).await?;
    let limit = STOP_LIMIT.as_secs().to_string();
    let removes = matches!(action, NodeAction::Remove | NodeAction::Erase);
    let words: &[&str] = match (action, cluster.driver) {
        (_, DevDriver::Podman) if removes => &["rm", "--force", "--volumes", "--time=0"],
        _ if removes => &["rm", "--force", "--volumes"],
        (NodeAction::Kill, _) => &["stop", "-t", "0"],
        _ => &["stop", "-t", &limit],
    };
    if action == NodeAction::Kill {
        // `stop` alone would send SIGTERM first; it only waits for the end here.
        output(engine(cluster, &["kill"]).args(&present)).await?;
    }
    if !present.is_empty() {
        output(engine(cluster, words).args(&present)).await?;
    }

    if removes {
        remove_data(cluster, nodes).await?;
    }
    if action == NodeAction::Remove {
        for (kind, name) in [("network", cluster.id()), ("image", own_image(cluster))] {
            if exists(cluster, kind, &name).await {
                output(&mut engine(cluster, &[kind, "rm", &name])).await?;
            }
        }
    }
    Ok(())
}

async fn remove_data(cluster: &DevCluster, nodes: &[DevNode]) -> anyhow::Result<()> {
    let mut volumes = Vec::new();
    for node in nodes {
        volumes.extend(record::read_or_default::<ContainerRecord>(&record_file(cluster, node))?.volume);
    }
    let images = nodes.iter().map(|node| committed_image(cluster, node)).collect();
    for (kind, format, wanted) in [("volume", "{{.Name}}", volumes), ("image", "{{.Repository}}:{{.Tag}}", images)] {
        let present = listed(cluster, &[kind, "ls", "--format", format], wanted).await?;
        if !present.is_empty() {
            output(engine(cluster, &[kind, "rm"]).args(present)).await?;
        }
    }

    for file in nodes.iter().map(|node| record_file(cluster, node)).filter(|file| file.exists()) {
        std::fs::remove_file(file)?;
    }
    Ok(())
}
