//! Backs a volume up once more after its claim is deleted. The provisioner keeps the directory until then.

use std::time::Duration;

use client::Cached as _;
use jiff::Timestamp;
use volume_api::copy_rules::CopyObstacle;
use volume_api::job::{CopyMethod, JobOutcome, Task};
use volume_api::keys;
use volume_api::record::BackupDescription;
use volume_api::volume::LocalVolume;
use volume_plan::{ClusterFacts, last_backup};

use super::backup_job::BackupAttempt;
use super::backup_run::{BackupRun, RunCause};
use super::jobs::{NodeJob, StepError, is_same_intent};
use super::objects::keyed;
use super::{VolumeCopyController, group};
use crate::skeleton::{Error, SyncResult};

/// A recovery may wait for it.
const RETRY_MAX: Duration = Duration::from_secs(40);
/// The claims of a pod are usually deleted within this time, and then get one instant.
const GATHERING: Duration = Duration::from_secs(1);

impl VolumeCopyController {
    fn needs_last_backup(&self, volume: &LocalVolume) -> bool {
        last_backup::is_needed(volume, self.destination(), self.nodes.get("", &volume.node).is_some())
    }

    /// Takes a released volume.
    pub(super) fn settle_last_backup(&self, volume: &mut LocalVolume) {
        let is_needed = self.needs_last_backup(volume);
        let state = &mut volume.record.backup;
        state.is_expected = is_needed;
        state.overdue_at = None;
        state.has_old_destination = false;
        if !is_needed {
            state.failure = None;
        }
    }

    fn may_begin_last_backup(&self, volume: &LocalVolume) -> bool {
        volume.awaits_last_backup()
            && self.needs_last_backup(volume)
            && CopyObstacle::of(volume, &self.settings.cluster).is_none()
    }

    /// Whether a look at the backups would miss that a deleted claim of this name had data.
    pub(super) fn awaits_backup_of_predecessor(&self, volume: &LocalVolume) -> bool {
        let all = self.volumes.list();
        let released =
            all.iter().filter(|it| it.status.iter().any(|status| status.phase.as_deref() == Some("Released")));
        released.filter_map(|it| self.cached(it.name())).any(|earlier| {
            let state = &earlier.record.backup;
            earlier.claim == volume.claim
                && self.may_begin_last_backup(&earlier)
                && state.last.is_none()
                && state.failure.is_none()
        })
    }

    fn time_until_retry(&self, volume: &LocalVolume) -> Duration {
        let due = group::due(&volume.record.backup, RETRY_MAX, self.context.now(), |_| None);
        due.map_or(Duration::ZERO, |time| self.time_until(time))
    }

    /// Each change of the record brings the next sync.
    pub(super) async fn sync_last_backup(&self, volume: LocalVolume) -> SyncResult {
        if self.needs_last_backup(&volume) != volume.record.backup.is_expected {
            let settle = |now: &mut LocalVolume| now.is_released().then(|| self.settle_last_backup(now));
            return self.update(&volume.name, settle).await.map(|_| None);
        }
        if !self.may_begin_last_backup(&volume) {
            return Ok(None);
        }
        let delay = self.time_until_retry(&volume);
        if !delay.is_zero() {
            return Ok(Some(delay));
        }

        let partners = volume.record.backup.last.as_ref().map_or(&[][..], |last| &last.with);
        if !partners.is_empty() {
            tokio::time::sleep(GATHERING).await;
        }
        let mut group = vec![volume.clone()];
        group.extend(partners.iter().filter_map(|name| self.cached(name)).filter(LocalVolume::awaits_last_backup));
        let Some(_turn) = self.backups.take_turn(&group) else { return Ok(None) };

        let is_due = |it: &LocalVolume| {
            (&it.node, &it.claim.namespace) == (&volume.node, &volume.claim.namespace)
                && self.may_begin_last_backup(it)
                && self.time_until_retry(it).is_zero()
        };
        let mut volumes = Vec::new();
        for member in &group {
            volumes.extend(self.live(&member.name).await?.filter(is_due));
        }
        if !volumes.is_empty() {
            self.make_last_backup(&volumes, self.context.now()).await?;
        }
        Ok(None)
    }

    async fn make_last_backup(&self, volumes: &[LocalVolume], begun: Timestamp) -> Result<(), Error> {
        let run = &BackupRun::new(&volumes[0].claim.namespace, RunCause::Deletion);
        let attempt = BackupAttempt { run, begun, method: CopyMethod::Frozen, occasion: None };
        if let Some(outcome) = self.back_up_released(volumes, attempt).await.transpose() {
            return self.record_backups(volumes, attempt, outcome).await;
        }

        let secret = keys::get_or_create(&self.context.client).await?;
        for then in volumes {
            let finish = |now: &mut LocalVolume| {
                if is_same_intent(then, now) {
                    now.record.backup.finished_for = self.destination().map(str::to_owned);
                    now.record.objects = None;
                    self.settle_last_backup(now);
                }
            };
            self.update(&then.name, finish).await?;
            self.sweep_objects(keyed(then, &secret), None).await;
        }
        Ok(())
    }

    /// `None` if all directories are empty. Their backup would only hide the earlier ones.
    async fn back_up_released(
        &self,
        volumes: &[LocalVolume],
        attempt: BackupAttempt<'_>,
    ) -> Result<Option<JobOutcome>, StepError> {
        let mut has_data = false;
        for volume in volumes {
            has_data |=
                self.run_job(NodeJob::plain(volume, &volume.node, Task::Inspect(volume.location()))).await?.found;
        }
        if !has_data {
            return Ok(None);
        }

        let claims: Vec<_> = volumes.iter().map(|volume| volume.claim.clone()).collect();
        let successors = claims.iter().filter_map(|key| self.cached(&self.claims.get_key(key)?.volume)).collect();
        let mut facts = ClusterFacts { volumes: successors, ..ClusterFacts::default() };
        self.add_backups(&mut facts, &claims).await?;

        let describe = |volume| BackupDescription {
            is_fallback: last_backup::is_fallback(&facts, volume),
            ..self.describe(volume, last_backup::deleted_claim(&facts, volume), volumes)
        };
        let descriptions: Vec<_> = volumes.iter().map(describe).collect();
        self.back_up(&volumes[0].node, volumes, &descriptions, attempt).await.map(Some)
    }
}
