//! Flags of `coracle dev`.

mod values;

use std::path::PathBuf;
use std::time::Duration;

use clap::{Args, Subcommand, ValueEnum, value_parser};
use serde::{Deserialize, Serialize};

pub use self::values::{DevValueError, HostMount, NAME_MAX, PortMapping, PortProtocol, PortRange, parse_name};
use crate::output_format::StoreOutputFormat;
use crate::parsers::parse_duration;

pub const SERVERS_MAX: u8 = 7;
pub const AGENTS_MAX: u8 = 50;

#[derive(Clone, Debug, Subcommand)]
pub enum DevCommand {
    /// Create or change a cluster, and point kubectl at it
    #[command(
        after_help = "Examples:\n  coracle dev up --agents 2 --port 8080:80\n  coracle dev up --config kind.yaml"
    )]
    Up(Box<UpOptions>),
    /// Remove a cluster with all its data; without a name, it asks before it removes any other than dev
    #[command(after_help = "Example:\n  coracle dev down shop")]
    Down {
        /// Name of the cluster [default: the one that kubectl uses, the only one, or dev]
        #[arg(value_name = "CLUSTER", env = "CORACLE_DEV_CLUSTER", value_parser = parse_name)]
        name: Option<String>,
        /// Remove all your clusters
        #[arg(long)]
        all: bool,
    },
    /// List the clusters
    #[command(visible_alias = "ls", after_help = "Example:\n  coracle dev list -o json")]
    List {
        /// Output format
        #[arg(long, short = 'o', value_enum, default_value_t, value_name = "FORMAT")]
        output: StoreOutputFormat,
    },
    #[command(flatten)]
    OfCluster(DevClusterCommand),
}

/// The commands that need an existing cluster.
#[derive(Clone, Debug, Subcommand)]
pub enum DevClusterCommand {
    /// Shut a cluster down and keep its data
    #[command(after_help = "Example:\n  coracle dev stop shop")]
    Stop(ClusterName),
    /// Start a stopped cluster, also after a reboot
    #[command(after_help = "Example:\n  coracle dev start shop")]
    Start(ClusterName),
    /// Put images on every node
    #[command(after_help = "Example:\n  docker build -t web . && coracle dev load --restart web")]
    Load {
        /// Images of Docker or Podman, or files from docker save
        #[arg(required = true, value_name = "IMAGE")]
        images: Vec<String>,
        #[command(flatten)]
        cluster: ClusterFlag,
        /// Restart the workloads that use them, without asking
        #[arg(long)]
        restart: bool,
    },
    /// List the images of the nodes and of the registry
    #[command(after_help = "Example:\n  coracle dev images -o json")]
    Images(ClusterListing),
    /// Remove old, unused images from the registry
    #[command(after_help = "Example:\n  coracle dev prune shop")]
    Prune(ClusterName),
    /// List the ports that lead into a cluster
    #[command(after_help = "Example:\n  coracle dev ports -o json")]
    Ports(ClusterListing),
    /// Print the log of a node
    #[command(after_help = "Example:\n  coracle dev logs --node agent-1 --follow")]
    Logs {
        #[command(flatten)]
        target: NodeChoice,
        /// Keep printing new lines
        #[arg(long, short)]
        follow: bool,
    },
    /// Open a shell on a node, or run a command there
    #[command(visible_alias = "exec", after_help = "Example:\n  coracle dev shell --node agent-1 -- ls /var/log/pods")]
    Shell {
        #[command(flatten)]
        target: NodeChoice,
        /// The command, after --
        #[arg(last = true, value_name = "COMMAND")]
        command: Vec<String>,
    },
    /// Cut the power of a node, or switch it on again
    #[command(after_help = "Example:\n  coracle dev power off server-2")]
    Power {
        /// off or on
        #[arg(value_parser = ["off", "on"])]
        state: String,
        /// The node, such as server-1 or agent-2
        #[arg(value_name = "NODE")]
        node: String,
        #[command(flatten)]
        cluster: ClusterFlag,
    },
    /// Print a file that describes a cluster
    #[command(after_help = "Example:\n  coracle dev config >dev.yaml")]
    Config(ClusterName),
    /// Print the kubeconfig of a cluster
    #[command(after_help = "Example:\n  coracle dev kubeconfig shop >shop.kubeconfig")]
    Kubeconfig(ClusterName),
}

impl DevClusterCommand {
    pub fn cluster_name(&self) -> Option<&str> {
        match self {
            Self::Stop(cluster)
            | Self::Start(cluster)
            | Self::Prune(cluster)
            | Self::Config(cluster)
            | Self::Kubeconfig(cluster) => cluster.name.as_deref(),
            Self::Images(listing) | Self::Ports(listing) => listing.cluster.name.as_deref(),
            Self::Logs { target, .. } | Self::Shell { target, .. } => target.cluster.name.as_deref(),
            Self::Load { cluster, .. } | Self::Power { cluster, .. } => cluster.cluster.as_deref(),
        }
    }
}

