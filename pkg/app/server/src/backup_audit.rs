//! The volumes' part of the check that `coracle status` asks for: does each volume's last backup still exist?

use std::time::Duration;

use backup::SnapshotKeeper;
use client::{Api, Client};
use futures::{FutureExt as _, StreamExt as _, stream};
use k8s_openapi::api::core::v1::{PersistentVolume, Secret};
use kube::api::ListParams;
use volume_api::keys;
use volume_api::volume::LocalVolume;
use volume_relay::BackupPlace;

const PARALLEL_VOLUMES: usize = 4;
/// A person waits. Volumes that have not had their turn by then are left to the check of their next backup.
const TIME_LIMIT: Duration = Duration::from_secs(10);
/// Without a quorum the reads would only wait, and the status fails anyway.
const READ_LIMIT: Duration = Duration::from_secs(2);

async fn read(admin: &Client) -> kube::Result<(Secret, Vec<PersistentVolume>)> {
    let secret = Api::<Secret>::namespaced(admin.clone(), keys::NAMESPACE).get_opt(keys::SECRET).await?;
    Ok((secret.unwrap_or_default(), Api::all(admin.clone()).list(&ListParams::default()).await?.items))
}

pub async fn problems(admin: &Client, keeper: &SnapshotKeeper, place: &BackupPlace) -> Vec<String> {
    let Ok(Ok((secret, volumes))) = tokio::time::timeout(READ_LIMIT, read(admin)).await else { return Vec::new() };
    let home = keys::home(&secret).unwrap_or_default();
    let has_backups = matches!(place, BackupPlace::Bucket(_)) || keeper.storage().is_alone() || home == keeper.node();
    if !has_backups && !place.is_directory_of(home).await {
        return Vec::new();
    }

    let volumes = volumes.into_iter().filter_map(|object| LocalVolume::of(object).ok());
    let mut checks = vec![password_problem(place).boxed()];
    checks.extend(volumes.map(|volume| problem(volume, &secret, place).boxed()));
    let found = stream::iter(checks).buffer_unordered(PARALLEL_VOLUMES).take_until(tokio::time::sleep(TIME_LIMIT));
    found.filter_map(std::future::ready).collect().await
}

/// The check of the snapshots reports a bucket that does not answer.
async fn password_problem(place: &BackupPlace) -> Option<String> {
    let BackupPlace::Bucket(folder) = place else { return None };
    let text = "the new recovery key does not open the backups of all volumes yet; keep the old key until it does";
    (folder.password_state().await.ok()? == offsite::PasswordState::Outdated).then(|| text.to_owned())
}

async fn problem(volume: LocalVolume, secret: &Secret, place: &BackupPlace) -> Option<String> {
    let state = &volume.record.backup;
    let last = state.last.clone()?;
    if !volume.is_bound() || !state.is_expected || state.failure.is_some() || state.has_old_destination {
        return None;
    }

    let name = volume.repository();
    let is_present = match keys::password(secret, &name) {
        Ok(password) => place.in_repository(&name, password, move |it| it.has_files_for(&last)).await,
        Err(error) => Err(error.into()),
    };

    let claim = &volume.claim;
    match is_present {
        Ok(Some(true)) => None,
        Ok(_) => Some(format!(
            "PVC {claim}: files of its backups are missing or damaged; `coracle backup now -n {} {}` stores its data again",
            claim.namespace, claim.name
        )),
        Err(error) => Some(format!("PVC {claim}: its backups cannot be read: {error}")),
    }
}
