//! Backs up each volume with the others of its pods, on the schedule or on request. Each such group has its own worker, so
//! that none waits for the hooks or the errors of another.

use std::collections::HashSet;
use std::sync::Arc;
use std::time::Duration;

use client::EventType::Warning;
use client::WorkQueue;
use compact_str::CompactString;
use jiff::Timestamp;
use k8s_openapi::api::core::v1::{PersistentVolume, PersistentVolumeClaim};
use kube::api::ObjectMeta;
use parking_lot::Mutex;
use tokio::time::Instant;
use volume_api::copy_rules::{CopyObstacle, wants_backups};
use volume_api::job::{
    BackupPolicy, CopyMethod, FileRoute, JobOutcome, PRUNE_FAILED, SavePurpose, SaveTask, Task, VolumeToSave,
};
use volume_api::keys;
use volume_api::record::{BackupDescription, Beginning, CopyState, VolumeRecord};
use volume_api::retention::Retention;
use volume_api::volume::LocalVolume;

use super::jobs::{NodeJob, REPORT_OFTEN, REPORT_RARELY, StepError, failed, is_same_intent};
use super::{NAME, VolumeCopyController, backup_times, group};
use crate::skeleton::{ControllerTasks, Error, SyncResult};

/// Most of them only wait: the transport lets one backup at a time work on each node.
const WORKERS: usize = 256;
const RETRY_MAX: Duration = Duration::from_secs(30 * 60);
/// How long a request waits for the controller's first look at a volume.
const FIRST_LOOK_PATIENCE: Duration = Duration::from_secs(30);
const FORGET_AFTER: Duration = Duration::from_secs(60);
/// Keeps the description of a backup small.
const NEIGHBOURS_MAX: usize = 256;
const TURNED_OFF: &str = "backups of volumes are turned off; run `coracle settings set volume-backups=true`";

pub(super) struct BackupQueue {
    /// By volume.
    queue: WorkQueue<CompactString>,
    running: Mutex<RunningBackups>,
    started: Instant,
}

#[derive(Default)]
struct RunningBackups {
    volumes: HashSet<String>,
    /// These share a pod with a running one, and are queued again when a backup ends.
    waiting: HashSet<String>,
}

/// Keeps other workers away from the volumes of a group.
struct GroupTurn<'a> {
    backups: &'a BackupQueue,
    names: Vec<String>,
}

impl Default for BackupQueue {
    fn default() -> Self {
        Self { queue: WorkQueue::new("volume_backup"), running: Mutex::default(), started: Instant::now() }
    }
}

impl BackupQueue {
    pub fn add(&self, volume: &str) {
        self.queue.add(volume.into());
    }

    fn take_turn(&self, group: &[LocalVolume]) -> Option<GroupTurn<'_>> {
        let names: Vec<String> = group.iter().map(|volume| volume.name.clone()).collect();
        let mut running = self.running.lock();
        if names.iter().any(|name| running.volumes.contains(name)) {
            running.waiting.extend(names.first().cloned());
            return None;
        }

        running.volumes.extend(names.clone());
        Some(GroupTurn { backups: self, names })
    }
}

impl Drop for GroupTurn<'_> {
    fn drop(&mut self) {
        let mut running = self.backups.running.lock();
        running.volumes.retain(|name| !self.names.contains(name));
        for name in running.waiting.drain() {
            self.backups.add(&name);
        }
    }
}

pub(super) fn start_workers(tasks: &mut ControllerTasks, controller: &Arc<VolumeCopyController>) {
    let queue = &controller.backups.queue;
    tasks.work_with(NAME, queue, WORKERS, controller, |c, name| async move { c.sync_backup(&name).await });
}

fn created(volume: &LocalVolume) -> Timestamp {
    volume.object.metadata.creation_timestamp.as_ref().map(|time| time.0).unwrap_or_default()
}

fn open_request(volume: &LocalVolume) -> Option<&String> {
    volume.record.open_backup_request()
}

