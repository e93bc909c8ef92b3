//! Plans the restore of a version that a person has named.
//!
//! A directory that returns to its own volume on its own node is renamed, which needs no room. All other versions are copied.

use client::ObjectKey;
use volume_api::volume::LocalVolume;
use volume_api::volume_operation::{ClaimPlan, CopiedVersion, DataSource, OperationSpec};

use super::target::{self, RestoreTarget};
use super::{Refusal, nodes, recovery, settled_verdict, unchanged, with_partners};
use crate::disks::DataVerdict;
use crate::facts::ClusterFacts;
use crate::objects;
use crate::versions::{self, ClaimVersion, VersionData, VersionKind};

/// The version belongs to the first claim. The others follow it to its instant, if they have a version of that.
pub fn plan_group(
    facts: &ClusterFacts,
    claims: &[ObjectKey],
    id: &str,
    spec: &OperationSpec,
) -> Result<Vec<ClaimPlan>, Refusal> {
    let Some((claim, partners)) = claims.split_first() else { return Ok(Vec::new()) };
    let version = versions::find(facts, claim, id).ok_or_else(|| no_version(facts, claim, id))?;
    let key = spec.new_claim.as_ref().map_or_else(|| claim.clone(), |name| ObjectKey::new(&claim.namespace, name));
    let (mut first, is_filled) = plan_target(facts, &key, &version, spec)?;
    if !is_filled {
        return Ok(vec![first]);
    }

    let node = choose_node(facts, &key, &first, &version, spec)?;
    fill(facts, &mut first, claim, &version, &node)?;
    let mut plans = vec![first];
    for partner in partners {
        let mut plan = unchanged(facts, super::existing_volume(facts, partner)?);
        match versions::counterpart(facts, partner, &version) {
            Some(own) if plan_target(facts, partner, &own, spec)?.1 => fill(facts, &mut plan, partner, &own, &node)?,
            Some(own) if own.kind != VersionKind::Current => return Err(Refusal::Split(partner.clone(), key)),
            _ if plan.node == node => {}
            _ => return Err(Refusal::PartnerWithoutVersion(partner.clone(), node)),
        }
        plans.push(plan);
    }
    Ok(plans)
}

fn no_version(facts: &ClusterFacts, claim: &ObjectKey, id: &str) -> Refusal {
    if let Some(node) = facts.awaited_node() {
        return Refusal::NodeSilent(node.clone());
    }
    match facts.backups.unreadable.iter().find(|(name, _)| name.claim == *claim) {
        Some((_, why)) => Refusal::Unreadable(claim.clone(), why.clone()),
        None => Refusal::NoVersion(claim.clone(), id.to_owned()),
    }
}

/// Returns a plan with the claim's volume and its present node, and whether that volume gets other data.
fn plan_target(
    facts: &ClusterFacts,
    key: &ObjectKey,
    version: &ClaimVersion<'_>,
    spec: &OperationSpec,
) -> Result<(ClaimPlan, bool), Refusal> {
    // Without a time, a deleted claim gets the volume that has outlived it.
    let of_volume = OperationSpec { from_volume: Some(version.volume.to_owned()), time: version.time, ..spec.clone() };
    let plan = ClaimPlan { claim: key.name.to_string(), node: version.node.to_owned(), ..ClaimPlan::default() };
    let (volume, rebinds) = match target::find(facts, key, &of_volume)? {
        RestoreTarget::Bound(volume) => (volume, false),
        RestoreTarget::Retained(volume) => (volume, true),
        RestoreTarget::New(name) => return Ok((ClaimPlan { volume: name.to_owned(), is_new: true, ..plan }, true)),
        RestoreTarget::Orphan(_, held) => {
            return Ok((ClaimPlan { volume: held.location.volume.clone(), is_new: true, ..plan }, true));
        }
    };

    let plan = ClaimPlan { volume: volume.name.clone(), node: volume.node.clone(), rebinds, ..plan };
    Ok((plan, takes_version(facts, volume, version, spec)?))
}

