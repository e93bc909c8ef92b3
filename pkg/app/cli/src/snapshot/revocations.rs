//! Finds the newest snapshot beside the one that is restored, for its revocations.

use std::path::Path;

use backup::archive::SnapshotHeader;
use backup::directory::ListedSnapshot;
use backup::{Archive, restore, revocations};
use config::offsite::SourceOptions;
use config::recover::RecoverOptions;

use super::source::{SnapshotSource, open_bucket};

const REPEAT: &str = "If you have replaced or revoked keys or tokens since this state, repeat that";

/// Damage of the newer data is a common reason for the restore, so it only warns.
pub async fn keep(found: &mut SnapshotSource, options: &RecoverOptions) {
    let newest = read_newest(found, &options.source).await.unwrap_or_else(|error| {
        eprintln!("warning: cannot read the newest snapshot for its revocations: {error:#}. {REPEAT}");
        None
    });
    let key_file = options.secrets_encryption_key_file.as_deref();
    match revocations::keep(&mut found.archive, newest.as_ref(), &options.places.data_dir, key_file) {
        Ok(true) => eprintln!("note: keys and tokens that were replaced or revoked after this snapshot remain invalid"),
        Ok(false) => {}
        Err(error) => eprintln!("warning: cannot keep the later revocations: {error}. {REPEAT}"),
    }
}

async fn read_newest(found: &SnapshotSource, options: &SourceOptions) -> anyhow::Result<Option<Archive>> {
    let found_in = std::path::absolute(&found.path)?;
    // A snapshot on the disk of the backups is a file too, and its neighbours are encrypted.
    let is_on_disk = options.bucket.disk().is_some_and(|disk| found_in.starts_with(disk.directory));
    if found.path.is_file() && !is_on_disk {
        let directory = found_in.parent().unwrap_or(Path::new("/"));
        let name = newest_name(found, backup::directory::list(directory)?);
        return Ok(name.map(|name| restore::open_part(&directory.join(name), &revocations::is_needed)).transpose()?);
    }

    if (is_on_disk || found.path.starts_with("s3://"))
        && let Some(bucket) = open_bucket(&options.bucket)?
        && let Some(name) = newest_name(found, bucket.snapshots().await?)
    {
        return Ok(Some(
            bucket
                .fetch_part(offsite::without_ending(&name), &options.recovery_key()?, &revocations::is_needed)
                .await?,
        ));
    }
    Ok(None)
}

fn newest_name(found: &SnapshotSource, listed: Vec<ListedSnapshot>) -> Option<String> {
    let own = &found.archive.header;
    let order = |header: &SnapshotHeader| (header.revision, header.created);
    let is_later = |other: &ListedSnapshot| {
        order(&other.header) >= order(own)
            && !found.path.ends_with(&other.name)
            && other.header.timeline().is_related_to(&own.timeline())
    };

    listed.into_iter().filter(is_later).max_by_key(|other| order(&other.header)).map(|newest| newest.name)
}