impl VolumeCopyController {
    async fn sync_backup(&self, name: &str) -> SyncResult {
        let Some(volume) = self.cached(name).filter(LocalVolume::is_bound) else { return Ok(None) };
        let record = &volume.record;
        if self.settings.backups.is_none() && record.backup_request.is_none() && !record.backup.is_expected {
            return self.forget_backups(&volume).await;
        }

        let Some(claim) = self.claim_of(&volume).await? else { return Ok(None) };
        let is_wanted = wants_backups(&claim);
        let mut settled = record.clone();
        self.settle_backup(&mut settled, is_wanted);
        if settled != *record {
            // This change brings the next sync.
            return self.update(name, |now| self.settle_backup(&mut now.record, is_wanted)).await.map(|()| None);
        }

        match self.backup_due(&volume) {
            Some(time) if time <= self.context.now() => self.sync_group(volume).await,
            later => Ok(later.map(|time| self.time_until(time))),
        }
    }

    /// While backups are off, their state raises no alert. The command that has asked for one sees its failure first.
    async fn forget_backups(&self, volume: &LocalVolume) -> SyncResult {
        let state = &volume.record.backup;
        let Some(last) = state.failure.as_ref().map(|failure| failure.time).or(state.attempted) else {
            return Ok(None);
        };
        let left = FORGET_AFTER.checked_sub(self.context.now().duration_since(last).unsigned_abs());
        if left.is_none() {
            self.update(&volume.name, |now| now.record.backup = CopyState::default()).await?;
        }
        Ok(left)
    }

    /// Records whether a backup is expected and by when, and ends a request that needs none.
    fn settle_backup(&self, record: &mut VolumeRecord, is_wanted: bool) {
        let schedule = if is_wanted { self.settings.backups.as_ref() } else { None };
        let state = &mut record.backup;
        record.is_excluded = !is_wanted;
        state.is_expected = schedule.is_some();
        state.overdue_at = schedule.and_then(|it| backup_times::overdue_at(state.attempted?, &*it.next_time));

        if !is_wanted {
            state.failure = None;
        }
        if !is_wanted || record.backup_request == state.served {
            record.backup_request = None;
        }
    }

    fn backup_due(&self, volume: &LocalVolume) -> Option<Timestamp> {
        let state = &volume.record.backup;
        if open_request(volume).is_some() {
            return Some(Timestamp::MIN);
        }
        if !state.is_expected {
            return None;
        }

        let schedule = self.settings.backups.as_ref()?;
        group::due(state, RETRY_MAX, self.context.now(), |last| {
            let regular = (schedule.next_time)(last.unwrap_or(created(volume)))?;
            if state.last.is_some() {
                return Some(regular);
            }
            let pods = self.pods_of(volume);
            let ready: Vec<_> = pods.iter().map(|pod| if pod.is_ready() { pod.ready_changed } else { None }).collect();
            Some(regular.min(backup_times::first_backup(created(volume), &ready)?))
        })
    }

    /// A backup must say whether its volume began blank, or it could hide those of a claim that was deleted by mistake.
    fn backup_obstacle(&self, volume: &LocalVolume) -> Option<CopyObstacle> {
        // Without backups, the attempt says that they are off.
        self.settings.backups.as_ref()?;
        let unchecked = (volume.record.beginning == Beginning::Unchecked).then_some(CopyObstacle::Unchecked);
        CopyObstacle::of(volume, &self.settings.cluster).or(unchecked)
    }

    /// The time for which an obstacle may still go by itself.
    fn patience_left(&self, volume: &LocalVolume) -> Option<Duration> {
        let age = self.context.now().duration_since(created(volume)).unsigned_abs();
        let passes = matches!(self.backup_obstacle(volume)?, CopyObstacle::Unconfirmed | CopyObstacle::Unchecked);
        if passes { FIRST_LOOK_PATIENCE.checked_sub(age.min(self.backups.started.elapsed())) } else { None }
    }