fn takes_version(
    facts: &ClusterFacts,
    volume: &LocalVolume,
    version: &ClaimVersion<'_>,
    spec: &OperationSpec,
) -> Result<bool, Refusal> {
    let claim = volume.claim.clone();
    let is_live = version.volume == volume.name && version.time.is_none();
    let is_shown = volume.record.has_two_versions();
    match settled_verdict(facts, volume)? {
        _ if spec.new_claim.is_some() && !spec.replace && volume.record.version.is_some() => {
            Err(Refusal::NameTaken(claim))
        }
        DataVerdict::Present if is_live && version.node == volume.node => Ok(false),
        // The upkeep is about to set that directory aside, to follow the disks, or to show the rival.
        DataVerdict::Present if is_live => Err(Refusal::Unsettled(claim)),
        DataVerdict::Elsewhere(_) => Err(Refusal::Unsettled(claim)),
        DataVerdict::Doubled(_) | DataVerdict::WentBack if !is_shown => Err(Refusal::Unsettled(claim)),
        DataVerdict::Doubled(_) | DataVerdict::WentBack => Ok(spec.replace),
        DataVerdict::Present => Ok(spec.replace || recovery::is_empty(facts, volume)),
        DataVerdict::Unknown if facts.is_lost(&volume.node) && !spec.replace && !spec.machine_is_off => {
            Err(Refusal::MayReturn(claim, volume.node.clone()))
        }
        DataVerdict::Unknown | DataVerdict::Missing => Ok(true),
    }
}

/// The volume goes to the version's node, unless its pod could not follow.
fn choose_node(
    facts: &ClusterFacts,
    key: &ObjectKey,
    plan: &ClaimPlan,
    version: &ClaimVersion<'_>,
    spec: &OperationSpec,
) -> Result<String, Refusal> {
    let claims = std::slice::from_ref(key);
    let partners = with_partners(facts, &key.namespace, &OperationSpec { alone: false, ..spec.clone() }).concat();
    let holds_pod = |name: &String| {
        let partner = ObjectKey::new(&key.namespace, name);
        facts.volume_of(&partner).is_some_and(|it| it.node != version.node && facts.is_reachable(&it.node))
            && (spec.alone || versions::counterpart(facts, &partner, version).is_none())
    };

    let goes = version.kind != VersionKind::Backup
        && version.volume == plan.volume
        && nodes::require_fit(facts, claims, version.node).is_ok()
        && !partners.iter().skip(1).any(holds_pod);
    nodes::for_restore(facts, claims, spec.node.as_deref(), goes.then_some(version.node), &plan.node)
}

/// Gives the plan its source and its node. `claim` has the version.
fn fill(
    facts: &ClusterFacts,
    plan: &mut ClaimPlan,
    claim: &ObjectKey,
    version: &ClaimVersion<'_>,
    node: &str,
) -> Result<(), Refusal> {
    node.clone_into(&mut plan.node);
    let time = version.time.unwrap_or(facts.now);
    if let VersionData::Backup(entry) = version.data {
        plan.source = DataSource::Backup { repository: entry.repository.to_string(), time };
        return Ok(());
    }
    if let Some(name) = facts.volume(version.volume).and_then(LocalVolume::operation) {
        return Err(Refusal::Busy(claim.clone(), name.to_owned()));
    }

    let is_copied = version.volume != plan.volume || version.node != node;
    let copied =
        CopiedVersion { claim: claim.name.to_string(), volume: version.volume.to_owned(), id: version.id.clone() };
    plan.copied_from = is_copied.then_some(copied);
    plan.source = match version.set_aside_as() {
        _ if version.kind == VersionKind::Standby => DataSource::Standby { time },
        _ if is_copied => DataSource::SetAside { id: version.id.clone(), time },
        Some(id) => DataSource::SetAside { id: id.to_owned(), time },
        None => DataSource::Directory,
    };

    if plan.is_new && objects::claim(facts, &claim.namespace, plan).is_none() {
        return Err(Refusal::Undescribed(ObjectKey::new(&claim.namespace, &plan.claim), version.node.to_owned()));
    }
    Ok(())
}
