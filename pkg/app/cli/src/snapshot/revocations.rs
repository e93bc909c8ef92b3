//! Gives an older snapshot the revocations of the cluster's newest ones, so that its restore makes no kubeconfig valid again.

use std::path::Path;

use backup::archive::SnapshotHeader;
use backup::directory::ListedSnapshot;
use backup::{Archive, KeyFilter, restore};
use config::offsite::SourceOptions;

use super::source::{SnapshotSource, open_bucket};

/// The revocations are among the keys of a snapshot.
const NO_OBJECTS: KeyFilter<'static> = &|_| false;

/// Looks where the snapshot came from. A damaged newer snapshot is a common reason for the restore, so it only warns.
pub async fn keep(found: &mut SnapshotSource, options: &SourceOptions) {
    let outcome = async {
        let Some(newest) = read_newest(found, options).await? else { return Ok(false) };
        anyhow::Ok(pki::KeySet::keep_revocations(&mut found.archive.files, &newest.files)?)
    };
    match outcome.await {
        Ok(true) => eprintln!("note: the administrator's kubeconfigs that were revoked after this state stay revoked"),
        Ok(false) => {}
        Err(error) => eprintln!(
            "warning: cannot look for later revocations: {error:#}. If you have run `coracle certificate revoke-admin` \
             since this state, repeat it"
        ),
    }
}

async fn read_newest(found: &SnapshotSource, options: &SourceOptions) -> anyhow::Result<Option<Archive>> {
    let found_in = std::path::absolute(&found.path)?;
    // A snapshot on the disk of the backups is a file too, and its neighbours are encrypted.
    let is_on_disk = options.bucket.disk().is_some_and(|disk| found_in.starts_with(disk.directory));
    if found.path.is_file() && !is_on_disk {
        let directory = found_in.parent().unwrap_or(Path::new("/"));
        let name = newest_name(found, backup::directory::list(directory)?);
        return Ok(name.map(|name| restore::open_part(&directory.join(name), NO_OBJECTS)).transpose()?);
    }

    if (is_on_disk || found.path.starts_with("s3://"))
        && let Some(bucket) = open_bucket(&options.bucket)?
        && let Some(name) = newest_name(found, bucket.snapshots().await?)
    {
        return Ok(Some(
            bucket.fetch_part(offsite::without_ending(&name), &options.recovery_key()?, NO_OBJECTS).await?,
        ));
    }
    Ok(None)
}

fn newest_name(found: &SnapshotSource, listed: Vec<ListedSnapshot>) -> Option<String> {
    let own = &found.archive.header;
    let order = |header: &SnapshotHeader| (header.revision, header.created);
    let ids = |header: &SnapshotHeader| header.cluster.iter().chain(&header.earlier).copied().collect::<Vec<_>>();
    let is_later = |other: &ListedSnapshot| {
        order(&other.header) >= order(own)
            && !found.path.ends_with(&other.name)
            && ids(&other.header).iter().any(|id| ids(own).contains(id))
    };

    listed.into_iter().filter(is_later).max_by_key(|other| order(&other.header)).map(|newest| newest.name)
}
