//! The flags of `coracle import`.

use std::path::PathBuf;

use clap::{ArgGroup, Args, Subcommand};

#[derive(Clone, Debug, Args)]
#[command(args_conflicts_with_subcommands = true, subcommand_negates_reqs = true)]
#[command(group(ArgGroup::new("source").required(true).args(["from", "from_file"])))]
pub struct ImportArguments {
    /// The administrator's kubeconfig of the old cluster, such as k3s.yaml
    #[arg(long, value_name = "FILE")]
    pub from: Option<PathBuf>,
    /// A file of --save, for a move on the same machines. The volumes are read from the old cluster's directories
    #[arg(long, value_name = "FILE")]
    pub from_file: Option<PathBuf>,
    /// Only write the objects of the old cluster, with its Secrets, to this new file
    #[arg(long, value_name = "FILE", conflicts_with_all = ["from_file", "apply", "data_only", "node", "skip_data"])]
    pub save: Option<PathBuf>,
    /// Carry the plan out: stop the old workloads, and copy objects and volumes. Without it, nothing changes
    #[arg(long)]
    pub apply: bool,
    /// Copy only Namespaces, Secrets, StorageClasses, PVCs and volumes. Use it if you keep the rest in Git
    #[arg(long)]
    pub data_only: bool,
    /// Go on although the old cluster has changed or deleted objects since an earlier import. The new cluster keeps its own
    #[arg(long, conflicts_with = "save")]
    pub keep_existing: bool,
    /// The new node for the volumes of an old one [default: the node of the same name, or else each node in turn]
    #[arg(long, value_name = "OLD=NEW", value_parser = pair_with::<'='>)]
    pub node: Vec<(String, String)>,
    /// A PVC whose data is not copied
    #[arg(long, value_name = "NAMESPACE/PVC", value_parser = pair_with::<'/'>)]
    pub skip_data: Vec<(String, String)>,
    /// Image with busybox, which both clusters run to copy volumes [default: that of the old cluster's local-path-provisioner]
    #[arg(long, value_name = "IMAGE")]
    pub helper_image: Option<String>,
    /// The administrator's kubeconfig of the new cluster; for start and stop, of either cluster
    #[arg(
        long,
        global = true,
        value_name = "FILE",
        env = "CORACLE_KUBECONFIG_OUTPUT",
        default_value = "/etc/coracle/coracle.yaml"
    )]
    pub kubeconfig: PathBuf,
    #[command(subcommand)]
    pub command: Option<ImportCommand>,
}

#[derive(Clone, Debug, Subcommand)]
pub enum ImportCommand {
    /// Start the workloads that an import has stopped
    Start,
    /// Stop the workloads of a cluster, so that start can bring them back
    Stop,
    /// Copy the settings of k3s' files and service, and your manifests, to this machine, and move k3s' /var/lib/kubelet aside. Run it before you install
    Files(ImportFilesOptions),
}

#[derive(Clone, Debug, Args)]
pub struct ImportFilesOptions {
    /// A directory with copies of an old machine's etc/rancher, var/lib/rancher and service of k3s
    #[arg(long, value_name = "DIR", default_value = "/")]
    pub root: PathBuf,
    /// Directory for Coracle's settings
    #[arg(long, value_name = "DIR", default_value = "/etc/coracle")]
    pub config_dir: PathBuf,
    /// Coracle's directory for all state
    #[arg(long, short = 'd', value_name = "DIR", env = "CORACLE_DATA_DIR", default_value = "/var/lib/coracle")]
    pub data_dir: PathBuf,
    /// Only give /var/lib/kubelet back to k3s
    #[arg(long)]
    pub back: bool,
}

fn pair_with<const SEPARATOR: char>(text: &str) -> Result<(String, String), String> {
    match text.split_once(SEPARATOR) {
        Some((first, second)) if !first.is_empty() && !second.is_empty() => Ok((first.to_owned(), second.to_owned())),
        _ => Err(format!("not two names with {SEPARATOR} between them")),
    }
}
