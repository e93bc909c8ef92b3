//! The jobs of each step, for one volume.

use client::Cached as _;
use volume_api::files::RepositoryName;
use volume_api::job::{CopyMethod, JobError, SavePurpose, SaveTask, Task, UnpackTask};
use volume_api::stamp::DataStamp;
use volume_api::volume::LocalVolume;
use volume_api::volume_operation::{ClaimPlan, DataSource, OperationStep, VolumeOperation};

use super::failed;
use crate::effect::{JobFiles, PlannedJob};
use crate::facts::ClusterFacts;
use crate::resolve::stops_pods;

/// The first job of the present step that is not done.
pub fn next(
    facts: &ClusterFacts,
    operation: &VolumeOperation,
    plan: &ClaimPlan,
    volume: &LocalVolume,
) -> Result<Option<PlannedJob>, JobError> {
    let id = &operation.status.id;
    let all = match operation.status.step {
        OperationStep::Copying => copying(facts, operation, plan, volume)?,
        OperationStep::Stopping => stopping(facts, id, plan, volume),
        _ => activating(id, plan, volume),
    };
    Ok(all.into_iter().nth(plan.state.jobs_done))
}

fn unpack_task(plan: &ClaimPlan, volume: &LocalVolume) -> UnpackTask {
    let time = plan.source.time().or(plan.state.copied).unwrap_or_default();
    UnpackTask { location: volume.location(), time, verifies: true, ..UnpackTask::default() }
}

/// The first copy of a move only has to be close, and nothing writes during the last. So neither freezes a pod.
fn transfer(plan: &ClaimPlan, volume: &LocalVolume, set_aside: Option<&str>) -> Vec<PlannedJob> {
    let purpose = SavePurpose::Move { set_aside: set_aside.map(str::to_owned) };
    let save = Task::Save(SaveTask { purpose, method: CopyMethod::Live, volumes: vec![volume.to_send()] });
    let unpack = Task::Unpack(UnpackTask { is_urgent: set_aside.is_some(), ..unpack_task(plan, volume) });
    vec![
        PlannedJob { files: JobFiles::Node(plan.node.clone()), ..PlannedJob::new(volume, &volume.node, save) },
        PlannedJob::new(volume, &plan.node, unpack),
    ]
}

fn copying(
    facts: &ClusterFacts,
    operation: &VolumeOperation,
    plan: &ClaimPlan,
    volume: &LocalVolume,
) -> Result<Vec<PlannedJob>, JobError> {
    let unpack = |task| PlannedJob::new(volume, &plan.node, Task::Unpack(task));
    Ok(match &plan.source {
        DataSource::Moved if !plan.state.is_idle => transfer(plan, volume, None),
        DataSource::Standby { .. } => {
            let stamp = crate::disks::known_version(facts, volume).map(|version| volume.stamp(version.clone()));
            vec![unpack(UnpackTask { is_urgent: true, stamp, ..unpack_task(plan, volume) })]
        }
        DataSource::Backup { repository, .. } => {
            // A role that lets a team write the status must not open the backups of other teams.
            let name = RepositoryName::parse(repository).filter(|name| name.claim.namespace == operation.namespace());
            let files = JobFiles::Backup(name.ok_or_else(|| failed("the backup belongs to another namespace"))?);
            let task = UnpackTask { salvages: operation.spec.salvage, ..unpack_task(plan, volume) };
            vec![PlannedJob { files, ..unpack(task) }]
        }
        _ => Vec::new(),
    })
}

fn stopping(facts: &ClusterFacts, id: &str, plan: &ClaimPlan, volume: &LocalVolume) -> Vec<PlannedJob> {
    let task = Task::SetAside { location: volume.location(), id: id.to_owned(), claim: volume.claim_name() };
    let set_aside = PlannedJob { deletes_pods: true, ..PlannedJob::new(volume, &volume.node, task) };
    let is_needed = facts.is_reachable(&volume.node) || plan.node == volume.node;
    match plan.source {
        DataSource::Moved => [vec![set_aside], transfer(plan, volume, Some(id))].concat(),
        _ if stops_pods(plan, &volume.node) && plan.state.has_directory && is_needed => vec![set_aside],
        _ => Vec::new(),
    }
}

fn activating(id: &str, plan: &ClaimPlan, volume: &LocalVolume) -> Vec<PlannedJob> {
    let location = volume.location();
    let stamp = DataStamp {
        writes_lost: plan.state.writes_lost.clone().or_else(|| volume.record.writes_lost.clone()),
        restored: plan.state.restored.clone().or_else(|| volume.record.restored.clone()),
        ..volume.stamp(plan.state.version.clone())
    };
    let stamping = |creates| Task::Stamp { location: location.clone(), stamp: stamp.clone(), creates };

    let tasks = match &plan.source {
        DataSource::Unchanged => Vec::new(),
        DataSource::Directory => vec![stamping(false)],
        DataSource::Empty => vec![stamping(true)],
        DataSource::SetAside { id, .. } => {
            vec![Task::PutBack { location: location.clone(), id: id.clone() }, stamping(false)]
        }
        DataSource::Moved | DataSource::Standby { .. } | DataSource::Backup { .. } => {
            let time = unpack_task(plan, volume).time;
            vec![Task::Activate { location, id: format!("{id}-displaced"), time, stamp: Some(stamp) }]
        }
    };
    tasks.into_iter().map(|task| PlannedJob::new(volume, &plan.node, task)).collect()
}
