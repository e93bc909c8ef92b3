//! The first two steps: stores the plan, creates missing objects, and reserves the volumes.

use apimachinery::time::format;
use client::{Cached as _, ObjectKey};
use volume_api::catalogue::BackupEntry;
use volume_api::inventory::DataRole;
use volume_api::job::JobError;
use volume_api::record::{Beginning, CompleteCopy, DataFault};
use volume_api::stamp::DataVersion;
use volume_api::volume::LocalVolume;
use volume_api::volume_operation::{
    ClaimPlan, ClaimState, DataSource, OperationAction, OperationStatus, OperationStep, VolumeOperation,
};

use super::{advance, after_failure, endings, failed, has_data, reserved};
use crate::disks::timelines;
use crate::disks::{self, DataVerdict, common_standby};
use crate::effect::Effect;
use crate::facts::ClusterFacts;
use crate::objects::{self, volume_name};
use crate::resolve::{Refusal, backups, may_touch, recovery, resolve};
use crate::versions;

pub fn plan(facts: &ClusterFacts, operation: &VolumeOperation) -> Vec<Effect> {
    let status = OperationStatus { cluster: facts.cluster.clone(), ..operation.status.clone() };
    let claims = match resolve(facts, operation.namespace(), &operation.spec) {
        Ok(claims) => claims,
        Err(refusal) if refusal.is_transient() => {
            return after_failure(&status, &JobError::Interrupted(refusal.to_string()), facts.now, facts.now);
        }
        Err(refusal) => return endings::fail(facts, operation, &refusal.to_string()),
    };

    // The plan of a namespace's recovery lists such a claim, because the command creates it afterwards.
    let key = |plan: &ClaimPlan| ObjectKey::new(operation.namespace(), &plan.claim);
    let is_unknown = |plan: &ClaimPlan| plan.volume.is_empty() && !plan.is_new && facts.claim(&key(plan)).is_none();
    if let (Some(first), true) = (claims.first(), claims.iter().all(is_unknown)) {
        return endings::fail(facts, operation, &Refusal::NoBackup(key(first)).to_string());
    }

    let uid = operation.metadata.uid.as_deref().unwrap_or_default();
    let mut status = advance(&OperationStatus { claims, ..status }, OperationStep::Preparing);
    status.id = format!("{}-{uid:.4}", facts.now.strftime(disks::ID_FORMAT));

    for (index, plan) in status.claims.iter_mut().enumerate() {
        if plan.is_new && plan.volume.is_empty() {
            plan.volume = format!("pvc-{uid:.32}{index:04x}");
        }
        if plan.has_work() {
            plan.state = first_state(facts, operation, plan);
            let prefix = format!("PVC {}: ", key(plan));
            let skipped = facts.backups.warnings.iter().filter_map(|text| text.strip_prefix(&prefix));
            plan.state.warnings = skipped.take(1).map(str::to_owned).collect();
            plan.state.restored =
                is_restored(facts, operation, plan).then(|| endings::describe(facts, operation, plan));
        }
    }
    vec![Effect::WriteStatus(status)]
}

fn first_state(facts: &ClusterFacts, operation: &VolumeOperation, plan: &ClaimPlan) -> ClaimState {
    let volume = facts.volume(&plan.volume);
    let spec = &operation.spec;
    let is_guess = match plan.source {
        DataSource::Moved => volume.is_some_and(|volume| volume.record.follows_pod),
        DataSource::Backup { .. } | DataSource::Empty => {
            volume.is_none_or(|it| it.record.follows_pod || !has_data(facts, it))
        }
        _ => plan.is_new && plan.copied_from.is_some(),
    };
    let state = ClaimState {
        from: plan.node.clone(),
        version: next_version(facts, plan, volume),
        counter: facts.backups.entries.iter().map(BackupEntry::counter).max(),
        follows_pod: is_guess && spec.node.is_none(),
        is_chosen: spec.action == OperationAction::Choose || spec.version().is_some(),
        ..ClaimState::default()
    };
    let Some(volume) = volume else { return state };

    let pods = facts.pods_of(volume);
    let own = disks::directory_on(facts, volume, &volume.node);
    ClaimState {
        from: volume.node.clone(),
        epoch: volume.epoch(),
        affinity: if volume.is_closed() { None } else { volume.affinity().cloned() },
        // A pod keeps a directory that was deleted under it.
        has_directory: pods.iter().any(|pod| pod.has_started)
            // No gate keeps pods from a blank directory of such a volume.
 || volume.is_hand_written() && volume.is_confirmed_by(&facts.cluster)
            || !facts.has_reported(&volume.node)
            || own.is_some(),
        has_later_backup: has_later_backup(facts, plan, volume),
        replaced: own.filter(|own| own.stamp.is_some()).map(|own| versions::id_of(facts, &volume.node, own)),
        last_backup: volume.record.backup.last.as_ref().map(|last| last.time),
        had_data: has_data(facts, volume),
        is_idle: facts.nodes.get(&volume.node).is_some_and(|node| node.is_cordoned)
            && pods.iter().all(|pod| pod.is_deleting || pod.node.is_empty()),
        writes_lost: writes_lost(facts, operation, plan, volume),
        ..state
    }
}

