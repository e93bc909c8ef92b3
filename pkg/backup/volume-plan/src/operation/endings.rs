//! The last writes of an operation.

use std::time::Duration;

use apimachinery::time::format;
use client::{Cached as _, EventType, ObjectKey};
use jiff::Timestamp;
use k8s_openapi::api::core::v1::VolumeNodeAffinity;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{Condition, Time};
use volume_api::counter::CopyCounter;
use volume_api::data_report::restore_command;
use volume_api::excerpt;
use volume_api::files::RepositoryName;
use volume_api::inventory::DataRole;
use volume_api::job::Task;
use volume_api::record::{Beginning, DataFault, OldDirectory, OperationOutcome, OperationResult};
use volume_api::volume::LocalVolume;
use volume_api::volume_operation::{
    ClaimPlan, DataSource, FINALIZER, OperationAction, OperationStatus, OperationStep, VolumeOperation,
};

use super::{advance, reserved};
use crate::disks::UNDONE;
use crate::effect::Effect;
use crate::facts::ClusterFacts;

/// How long the original of a move stays.
pub const ORIGINAL_KEPT: Duration = Duration::from_secs(24 * 3600);

/// A directory that is still to be set aside, and then stays.
pub fn old_directory(volume: &LocalVolume, node: &str, id: String) -> OldDirectory {
    OldDirectory {
        node: node.to_owned(),
        path: volume.location().set_aside(&id),
        id,
        is_set_aside: false,
        remove_at: None,
        was_passed_over: false,
    }
}

pub fn describe(facts: &ClusterFacts, operation: &VolumeOperation, plan: &ClaimPlan) -> String {
    let (from, to) = (&plan.state.from, &plan.node);
    let aside =
        facts.volume(&plan.volume).map(|volume| volume.location().set_aside(&operation.status.id)).unwrap_or_default();
    let mut text = match (&plan.source, operation.spec.action) {
        (DataSource::Moved, _) => {
            return format!("Moved from {from} to {to}. The original stays in {} for a day", aside.display());
        }
        (DataSource::Unchanged, _) if plan.rebinds => {
            format!("Bound again to the retained volume {} on {to}", plan.volume)
        }
        (DataSource::Unchanged, _) if operation.spec.replace && operation.spec.version().is_some() => {
            let is_named = operation.spec.claims.contains(&plan.claim);
            if is_named { "it has this version already" } else { "it has no other version of that instant" }.to_owned()
        }
        (DataSource::Unchanged, OperationAction::Restore) if operation.spec.replace => {
            "it has no backup, and stays as it is".to_owned()
        }
        (DataSource::Unchanged, OperationAction::Restore) => {
            "the volume has data, and stays as it is; `coracle recover` with --version sets that aside, and --as creates a new PVC".to_owned()
        }
        (DataSource::Unchanged, _) => format!("it is on {to} already"),
        (DataSource::Backup { time, .. }, _) => format!("Restored on {to} from the backup of {}", format(*time)),
        _ if plan.state.writes_lost.is_some() => plan.state.writes_lost.clone().unwrap_or_default(),
        (DataSource::Empty, _) if !plan.has_work() => "it has no backup, and gets an empty volume".to_owned(),
        (DataSource::Empty, _) => format!("Started on {to} with an empty directory"),
        (DataSource::Standby { time }, _) => format!("Restored on {to} from the standby copy of {}", format(*time)),
        (DataSource::SetAside { time, .. }, _) => {
            format!("Restored on {to} from the directory as of {}", format(*time))
        }
        _ => format!("Uses its directory on {to}"),
    };

    if plan.state.has_set_aside {
        text += &format!(". The replaced data is in {} on {from}", aside.display());
        if let Some(id) = &plan.state.replaced {
            let claim = ObjectKey::new(operation.namespace(), &plan.claim);
            text += &format!("; `{}` brings it back", restore_command(&claim, id));
        }
    }
    if !plan.state.warnings.is_empty() {
        text += &format!(". Warning: {}", plan.state.warnings.join("; "));
    }
    text
}

