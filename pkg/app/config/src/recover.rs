//! Flags of `coracle recover`.

use std::path::PathBuf;

use clap::Args;

use crate::offsite::SourceOptions;
use crate::snapshots::SnapshotDirectoryOptions;

#[derive(Clone, Debug, Args)]
pub struct RecoverOptions {
    /// Bring back only this namespace, while the cluster keeps running
    #[arg(long, short = 'n', value_name = "NAME", value_parser = parse_namespace)]
    pub namespace: Option<String>,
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
}

fn parse_namespace(text: &str) -> Result<String, &'static str> {
    match apimachinery::validation::is_dns1123_label(text).is_empty() {
        true => Ok(text.to_owned()),
        false => Err("not the name of a namespace"),
    }
}
