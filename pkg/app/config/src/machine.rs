//! Flags of `coracle machine` and `coracle kubeconfig`.

use std::path::PathBuf;

use clap::{Args, Subcommand};

use crate::joining::{AdminOptions, TokenOptions};
use crate::output_format::StoreOutputFormat;

#[derive(Clone, Debug, Subcommand)]
pub enum MachineCommand {
    /// Move a machine's local volumes and pods to other nodes, and remove it from the cluster
    Remove {
        /// Name of the node or server
        name: String,
        #[command(flatten)]
        removal: RemovalOptions,
    },
    /// Give a machine's labels, taints and local volumes to one that has joined, and remove it
    Replace {
        /// Name of the node or server that leaves
        old: String,
        /// Name of the one that takes its place
        new: String,
        #[command(flatten)]
        removal: RemovalOptions,
    },
    /// Print this machine's settings and the files that they name as a tar archive, for the machine that replaces it
    Export,
    /// Let this server or agent join its cluster again, or another one
    Rejoin(RejoinOptions),
    /// List the data that coracle-uninstall would delete from this machine
    Data {
        /// Directory for all state [default: that of this machine's service]
        #[arg(value_name = "DIR")]
        directory: Option<PathBuf>,
        /// Output format
        #[arg(long, short = 'o', value_enum, default_value_t, value_name = "FORMAT")]
        output: StoreOutputFormat,
    },
    /// Set the data of a stopped server aside; `coracle cluster apply` runs it
    #[command(hide = true)]
    SetAside {
        /// Directory for all state
        directory: PathBuf,
    },
}

/// The scripts pass their own arguments after `--`.
#[derive(Clone, Debug, Subcommand)]
pub enum InstallerCommand {
    /// install.sh
    Install {
        /// Directory of the unpacked archive
        archive: PathBuf,
        /// The script's arguments
        #[arg(last = true)]
        arguments: Vec<String>,
    },
    /// Name what this program closes if it replaces another, for `coracle cluster` and the Debian package
    NameClosed {
        /// The program that is replaced
        replaced: PathBuf,
        /// The configuration file that the service will have, if it changes too
        future_config: Option<PathBuf>,
    },
    /// coracle-killall
    Killall {
        /// The script's arguments
        #[arg(last = true)]
        arguments: Vec<String>,
    },
    /// coracle-uninstall
    Uninstall {
        /// Directory of the script
        bin_dir: PathBuf,
        /// The script's arguments
        #[arg(last = true)]
        arguments: Vec<String>,
    },
    /// Try a hardened pod with a containerd of its own
    TrySandbox {
        /// server or agent with flags
        #[arg(last = true)]
        command: Vec<std::ffi::OsString>,
    },
}

#[derive(Clone, Debug, Args)]
pub struct RemovalOptions {
    #[command(flatten)]
    pub admin: AdminOptions,
    #[command(flatten)]
    pub answers: RemovalAnswers,
}

#[derive(Clone, Copy, Debug, Default, Args)]
pub struct RemovalAnswers {
    /// Do not ask
    #[arg(long, short = 'y')]
    pub yes: bool,
    /// Leave the local volumes on the disk of a machine that is removed; their pods then cannot run
    #[arg(long)]
    pub keep_data: bool,
}

#[derive(Clone, Debug, Args)]
pub struct RejoinOptions {
    /// URL of a working server [default: the one that this machine has joined]
    #[arg(long, short = 's', value_name = "URL", env = "CORACLE_URL")]
    pub server: Option<String>,
    /// Directory for all state [default: that of this machine's service]
    #[arg(long, short = 'd', value_name = "DIR")]
    pub data_dir: Option<PathBuf>,
    /// Do not ask
    #[arg(long, short = 'y')]
    pub yes: bool,
    #[command(flatten)]
    pub token: TokenOptions,
}

#[derive(Clone, Debug, Args)]
pub struct KubeconfigOptions {
    #[command(flatten)]
    pub admin: AdminOptions,
    /// Address at which the other computer reaches the cluster [default: the vip, or else this server's address]
    #[arg(long, value_name = "HOST[:PORT]")]
    pub address: Option<String>,
    /// Write a new file that only its owner can read, instead of printing
    #[arg(long, value_name = "FILE")]
    pub output: Option<PathBuf>,
}
