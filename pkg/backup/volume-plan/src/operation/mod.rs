//! Takes an operation through its steps (see [`OperationStep`]).
//!
//! A job that fails rolls the operation back. One that is interrupted is repeated for a while first.

mod backup;
pub(crate) mod endings;
mod jobs;
mod preparation;

use std::time::Duration;

use client::Cached as _;
use jiff::Timestamp;
use volume_api::job::{JobError, JobOutcome, Task};
use volume_api::volume::{LocalVolume, affinity_to_no_node};
use volume_api::volume_operation::{
    ClaimPlan, DataSource, FINALIZER, OperationAction, OperationStatus, OperationStep, VolumeOperation,
};

pub use self::endings::{record_arrival, record_rollback};
use crate::disks::{self, DataVerdict};
use crate::effect::{Effect, PlannedJob};
use crate::facts::ClusterFacts;
use crate::resolve::{recovery, replaces_data, require_stoppable, resolve, stops_pods};

/// Enough for a restart of Coracle, or the reboot of a small machine.
const INTERRUPTION_PATIENCE: Duration = Duration::from_secs(120);
/// A worker that reaches its limit of memory does so each time.
const LONG_INTERRUPTIONS_MAX: u32 = 3;
const RETRY: Duration = Duration::from_secs(2);
/// The status must fit into an object.
const WARNINGS_MAX: usize = 100;

/// Whether the next step needs the nodes' reports, the backups and all objects of the namespace. The later steps need only the
/// operation's own volumes, with their claims and pods.
pub fn is_planning(operation: &VolumeOperation) -> bool {
    operation.status.step <= OperationStep::Preparing
}

/// Whether the next step needs [`ClusterFacts::storage_users`], given all other facts. That list is costly to read, and a
/// promotion or a recovery after a loss must not depend on it.
pub fn needs_storage_users(facts: &ClusterFacts, operation: &VolumeOperation) -> bool {
    let plans = match operation.status.step {
        OperationStep::Planning => resolve(facts, operation.namespace(), &operation.spec).unwrap_or_default(),
        OperationStep::Copying => operation.status.claims.clone(),
        _ => Vec::new(),
    };
    plans.iter().any(|plan| replaces_data(facts, plan))
}

/// Whether a person has asked for a rollback, and it is not too late for that.
pub fn is_cancelled(operation: &VolumeOperation) -> bool {
    (operation.spec.cancel || operation.metadata.deletion_timestamp.is_some())
        && operation.status.step < OperationStep::Arriving
}

/// Whether the operation still has to create a claim or a volume from the description in a backup.
pub fn lacks_objects(facts: &ClusterFacts, operation: &VolumeOperation) -> bool {
    let lacks = |plan: &ClaimPlan| facts.volume(&plan.volume).and_then(|volume| facts.claim_of(volume)).is_none();
    operation.status.claims.iter().any(|plan| (plan.is_new || plan.rebinds) && lacks(plan))
}

/// Whether the job may take hours, while it keeps no pod waiting.
pub fn is_long(operation: &VolumeOperation, job: &PlannedJob) -> bool {
    operation.status.step == OperationStep::Copying && !matches!(&job.task, Task::Unpack(task) if task.is_urgent)
}

/// The first write to a new operation. It needs no facts, and tells a command that a controller has seen the operation.
pub fn accept(operation: &VolumeOperation) -> Option<Effect> {
    let is_held = operation.metadata.finalizers.iter().flatten().any(|name| name == FINALIZER);
    if is_held || operation.status.step.has_ended() || operation.metadata.deletion_timestamp.is_some() {
        return None;
    }

    let mut held = Box::new(operation.clone());
    held.metadata.finalizers.get_or_insert_default().push(FINALIZER.to_owned());
    Some(Effect::WriteOperation(held))
}

