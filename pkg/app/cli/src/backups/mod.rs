//! `coracle backup`: the everyday commands for objects and volumes together. They run the code of `coracle snapshot`,
//! `volume` and `settings`.

mod delete;
mod directory;
mod key_file;
mod list;
mod now;
mod plain;
mod setup;

use anyhow::bail;
use config::backups::{BackupArguments, BackupCommand};
use config::offsite::SourceOptions;
use futures::future::LocalBoxFuture;

use crate::snapshot::{ServerSnapshots, drill};

pub fn run(arguments: BackupArguments) -> LocalBoxFuture<'static, anyhow::Result<()>> {
    Box::pin(async move {
        let server = ServerSnapshots(arguments.places);
        match arguments.command {
            BackupCommand::Setup(options) => setup::run(&server.admin(), &options).await,
            BackupCommand::Now(mut options) => {
                for claim in &mut options.claims {
                    *claim = claim.trim_start_matches("pvc/").to_owned();
                }
                now::run(&server.admin(), &options).await?.volumes
            }
            BackupCommand::Ls(options) => list::run(&server, options).await,
            BackupCommand::Delete(options) => delete::run(&server, options).await,
            BackupCommand::Test(options) => {
                check_has_key(&options.source, server.0.snapshot_dir.is_some())?;
                drill::run(options, &server).await
            }
        }
    })
}

/// A mistyped file would otherwise pass for the name of a backup, and the test would blame the backups.
fn check_has_key(source: &SourceOptions, has_directory: bool) -> anyhow::Result<()> {
    const ADVICE: &str = "give the recovery file of `coracle backup setup`, as in `coracle backup test recovery.key`";
    match &source.file {
        _ if source.recovery_key.is_some() => Ok(()),
        None if has_directory && !source.bucket.etcd_s3 => Ok(()),
        None => bail!("{ADVICE}, or the directory of the backups"),
        Some(file) if source.bucket.etcd_s3 && !file.exists() => bail!("there is no file {}; {ADVICE}", file.display()),
        Some(file) if source.bucket.etcd_s3 => bail!("{} is no recovery file; {ADVICE}", file.display()),
        Some(_) => Ok(()),
    }
}