/// Whether the backup that a recovery would take may show other data than the volume gets.
fn has_later_backup(facts: &ClusterFacts, plan: &ClaimPlan, volume: &LocalVolume) -> bool {
    let listed = backups::candidates(facts, &volume.claim, &Default::default()).pop();
    let recorded = volume.record.backup.last.as_ref();
    match plan.source {
        DataSource::Backup { time, .. } => listed.is_none_or(|newest| {
            newest.time != time
                || newest.is_damaged
                || !backups::is_whole(facts, newest)
                || recorded.is_some_and(|last| last.time != time && last.counter() >= newest.counter())
        }),
        DataSource::Standby { time } => {
            let copy = common_standby(facts, volume).filter(|copy| copy.time == time);
            let newest = listed.map(BackupEntry::counter).max(recorded.map(CompleteCopy::counter));
            copy.is_none_or(|copy| {
                Some(copy.recency.counter) <= newest || copy.recency.version != volume.record.version.as_ref()
            })
        }
        _ => true,
    }
}

fn keeps_data(facts: &ClusterFacts, plan: &ClaimPlan, volume: &LocalVolume) -> bool {
    // A directory that was made from a standby copy lacks the last writes of its version.
    let is_original = |node: &str| {
        disks::directory_on(facts, volume, node).is_some_and(|it| it.stamp.iter().all(|stamp| stamp.counter.is_none()))
    };
    plan.source == DataSource::Moved
        || matches!(&disks::verdict(facts, volume), DataVerdict::Elsewhere(node) if is_original(node))
}

/// Whether the claim gets other data than its pods last saw, and needs no acknowledgement for that.
fn is_restored(facts: &ClusterFacts, operation: &VolumeOperation, plan: &ClaimPlan) -> bool {
    let Some(volume) = facts.volume(&plan.volume) else { return true };
    match plan.source {
        _ if plan.state.writes_lost.is_some() => false,
        DataSource::Empty if operation.spec.action != OperationAction::Choose => {
            volume.record.beginning != Beginning::AwaitsRestore
        }
        _ => !keeps_data(facts, plan, volume),
    }
}

/// The new version replaces the known data, but no rival that a person has not seen.
fn next_version(facts: &ClusterFacts, plan: &ClaimPlan, volume: Option<&LocalVolume>) -> DataVersion {
    let is_decided = |node: &str| match volume.and_then(|volume| volume.record.fault.as_ref()) {
        Some(DataFault::Doubled(rivals)) if rivals.contains(node) => true,
        _ => node == plan.node || volume.is_some_and(|volume| volume.node == node),
    };
    let directories = facts.held(&plan.volume).filter(|(node, held)| held.role == DataRole::Live && is_decided(node));
    let mut before: Vec<_> = directories.filter_map(|(_, held)| disks::version_of(held)).collect();
    if let Some(volume) = volume {
        before.extend(disks::known_version(facts, volume));
        before.extend(&volume.record.undone);
        // A store that has gone back with its disk has forgotten versions that the backups have.
        before.extend(volume.record.reached.iter().map(|point| &point.version));
        before.extend(timelines::backup_points(facts, volume).map(|(_, point)| &point.version));
    }

    let mut version = DataVersion::after(before, &facts.cluster, volume.map_or(0, LocalVolume::epoch));
    // The epoch between belongs to the original of an operation that was rolled back.
    version.epoch = version.epoch.saturating_add(2);
    let continued = volume.filter(|volume| keeps_data(facts, plan, volume));
    version.since = continued.and_then(|it| disks::known_version(facts, it)).map_or(version.epoch, |known| known.since);
    version
}

