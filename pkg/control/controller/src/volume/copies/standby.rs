//! Sends the volumes of one node to their standby nodes.

use std::time::Duration;

use client::Cached as _;
use client::EventType::Warning;
use jiff::{SignedDuration, Timestamp};
use volume_api::copy_rules::CopyObstacle;
use volume_api::counter::CopyCounter;
use volume_api::job::{CopyMethod, FileRoute, JobOutcome, SavePurpose, SaveTask, ServedRepository, Task, UnpackTask};
use volume_api::record::CompleteCopy;
use volume_api::stamp::DataStamp;
use volume_api::volume::LocalVolume;
use volume_api::volume_operation::{ClaimPlan, DataSource};
use volume_plan::{ClusterFacts, upkeep};

use super::jobs::{NodeJob, StepError, failed, is_same_intent};
use super::{NAME, VolumeCopyController, group};
use crate::skeleton::{Error, SyncResult, catch_panic};

/// For settings that cannot be read.
const INTERVAL_FALLBACK: Duration = Duration::from_secs(300);
/// The longest delay after an obstacle that usually passes, such as a late cache or a change of the leader.
const RECHECK_MAX: Duration = Duration::from_secs(5);
/// After this many attempts, such an obstacle counts as a failure. That is about two minutes.
const RECHECKS_MAX: u32 = 30;

fn interval_of(volume: &LocalVolume) -> Option<Duration> {
    Some(volume.standby_settings()?.map_or(INTERVAL_FALLBACK, |settings| settings.interval))
}

struct SentCopy {
    node: String,
    counter: Option<CopyCounter>,
    outcome: JobOutcome,
}

impl VolumeCopyController {
    /// The next copy would end the job of an operation that restores this one as a new claim.
    fn is_standby_read(&self, volume: &LocalVolume) -> bool {
        let reads = |plan: &ClaimPlan| {
            matches!(plan.source, DataSource::Standby { .. })
                && plan.copied_from.as_ref().is_some_and(|it| it.volume == volume.name)
        };
        let operations = self.operations.list_namespace(&volume.claim.namespace);
        operations.iter().any(|it| !it.status.step.has_ended() && it.status.claims.iter().any(reads))
    }

    fn may_be_sent(&self, volume: &LocalVolume) -> bool {
        volume.is_bound()
            && volume.record.fault.is_none()
            && CopyObstacle::of(volume, &self.settings.cluster).is_none()
            && !self.is_standby_read(volume)
    }

    /// The time until the next copy by the volume's record; negative if that is overdue.
    fn standby_due(&self, volume: &LocalVolume) -> Option<SignedDuration> {
        let interval = interval_of(volume).filter(|_| self.may_be_sent(volume))?;
        let next = |last: Option<Timestamp>| last.map_or(Some(Timestamp::MIN), |last| last.checked_add(interval).ok());
        let now = self.context.now();
        Some(group::due(&volume.record.standby, interval, now, next)?.duration_since(now))
    }

    /// Gives one volume its turn. No error of that volume is one of the node's key.
    pub(super) async fn sync_standby(&self, node: &str) -> SyncResult {
        let turn = |it: LocalVolume| Some((self.turns.turn_in(&it.name, self.standby_due(&it)?), it));
        let Some((wait, due)) = self.cached_on(node).into_iter().filter_map(turn).min_by_key(|(wait, _)| *wait) else {
            return Ok(None);
        };
        if wait.is_positive() {
            return Ok(Some(wait.unsigned_abs()));
        }

        match catch_panic(self.copy_group(&due)).await {
            Ok(()) => self.turns.forget(&due.name),
            Err(error) => self.set_back(&due, &error).await,
        }
        Ok(Some(Duration::ZERO))
    }

    async fn set_back(&self, volume: &LocalVolume, error: &Error) {
        if (error.is_expected() || error.is_outage()) && self.turns.setbacks(&volume.name) < RECHECKS_MAX {
            tracing::debug!(claim = %volume.claim, %error, "retrying a standby copy");
            return self.turns.step_back(&volume.name, RECHECK_MAX);
        }

        let failure = Err(error.to_string());
        let recorded =
            catch_panic(self.record_standby(std::slice::from_ref(volume), self.context.now(), failure)).await;
        if let Err(error) = recorded
            && client::should_log((NAME, &volume.name))
        {
            tracing::warn!(claim = %volume.claim, %error, "cannot record the failure of a standby copy");
        }
        self.turns.step_back(&volume.name, interval_of(volume).unwrap_or(INTERVAL_FALLBACK));
    }