pub fn arrive(facts: &ClusterFacts, operation: &VolumeOperation) -> Vec<Effect> {
    let mut status = operation.status.clone();
    let mut effects = Vec::new();
    for plan in &mut status.claims {
        plan.message = describe(facts, operation, plan);
        let Some(volume) = reserved(facts, operation, plan) else { continue };

        // A scheduler with an old cache may have bound further pods, which would wait for ever.
        let strays = facts.pods_of(volume).into_iter().filter(|pod| !pod.node.is_empty() && pod.node != plan.node);
        effects.extend(strays.filter(|pod| !pod.is_deleting).cloned().map(Effect::DeletePod));

        // A person who names a time or a version gives up the later writes, and so those of the standby copy too.
        let is_named = operation.spec.time.is_some() || operation.spec.version().is_some();
        let given_up = last_reported_copy(facts, volume).filter(|_| is_named);
        effects.push(Effect::change(volume, |volume| {
            record_arrival(facts, volume, &status.id, plan);
            volume.record.considered_copy = given_up.or(volume.record.considered_copy);
        }));
    }

    effects.extend(complete(facts, operation, &status));
    effects
}

/// The counter of the newest standby copy on a node that has reported, whichever version it is of.
fn last_reported_copy(facts: &ClusterFacts, volume: &LocalVolume) -> Option<CopyCounter> {
    let copies = facts.held(&volume.name).filter(|(_, held)| matches!(held.role, DataRole::Copy { .. }));
    copies.filter_map(|(_, held)| held.stamp.as_ref()?.counter).max()
}

/// From this write on, pods use the new data.
pub fn record_arrival(facts: &ClusterFacts, volume: &mut LocalVolume, id: &str, plan: &ClaimPlan) {
    let to = &plan.node;
    let from = std::mem::replace(&mut volume.node, to.clone());
    // The manifest of a hand-written volume must still apply.
    let affinity = plan.state.affinity.as_ref().filter(|_| volume.is_hand_written() && from == *to);
    release(facts, volume, affinity);
    record_outcome(facts, volume, id, OperationResult::Done, &plan.message);

    let mut old =
        OldDirectory { is_set_aside: plan.state.has_set_aside, ..old_directory(volume, &from, id.to_owned()) };
    if plan.source == DataSource::Moved {
        old.remove_at = facts.now.checked_add(ORIGINAL_KEPT).ok();
    }
    if plan.source != DataSource::Moved && plan.state.version.since == plan.state.version.epoch {
        record_other_data(volume, plan);
        old.was_passed_over =
            !old.is_set_aside && plan.state.writes_lost.is_none() && plan.source != DataSource::Directory;
    }
    if plan.state.is_chosen {
        record_choice(volume, id, &from);
    }

    let record = &mut volume.record;
    // The activation has set aside any directory that was waiting for that.
    record.old_directories.retain(|old| old.is_set_aside || old.node != *to);
    if old.is_set_aside || from != *to {
        record.old_directories.push(old);
    }

    if record.newer_data.is_some() {
        record.considered_copy = record.standby.last.as_ref().and_then(|copy| copy.counter);
    }

    let standby = record.standby.last.take().filter(|copy| plan.source == DataSource::Moved && copy.node != *to);
    record.forget_directory();
    record.standby.last = standby;
    record.version = Some(plan.state.version.clone());
    record.version_time = Some(facts.now);
    record.undone.clear();
    record.compared_in.clear();
    record.put_back = None;
    record.granted = None;
    record.counter = record.counter.max(plan.state.counter);
    record.follows_pod = plan.state.follows_pod;
    record.is_chosen = plan.state.is_chosen;
    record.fault = None;
    record.standby_node.take_if(|node| node == to);
    if let Some(failure) = &mut record.backup.failure {
        // The cause may have been the old node.
        failure.count = 1;
    }
}

/// A person has seen the other directories, so the status does not bring them up again.
fn record_choice(volume: &mut LocalVolume, id: &str, from: &str) {
    for old in &mut volume.record.old_directories {
        old.was_passed_over &= !old.is_set_aside;
    }

    let Some(DataFault::Doubled(rivals)) = volume.record.fault.clone() else { return };
    for node in rivals.iter().filter(|node| *node != from) {
        let rival = old_directory(volume, node, id.to_owned());
        volume.record.old_directories.push(rival);
    }
}

