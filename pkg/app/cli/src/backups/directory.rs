//! The checks of `coracle backup setup` for a directory on a disk or a share that this server mounts.

use std::path::{Path, PathBuf};

use anyhow::{Context as _, bail, ensure};
use backup::disk::SnapshotDisk;
use config::backups::SetupOptions;
use config::recovery_file::{self, RecoverySettings};
use offsite::DiskAddress;

use crate::local_server::LocalServer;

/// The directory that a setup is for: its argument, or else the present one. `None` for a bucket.
pub fn choose(
    options: &SetupOptions,
    present: &RecoverySettings,
    server: Option<&LocalServer>,
) -> anyhow::Result<Option<DiskAddress>> {
    let present = recovery_file::disk(present);
    let directory = match (&options.url, &present) {
        (Some(word), _) if let Some(path) = path_in(word) => resolved(path)?,
        (None, Some(present)) => present.directory.clone(),
        _ => return Ok(None),
    };
    ensure!(options.region.is_none() && options.ca_file.is_none(), "--region and --ca-file need a bucket");
    let own = &server.context("run this as root on the server that has the directory")?.name;

    let present = present.filter(|present| present.directory == directory);
    match present.as_ref().map(|present| present.other_server(own)) {
        Some(None) => Ok(present),
        Some(Some(home)) if options.url.is_none() => {
            bail!(
                "the backups go to {} on {home}; run this there, or give a directory of this server",
                directory.display()
            )
        }
        _ => Ok(Some(DiskAddress { server: Some(own.clone()), directory })),
    }
}

/// `None` for the URL of a bucket.
fn path_in(word: &str) -> Option<&Path> {
    let path = Path::new(word.strip_prefix("file://").unwrap_or(word));
    (path.is_absolute() || path.starts_with(".") || path.starts_with("..") || path.is_dir()).then_some(path)
}

/// The absolute path without links, also if its end does not exist yet.
pub fn resolved(path: &Path) -> anyhow::Result<PathBuf> {
    let path = std::path::absolute(path)?;
    let existing = path.ancestors().find(|part| part.exists()).unwrap_or(&path);
    let real = existing.canonicalize().with_context(|| existing.display().to_string())?;
    Ok(real.join(path.strip_prefix(existing)?).components().collect())
}

/// Checks that the directory can take the backups of the cluster with the IDs `own`, and creates nothing.
pub fn check(disk: &SnapshotDisk, recovery_file: &Path, own: &[u64]) -> anyhow::Result<()> {
    let directory = disk.directory();
    let shown = directory.display();
    ensure!(
        !disk.has_lost_its_disk()?,
        "the disk of {shown} is not mounted. Mount it or a new one, or give another directory"
    );
    ensure!(
        !disk.holds(&resolved(recovery_file)?),
        "the recovery file {} would lie with the backups that it opens; give another place with --recovery-key",
        recovery_file.display()
    );

    let newest = backup::directory::list(directory)?.iter().rev().find_map(|plain| plain.header.cluster);
    ensure!(
        newest.is_none_or(|cluster| own.contains(&cluster)),
        "{shown} has the backups of another cluster. Choose another directory, or bring that cluster back with \
         `coracle recover {shown}`"
    );
    let existing = directory.ancestors().find(|path| path.exists()).unwrap_or(directory);
    tempfile::tempfile_in(existing).map(drop).with_context(|| format!("cannot write to {shown}"))
}