/// A job is the last effect of its list. The caller gives its result to [`after_job`] or [`after_failure`].
pub fn next(facts: &ClusterFacts, operation: &VolumeOperation) -> Vec<Effect> {
    let status = &operation.status;
    match status.step {
        OperationStep::Complete | OperationStep::Failed => return endings::expire(facts, operation),
        // The disks may be any number of steps ahead. The upkeep releases the volumes, and follows the disks.
        _ if !status.cluster.is_empty() && status.cluster != facts.cluster => {
            return endings::fail(facts, operation, "the cluster was restored while the operation ran");
        }
        OperationStep::RollingBack => return endings::roll_back(facts, operation),
        OperationStep::Arriving => return endings::arrive(facts, operation),
        _ if is_cancelled(operation) => return turn_round(status, "it was cancelled"),
        OperationStep::Planning => return preparation::plan(facts, operation),
        _ => {}
    }

    let effects = match status.step {
        _ if operation.spec.action == OperationAction::Backup => Ok(backup::next(facts, operation)),
        OperationStep::Preparing => preparation::prepare(facts, operation),
        _ => work(facts, operation),
    };
    effects.unwrap_or_else(|error| after_failure(status, &error, facts.now, facts.now))
}

fn failed(why: impl ToString) -> JobError {
    JobError::Failed(why.to_string())
}

fn advance(status: &OperationStatus, step: OperationStep) -> Box<OperationStatus> {
    let mut next =
        OperationStatus { step, message: String::new(), progress: None, interrupted_since: None, ..status.clone() };
    for plan in &mut next.claims {
        plan.state.jobs_done = 0;
        plan.state.may_be_active |= step == OperationStep::Activating;
    }
    Box::new(next)
}

fn turn_round(status: &OperationStatus, why: &str) -> Vec<Effect> {
    let mut next = advance(status, OperationStep::RollingBack);
    why.clone_into(&mut next.message);
    vec![Effect::WriteStatus(next)]
}

/// The plan's volume, if the operation has reserved it.
fn reserved<'a>(facts: &'a ClusterFacts, operation: &VolumeOperation, plan: &ClaimPlan) -> Option<&'a LocalVolume> {
    facts.volume(&plan.volume).filter(|volume| volume.operation_key() == Some(operation.object_key()))
}

/// The steps `Copying`, `Stopping` and `Activating`.
fn work(facts: &ClusterFacts, operation: &VolumeOperation) -> Result<Vec<Effect>, JobError> {
    let status = &operation.status;
    let mut parts = Vec::new();
    for plan in status.claims.iter().filter(|plan| plan.has_work()) {
        let volume = reserved(facts, operation, plan).filter(|volume| volume.node == plan.state.from);
        let volume = volume.ok_or_else(|| failed(format!("the volume {} has changed", plan.volume)))?;
        if volume.is_ending() {
            return Err(failed("the volume is being deleted"));
        }
        if !facts.nodes.contains_key(&plan.node) {
            return Err(failed(format!("node {} does not exist", plan.node)));
        }
        parts.push((plan, volume));
    }

    let mut effects = Vec::new();
    if status.step == OperationStep::Stopping {
        let stopped = || parts.iter().filter(|(plan, volume)| stops_pods(plan, &volume.node));
        effects.extend(stopped().filter_map(|(_, volume)| close(volume)));
        if !effects.is_empty() {
            return Ok(effects);
        }
        for (plan, volume) in stopped() {
            effects.extend(end_pods(facts, operation, plan, volume)?);
        }
    }

    for (plan, volume) in &parts {
        if let Some(job) = jobs::next(facts, operation, plan, volume)? {
            effects.push(Effect::Job(Box::new(job)));
            return Ok(effects);
        }
    }

    let step = match status.step {
        OperationStep::Copying => check_again(facts, operation, &parts).map(|()| OperationStep::Stopping)?,
        OperationStep::Stopping => OperationStep::Activating,
        _ => OperationStep::Arriving,
    };
    effects.push(Effect::WriteStatus(advance(status, step)));
    Ok(effects)
}

/// Keeps new pods away from the volume.
fn close(volume: &LocalVolume) -> Option<Effect> {
    (!volume.is_closed()).then(|| Effect::change(volume, |volume| volume.set_affinity(affinity_to_no_node())))
}

fn end_pods(
    facts: &ClusterFacts,
    operation: &VolumeOperation,
    plan: &ClaimPlan,
    volume: &LocalVolume,
) -> Result<Vec<Effect>, JobError> {
    let mut effects = Vec::new();
    for pod in facts.pods_of(volume).into_iter().filter(|pod| !pod.node.is_empty()) {
        let waits_for_data = pod.node == plan.node && !pod.has_started && !plan.state.has_directory;
        if facts.is_reachable(&pod.node) {
            if !pod.is_deleting && !waits_for_data {
                effects.push(Effect::DeletePod(pod.clone()));
            }
        } else if operation.spec.machine_is_off || !facts.is_lost(&pod.node) || plan.state.has_set_aside {
            effects.push(Effect::RemovePod(pod.clone()));
        } else {
            // Nobody can confirm the end of this pod, so a person has to.
            return Err(JobError::Interrupted(format!("node {} is lost", pod.node)));
        }
    }
    Ok(effects)
}

