//! Has the controller bring data back, and compares the result with the plan.

use std::time::Duration;

use client::{Api, Client, ObjectKey};
use futures::future::LocalBoxFuture;
use k8s_openapi::api::core::v1::PersistentVolume;
use kube::api::{ListParams, PostParams};
use volume_api::backup_request::BackupLifetime;
use volume_api::volume::LocalVolume;
use volume_api::volume_operation::{DataSource, OperationAction, VolumeOperation};
use volume_api::{keys, volume};

use crate::context::{Patience, RecoveryContext};
use crate::error::RecoveryError;
use crate::facts::backups::key_secrets;
use crate::plan::data::{DataPlan, results};

/// The time for a backup to show its first progress.
const BACKUP_START_LIMIT: Duration = Duration::from_secs(120);
const BACKUP_LIMIT: Duration = Duration::from_secs(3600);
/// The result of [`back_up_first`].
#[derive(Default)]
pub struct BackupBeforeRestore {
    /// Each PVC that gets backups has got one.
    pub is_whole: bool,
    pub warnings: Vec<String>,
}

/// Backs up the PVCs whose data a restore is about to replace, with the present objects. `id` names the restore.
///
/// A failure stops no restore. A volume that cannot be read or a full bucket is when a user needs the restore most, and the
/// replaced directory is set aside anyway.
pub fn back_up_first<'a>(
    client: &'a Client,
    claims: &'a [ObjectKey],
    id: &'a str,
) -> LocalBoxFuture<'a, Result<BackupBeforeRestore, RecoveryError>> {
    Box::pin(async move {
        let mut requested = Vec::new();
        for volume in bound_volumes(client, claims).await? {
            if volume.record.backup.is_expected && volume.record.fault.is_none() {
                let request = |now: &mut LocalVolume| now.record.request_backup(id, BackupLifetime::BeforeRestore);
                volume::update(client, &volume.name, request).await?;
                requested.push(volume.claim);
            }
        }

        let mut warnings = Vec::new();
        for volume in wait_for_backups(client, &requested).await? {
            let state = &volume.record.backup;
            let cause = match (&state.failure, &state.last) {
                _ if volume.record.open_backup_request().is_some() => {
                    // A later backup would no longer show the data from before the restore.
                    volume::update(client, &volume.name, |now| now.record.request_before_restore = None).await?;
                    "it takes too long"
                }
                (Some(failure), _) => &failure.message,
                (None, None) => "the controller has made none",
                (None, Some(_)) => continue,
            };
            warnings
                .push(format!("{} gets no backup before its restore, and is only set aside: {cause}", volume.claim));
        }
        Ok(BackupBeforeRestore { is_whole: !requested.is_empty() && warnings.is_empty(), warnings })
    })
}

async fn bound_volumes(client: &Client, claims: &[ObjectKey]) -> Result<Vec<LocalVolume>, RecoveryError> {
    let all = Api::<PersistentVolume>::all(client.clone()).list(&ListParams::default()).await?;
    let local = all.into_iter().filter_map(|object| LocalVolume::of(object).ok());
    Ok(local.filter(|volume| volume.is_bound() && claims.contains(&volume.claim)).collect())
}

async fn wait_for_backups(client: &Client, claims: &[ObjectKey]) -> Result<Vec<LocalVolume>, RecoveryError> {
    let (for_start, for_end) = (Patience::of(BACKUP_START_LIMIT), Patience::of(BACKUP_LIMIT));
    let mut has_begun = false;
    loop {
        let volumes = bound_volumes(client, claims).await?;
        has_begun |= volumes.iter().any(|volume| volume.record.progress.is_some());
        let patience = if has_begun { &for_end } else { &for_start };
        if volumes.iter().all(|volume| volume.record.open_backup_request().is_none()) || !patience.lasts().await {
            return Ok(volumes);
        }
    }
}

/// Succeeds only if every claim has the data of the plan.
pub fn run<'a>(
    context: &'a RecoveryContext,
    client: &'a Client,
    plan: &'a DataPlan,
) -> LocalBoxFuture<'a, Result<(), RecoveryError>> {
    Box::pin(async move {
        if !plan.is_empty() {
            unlock(context, client).await?;
        }

        let wanted = plan.operations.iter().map(|planned| planned.operation.clone()).collect();
        let mut breaches = Vec::new();
        for (ended, planned) in context.observer.run(client, wanted).await?.iter().zip(&plan.operations) {
            let actual = results(ended);
            let found: Vec<_> = planned.promised.iter().filter_map(|it| it.breach(&actual, ended.spec.time)).collect();
            // A promotion asks nobody, so its loss stays to be acknowledged.
            if found.is_empty() && ended.spec.action != OperationAction::Promote {
                accept_loss(client, ended).await?;
            }
            breaches.extend(found);
        }
        if breaches.is_empty() { plan.check_refusals() } else { Err(RecoveryError::OtherData(breaches)) }
    })
}

/// The person has agreed to the age of the standby copy, as to that of a backup. The claim keeps the text as `Restored`.
async fn accept_loss(client: &Client, ended: &VolumeOperation) -> Result<(), RecoveryError> {
    for claim in ended.status.claims.iter().filter(|claim| matches!(claim.source, DataSource::Standby { .. })) {
        let accepted = volume::update(client, &claim.volume, |volume| {
            if let Some(text) = volume.record.writes_lost.take() {
                volume.record.restored = Some(text);
            }
        });
        accepted.await?;
    }
    Ok(())
}

/// Gives the cluster the passwords of backups that do not follow from its own key.
async fn unlock(context: &RecoveryContext, client: &Client) -> Result<(), RecoveryError> {
    let Some(key) = &context.key else { return Ok(()) };
    let known = keys::get_or_create(client).await?;
    // The plan has shown the warnings.
    let (secret, _) = context.backup_place().unlock(known.clone(), key).await?;
    if secret != known {
        key_secrets(client).replace(keys::SECRET, &PostParams::default(), &secret).await?;
    }
    Ok(())
}
