//! Has the controller bring data back, and compares the result with the plan.

use client::Client;
use futures::future::LocalBoxFuture;
use kube::api::PostParams;
use volume_api::volume_operation::{DataSource, VolumeOperation};
use volume_api::{keys, volume};

use crate::context::RecoveryContext;
use crate::error::RecoveryError;
use crate::facts::volumes::key_secrets;
use crate::plan::data::{DataPlan, results};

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
            if found.is_empty() {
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
