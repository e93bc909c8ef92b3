//! Opens the backups of volumes, which lie beside the snapshots.

use std::path::PathBuf;

use config::offsite::BucketOptions;
use volume_relay::BackupPlace;

use super::source::open_bucket;

/// `snapshots` counts if no bucket is set.
pub fn place(bucket: &BucketOptions, snapshots: PathBuf) -> anyhow::Result<BackupPlace> {
    Ok(BackupPlace::new(open_bucket(bucket)?.map(Into::into), snapshots))
}
