//! Backs up the volumes of a namespace, on the schedule, on request, or after an upgrade or a restore. The volumes of each
//! pod have their own worker, so that none waits for the hooks or the errors of another. [`super::backup_run`] unites them.

use std::collections::HashSet;
use std::sync::Arc;
use std::time::Duration;

use apimachinery::stored_time::is_in_future;
use client::WorkQueue;
use compact_str::CompactString;
use jiff::Timestamp;
use parking_lot::Mutex;
use tokio::time::Instant;
use volume_api::backup_objects::BackupOccasion;
use volume_api::backup_request::BackupLifetime;
use volume_api::copy_rules::{CopyObstacle, has_stale_destination, wants_backups};
use volume_api::job::CopyMethod;
use volume_api::record::{Beginning, CopyState, VolumeRecord};
use volume_api::volume::LocalVolume;

use super::backup_job::BackupAttempt;
use super::backup_run::{BackupRun, PendingRuns, RunCause};
use super::backup_times::{BackupCircumstances, DueBackup};
use super::jobs::failed;
use super::{NAME, VolumeCopyController, backup_times, group};
use crate::skeleton::{ControllerTasks, Error, SyncResult};

/// Most of them only wait: the transport lets one backup at a time work on each node.
const WORKERS: usize = 256;
const RETRY_MAX: Duration = Duration::from_secs(30 * 60);
/// The restore may have removed the cause.
const RETRY_AFTER_RESTORE: Duration = Duration::from_secs(10);
/// How long a request waits for the controller's first look at a volume.
const FIRST_LOOK_PATIENCE: Duration = Duration::from_secs(30);
const FORGET_AFTER: Duration = Duration::from_secs(60);

pub(super) struct BackupQueue {
    /// By volume.
    queue: WorkQueue<CompactString>,
    running: Mutex<RunningBackups>,
    runs: PendingRuns,
    started: Instant,
}

#[derive(Default)]
struct RunningBackups {
    volumes: HashSet<String>,
    /// These share a pod with a running one, and are queued again when a backup ends.
    waiting: HashSet<String>,
}

/// Keeps other workers away from the volumes of a group.
pub(super) struct GroupTurn<'a> {
    backups: &'a BackupQueue,
    names: Vec<String>,
}

impl Default for BackupQueue {
    fn default() -> Self {
        Self {
            queue: WorkQueue::new("volume_backup"),
            running: Mutex::default(),
            runs: PendingRuns::default(),
            started: Instant::now(),
        }
    }
}

impl BackupQueue {
    pub fn add(&self, volume: &str) {
        self.queue.add(volume.into());
    }

    pub fn take_turn(&self, group: &[LocalVolume]) -> Option<GroupTurn<'_>> {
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

/// Why a volume is due.
fn cause_of(volume: &LocalVolume, due: DueBackup) -> RunCause {
    let state = &volume.record.backup;
    RunCause::requested_for(volume).unwrap_or(match due.occasion {
        _ if state.failure.is_some() => RunCause::Retry,
        Some(occasion) => RunCause::Change(occasion),
        None if state.last_regular().is_none() => RunCause::Change(BackupOccasion::AfterUpgrade),
        None => RunCause::Schedule,
    })
}

impl VolumeCopyController {
    /// `None` while backups are off.
    pub(super) fn destination(&self) -> Option<&str> {
        self.settings.backups.as_ref().map(|schedule| &*schedule.destination)
    }

    async fn holds_bucket(&self, volume: &LocalVolume) -> kube::Result<bool> {
        match self.settings.backups.as_ref().and_then(|schedule| schedule.holds_bucket.as_ref()) {
            Some(holds_bucket) => holds_bucket(volume.clone()).await,
            None => Ok(false),
        }
    }

