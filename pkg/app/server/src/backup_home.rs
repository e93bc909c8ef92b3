//! Keeps the backups of volumes in one place when not all servers reach it.
//!
//! The settings name the server that has the disk of `coracle backup setup DIR`. Without a setup, the server that makes the
//! first backup puts its name on the Secret of the key, and into a file in its directory. Another leader that finds this
//! file shares the directory. One that does not find it refuses, because no restore would see backups that are spread over
//! the servers.

use std::path::Path;

use anyhow::{Context as _, bail, ensure};
use async_trait::async_trait;
use backup::SnapshotKeeper;
use backup::disk::SnapshotDisk;
use backup::timeline::StoreTimeline;
use client::{Api, Client};
use component_base::durable;
use k8s_openapi::api::core::v1::Secret;
use k8s_openapi::jiff::Timestamp;
use kube::api::{Patch, PatchParams};
use serde_json::json;
use volume_api::job::JobError;
use volume_api::keys;
use volume_api::timelines::TimelineLabel;
use volume_relay::{BackupPlace, RelayHost};

use crate::backup_disk;
use crate::context::ServerContext;

/// Pauses this server's controllers, unless it can make the backups that `home` has.
pub async fn leave_controllers_to(context: &ServerContext, home: &str) {
    let options = context.current_options();
    let directory =
        backup::directory::snapshot_directory(&options.common.data_dir, options.snapshots.snapshot_dir.as_deref());
    let has_place = match options.offsite.bucket.etcd_s3 {
        true => backup_disk::other_server(&options, &context.node_name).is_none(),
        false => BackupPlace::new(None, directory).is_directory_of(home).await,
    };
    if !has_place && home != context.node_name {
        tracing::info!(server = home, "leaving the controllers to the server that has the backups of volumes");
        context.controllers_pause.notify_waiters();
    }
}

pub struct BackupHome {
    pub server: String,
    pub keeper: SnapshotKeeper,
    pub admin: Client,
    pub makes_backups: bool,
}

#[async_trait]
impl RelayHost for BackupHome {
    fn timeline(&self) -> TimelineLabel {
        let StoreTimeline { cluster, earlier, start } = StoreTimeline::of(self.keeper.storage());
        let began = start.and_then(|start| Timestamp::from_second(start.time.cast_signed()).ok());
        TimelineLabel { began, ..TimelineLabel::new(Some(cluster), &earlier) }
    }

    async fn check_place(&self, place: &BackupPlace, writes: bool) -> Result<(), JobError> {
        self.check(place, writes).await.map_err(|error| JobError::Failed(format!("{error:#}")))
    }
}

impl BackupHome {
    async fn check(&self, place: &BackupPlace, writes: bool) -> anyhow::Result<()> {
        ensure!(self.makes_backups || !writes, "this server only reads the backups of volumes");
        match place {
            BackupPlace::Bucket(folder) => self.check_disk(folder.bucket()).await,
            BackupPlace::Directory(directory) => self.check_directory(place, directory, writes).await,
        }
    }

    async fn check_disk(&self, bucket: &offsite::Bucket) -> anyhow::Result<()> {
        let server = &self.server;
        if let Some(home) = bucket.disk().and_then(|disk| disk.other_server(server)) {
            bail!("the backups are in {} on {home}, which the leading server {server} lacks", bucket.location(""));
        }
        Ok(bucket.check_mounted().await?)
    }

    async fn check_directory(&self, place: &BackupPlace, directory: &Path, writes: bool) -> anyhow::Result<()> {
        self.keeper.on_disk(if writes { SnapshotDisk::prepare } else { SnapshotDisk::check }).await?;
        let secrets: Api<Secret> = Api::namespaced(self.admin.clone(), keys::NAMESPACE);
        let secret = secrets.get_opt(keys::SECRET).await?.unwrap_or_default();

        if let Some(home) = keys::home(&secret) {
            if place.is_directory_of(home).await {
                return Ok(());
            }
            let server = &self.server;
            ensure!(
                home == server || self.keeper.storage().members().await.iter().all(|member| member.name != home),
                "the backups of volumes are in a directory on {home}, which the leading server {server} lacks; give the \
                 servers a bucket, or move that directory to one snapshot-dir that all of them mount"
            );
        }

        if writes {
            self.mark(directory).await.with_context(|| directory.display().to_string())?;
            let patch = json!({"metadata": {"annotations": {keys::HOME: self.server}}});
            secrets.patch(keys::SECRET, &PatchParams::default(), &Patch::Merge(patch)).await?;
        }
        Ok(())
    }

    async fn mark(&self, directory: &Path) -> anyhow::Result<()> {
        tokio::fs::DirBuilder::new().recursive(true).mode(0o700).create(directory).await?;
        let file = directory.join(BackupPlace::mark_of(&self.server));
        Ok(component_base::task::spawn_blocking(move || durable::write_private(&file, b"")).await??)
    }
}