    /// Copies the volume with those that share a pod with it, and records the result.
    async fn copy_group(&self, due: &LocalVolume) -> Result<(), Error> {
        let is_due = |it: &LocalVolume| it.node == due.node && self.standby_due(it).is_some_and(|it| !it.is_positive());
        let first = self.live(&due.name).await?.filter(is_due).ok_or(Error::Wait("the cache has to catch up"))?;
        let mut volumes = self.group_of(first).await?;
        volumes
            .retain(|it| it.name == due.name || self.may_be_sent(it) && matches!(it.standby_settings(), Some(Ok(_))));

        let begun = self.context.now();
        let outcome = match self.send_standby(&due.node, &volumes).await {
            Ok(outcome) => Ok(outcome),
            Err(StepError::Job(error)) => Err(error.to_string()),
            Err(StepError::Outdated) => return Err(Error::Wait("a volume has changed during its copy")),
            Err(StepError::Api(error)) => return Err(error),
        };
        self.record_standby(&volumes, begun, outcome).await
    }

    async fn record_standby(
        &self,
        volumes: &[LocalVolume],
        begun: Timestamp,
        outcome: Result<SentCopy, String>,
    ) -> Result<(), Error> {
        let now = self.context.now();
        for (index, then) in volumes.iter().enumerate() {
            if let Err(message) = &outcome {
                self.tell(then, Warning, "StandbyCopyFailed", message);
            }

            let record = |volume: &mut LocalVolume| match &outcome {
                // A copy of an earlier epoch must not be promoted.
                _ if !is_same_intent(then, volume) => {}
                Ok(SentCopy { node, counter, outcome }) => {
                    let copy = group::complete_copy(outcome, CopyMethod::Frozen, volumes, index);
                    volume.record.note_standby(begun, CompleteCopy { node: node.clone(), counter: *counter, ..copy });
                    volume.record.note_point(outcome.point(index));
                    volume.record.directory_born = outcome.born.get(index).copied().flatten();
                }
                Err(message) => volume.record.standby.fail(now, message),
            };
            self.update(&then.name, record).await?;
        }
        Ok(())
    }

    async fn send_standby(&self, node: &str, volumes: &[LocalVolume]) -> Result<SentCopy, StepError> {
        volumes.iter().filter_map(LocalVolume::standby_settings).try_for_each(|it| it.map(drop).map_err(failed))?;
        self.reachable(node)?;
        let mut facts = self.facts_of(volumes.to_vec()).await?;
        self.add_reports(&mut facts, false).await?;
        let counter = Some(upkeep::next_counter(&facts, volumes));
        let target = self.standby_node(facts, volumes).await?;
        for volume in volumes {
            let choose = |volume: &mut LocalVolume| {
                volume.record.standby_node = Some(target.clone());
                volume.record.copies_on.insert(target.clone());
            };
            self.update(&volume.name, choose).await?;
        }
        // A promotion takes the oldest of these instants for all volumes.
        let keep: Vec<Timestamp> =
            volumes.iter().filter_map(|it| Some(it.record.standby.last.as_ref()?.time)).collect();
        let served = volumes.iter().map(|it| ServedRepository { location: it.location(), keep: Some(keep.clone()) });
        let files = FileRoute::Node(self.reachable(&target)?, served.collect());
        let save = SaveTask {
            purpose: SavePurpose::Standby,
            method: CopyMethod::Frozen,
            volumes: volumes.iter().map(LocalVolume::to_send).collect(),
        };
        let outcome = self.run_job(NodeJob { volumes, node, task: Task::Save(save), files, reports: None }).await?;
        for (index, volume) in volumes.iter().enumerate() {
            let point = outcome.point(index).cloned();
            let version = volume.record.version.clone();
            let unpack = UnpackTask {
                location: volume.location(),
                time: outcome.time,
                stamp: version.map(|version| DataStamp { counter, point, ..volume.stamp(version) }),
                ..UnpackTask::default()
            };
            self.run_job(NodeJob { volumes, ..NodeJob::plain(volume, &target, Task::Unpack(unpack)) }).await?;
        }
        Ok(SentCopy { node: target, counter, outcome })
    }

    /// Fails unless the disks confirm that the volumes have their newest data.
    async fn standby_node(&self, mut facts: ClusterFacts, volumes: &[LocalVolume]) -> Result<String, StepError> {
        if facts
            .awaited_node()
            .is_some_and(|node| volumes.iter().any(|it| it.node == *node || it.record.standby_node.is_none()))
        {
            return Err(Error::Wait("the nodes have to report").into());
        }

        for volume in volumes {
            upkeep::may_copy(&facts, volume).map_err(failed)?;
            self.add_misfits(&mut facts, &volume.claim, volume.claim.clone()).await?;
        }
        let taken: Vec<String> =
            self.volumes.list().iter().filter_map(|it| self.cached(it.name())?.record.standby_node).collect();
        upkeep::standby_node(&facts, volumes, &taken).map_err(failed)
    }
}
