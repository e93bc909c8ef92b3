//! Nodes as containers of Docker or Podman, through their command lines. The network, the image and the containers have
//! the cluster's ID in their names.

use std::io::Write as _;

use anyhow::{Context as _, ensure};
use config::dev::{DevDriver, NodeAction};
use futures::future::join_all;
use tokio::process::Command;

use super::root_fs;
use crate::program::{self, output};
use crate::record::{DevCluster, DevNode};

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

fn engine(cluster: &DevCluster, words: &[&str]) -> Command {
    let mut command = match cluster.driver {
        DevDriver::Podman => program::as_root("podman"),
        _ => program::command("docker"),
    };
    command.args(words);
    command
}

fn container(cluster: &DevCluster, node: &DevNode) -> String {
    format!("{}-{}", cluster.id(), node.name)
}

fn own_image(cluster: &DevCluster) -> String {
    format!("coracle.invalid/{}:node", cluster.id())
}

pub(super) async fn start(cluster: &DevCluster, nodes: &[DevNode], is_new: bool) -> anyhow::Result<()> {
    if !is_new {
        // Docker would create a directory in its place.
        let binary = cluster.binary.display();
        ensure!(
            cluster.binary.is_file(),
            "the nodes run {binary}, which is gone; put it back, or create the cluster anew"
        );
        let names = nodes.iter().map(|node| container(cluster, node));
        return output(engine(cluster, &["start"]).args(names)).await.map(drop);
    }
    // Each step runs to its end, so that a removal after a failure finds everything.
    let (network, image) = tokio::join!(create_network(cluster), create_image(cluster));
    network.and(image)?;
    join_all(nodes.iter().map(|node| run(cluster, node))).await.into_iter().collect()
}

async fn create_network(cluster: &DevCluster) -> anyhow::Result<()> {
    let mut command = engine(cluster, &["network", "create"]);
    command.args([format!("--subnet={}", cluster.subnet()), format!("--gateway={}", cluster.gateway())]);
    // Podman would start a DNS server on the host.
    command.args((cluster.driver == DevDriver::Podman).then_some("--disable-dns"));
    output(command.arg(format!("--label={LABEL}={}", cluster.name)).arg(cluster.id())).await.map(drop)
}

async fn create_image(cluster: &DevCluster) -> anyhow::Result<()> {
    if cluster.options.image.is_some() {
        return Ok(());
    }
    let mut archive = tempfile::NamedTempFile::new_in(&cluster.directory)?;
    archive.write_all(&root_fs::skeleton()?)?;
    output(engine(cluster, &["import"]).arg(archive.path()).arg(own_image(cluster))).await.map(drop)
}

async fn run(cluster: &DevCluster, node: &DevNode) -> anyhow::Result<()> {
    let mut command = engine(cluster, &["run", "--detach", "--privileged", "--cgroupns=private", "--tmpfs=/run"]);
    command.args([
        format!("--name={}", container(cluster, node)),
        format!("--hostname={}", node.name),
        format!("--label={LABEL}={}", cluster.name),
        format!("--network={}", cluster.id()),
        format!("--ip={}", node.address),
    ]);
    // Podman would allow 2,048 processes. An overlay cannot lie on an overlay, so the data needs a volume.
    command.args(["--pids-limit=-1", "--volume", root_fs::DATA_DIR]);
    for mount in root_fs::mounts(cluster)? {
        let mode = if mount.is_read_only { "ro" } else { "rw" };
        command.arg(format!("--volume={}:{}:{mode}", mount.source.display(), mount.target.display()));
    }
    let [program, arguments @ ..] = root_fs::init(node);
    let image = cluster.options.image.clone().unwrap_or_else(|| own_image(cluster));
    command.args(["--entrypoint", program, "--", &image]).args(arguments);
    output(&mut command).await.map(drop).with_context(|| format!("starting {}", node.name))
}

pub(super) async fn end(cluster: &DevCluster, action: NodeAction, nodes: &[DevNode]) -> anyhow::Result<()> {
    let listed = output(&mut engine(cluster, &["ps", "--all", "--format", "{{.Names}}"])).await?;
    let names = nodes.iter().map(|node| container(cluster, node));
    let present: Vec<String> = names.filter(|name| listed.lines().any(|line| line == name)).collect();
    let words: &[&str] = match (action, cluster.driver) {
        (NodeAction::Remove, DevDriver::Podman) => &["rm", "--force", "--volumes", "--time=0"],
        (NodeAction::Remove, _) => &["rm", "--force", "--volumes"],
        (NodeAction::Kill, _) => &["stop", "-t", "0"],
        _ => &["stop", "-t", "30"],
    };
    if action == NodeAction::Kill {
        // `stop` alone would send SIGTERM first; it only waits for the end here.
        output(engine(cluster, &["kill"]).args(&present)).await?;
    }
    if !present.is_empty() {
        output(engine(cluster, words).args(&present)).await?;
    }
    if action == NodeAction::Remove {
        for (kind, name) in [("network", cluster.id()), ("image", own_image(cluster))] {
            if output(&mut engine(cluster, &[kind, "inspect", &name])).await.is_ok() {
                output(&mut engine(cluster, &[kind, "rm", &name])).await?;
            }
        }
    }
    Ok(())
}
