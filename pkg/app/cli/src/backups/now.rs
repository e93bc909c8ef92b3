//! `coracle backup now`: the data of the claims, and then a snapshot that knows of those backups.

use std::time::Duration;

use anyhow::{Context as _, ensure};
use backup_coverage::Coverage;
use client::{Api, Client};
use config::backups::BackupNowOptions;
use config::joining::AdminOptions;
use config::volumes::ClaimSelection;
use k8s_openapi::api::core::v1::{Namespace, PersistentVolume};
use kube::api::ListParams;
use offsite::DiskAddress;
use volume_api::backup_request::BackupLifetime;
use volume_api::hand_written;
use volume_api::volume::LocalVolume;

use crate::local_service::until;
use crate::volume::cluster::{VolumeCluster, explain};
use crate::volume::records;
use crate::{admin, shared_settings, snapshot};

/// For the controller's first look at the volumes that it has not provisioned.
const FIRST_LOOK_LIMIT: Duration = Duration::from_secs(10);

pub struct TakenBackup {
    /// The snapshot's location in the bucket.
    pub uploaded: Option<String>,
    /// One failed claim keeps neither the others nor the objects from their backup.
    pub volumes: anyhow::Result<()>,
}

pub async fn run(admin: &AdminOptions, options: &BackupNowOptions) -> anyhow::Result<TakenBackup> {
    let settings = shared_settings::read(admin).await?;
    let client = admin::connect(admin).await?;
    let has_volume_backups = settings.value_of("volume-backups") == Some("true");
    if has_volume_backups {
        // A volume that stays undecided is named below.
        let _ = until(FIRST_LOOK_LIMIT, async || check_all_are_decided(&client).await).await;
    }

    let cluster = VolumeCluster::read(client.clone(), options.namespace.clone()).await?;
    check_names(&cluster, options).await?;
    let volumes = back_up_volumes(&cluster, options, has_volume_backups).await;

    let name = if options.expire { settings.value_of("snapshot-name").unwrap_or("snapshot") } else { "on-demand" };
    let saved = snapshot::save_on(&client, name).await?;
    if let Some(warning) = &saved.warning {
        eprintln!("warning: {warning}");
    }
    match &saved.uploaded {
        Some(location) => println!("The cluster's objects are in {location}."),
        None => {
            let home = settings.value_of("etcd-s3-endpoint").and_then(DiskAddress::parse).and_then(|disk| disk.server);
            let advice = match home.filter(|_| settings.value_of("etcd-s3") == Some("true")) {
                Some(home) => format!("The disk gets them from {home}, by the schedule or if you run this there"),
                None => "`coracle backup setup URL` keeps backups off site".to_owned(),
            };
            println!("The cluster's objects are in {} on {}. {advice}.", saved.directory.display(), saved.node);
        }
    }

    if options.claims.is_empty() {
        let mut objects = backup_coverage::read(&client).await.map_err(explain)?;
        if let Some(namespace) = &options.namespace {
            objects.keep_namespace(namespace);
        }
        print!("{}", Coverage { gaps: Coverage::of(&objects).gaps, ..Coverage::default() });
    }
    Ok(TakenBackup { uploaded: saved.uploaded, volumes })
}

async fn check_all_are_decided(client: &Client) -> anyhow::Result<()> {
    for volume in Api::<PersistentVolume>::all(client.clone()).list(&ListParams::default()).await? {
        let is_bound = volume.status.as_ref().is_some_and(|status| status.phase.as_deref() == Some("Bound"));
        if is_bound && hand_written::path_of(&volume).is_some() && hand_written::obstacle(&volume).is_none() {
            LocalVolume::of(volume)?;
        }
    }
    Ok(())
}

async fn check_names(cluster: &VolumeCluster, options: &BackupNowOptions) -> anyhow::Result<()> {
    if let Some(name) = &options.namespace {
        Api::<Namespace>::all(cluster.client.clone()).get_metadata(name).await.map_err(explain)?;
    }
    for claim in &options.claims {
        cluster.volume_of(&cluster.key(claim))?;
    }
    Ok(())
}

async fn back_up_volumes(cluster: &VolumeCluster, options: &BackupNowOptions, are_on: bool) -> anyhow::Result<()> {
    if !cluster.objects.volumes.iter().any(|volume| volume.is_bound() && cluster.shows(&volume.claim)) {
        return Ok(());
    }
    ensure!(
        are_on,
        "the data of PVCs gets no backups; `coracle backup setup URL` turns them on, or without a bucket \
         `coracle settings set volume-backups=true`"
    );

    let all = options.claims.is_empty();
    let selection =
        ClaimSelection { claims: options.claims.clone(), all, all_namespaces: all && options.namespace.is_none() };
    let lifetime = if options.expire { BackupLifetime::ByRetention } else { BackupLifetime::UntilDeleted };
    records::back_up(cluster, &selection, options.verify, lifetime).await.context("the backup lacks data")
}
