//! Backs up each volume with the others of its pods, on the schedule, on request, or after an upgrade or a restore. Each
//! such group has its own worker, so that none waits for the hooks or the errors of another.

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
        Self { queue: WorkQueue::new("volume_backup"), running: Mutex::default(), started: Instant::now() }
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
        let Some(volume) = self.cached(name) else { return self.sync_adoption(name).await };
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
        let now = self.context.now();
        let Some(first) = group.first().filter(|it| it.name == due.name) else { return Ok(None) };
        let Some(planned) = self.backup_due(first).filter(|it| it.time <= now) else { return Ok(None) };
        let occasion = match group.iter().filter_map(|it| it.record.requested_lifetime()).max() {
            None => planned.occasion,
            Some(BackupLifetime::BeforeRestore) => Some(BackupOccasion::BeforeRestore),
            Some(BackupLifetime::ByRetention | BackupLifetime::UntilDeleted) => None,
        };
        let attempt = BackupAttempt { begun: now, method: CopyMethod::Frozen, occasion };

        // The operation that has reserved the volume may be the very restore that waits for this backup.
        let waits_for_operation = occasion != Some(BackupOccasion::BeforeRestore);
        match (self.backup_obstacle(first), self.patience_left(first)) {
            (None, _) => {}
            (Some(CopyObstacle::Reserved), _) if waits_for_operation => return Ok(None),
            (Some(obstacle), None) if first.record.open_backup_request().is_some() => {
                self.record_backups(&group[..1], attempt, Err(failed(obstacle))).await?;
                return Ok(None);
            }
            (Some(_), patience) => return Ok(patience),
        }
        if group.iter().any(|partner| self.patience_left(partner).is_some()) {
            return Err(Error::Wait("another volume of the pod is not ready for its backup"));
        }

        group.retain(|volume| self.backup_obstacle(volume).is_none());
        self.back_up_group(&due.node, group, attempt).await?;
        // The changes of the records bring the next sync.
        Ok(None)
    }

    async fn back_up_group(&self, node: &str, group: Vec<LocalVolume>, attempt: BackupAttempt) -> Result<(), Error> {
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