#[derive(Clone, Debug, Args)]
pub struct ClusterName {
    /// Name of the cluster [default: the one that kubectl uses, the only one, or dev]
    #[arg(value_name = "CLUSTER", env = "CORACLE_DEV_CLUSTER", value_parser = parse_name)]
    pub name: Option<String>,
}

#[derive(Clone, Debug, Args)]
pub struct ClusterFlag {
    /// Name of the cluster [default: the one that kubectl uses, the only one, or dev]
    #[arg(long, value_name = "CLUSTER", env = "CORACLE_DEV_CLUSTER", value_parser = parse_name)]
    pub cluster: Option<String>,
}

#[derive(Clone, Debug, Args)]
pub struct ClusterListing {
    #[command(flatten)]
    pub cluster: ClusterName,
    /// Output format
    #[arg(long, short = 'o', value_enum, default_value_t, value_name = "FORMAT")]
    pub output: StoreOutputFormat,
}

#[derive(Clone, Debug, Args)]
pub struct NodeChoice {
    #[command(flatten)]
    pub cluster: ClusterName,
    /// The node
    #[arg(long, value_name = "NODE", default_value = "server-1")]
    pub node: String,
}

#[derive(Clone, Debug, Default, Args)]
pub struct UpOptions {
    /// Name of the cluster [default: the one in the file, or dev; at a terminal, it offers the one that kubectl uses, or the only one]
    #[arg(value_name = "CLUSTER", env = "CORACLE_DEV_CLUSTER", value_parser = parse_name)]
    pub name: Option<String>,
    /// File of Coracle, kind or k3d; - for standard input
    #[arg(long, short, short_alias = 'f', alias = "file", value_name = "FILE")]
    pub config: Option<PathBuf>,
    /// Number of servers; three survive the loss of one [default: 1]
    #[arg(long, value_name = "N", value_parser = value_parser!(u8).range(1..=i64::from(SERVERS_MAX)))]
    pub servers: Option<u8>,
    /// Number of agents [default: 0]
    #[arg(long, value_name = "N", value_parser = value_parser!(u8).range(..=i64::from(AGENTS_MAX)))]
    pub agents: Option<u8>,
    /// Lead a port of this machine to a port of the nodes
    #[arg(long, short, value_name = "[IP:]HOST:NODE[/udp]")]
    pub port: Vec<PortRange>,
    /// Give every node a file or a directory of this machine
    #[arg(long, value_name = "SOURCE[:TARGET][:ro]", value_parser = values::parse_mount)]
    pub mount: Vec<HostMount>,
    /// Let pods reach this port of localhost at host.coracle.internal
    #[arg(long, value_name = "PORT", value_parser = value_parser!(u16).range(1..))]
    pub host_service: Vec<u16>,
    /// Port of the API [default: a free one from 6550]
    #[arg(long, value_name = "PORT", value_parser = value_parser!(u16).range(1..))]
    pub api_port: Option<u16>,
    /// Port of the registry [default: a free one from 5001]
    #[arg(long, value_name = "PORT", value_parser = value_parser!(u16).range(1..))]
    pub registry_port: Option<u16>,
    /// Give every server and agent a setting
    #[arg(long, value_name = "KEY=VALUE")]
    pub set: Vec<String>,
    /// What runs the nodes [default: the first that works here]
    #[arg(long, value_name = "DRIVER")]
    pub driver: Option<DevDriver>,
    /// Coracle's image, in place of this machine's containerd, runc and nft
    #[arg(long, value_name = "IMAGE")]
    pub image: Option<String>,
    /// Time limit for the start; 0 waits for no node to be Ready [default: 5m]
    #[arg(long, value_name = "DURATION", value_parser = parse_duration)]
    pub wait: Option<Duration>,
    /// Keep a new cluster that does not get ready
    #[arg(long)]
    pub retain: bool,
    /// Print the description and the changes, and change nothing
    #[arg(long)]
    pub dry_run: bool,
    /// Remove nodes without asking
    #[arg(long, short)]
    pub yes: bool,
    /// Flags for every server, after --
    #[arg(last = true, value_name = "FLAG")]
    pub server_flags: Vec<String>,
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

/// The processes that `coracle dev` starts.
#[derive(Clone, Debug, Subcommand)]
pub enum DevProcess {
    /// The first process of a node
    Init { node: String },
    /// The process on the host that forwards ports and DNS queries, and serves the registry
    Forwarder { directory: PathBuf },
    /// The steps of the driver `namespaces` that need root
    Namespaces { directory: PathBuf, action: NodeAction, nodes: Vec<String> },
    /// Opens the ports that need root, and hands them to the forwarder
    Bind { directory: PathBuf },
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum NodeAction {
    Start,
    /// Cuts the power.
    Kill,
    /// Stops nodes in order.
    ShutDown,
    /// Removes nodes with their data.
    Erase,
    /// Stops the whole cluster in order.
    Stop,
    /// Removes the whole cluster.
    Remove,
}
