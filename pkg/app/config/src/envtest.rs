//! `coracle envtest`, with the arguments that Kubebuilder's Makefile gives to setup-envtest.

use std::path::PathBuf;

use clap::{Args, Subcommand, ValueEnum};

#[derive(Debug, Args)]
#[command(args_conflicts_with_subcommands = true, subcommand_negates_reqs = true)]
pub struct EnvtestOptions {
    /// Directory for the links etcd, kube-apiserver, kubectl and setup-envtest; the command prints its path
    #[arg(required = true)]
    pub directory: Option<PathBuf>,
    #[command(subcommand)]
    pub action: Option<EnvtestAction>,
}

#[derive(Debug, Subcommand)]
pub enum EnvtestAction {
    /// Create the links, with the arguments of `setup-envtest use`
    Use {
        /// The wanted Kubernetes. Coracle serves only its own version, and warns about another
        #[arg(id = "VERSION")]
        version: Option<String>,
        /// The links go into its subdirectory coracle-envtest [default: the user's cache directory]
        #[arg(long, value_name = "DIR")]
        bin_dir: Option<PathBuf>,
        /// Print the path, a line for the shell (env), or an overview
        #[arg(long, short = 'p', value_name = "FORM", default_value = "overview")]
        print: EnvtestPrint,
        /// Download nothing; Coracle never does
        #[arg(long, short = 'i')]
        installed_only: bool,
    },
}

#[derive(Clone, Copy, Debug, ValueEnum)]
pub enum EnvtestPrint {
    Path,
    Env,
    Overview,
}
