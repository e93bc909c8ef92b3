//! Opens the backups of volumes, which lie beside the snapshots.

use std::path::{Path, PathBuf};

use admin_api::paths::{SETTINGS_PATH, SNAPSHOTS_PATH};
use admin_api::snapshots::SnapshotList;
use client::{Client, raw};
use cluster_settings::SettingsReport;
use config::offsite::BucketOptions;
use offsite::DiskAddress;
use volume_relay::BackupPlace;

use super::source::open_bucket;

/// `snapshots` counts if no bucket is set.
pub fn place(bucket: &BucketOptions, snapshots: PathBuf) -> anyhow::Result<BackupPlace> {
    Ok(BackupPlace::new(open_bucket(bucket)?.map(Into::into), snapshots))
}

/// Says where the cluster keeps its backups, if `place` is only a directory of a machine that is not its server.
pub async fn elsewhere(client: &Client, place: &BackupPlace, data_dir: &Path) -> Option<String> {
    const ADVICE: &str = "run this as root on a server (for a development cluster, in `coracle dev shell`)";
    let BackupPlace::Directory(_) = place else { return None };

    let settings: SettingsReport = raw::get_object(client, SETTINGS_PATH).await.ok()??;
    if settings.value_of("etcd-s3") == Some("true") {
        if let Some(disk) = settings.value_of("etcd-s3-endpoint").and_then(DiskAddress::parse) {
            let server = disk.server.as_deref().unwrap_or("each server");
            return Some(format!("the backups are in {} on {server}; {ADVICE}", disk.directory.display()));
        }
        let bucket = settings.value_of("etcd-s3-bucket")?;
        return Some(format!(
            "the backups are in the bucket {bucket}, whose keys this machine lacks; {ADVICE}, or give `coracle backup ls` the recovery file"
        ));
    }
    if data_dir.join("server/db").exists() || settings.value_of("volume-backups") != Some("true") {
        return None;
    }

    let SnapshotList { node, directory, .. }: SnapshotList = raw::get_object(client, SNAPSHOTS_PATH).await.ok()??;
    Some(format!("the backups of volumes are in {} on the server {node}; {ADVICE}", directory.display()))
}