/// The volume does not continue the directory that it had.
fn record_other_data(volume: &mut LocalVolume, plan: &ClaimPlan) {
    let record = &mut volume.record;
    record.keep_old_directories();
    record.writes_lost = plan.state.writes_lost.clone().or(record.writes_lost.take());
    if plan.state.restored.is_some() || !plan.state.warnings.is_empty() {
        record.restored = Some(excerpt(&plan.message, 2000));
    }

    let is_of_another_volume = match &plan.source {
        DataSource::Backup { repository, .. } => {
            RepositoryName::parse(repository).is_some_and(|it| it.volume != volume.name)
        }
        _ => plan.copied_from.as_ref().is_some_and(|copied| copied.volume != volume.name),
    };
    if is_of_another_volume || record.beginning == Beginning::AwaitsRestore {
        record.beginning = Beginning::Settled;
    }

    let recorded = record.backup.last.as_ref().map(|last| last.time);
    let is_old_directory = matches!(plan.source, DataSource::SetAside { .. });
    if is_of_another_volume || is_old_directory || plan.state.has_later_backup || recorded != plan.state.last_backup {
        record.forget_backup();
    } else if let (DataSource::Backup { time, .. }, Some(last)) = (&plan.source, &mut record.backup.last) {
        // A restored store may know only an earlier one.
        last.time = *time;
    }
}

/// Ends the reservation, and lets pods come to the volume's node.
pub fn release(facts: &ClusterFacts, volume: &mut LocalVolume, affinity: Option<&VolumeNodeAffinity>) {
    volume.set_operation(None);
    volume.record.progress = None;
    if let (Some(affinity), true) =
        (affinity.or(facts.nodes.get(&volume.node).map(|node| &node.affinity)), volume.is_closed())
    {
        volume.set_affinity(affinity.clone());
    }
}

fn record_outcome(facts: &ClusterFacts, volume: &mut LocalVolume, id: &str, result: OperationResult, message: &str) {
    volume.record.outcome =
        Some(OperationOutcome { id: id.to_owned(), time: facts.now, result, message: excerpt(message, 2000) });
}

/// Whether the operation may have set a directory aside, or filled a mount point.
fn needs_put_back(volume: &LocalVolume, plan: &ClaimPlan) -> bool {
    volume.is_closed() && (plan.state.has_directory || volume.is_hand_written() && plan.state.may_be_active)
}

pub fn roll_back(facts: &ClusterFacts, operation: &VolumeOperation) -> Vec<Effect> {
    let status = &operation.status;
    let mut effects = Vec::new();
    for plan in &status.claims {
        let Some(volume) = reserved(facts, operation, plan) else { continue };
        // A hand-written volume changes only on the node that gets the data.
        let node = if volume.is_hand_written() { &plan.node } else { &volume.node };
        if needs_put_back(volume, plan) && plan.state.jobs_done == 0 && facts.is_reachable(node) {
            let task = Task::PutBack { location: volume.location(), id: status.id.clone() };
            return vec![Effect::job(volume, node, task)];
        }
        effects
            .push(Effect::change(volume, |volume| record_rollback(facts, volume, &status.id, plan, &status.message)));
    }

    effects.extend(fail(facts, operation, &status.message));
    effects
}

/// The upkeep finishes the rollback, because the nodes may be lost now.
pub fn record_rollback(facts: &ClusterFacts, volume: &mut LocalVolume, id: &str, plan: &ClaimPlan, why: &str) {
    if needs_put_back(volume, plan) {
        volume.record.put_back.get_or_insert_with(|| id.to_owned());
    }

    // A directory that existed before is no mere copy. If it has got its new stamp, the volume follows it, unless it
    // has data to return to.
    let is_copy =
        plan.copied_from.is_some() || !matches!(plan.source, DataSource::Directory | DataSource::SetAside { .. });
    if plan.state.may_be_active && (is_copy || plan.state.had_data && plan.source != DataSource::Directory) {
        volume.record.undone.push(plan.state.version.clone());
        if plan.node != volume.node {
            let unused = old_directory(volume, &plan.node, format!("{id}{UNDONE}"));
            volume.record.old_directories.push(unused);
        }
    }

    release(facts, volume, plan.state.affinity.as_ref());
    record_outcome(facts, volume, id, OperationResult::Failed, &failure_of(plan, why));
}

fn failure_of(plan: &ClaimPlan, why: &str) -> String {
    if plan.is_new {
        format!("{why}. The new PVC has no data; repeat the restore, or delete the PVC")
    } else if plan.has_work() {
        format!("{why}. The volume stays on {} as it was", plan.state.from)
    } else {
        why.to_owned()
    }
}