    async fn sync_backup(&self, name: &str) -> SyncResult {
        let volume = self.cached(name);
        let has_run = self.backups.runs.retain(name, |run| volume.as_ref().is_some_and(|it| self.takes_part(it, run)));
        let Some(volume) = volume else { return self.sync_adoption(name).await };
        if volume.is_released() {
            return self.sync_last_backup(volume).await;
        }
        if !volume.is_bound() {
            return Ok(None);
        }
        if let Some(node) = self.node_after_drift(&volume) {
            let follow = |now: &mut LocalVolume| {
                if *now == volume {
                    now.node.clone_from(&node);
                    now.record.request_backup(&self.context.now().to_string(), BackupLifetime::ByRetention);
                }
            };
            return self.update(name, follow).await.map(|()| None);
        }

        let record = &volume.record;
        if self.settings.backups.is_none()
            && record.backup_request.is_none()
            && record.request_before_restore.is_none()
            && !record.backup.is_expected
            && !record.holds_bucket
        {
            return self.forget_backups(&volume).await;
        }

        let Some(claim) = self.claim_of(&volume).await? else { return Ok(None) };
        let holds_bucket = wants_backups(&claim) && self.holds_bucket(&volume).await?;
        if holds_bucket != record.holds_bucket {
            return self.update(name, |now| now.record.holds_bucket = holds_bucket).await.map(|()| None);
        }
        let is_wanted = wants_backups(&claim) && !holds_bucket;
        let mut settled = record.clone();
        self.settle_backup(&mut settled, is_wanted);
        if settled != *record {
            // This change brings the next sync.
            return self.update(name, |now| self.settle_backup(&mut now.record, is_wanted)).await.map(|()| None);
        }

        if record.backup.is_expected {
            self.keep_objects_current(&volume);
        }
        match self.backup_due(&volume).map(|due| due.time) {
            time if has_run || time.is_some_and(|time| time <= self.context.now()) => self.sync_group(volume).await,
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
    pub(super) fn settle_backup(&self, record: &mut VolumeRecord, is_wanted: bool) {
        let schedule = if is_wanted { self.settings.backups.as_ref() } else { None };
        let state = &mut record.backup;
        record.is_excluded = !is_wanted;
        state.is_expected = schedule.is_some();
        state.overdue_at =
            schedule.and_then(|it| backup_times::overdue_at(state.attempted?, self.context.now(), &*it.next_time));
        state.has_old_destination = schedule.is_some_and(|it| has_stale_destination(state, &it.destination));
        if state.has_old_destination {
            state.overdue_at = state.attempted;
        } else if let (Some(schedule), Some(_)) = (schedule, &state.last) {
            state.destination = Some(schedule.destination.clone());
        }
        state.finished_for = None;

        if !is_wanted {
            state.failure = None;
        }
        record.end_backup_requests(is_wanted);
    }

    fn backup_due(&self, volume: &LocalVolume) -> Option<DueBackup> {
        let state = &volume.record.backup;
        if volume.record.open_backup_request().is_some() {
            return Some(DueBackup { time: Timestamp::MIN, occasion: None });
        }
        // During a recovery, the objects do not fit the data.
        if !state.is_expected || volume.record.awaits_objects {
            return None;
        }

        let next_time = &*self.settings.backups.as_ref()?.next_time;
        let circumstances = self.circumstances_of(volume);
        let planned = circumstances.next_backup(next_time);
        let occasion = match state.failure {
            _ if state.has_old_destination => None,
            Some(_) => circumstances.retry_occasion(next_time),
            None => planned.and_then(|due| due.occasion),
        };

        // New settings restart the controller, and may have mended the cause of a failure.
        let now = circumstances.now;
        let has_tried = |time: Timestamp| now.duration_since(time).unsigned_abs() < self.backups.started.elapsed();
        if (state.has_old_destination || state.failure.is_some())
            && !state.failure.as_ref().is_some_and(|it| has_tried(it.time))
        {
            return Some(DueBackup { time: Timestamp::MIN, occasion });
        }

        let is_for_restore = state.occasion == Some(BackupOccasion::BeforeRestore);
        let retry_max = if is_for_restore { RETRY_AFTER_RESTORE } else { RETRY_MAX };
        group::due(state, retry_max, now, |_| Some(planned?.time)).map(|time| DueBackup { time, occasion })
    }

    fn due_now(&self, volume: &LocalVolume) -> Option<DueBackup> {
        self.backup_due(volume).filter(|due| due.time <= self.context.now())
    }

    /// Unless a person asks, a new volume keeps the time of its first backup, and a recovery is left alone.
    fn takes_part(&self, volume: &LocalVolume, run: &BackupRun) -> bool {
        let record = &volume.record;
        let is_wanted = match run.cause.request() {
            Some(request) => record.backup.served.as_ref() != Some(request),
            None if record.backup.last_regular().is_none() => self.due_now(volume).is_some(),
            None => !record.awaits_objects,
        };
        is_wanted && volume.is_bound() && record.backup.is_expected && self.backup_obstacle(volume).is_none()
    }

    fn circumstances_of<'a>(&self, volume: &'a LocalVolume) -> BackupCircumstances<'a> {
        let record = &volume.record;
        let now = self.context.now();
        // A time of a clock that was fast must not put off a backup.
        let credible = |time| if is_in_future(time, now) { Timestamp::UNIX_EPOCH } else { time };
        let pods = self.pods_of(volume);
        let upgrades = Some(&record.upgrades).filter(|it| !it.awaiting_backup.is_empty());
        BackupCircumstances {
            state: &record.backup,
            now,
            created: credible(created(volume)),
            restored: credible(record.version_time.unwrap_or_default()),
            ready: pods.iter().map(|pod| pod.ready_changed.filter(|_| pod.is_ready()).map(credible)).collect(),
            after_upgrade: upgrades.and_then(|it| self.rollouts_in(&volume.claim.namespace).backup_due(it, now)),
        }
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
        let Some(first) = group.first().filter(|it| it.name == due.name) else { return Ok(None) };
        let has_run = self.backups.runs.retain(&first.name, |run| self.takes_part(first, run));
        let planned = self.due_now(first);
        if planned.is_none() && !has_run {
            return Ok(None);
        }
        if let Some(obstacle) = self.backup_obstacle(first) {
            return self.meet_obstacle(first, obstacle).await;
        }
        if group.iter().any(|partner| self.patience_left(partner).is_some()) {
            return Err(Error::Wait("another volume of the pod is not ready for its backup"));
        }

        let cause = planned.map(|planned| cause_of(first, planned));
        let Some(run) = self.join_run(first, cause) else { return Ok(None) };
        let occasion = match planned {
            Some(planned) if run.cause.request().is_none() && first.record.open_backup_request().is_none() => {
                planned.occasion
            }
            _ => run.cause.occasion(),
        };
        let attempt = BackupAttempt { run: &run, begun: self.context.now(), method: CopyMethod::Frozen, occasion };
        group.retain(|volume| self.backup_obstacle(volume).is_none());
        self.back_up_group(&due.node, group, attempt).await?;

        // After an error, the run stays pending. A new one would have the other volumes backed up once more.
        for name in &turn.names {
            self.backups.runs.retain(name, |other| other.id != run.id);
        }
        // The changes of the records bring the next sync.
        Ok(None)
    }

