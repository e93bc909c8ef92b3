//! A state from before the first backup of a hand-written volume does not know that the volume has backups. It learns of
//! them before its objects are restored, or the pods would start on a blank directory.

use backup::Archive;
use client::ObjectKey;
use k8s_openapi::api::core::v1::PersistentVolumeClaim;
use serde_json::Value;
use volume_api::catalogue::BackupListing;
use volume_api::copy_rules::wants_backups;
use volume_api::volume::LocalVolume;
use volume_plan::hand_written::{candidate, with_later_backups};
use volume_plan::objects::volume_name;

use super::backups;
use super::states::objects;
use crate::context::{RecoveryContext, RunningCluster};
use crate::error::RecoveryError;
use crate::plan::objects::{VOLUME, kind_of};
use crate::plan::writes::{ObjectAction, WritePlan};

const VOLUMES: &str = "persistentvolumes";

fn candidate_in(object: &Value) -> Option<LocalVolume> {
    candidate(&apimachinery::json::from_value(object).ok()?)
}

/// Returns whether the object has changed.
fn note(object: &mut Value, listing: &BackupListing) -> Result<bool, RecoveryError> {
    let Some(volume) = candidate_in(object).and_then(|volume| with_later_backups(volume, &listing.entries)) else {
        return Ok(false);
    };
    object["metadata"]["annotations"] = serde_json::to_value(volume.to_object()?.metadata.annotations)?;
    Ok(true)
}

/// For a state that replaces the store.
pub async fn note_in_state(context: &RecoveryContext, archive: &mut Archive) -> Result<(), RecoveryError> {
    let secret_keys = context.secret_keys(archive)?;
    let saved = export::objects_of(&archive.state, secret_keys.clone(), VOLUMES);
    let candidates = Vec::from_iter(saved.iter().filter_map(candidate_in));
    let may_be_of = |claim: &PersistentVolumeClaim, volume: &LocalVolume| match volume_name(claim) {
        Some(name) => name == volume.name,
        None => volume.claim.name.is_empty() || volume.claim == ObjectKey::of(claim),
    };
    let mut claims: Vec<PersistentVolumeClaim> = objects(archive, &secret_keys, "persistentvolumeclaims")?;
    claims.retain(|claim| wants_backups(claim) && candidates.iter().any(|volume| may_be_of(claim, volume)));
    if claims.is_empty() {
        return Ok(());
    }

    let listing = backups::list_for_state(context, archive, &Vec::from_iter(claims.iter().map(ObjectKey::of))).await?;
    for mut object in saved {
        if note(&mut object, &listing)? {
            archive.state = export::with_object(&archive.state, VOLUMES, &object);
        }
    }
    Ok(())
}

/// For the volumes that an undo creates.
pub(crate) async fn note_in_plan(
    context: &RecoveryContext,
    running: &RunningCluster,
    plan: &mut WritePlan,
) -> Result<(), RecoveryError> {
    let created = plan.steps.iter_mut().filter(|(action, _)| *action == ObjectAction::Create);
    for (_, volume) in created.filter(|(_, it)| kind_of(&it.body) == VOLUME && candidate_in(&it.body).is_some()) {
        let name = volume.body["metadata"]["name"].as_str().unwrap_or_default();
        let claims = plan.claims.iter().filter(|claim| claim.volume == name).map(|claim| claim.key.clone());
        let listing = backups::list(context, running, &Vec::from_iter(claims)).await?;
        note(&mut volume.body, &listing)?;
    }
    Ok(())
}
