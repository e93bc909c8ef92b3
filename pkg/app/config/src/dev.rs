//! Flags of `coracle dev`.

use std::path::PathBuf;

use clap::{Args, Subcommand, ValueEnum, value_parser};
use serde::{Deserialize, Serialize};

/// A name is a part of the names of containers and sockets.
const NAME_MAX: usize = 32;

#[derive(Clone, Debug, Subcommand)]
pub enum DevCommand {
    /// Create a cluster, wait until pods can run, and make it kubectl's current context
    Up {
        #[command(flatten)]
        cluster: ClusterName,
        #[command(flatten)]
        shape: DevClusterOptions,
    },
    /// Remove a cluster with all its data
    Down(ClusterName),
    /// List the clusters
    #[command(visible_alias = "ls")]
    List,
    /// Stop a cluster and keep its data
    Stop(ClusterName),
    /// Start a stopped cluster, also after a reboot
    Start(ClusterName),
    /// Put images on every node
    Load {
        /// Images of Docker or Podman, or files from docker save
        #[arg(required = true, value_name = "IMAGE")]
        images: Vec<String>,
        #[command(flatten)]
        cluster: ClusterFlag,
        /// Restart the Deployments, StatefulSets and DaemonSets that use them, without asking
        #[arg(long)]
        restart: bool,
    },
    /// Show the ports on localhost that lead into a cluster
    Ports(ClusterName),
    /// Cut the power of a node, or switch it on again
    Power {
        /// off or on
        #[arg(value_parser = ["off", "on"])]
        state: String,
        /// The node, such as server-1 or agent-2
        node: String,
        #[command(flatten)]
        cluster: ClusterFlag,
    },
    /// Print the kubeconfig of a cluster
    Kubeconfig(ClusterName),
}

#[derive(Clone, Debug, Args)]
pub struct ClusterName {
    /// Name of the cluster
    #[arg(default_value = "dev", env = "CORACLE_DEV_CLUSTER", value_parser = parse_name)]
    pub name: String,
}

#[derive(Clone, Debug, Args)]
pub struct ClusterFlag {
    /// Name of the cluster
    #[arg(long, value_name = "NAME", default_value = "dev", env = "CORACLE_DEV_CLUSTER", value_parser = parse_name)]
    pub cluster: String,
}

/// The choices that are fixed when a cluster is created.
#[derive(Clone, Debug, PartialEq, Eq, Args, Serialize, Deserialize)]
pub struct DevClusterOptions {
    /// Number of servers; three survive the loss of one
    #[arg(long, value_name = "N", default_value_t = 1, value_parser = value_parser!(u8).range(1..=7))]
    pub servers: u8,
    /// Number of agents
    #[arg(long, value_name = "N", default_value_t = 0, value_parser = value_parser!(u8).range(..=50))]
    pub agents: u8,
    /// File or directory of this machine that every node has at the same path, or at TARGET; may be repeated
    #[arg(long, value_name = "SOURCE[:TARGET][:ro]", value_parser = parse_mount)]
    pub mount: Vec<HostMount>,
    /// What runs the nodes [default: the first of these that works here]
    #[arg(long, value_name = "DRIVER")]
    pub driver: Option<DevDriver>,
    /// Coracle's container image, for Docker and Podman [default: none; nodes use this machine's containerd, runc and nft]
    #[arg(long, value_name = "IMAGE")]
    pub image: Option<String>,
    /// Flags for every server, after --
    #[arg(last = true, value_name = "FLAG")]
    pub server_flags: Vec<String>,
}

impl Default for DevClusterOptions {
    fn default() -> Self {
        Self { servers: 1, agents: 0, mount: Vec::new(), driver: None, image: None, server_flags: Vec::new() }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum DevDriver {
    Docker,
    Podman,
    Namespaces,
}

impl DevDriver {
    pub fn name(self) -> &'static str {
        match self {
            Self::Docker => "docker",
            Self::Podman => "podman",
            Self::Namespaces => "namespaces",
        }
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct HostMount {
    pub source: PathBuf,
    pub target: PathBuf,
    pub is_read_only: bool,
}

/// The processes that `coracle dev` starts.
#[derive(Clone, Debug, Subcommand)]
pub enum DevProcess {
    /// The first process of a node
    Init { node: String },
    /// The process on the host that forwards ports and DNS queries, and serves the registry
    Forwarder { directory: PathBuf },
    /// The steps of the driver `namespaces` that need root
    Namespaces { directory: PathBuf, action: NodeAction, nodes: Vec<String> },
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum NodeAction {
    Start,
    /// Cuts the power.
    Kill,
    /// Stops the whole cluster in order.
    Stop,
    /// Removes the whole cluster.
    Remove,
}

fn parse_name(text: &str) -> Result<String, String> {
    match apimachinery::validation::is_dns1123_label(text).is_empty() && text.len() <= NAME_MAX {
        true => Ok(text.to_owned()),
        false => Err(format!("use up to {NAME_MAX} lower-case letters, digits and inner hyphens")),
    }
}

fn parse_mount(text: &str) -> Result<HostMount, String> {
    let paths = text.strip_suffix(":ro").unwrap_or(text);
    let (source, target) = paths.split_once(':').map_or((paths, None), |(source, target)| (source, Some(target)));
    let real = std::fs::canonicalize(source).map_err(|error| format!("{source}: {error}"))?;
    let target = target.map_or_else(|| real.clone(), PathBuf::from);
    if !target.is_absolute() || target.parent().is_none() || target.to_string_lossy().contains(':') {
        return Err("the target must be an absolute path below /, without a colon".to_owned());
    }
    Ok(HostMount { source: real, target, is_read_only: paths != text })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_mount_has_a_source_that_exists_and_an_absolute_target() {
        let mount =
            |target: &str, is_read_only| HostMount { source: "/usr".into(), target: target.into(), is_read_only };
        assert_eq!(parse_mount("/usr/bin/.."), Ok(mount("/usr", false)));
        assert_eq!(parse_mount("/usr:ro"), Ok(mount("/usr", true)));
        assert_eq!(parse_mount("/usr:/host:ro"), Ok(mount("/host", true)));
        for wrong in ["/no/such/directory", "/usr:host", "/usr:/", "/usr:/host:rx"] {
            assert!(parse_mount(wrong).is_err(), "{wrong}");
        }
    }
}
