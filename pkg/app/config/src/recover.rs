//! Flags of `coracle recover`.

use std::path::PathBuf;

use clap::builder::Resettable::Reset;
use clap::{Arg, Args};

use crate::offsite::SourceOptions;
use crate::snapshots::SnapshotDirectoryOptions;
use crate::volumes::{BackupPlaceOptions, parse_claim_name};

pub(crate) const EXAMPLES: &str = "\
Examples:
  Before anything happens, turn backups on. This writes the recovery file, recovery.key:
    coracle backup setup https://s3.example.com/backups --access-key KEY --secret-key SECRET
  List the recent deletions, each with the command that brings it back:
    coracle recover --recovery-key recovery.key
  Undo `helm uninstall wiki`, or the deletion of the whole namespace:
    coracle recover -n shop release/wiki --recovery-key recovery.key
    coracle recover -n shop --recovery-key recovery.key
  Undo an upgrade with a bad migration. List the application's backups, and take objects and data back to one:
    coracle recover -n shop release/wiki
    coracle recover -n shop release/wiki --version ID
  The same without Helm, for an application and its database:
    coracle recover -n shop deployment/wiki statefulset/postgres --version ID
  List the versions of a PVC's data, and take one:
    coracle recover -n shop pvc/data
    coracle recover -n shop pvc/data --version ID
  Take the objects of the whole cluster back to a snapshot from `coracle backup ls`:
    coracle recover SNAPSHOT
  Undo such a restore, or a join. `coracle backup ls` has the state before it:
    coracle recover replaced-TIME
  A disk with PVCs is lost, and its node runs:
    coracle recover
  A node is lost and switched off. Start its pods from their standby copies or backups:
    coracle recover --machine-is-off
  Half of the servers or more are lost. On a remaining one:
    coracle server --cluster-reset
    coracle recover --machine-is-off
  All machines are lost. On a blank one, after `INSTALL_CORACLE_SKIP_START=1 ./install.sh server`:
    coracle recover recovery.key
  The same with backups on a disk:
    coracle recover /mnt/usb/coracle";

/// The flags that other commands share mean more here.
pub(crate) fn adapt_flag(flag: Arg) -> Arg {
    match flag.get_id().as_str() {
        "file" => flag.required_unless_present(Reset).conflicts_with(Reset).value_name("WHAT").help(
            "An application, such as release/wiki, deployment/wiki or pvc/data; the recovery file; the directory of the backups; or a snapshot",
        ),
        "to" => flag.help("Go back to a point in time, such as 2030-01-31T14:05:09Z. With `latest`, data from a backup gets the newest objects instead of its own"),
        "line" => flag.conflicts_with(Reset),
        _ => flag,
    }
}

#[derive(Clone, Debug, Args)]
pub struct RecoverOptions {
    /// Namespace of the application. If you name no application, the whole namespace comes back while the
    /// cluster keeps running
    #[arg(long, short = 'n', value_name = "NAME", value_parser = parse_namespace)]
    pub namespace: Option<String>,
    /// Take this row of a list: a backup, a version of a PVC, or one of two clusters in the
    /// bucket. `current` gives up an unfinished recovery
    #[arg(long, value_name = "ID", conflicts_with = "line")]
    pub version: Option<String>,
    /// Make a copy of the application in this namespace, and leave the original alone
    #[arg(long, value_name = "NAMESPACE", value_parser = parse_namespace)]
    pub into: Option<String>,
    /// Restore the PVC into a new one of this name, and leave the original alone
    #[arg(long = "as", value_name = "NAME", conflicts_with = "into", value_parser = parse_claim_name)]
    pub new_claim: Option<String>,
    /// Restore the PVC on this node
    #[arg(long, value_name = "NODE", conflicts_with = "into")]
    pub node: Option<String>,
    /// Restore the intact files of a PVC's damaged backup
    #[arg(long, conflicts_with = "into")]
    pub salvage: bool,
    /// Do not ask
    #[arg(long, short = 'y')]
    pub yes: bool,
    /// Print the plan, and change nothing
    #[arg(long)]
    pub dry_run: bool,
    /// On a spare machine: start a copy of the cluster that only reads the bucket, and knows no other machine
    #[arg(long, conflicts_with = "namespace")]
    pub rehearsal: bool,
    /// Declare that the lost machines are off, so that none of their pods still runs
    #[arg(long)]
    pub machine_is_off: bool,
    /// The servers' file with keys for Secrets, if they have one
    #[arg(long, value_name = "FILE")]
    pub secrets_encryption_key_file: Option<PathBuf>,
    #[command(flatten)]
    pub places: SnapshotDirectoryOptions,
    #[command(flatten)]
    pub source: SourceOptions,
    /// Further applications of the namespace that go back together with the first, such as its database
    #[arg(value_name = "KIND/NAME", help_heading = None)]
    pub others: Vec<String>,
}

impl RecoverOptions {
    /// For the commands of `coracle volume`, which ask no question.
    pub fn confirmed(kubeconfig: PathBuf, place: BackupPlaceOptions) -> Self {
        let BackupPlaceOptions { data_dir, snapshot_dir, bucket } = place;
        let places = SnapshotDirectoryOptions { config: None, data_dir, snapshot_dir, node_name: None, kubeconfig };
        Self::of(places, SourceOptions { file: None, to: None, line: None, recovery_key: None, bucket })
    }

    /// For a command that has only these flags, and asks no question.
    pub fn of(places: SnapshotDirectoryOptions, source: SourceOptions) -> Self {
        Self {
            namespace: None,
            version: None,
            into: None,
            new_claim: None,
            node: None,
            salvage: false,
            yes: true,
            dry_run: false,
            rehearsal: false,
            machine_is_off: false,
            secrets_encryption_key_file: None,
            places,
            source,
            others: Vec::new(),
        }
    }
}

fn parse_namespace(text: &str) -> Result<String, &'static str> {
    match apimachinery::validation::is_dns1123_label(text).is_empty() {
        true => Ok(text.to_owned()),
        false => Err("not the name of a namespace"),
    }
}