pub fn fail(facts: &ClusterFacts, operation: &VolumeOperation, why: &str) -> Vec<Effect> {
    let mut status = advance(&operation.status, OperationStep::Failed);
    why.clone_into(&mut status.message);
    let is_rolled_back = operation.status.step == OperationStep::RollingBack && status.cluster == facts.cluster;
    for plan in &mut status.claims {
        plan.message = if is_rolled_back { failure_of(plan, why) } else { why.to_owned() };
    }

    let subjects =
        operation.spec.claims.iter().map(|claim| (claim.clone(), EventType::Warning, why.to_owned())).collect();
    end(facts, operation, status, subjects)
}

pub fn complete(facts: &ClusterFacts, operation: &VolumeOperation, status: &OperationStatus) -> Vec<Effect> {
    let mut status = advance(status, OperationStep::Complete);
    let lines: Vec<_> =
        status.claims.iter().map(|plan| format!("{}: {}", plan.claim, excerpt(&plan.message, 1000))).collect();
    status.message = lines.join(". ");

    let has_loss = |plan: &ClaimPlan| plan.state.writes_lost.is_some() || !plan.state.warnings.is_empty();
    let kind = |plan: &ClaimPlan| if has_loss(plan) { EventType::Warning } else { EventType::Normal };
    let changed = status.claims.iter().filter(|plan| plan.has_work() || plan.rebinds);
    let subjects = changed.map(|plan| (plan.claim.clone(), kind(plan), plan.message.clone())).collect();
    end(facts, operation, status, subjects)
}

/// Writes the last status, and an Event for each of these claims.
fn end(
    facts: &ClusterFacts,
    operation: &VolumeOperation,
    mut status: Box<OperationStatus>,
    claims: Vec<(String, EventType, String)>,
) -> Vec<Effect> {
    let [success, failure] = match operation.spec.action {
        OperationAction::Backup => ["BackedUp", "BackupFailed"],
        OperationAction::Move => ["VolumeMoved", "VolumeMoveFailed"],
        OperationAction::Restore | OperationAction::Recover => ["VolumeRestored", "VolumeRestoreFailed"],
        OperationAction::Promote => ["VolumePromoted", "VolumePromotionFailed"],
        OperationAction::Choose => ["VolumeChosen", "VolumeChoiceFailed"],
    };
    let (type_, reason) =
        if status.step == OperationStep::Complete { ("Complete", success) } else { ("Failed", failure) };
    status.conditions = vec![Condition {
        type_: type_.to_owned(),
        status: "True".to_owned(),
        reason: reason.to_owned(),
        message: excerpt(&status.message, 1000),
        last_transition_time: Time(facts.now),
        observed_generation: None,
    }];

    let mut effects = vec![Effect::WriteStatus(status)];
    for (name, kind, text) in claims {
        if let Some(claim) = facts.claim(&ObjectKey::new(operation.namespace(), &name)) {
            effects.push(Effect::Event { subject: Box::new(client::recorder::reference(claim)), kind, reason, text });
        }
    }
    effects
}

/// The rest of a delay that began with the end of the operation. `None` once it has passed.
pub fn time_left(operation: &VolumeOperation, delay: Duration, now: Timestamp) -> Option<Duration> {
    let ended = operation.status.conditions.first()?.last_transition_time.0;
    delay.checked_sub(now.duration_since(ended).unsigned_abs()).filter(|left| !left.is_zero())
}

/// Lets go of an operation that has ended.
pub fn expire(facts: &ClusterFacts, operation: &VolumeOperation) -> Vec<Effect> {
    let mut freed = Box::new(operation.clone());
    if let Some(finalizers) = freed.metadata.finalizers.as_mut().filter(|all| all.iter().any(|name| name == FINALIZER))
    {
        finalizers.retain(|name| name != FINALIZER);
        return vec![Effect::WriteOperation(freed)];
    }

    match operation.spec.ttl_seconds_after_finished {
        Some(seconds) if operation.metadata.deletion_timestamp.is_none() => {
            let left = time_left(operation, Duration::from_secs(seconds.into()), facts.now);
            vec![left.map_or(Effect::DeleteOperation(freed), Effect::Wait)]
        }
        _ => Vec::new(),
    }
}