    async fn sync_group(&self, due: LocalVolume) -> SyncResult {
        let Some(turn) = self.backups.take_turn(&self.group_of(due.clone()).await?) else { return Ok(None) };

        // The worker of another volume may just have backed up the group.
        let mut group = Vec::new();
        for name in &turn.names {
            group.extend(self.live(name).await?.filter(|it| it.is_bound() && it.node == due.node));
        }
        let now = self.context.now();
        let is_due = |it: &&LocalVolume| it.name == due.name && self.backup_due(it).is_some_and(|time| time <= now);
        let Some(first) = group.first().filter(is_due) else { return Ok(None) };

        match (self.backup_obstacle(first), self.patience_left(first)) {
            (None, _) => {}
            (Some(obstacle), None) if obstacle != CopyObstacle::Reserved && open_request(first).is_some() => {
                self.record_backups(&group[..1], now, CopyMethod::Frozen, Err(failed(obstacle))).await?;
                return Ok(None);
            }
            (Some(_), patience) => return Ok(patience),
        }
        if group.iter().any(|partner| self.patience_left(partner).is_some()) {
            return Err(Error::Wait("another volume of the pod is not ready for its backup"));
        }

        group.retain(|volume| self.backup_obstacle(volume).is_none());
        self.back_up_group(&due.node, group).await?;
        // The changes of the records bring the next sync.
        Ok(None)
    }

    async fn back_up_group(&self, node: &str, group: Vec<LocalVolume>) -> Result<(), Error> {
        let begun = self.context.now();
        let mut volumes = Vec::new();
        let mut claims = Vec::new();
        let mut method = CopyMethod::Live;
        for volume in group {
            let Some(claim) = self.claim_of(&volume).await?.filter(wants_backups) else { continue };
            if self.method_of(&volume, &claim) == CopyMethod::Frozen {
                method = CopyMethod::Frozen;
            }
            volumes.push(volume);
            claims.push(claim);
        }
        if volumes.is_empty() {
            return Ok(());
        }

        let outcome = self.back_up(node, &volumes, claims, method).await;
        self.record_backups(&volumes, begun, method, outcome).await
    }

    async fn back_up(
        &self,
        node: &str,
        volumes: &[LocalVolume],
        claims: Vec<PersistentVolumeClaim>,
        method: CopyMethod,
    ) -> Result<JobOutcome, StepError> {
        let retention = self.settings.backups.as_ref().ok_or_else(|| failed(TURNED_OFF))?.retention;
        // An attempt can fail after its commit. Quick retries would then push out all older backups.
        let is_retry = volumes.iter().any(|volume| volume.record.backup.failure.is_some());
        let policy = BackupPolicy {
            retention: if is_retry { Retention::All } else { retention },
            is_requested: volumes.iter().any(|volume| volume.record.wants_lasting_backup()),
            reads_all: volumes.iter().any(|volume| volume.record.backup.reads_all),
            ..BackupPolicy::default()
        };
        let is_watched = volumes.iter().any(|volume| open_request(volume).is_some());
        let reports = if is_watched { REPORT_OFTEN } else { REPORT_RARELY };

        let secret = keys::get_or_create(&self.context.client).await.map_err(Error::from)?;
        let to_save = |(volume, claim): (&LocalVolume, PersistentVolumeClaim)| {
            let description = describe(volume, claim, volumes, self.neighbours_of(volume));
            Ok::<_, StepError>(VolumeToSave {
                location: volume.location(),
                claim: volume.claim_name(),
                repository: volume.repository().to_string(),
                password: keys::password(&secret, &volume.repository()).map_err(failed)?,
                description: serde_json::to_string(&description).map_err(Error::from)?,
                born: volume.expected_birth(),
            })
        };
        let purpose = SavePurpose::Backup { retention: 0, policy: Some(policy.into()) };
        let task =
            SaveTask { purpose, method, volumes: volumes.iter().zip(claims).map(to_save).collect::<Result<_, _>>()? };
        self.run_job(NodeJob { volumes, node, task: Task::Save(task), files: FileRoute::Backups, reports }).await
    }

