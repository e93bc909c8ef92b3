//! Sends the volumes of one node to their standby nodes.

use std::time::Duration;

use client::Cached as _;
use client::EventType::Warning;
use jiff::Timestamp;
use volume_api::job::{CopyMethod, FileRoute, JobOutcome, SavePurpose, SaveTask, ServedRepository, Task, UnpackTask};
use volume_api::record::CompleteCopy;
use volume_api::volume::LocalVolume;
use volume_plan::{ClusterFacts, upkeep};

use super::VolumeCopyController;
use super::group::{self, NextCopy};
use super::jobs::{NodeJob, StepError, failed, is_same_intent};
use crate::skeleton::{Error, SyncResult};

/// For settings that cannot be read.
const INTERVAL_FALLBACK: Duration = Duration::from_secs(300);

impl VolumeCopyController {
    fn standby_due(&self, volume: &LocalVolume) -> Option<Timestamp> {
        let interval = volume.standby_settings()?.map_or(INTERVAL_FALLBACK, |settings| settings.interval);
        let next = |last: Option<Timestamp>| last.map_or(Some(Timestamp::MIN), |last| last.checked_add(interval).ok());
        group::due(&volume.record.standby, interval, self.context.now(), next)
    }

    pub(super) async fn sync_standby(&self, node: &str) -> SyncResult {
        let joins = |volume: &LocalVolume| matches!(volume.standby_settings(), Some(Ok(_)));
        let volumes = match self.next_copy(node, |volume| self.standby_due(volume), joins).await? {
            NextCopy::Wait(delay) => return Ok(delay),
            NextCopy::Group(group) => group,
        };
        let begun = self.context.now();
        let outcome = match self.send_standby(node, &volumes).await {
            Ok(outcome) => Ok(outcome),
            Err(StepError::Job(error)) => Err(error.to_string()),
            Err(StepError::Outdated) => return Ok(None),
            Err(StepError::Api(error)) => return Err(error),
        };
        let now = self.context.now();
        for (index, then) in volumes.iter().enumerate() {
            let record = |volume: &mut LocalVolume| match &outcome {
                // A copy of an earlier epoch must not be promoted.
                _ if !is_same_intent(then, volume) => {}
                Ok((target, outcome)) => {
                    let copy = group::complete_copy(outcome, CopyMethod::Frozen, &volumes, index);
                    volume.record.standby.succeed(begun, CompleteCopy { node: target.clone(), ..copy });
                    volume.record.directory_born = outcome.born.get(index).copied().flatten();
                }
                Err(message) => volume.record.standby.fail(now, message),
            };
            self.update(&then.name, record).await?;
            outcome
                .as_ref()
                .err()
                .into_iter()
                .for_each(|message| self.tell(then, Warning, "StandbyCopyFailed", message));
        }
        Ok(None)
    }

    /// Returns the node that has the copy now.
    async fn send_standby(&self, node: &str, volumes: &[LocalVolume]) -> Result<(String, JobOutcome), StepError> {
        volumes.iter().filter_map(LocalVolume::standby_settings).try_for_each(|it| it.map(drop).map_err(failed))?;
        self.reachable(node)?;
        let mut facts = self.facts_of(volumes.to_vec()).await?;
        self.add_reports(&mut facts, false).await?;
        // The record of a volume on a node of version 0.3.0 loses its version, so no later copy would renew a stamp.
        let has_stamps = !facts.is_unsupported(node);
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
        for volume in volumes {
            let version = if has_stamps { volume.record.version.clone() } else { None };
            let unpack = UnpackTask {
                location: volume.location(),
                time: outcome.time,
                stamp: version.map(|version| volume.stamp(version)),
                ..UnpackTask::default()
            };
            self.run_job(NodeJob { volumes, ..NodeJob::plain(volume, &target, Task::Unpack(unpack)) }).await?;
        }
        Ok((target, outcome))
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