/// The copy may have taken hours, in which pods wrote and nodes returned.
fn check_again(
    facts: &ClusterFacts,
    operation: &VolumeOperation,
    parts: &[(&ClaimPlan, &LocalVolume)],
) -> Result<(), JobError> {
    for (plan, volume) in parts {
        require_stoppable(facts, plan, &operation.spec).map_err(failed)?;
        if operation.spec.replace
            || plan.state.had_data
            || matches!(plan.source, DataSource::Moved | DataSource::Directory)
        {
            continue;
        }

        let from = &volume.node;
        if facts.is_reachable(from) && facts.is_silent(from) {
            return Err(JobError::Interrupted(format!("node {from} has not reported its volumes")));
        }
        if has_data(facts, volume) {
            return Err(failed(match plan.source {
                DataSource::Standby { .. } => format!("node {from} has returned, with all writes"),
                _ => format!("{}/{} has data now, and stays as it is", operation.namespace(), plan.claim),
            }));
        }
    }
    Ok(())
}

fn has_data(facts: &ClusterFacts, volume: &LocalVolume) -> bool {
    match disks::verdict(facts, volume) {
        DataVerdict::Missing => volume.record.put_back.is_some(),
        DataVerdict::WentBack | DataVerdict::Unknown => false,
        DataVerdict::Present => !recovery::is_empty(facts, volume),
        DataVerdict::Elsewhere(_) | DataVerdict::Doubled(_) => true,
    }
}

/// Records the result of a job.
pub fn after_job(status: &OperationStatus, job: &PlannedJob, outcome: &JobOutcome) -> Vec<Effect> {
    let mut next = OperationStatus { progress: None, interrupted_since: None, ..status.clone() };
    if status.step != OperationStep::RollingBack {
        next.message.clear();
    }

    for plan in next.claims.iter_mut().filter(|plan| plan.volume == job.volume.name) {
        let state = &mut plan.state;
        state.jobs_done += 1;
        match &job.task {
            Task::Save(_) => {
                state.copied = Some(outcome.time);
                if plan.source == DataSource::Moved {
                    state.timeline = outcome.timeline.clone();
                }
            }
            Task::SetAside { .. } if job.deletes_pods => state.has_set_aside = outcome.found,
            Task::Unpack(task) if task.salvages => {
                state.warnings =
                    outcome.warnings.iter().take(WARNINGS_MAX).map(|text| volume_api::excerpt(text, 1000)).collect();
                if outcome.warnings.len() > WARNINGS_MAX {
                    state.warnings.push(format!("{} more", outcome.warnings.len() - WARNINGS_MAX));
                }
            }
            _ => {}
        }
    }
    vec![Effect::WriteStatus(Box::new(next))]
}

/// Repeats the step, or turns the operation round. `begun` is the start of the attempt.
pub fn after_failure(status: &OperationStatus, error: &JobError, begun: Timestamp, now: Timestamp) -> Vec<Effect> {
    let mut next = OperationStatus { progress: None, ..status.clone() };
    if status.step == OperationStep::RollingBack {
        // The upkeep puts the directories back later.
        for plan in &mut next.claims {
            plan.state.jobs_done = 1;
        }
        return vec![Effect::WriteStatus(Box::new(next))];
    }

    let is_long_ago = |time: Timestamp| now.duration_since(time).unsigned_abs() >= INTERRUPTION_PATIENCE;
    // A job that has run for long was no part of the earlier interruptions.
    if is_long_ago(begun) {
        next.long_interruptions += 1;
        next.interrupted_since = None;
    }
    let first = *next.interrupted_since.get_or_insert(now);
    if matches!(error, JobError::Failed(_)) || is_long_ago(first) || next.long_interruptions > LONG_INTERRUPTIONS_MAX {
        return turn_round(status, &error.to_string());
    }

    next.message = error.to_string();
    vec![Effect::WriteStatus(Box::new(next)), Effect::Wait(RETRY)]
}