/// The loss that a person has to acknowledge. One who names a backup or a directory knows of it already.
fn writes_lost(
    facts: &ClusterFacts,
    operation: &VolumeOperation,
    plan: &ClaimPlan,
    volume: &LocalVolume,
) -> Option<String> {
    let (from, to) = (&volume.node, &plan.node);
    let expects_data = volume.record.beginning != Beginning::AwaitsRestore && !recovery::has_opted_out(facts, volume);
    let text = match &plan.source {
        _ if operation.spec.action == OperationAction::Choose || operation.spec.version().is_some() => return None,
        DataSource::Standby { time } if disks::verdict(facts, volume) == DataVerdict::WentBack => {
            format!(
                "Started on {to} from the copy of {}, because the disk of {from} has gone back in time. Any later writes are missing",
                format(*time)
            )
        }
        DataSource::Standby { time }
            if facts.is_reachable(from) && disks::verdict(facts, volume) == DataVerdict::Missing =>
        {
            format!(
                "Started on {to} from the copy of {}. The later writes on {from} are missing, because that node has lost the directory",
                format(*time)
            )
        }
        DataSource::Standby { time } => {
            let lost = volume.record.loss.as_ref().map_or(String::new(), |loss| format!(" at {}", format(loss.since)));
            format!(
                "Started on {to} from the copy of {}. The later writes on {from} are missing. That node was marked as lost{lost}, and was off by {} at the latest",
                format(*time),
                format(facts.now)
            )
        }
        DataSource::SetAside { time, .. } => {
            format!(
                "Started on {to} from the directory that was set aside at {}. Any later writes are missing",
                format(*time)
            )
        }
        DataSource::Directory if !keeps_data(facts, plan, volume) => {
            format!("Started on {to} from an outdated directory. The later writes are missing")
        }
        DataSource::Empty if expects_data => {
            format!("Started on {to} with an empty directory, because the data on {from} had no copy")
        }
        _ => return None,
    };
    // An earlier loss that nobody has acknowledged stays visible.
    Some(volume.record.writes_lost.iter().fold(text, |text, earlier| format!("{text}. Before that: {earlier:.1000}")))
}

pub fn prepare(facts: &ClusterFacts, operation: &VolumeOperation) -> Result<Vec<Effect>, JobError> {
    let mut effects = Vec::new();
    for plan in operation.status.claims.iter().filter(|plan| plan.has_work() || plan.rebinds) {
        effects.extend(prepare_claim(facts, operation, plan)?);
    }
    if effects.is_empty() {
        effects.push(Effect::WriteStatus(advance(&operation.status, OperationStep::Copying)));
    }
    Ok(effects)
}

/// `None` if the claim is ready for the next step.
fn prepare_claim(
    facts: &ClusterFacts,
    operation: &VolumeOperation,
    plan: &ClaimPlan,
) -> Result<Option<Effect>, JobError> {
    let namespace = operation.namespace();
    let key = ObjectKey::new(namespace, &plan.claim);
    let changed = || failed(format!("the PVC {key} or its volume has changed"));
    let volume = facts.volume(&plan.volume);
    if volume.is_some_and(|volume| !may_touch(namespace, volume)) {
        return Err(changed());
    }

    if plan.is_new || plan.rebinds {
        let claim = facts.claim(&key);
        if claim.and_then(volume_name).is_some_and(|name| name != plan.volume) {
            return Err(changed());
        }
        if let Some(effect) = volume.and_then(|volume| offer(facts, volume)) {
            return if plan.rebinds { Ok(Some(effect)) } else { Err(changed()) };
        }

        let Some(claim) = claim.filter(|claim| volume_name(claim).is_some()) else {
            return Ok(Some(Effect::WriteClaim(Box::new(objects::claim(facts, namespace, plan).ok_or_else(changed)?))));
        };
        if volume.is_none() {
            let volume = objects::volume(facts, plan, claim).ok_or_else(changed)?;
            return Ok(Some(reserve(facts, operation, plan, &volume)));
        }
    }

    let volume = volume.ok_or_else(changed)?;
    if !plan.has_work() || reserved(facts, operation, plan).is_some() {
        return Ok(None);
    }
    let is_replaced = |version: &DataVersion| plan.state.version.has_replaced(version);
    let is_as_planned = volume.epoch() == plan.state.epoch && volume.record.version.iter().all(is_replaced);
    if volume.operation().is_some() || !is_as_planned {
        return Err(changed());
    }
    Ok(Some(reserve(facts, operation, plan, volume)))
}

/// Lets the next claim of the same name bind a retained volume.
fn offer(facts: &ClusterFacts, volume: &LocalVolume) -> Option<Effect> {
    let mut offered = volume.clone();
    let owner = offered.object.spec.as_mut()?.claim_ref.as_mut()?;
    owner.resource_version = None;
    (owner.uid.take().is_some() && facts.claim_of(volume).is_none()).then(|| Effect::WriteVolume(Box::new(offered)))
}

fn reserve(facts: &ClusterFacts, operation: &VolumeOperation, plan: &ClaimPlan, volume: &LocalVolume) -> Effect {
    Effect::change(volume, |reserved| {
        disks::learn_version(facts, volume, &mut reserved.record);
        reserved.set_operation(Some(&operation.object_key()));
        reserved.set_finalizer(true);
        reserved.record.progress = None;
        if plan.copied_from.is_some()
            || matches!(plan.source, DataSource::Moved | DataSource::Standby { .. } | DataSource::Backup { .. })
        {
            reserved.record.copies_on.insert(plan.node.clone());
        }
    })
}
