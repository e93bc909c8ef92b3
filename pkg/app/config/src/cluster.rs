//! Flags of `coracle cluster`.

use std::path::PathBuf;
use std::time::Duration;

use clap::{Args, Subcommand};

#[derive(Clone, Debug, Args)]
pub struct ClusterArguments {
    /// The file with the machines and their settings
    #[arg(long, short = 'f', global = true, value_name = "FILE", default_value = "cluster.yaml")]
    pub file: PathBuf,
    /// How long one machine may take for one step
    #[arg(long, global = true, value_name = "DURATION", default_value = "5m", value_parser = crate::parsers::parse_duration)]
    pub timeout: Duration,
    #[command(subcommand)]
    pub command: ClusterCommand,
}

#[derive(Clone, Debug, Subcommand)]
pub enum ClusterCommand {
    /// Write an example of the file
    Init,
    /// Check all machines, and show what apply would change
    Plan,
    /// Install, join, change and upgrade the machines, and write a kubeconfig
    Apply {
        /// Do not ask before removing machines that are not in the file, or before setting the outdated data of servers aside
        #[arg(long, short = 'y')]
        yes: bool,
        /// Leave the local volumes on the machines that are removed, instead of moving them
        #[arg(long)]
        keep_data: bool,
        /// Path of the kubeconfig [default: the file's, ending in .kubeconfig]
        #[arg(long, short = 'o', value_name = "FILE")]
        write_kubeconfig: Option<PathBuf>,
    },
    /// Print the administrator's kubeconfig
    Kubeconfig,
    /// Remove Coracle and all its data from the machines
    Reset {
        /// Do not ask
        #[arg(long, short = 'y')]
        yes: bool,
        /// Leave the data directories and the settings on the machines
        #[arg(long)]
        keep_data: bool,
    },
}