    /// A request fails at an obstacle that does not go by itself. All other backups wait.
    async fn meet_obstacle(&self, volume: &LocalVolume, obstacle: CopyObstacle) -> SyncResult {
        let patience = self.patience_left(volume);
        let Some(cause) = RunCause::requested_for(volume).filter(|_| patience.is_none()) else { return Ok(patience) };
        // The operation that has reserved the volume may be the very restore that waits for this backup.
        let occasion = cause.occasion();
        if obstacle != CopyObstacle::Reserved || occasion == Some(BackupOccasion::BeforeRestore) {
            let run = &BackupRun::new(&volume.claim.namespace, cause);
            let attempt = BackupAttempt { run, begun: self.context.now(), method: CopyMethod::Frozen, occasion };
            self.record_backups(std::slice::from_ref(volume), attempt, Err(failed(obstacle))).await?;
        }
        Ok(None)
    }

    /// Returns the run of a volume's next backup. With a `cause`, it may begin one, and then queues the other volumes.
    fn join_run(&self, volume: &LocalVolume, cause: Option<RunCause>) -> Option<Arc<BackupRun>> {
        let namespace = &volume.claim.namespace;
        let (run, entered) =
            self.backups.runs.join(&volume.name, cause.map(|it| BackupRun::new(namespace, it)), |run| {
                let others = self.backed_up_in(namespace).into_iter().filter(|other| other.name != volume.name);
                others.filter(|other| self.takes_part(other, run)).map(|other| other.name).collect()
            })?;
        for name in entered {
            self.backups.add(&name);
        }
        Some(run)
    }

    async fn back_up_group(
        &self,
        node: &str,
        group: Vec<LocalVolume>,
        attempt: BackupAttempt<'_>,
    ) -> Result<(), Error> {
        let mut volumes = Vec::new();
        let mut claims = Vec::new();
        let mut method = CopyMethod::Live;
        for volume in group {
            let Some(claim) = self.claim_of(&volume).await?.filter(wants_backups) else { continue };
            if self.holds_bucket(&volume).await? {
                continue;
            }
            if self.method_of(&volume, &claim) == CopyMethod::Frozen {
                method = CopyMethod::Frozen;
            }
            volumes.push(volume);
            claims.push(claim);
        }
        if volumes.is_empty() {
            return Ok(());
        }

        let attempt = BackupAttempt { method, ..attempt };
        let descriptions: Vec<_> =
            volumes.iter().zip(claims).map(|(volume, claim)| self.describe(volume, claim, &volumes)).collect();
        let outcome = self.back_up(node, &volumes, &descriptions, attempt).await;
        self.record_backups(&volumes, attempt, outcome).await
    }
}