    fn neighbours_of(&self, volume: &LocalVolume) -> Option<Vec<String>> {
        let claims = self.claims.list_namespace(&volume.claim.namespace);
        let is_neighbour =
            |it: &LocalVolume| it.is_bound() && it.claim.namespace == volume.claim.namespace && it.name != volume.name;
        let others = claims.iter().filter_map(|claim| self.cached(&claim.volume)).filter(is_neighbour);
        let names: Vec<String> = others.map(|other| other.name).take(NEIGHBOURS_MAX + 1).collect();
        (names.len() <= NEIGHBOURS_MAX).then_some(names)
    }

    async fn record_backups(
        &self,
        volumes: &[LocalVolume],
        begun: Timestamp,
        method: CopyMethod,
        outcome: Result<JobOutcome, StepError>,
    ) -> Result<(), Error> {
        let outcome = match outcome {
            Ok(outcome) => Ok(outcome),
            Err(StepError::Job(error)) => Err(error.to_string()),
            Err(StepError::Outdated) => return Err(Error::Wait("a volume has changed during its backup")),
            Err(StepError::Api(error)) => return Err(error),
        };

        let now = self.context.now();
        let request = volumes.iter().find_map(open_request);
        for (index, then) in volumes.iter().enumerate() {
            let record = |record: &mut VolumeRecord| match &outcome {
                Ok(outcome) => {
                    record.backup.succeed(begun, group::complete_copy(outcome, method, volumes, index));
                    record.backup.reads_all &= !volumes.iter().any(|it| it.record.backup.reads_all);
                    record.directory_born = outcome.born.get(index).copied().flatten();
                }
                Err(message) => record.backup.fail(now, message),
            };
            self.finish_backup(then, open_request(then).or(request), record).await?;

            if let Err(message) = &outcome {
                self.tell(then, Warning, "BackupFailed", message);
            }
            for text in outcome.iter().flat_map(|outcome| &outcome.warnings) {
                let reason = if text.starts_with(PRUNE_FAILED) { "BackupPruneFailed" } else { "BackupDamageFound" };
                self.tell(then, Warning, reason, text);
            }
        }
        Ok(())
    }

    /// Another request that came while the backup ran gets a backup of its own.
    async fn finish_backup(
        &self,
        then: &LocalVolume,
        served: Option<&String>,
        change: impl Fn(&mut VolumeRecord),
    ) -> Result<(), Error> {
        self.update(&then.name, |now| {
            if is_same_intent(then, now) {
                change(&mut now.record);
                now.record.progress = None;
                now.record.backup.served = served.cloned();
                self.settle_backup(&mut now.record, true);
            }
        })
        .await
    }
}

/// Only the fields that a new volume and a new claim need.
fn describe(
    volume: &LocalVolume,
    claim: PersistentVolumeClaim,
    all: &[LocalVolume],
    neighbours: Option<Vec<String>>,
) -> BackupDescription {
    let lasting = |ObjectMeta { labels, annotations, .. }| ObjectMeta { labels, annotations, ..ObjectMeta::default() };
    let mut metadata = lasting(volume.object.metadata.clone());
    metadata.annotations.get_or_insert_default().remove(volume_binding::COPIES);
    BackupDescription {
        neighbours,
        node: volume.node.clone(),
        location: volume.location(),
        volume: PersistentVolume { metadata, spec: volume.object.spec.clone(), status: None },
        claim: PersistentVolumeClaim { metadata: lasting(claim.metadata), spec: claim.spec, status: None },
        with: all.iter().filter(|it| it.name != volume.name).map(|it| it.claim.name.to_string()).collect(),
        version: volume.record.version.clone(),
        beginning: volume.record.beginning.clone(),
    }
}
