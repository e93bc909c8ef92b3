//! Finds the volume that a restore fills.

use client::ObjectKey;
use volume_api::catalogue::BackupEntry;
use volume_api::inventory::{DataRole, HeldData};
use volume_api::volume::LocalVolume;
use volume_api::volume_operation::{OperationAction, OperationSpec};

use super::{Refusal, backups};
use crate::disks;
use crate::facts::ClusterFacts;
use crate::objects::volume_name;

pub enum RestoreTarget<'a> {
    Bound(&'a LocalVolume),
    /// The claim was deleted, and its volume has stayed.
    Retained(&'a LocalVolume),
    /// A node has the directory of a volume that a restored store does not know.
    Orphan(&'a str, &'a HeldData),
    /// With the name that an interrupted restore has left in the claim, or an empty one.
    New(&'a str),
}

pub fn is_retained(facts: &ClusterFacts, volume: &LocalVolume) -> bool {
    facts.claim_of(volume).is_none() && !volume.deletes_its_data() && !volume.is_ending()
}

pub fn find<'a>(facts: &'a ClusterFacts, key: &ObjectKey, spec: &OperationSpec) -> Result<RestoreTarget<'a>, Refusal> {
    let claim = facts.claim(key);
    if claim.is_some_and(|claim| claim.metadata.deletion_timestamp.is_some()) {
        return Err(Refusal::Deleting(key.clone()));
    }
    if let Some(volume) = facts.volume_of(key) {
        return Ok(RestoreTarget::Bound(volume));
    }

    let named = claim.and_then(volume_name);
    if (named.is_some() || spec.time.is_none() && spec.new_claim.is_none())
        && let Some(target) = surviving(facts, key, named.or(backups::wanted_volume(key, spec)), spec)?
    {
        return Ok(target);
    }

    let phase = claim.and_then(|claim| claim.status.as_ref()?.phase.as_deref());
    let is_foreign = |name| {
        let is_ours = |held: &HeldData| held.stamp.as_ref().is_some_and(|stamp| stamp.claim.namespace == key.namespace);
        facts.volume(name).is_some() || facts.held(name).any(|(_, held)| !is_ours(held))
    };
    match named {
        Some(name) if is_foreign(name) => Err(Refusal::ForeignVolume(key.clone(), name.to_owned())),
        Some(name) if phase == Some("Bound") || !name.starts_with("pvc-") => Err(Refusal::NotLocal(key.clone())),
        _ => Ok(RestoreTarget::New(named.unwrap_or_default())),
    }
}

fn is_directory_of(held: &HeldData, claim: &ObjectKey) -> bool {
    held.role == DataRole::Live
        && held.stamp.as_ref().is_some_and(|it| ObjectKey::new(&it.claim.namespace, &it.claim.name) == *claim)
}

/// A claim that was created again after a snapshot has its newest data in a volume that the restored store does not know.
pub fn refuse_forgotten(facts: &ClusterFacts, volume: &LocalVolume, spec: &OperationSpec) -> Result<(), Refusal> {
    let wants_newest = spec.action == OperationAction::Recover && spec.time.is_none() && !spec.replace;
    if !wants_newest || volume.is_confirmed_by(&facts.cluster) {
        return Ok(());
    }

    let claim = volume.claim.clone();
    let found = disks::orphans(facts).into_iter().find(|(_, held)| !held.is_empty && is_directory_of(held, &claim));
    let Some((node, held)) = found else { return Ok(()) };
    Err(Refusal::ForgottenVolume { claim, node: node.to_owned(), volume: held.location.volume.clone() })
}

/// A directory that has outlived its claim. It is newer than the backups of its volume.
fn surviving<'a>(
    facts: &'a ClusterFacts,
    key: &ObjectKey,
    wanted: Option<&str>,
    spec: &OperationSpec,
) -> Result<Option<RestoreTarget<'a>>, Refusal> {
    let is_wanted = |name: &str| wanted.is_none_or(|wanted| wanted == name);
    let newest = backups::candidates(facts, key, spec).pop();

    let is_candidate = |held: &HeldData| {
        let name = &held.location.volume;
        let is_last = newest.is_none_or(|newest| newest.repository.volume == *name);
        is_directory_of(held, key) && is_wanted(name) && is_last && spec.time.is_none()
    };
    let orphans = disks::orphans(facts).into_iter().filter(|(_, held)| is_candidate(held));
    if let Some((node, held)) = orphans.max_by_key(|(_, held)| disks::version_of(held).map(|version| version.epoch)) {
        if newest.is_none() && facts.claim(key).is_none() {
            return Err(Refusal::Undescribed(key.clone(), node.to_owned()));
        }
        return Ok(Some(RestoreTarget::Orphan(node, held)));
    }

    let created = |volume: &LocalVolume| volume.object.metadata.creation_timestamp.as_ref().map(|time| time.0);
    let retained = facts.volumes.iter().filter(|it| it.claim == *key && is_retained(facts, it) && is_wanted(&it.name));
    let Some(volume) = retained.max_by_key(|volume| created(volume)) else { return Ok(None) };
    // The claim may have gone on with another volume, whose backup then has the newest data.
    let is_later = |entry: &BackupEntry| match &volume.record.backup.last {
        Some(last) => entry.counter() > last.counter(),
        None => Some(entry.time) > created(volume),
    };
    let is_outdated = wanted.is_none() && newest.is_some_and(|it| it.repository.volume != volume.name && is_later(it));
    Ok((!is_outdated).then_some(RestoreTarget::Retained(volume)))
}
