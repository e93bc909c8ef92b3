//! The jobs of each step, for one volume.

use client::Cached as _;
use volume_api::files::RepositoryName;
use volume_api::job::{ClaimName, CopyMethod, JobError, SavePurpose, SaveTask, Task, UnpackTask, VolumeToSave};
use volume_api::keys::Password;
use volume_api::location::DISPLACED;
use volume_api::stamp::DataStamp;
use volume_api::volume::LocalVolume;
use volume_api::volume_operation::{ClaimPlan, DataSource, OperationStep, VolumeOperation};

use super::failed;
use crate::disks::{claim_of, common_standby};
use crate::effect::{JobFiles, PlannedJob};
use crate::facts::ClusterFacts;
use crate::objects::copied_version;
use crate::resolve::stops_pods;
use crate::versions::VersionKind;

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
        OperationStep::Stopping if volume.is_hand_written() => stopping_hand_written(facts, operation, plan, volume)?,
        OperationStep::Stopping => stopping(facts, id, plan, volume),
        _ => activating(id, plan, volume),
    };
    Ok(all.into_iter().nth(plan.state.jobs_done))
}

fn unpack_task(plan: &ClaimPlan, volume: &LocalVolume) -> UnpackTask {
    let time = plan.state.copied.or(plan.source.time()).unwrap_or_default();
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

/// Unpacks a version of another volume or node.
fn copy_version(
    facts: &ClusterFacts,
    namespace: &str,
    plan: &ClaimPlan,
    volume: &LocalVolume,
) -> Result<Vec<PlannedJob>, JobError> {
    let away = || JobError::Interrupted("no node reports the version any more".to_owned());
    let (version, held) = copied_version(facts, namespace, plan).ok_or_else(away)?;
    let location = held.location.clone();
    let unpack = |task| PlannedJob::new(volume, &plan.node, Task::Unpack(task));
    if version.kind == VersionKind::Standby {
        let backup = Some((location.volume.clone(), Password::of_nodes()));
        let files = JobFiles::Standby(version.node.to_owned(), location);
        return Ok(vec![PlannedJob { files, ..unpack(UnpackTask { backup, ..unpack_task(plan, volume) }) }]);
    }

    let claim = ClaimName { namespace: namespace.to_owned(), name: claim_of(facts, held).name.into() };
    let save = Task::Save(SaveTask {
        purpose: SavePurpose::Move { set_aside: version.set_aside_as().map(str::to_owned) },
        method: if version.kind == VersionKind::Current { CopyMethod::Frozen } else { CopyMethod::Live },
        volumes: vec![VolumeToSave { location, claim, born: None, version: None, ..volume.to_send() }],
    });
    Ok(vec![
        PlannedJob { files: JobFiles::Node(plan.node.clone()), ..PlannedJob::new(volume, version.node, save) },
        unpack(unpack_task(plan, volume)),
    ])
}

/// A promotion may take an earlier instant than the node reports, so it stamps the copy again.
fn standby_stamp(facts: &ClusterFacts, plan: &ClaimPlan, volume: &LocalVolume) -> Option<DataStamp> {
    let copy = common_standby(facts, volume).filter(|copy| Some(copy.time) == plan.source.time())?;
    let version = copy.recency.version.or(crate::disks::known_version(facts, volume))?;
    Some(DataStamp {
        counter: Some(copy.recency.counter),
        point: copy.recency.point.cloned(),
        ..volume.stamp(version.clone())
    })
}

fn copying(
    facts: &ClusterFacts,
    operation: &VolumeOperation,
    plan: &ClaimPlan,
    volume: &LocalVolume,
) -> Result<Vec<PlannedJob>, JobError> {
    let unpack = |task| PlannedJob::new(volume, &plan.node, Task::Unpack(task));
    Ok(match &plan.source {
        _ if plan.copied_from.is_some() => copy_version(facts, operation.namespace(), plan, volume)?,
        DataSource::Moved if !plan.state.is_idle => transfer(plan, volume, None),
        DataSource::Standby { .. } => {
            let stamp = standby_stamp(facts, plan, volume);
            vec![unpack(UnpackTask { is_urgent: true, stamp, ..unpack_task(plan, volume) })]
        }
        DataSource::Backup { repository, time } => {
            // A role that lets a team write the status must not open the backups of other teams.
            let name = RepositoryName::parse(repository)
                .filter(|name| name.claim.namespace == operation.namespace() || volume.record.is_granted(name, *time));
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

/// The directory gets a stamp only now, for the list of versions. A mount point is filled by a second pass, without pods.
fn stopping_hand_written(
    facts: &ClusterFacts,
    operation: &VolumeOperation,
    plan: &ClaimPlan,
    volume: &LocalVolume,
) -> Result<Vec<PlannedJob>, JobError> {
    let mut jobs =
        if plan.node == volume.node { stopping(facts, &operation.status.id, plan, volume) } else { Vec::new() };
    if let (Some(version), false) = (&volume.record.version, jobs.is_empty()) {
        let task = Task::Stamp { location: volume.location(), stamp: volume.stamp(version.clone()), creates: true };
        jobs.insert(0, PlannedJob::new(volume, &volume.node, task));
    }

    if matches!(plan.source, DataSource::Backup { .. }) {
        for mut job in copying(facts, operation, plan, volume)? {
            if let Task::Unpack(task) = &mut job.task {
                task.is_urgent = true;
            }
            jobs.push(job);
        }
    }
    Ok(jobs)
}

fn activating(id: &str, plan: &ClaimPlan, volume: &LocalVolume) -> Vec<PlannedJob> {
    let location = volume.location();
    let stamp = DataStamp {
        writes_lost: plan.state.writes_lost.clone().or_else(|| volume.record.writes_lost.clone()),
        restored: plan.state.restored.clone().or_else(|| volume.record.restored.clone()),
        timeline: plan.state.timeline.clone(),
        ..volume.stamp(plan.state.version.clone())
    };
    let stamping = |creates| Task::Stamp { location: location.clone(), stamp: stamp.clone(), creates };

    let tasks = match &plan.source {
        DataSource::Unchanged => Vec::new(),
        DataSource::Directory => vec![stamping(false)],
        DataSource::Empty => vec![stamping(true)],
        DataSource::SetAside { id, .. } if plan.copied_from.is_none() => {
            vec![Task::PutBack { location: location.clone(), id: id.clone() }, stamping(false)]
        }
        DataSource::Moved | DataSource::SetAside { .. } | DataSource::Standby { .. } | DataSource::Backup { .. } => {
            let time = unpack_task(plan, volume).time;
            vec![Task::Activate { location, id: format!("{id}{DISPLACED}"), time, stamp: Some(stamp) }]
        }
    };
    tasks.into_iter().map(|task| PlannedJob::new(volume, &plan.node, task)).collect()
}
