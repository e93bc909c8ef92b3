//! Sends the volumes of one node to their standby nodes.

use std::time::Duration;

use client::Cached as _;
use client::EventType::Warning;
use jiff::Timestamp;
use k8s_openapi::api::core::v1::Node;
use volume_api::job::{
    CopyMethod, FileRoute, JobOutcome, SavePurpose, SaveTask, ServedRepository, Task, UnpackTask, VolumeToSave,
};
use volume_api::keys::Password;
use volume_api::record::CompleteCopy;
use volume_api::volume::{LocalVolume, repels_pods};

use super::VolumeCopyController;
use super::group::{self, NextCopy};
use super::jobs::{NodeJob, StepError, failed, is_same_intent};
use crate::skeleton::SyncResult;
use crate::volume::local::location;

/// On a claim: the node for its standby copy.
const CHOSEN_NODE: &str = "coracle.io/standby-node";
/// After this many failures in a row, another node takes the place of a lost one. That is a few minutes.
const FAILURES_BEFORE_CHANGE: u32 = 5;
/// For settings that cannot be read.
const INTERVAL_FALLBACK: Duration = Duration::from_secs(300);

/// A volume as it is sent to another node.
pub fn to_node(volume: &LocalVolume) -> VolumeToSave {
    VolumeToSave {
        location: location(volume),
        claim: volume.claim_name(),
        repository: volume.name.clone(),
        password: Password::of_nodes(),
        description: String::new(),
        born: volume.expected_birth(),
    }
}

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
        let target = self.standby_node(node, volumes).await?;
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
        let served = volumes.iter().map(|it| ServedRepository { location: location(it), keep: Some(keep.clone()) });
        let files = FileRoute::Node(self.reachable(&target)?, served.collect());
        let save = SaveTask {
            purpose: SavePurpose::Standby,
            method: CopyMethod::Frozen,
            volumes: volumes.iter().map(to_node).collect(),
        };
        let outcome = self.run_job(NodeJob { volumes, node, task: Task::Save(save), files, reports: None }).await?;
        for volume in volumes {
            let unpack = UnpackTask {
                location: location(volume),
                backup: None,
                time: outcome.time,
                verifies: false,
                is_urgent: false,
            };
            self.run_job(NodeJob { volumes, ..NodeJob::plain(volume, &target, Task::Unpack(unpack)) }).await?;
        }
        Ok((target, outcome))
    }

    /// One node for all volumes of a pod. It stays the same while it works.
    async fn standby_node(&self, own: &str, volumes: &[LocalVolume]) -> Result<String, StepError> {
        for volume in volumes {
            let claim = self.claim_of(volume).await?;
            let chosen = claim.and_then(|claim| claim.metadata.annotations?.remove(CHOSEN_NODE));
            // After a promotion, the volume itself is there.
            if let Some(chosen) = chosen.filter(|chosen| chosen != own) {
                return Ok(chosen);
            }
        }
        let present = volumes.iter().find_map(|volume| {
            let node = volume
                .record
                .standby_node
                .as_ref()
                .filter(|node| *node != own && self.nodes.get("", node).is_some())?;
            let failures = volume.record.standby.failure.as_ref().map_or(0, |failure| failure.count);
            (failures < FAILURES_BEFORE_CHANGE || self.reachable(node).is_ok()).then(|| node.clone())
        });
        let no_node = || failed("no other node can take the copy; add one, or bring a lost one back");
        let best = self.least_used_node(own);
        // A promotion on a cordoned node would leave the pod without a place.
        let repels = |name: &String| self.nodes.get("", name).is_some_and(|node| repels_pods(&node));
        let has_better =
            |node: &String| self.reachable(node).is_ok() && repels(node) && best.iter().any(|it| !repels(it));
        present.filter(|node| !has_better(node)).or(best).ok_or_else(no_node)
    }

    fn least_used_node(&self, own: &str) -> Option<String> {
        let taken: Vec<String> =
            self.volumes.list().iter().filter_map(|it| self.cached(it.name())?.record.standby_node).collect();
        let nodes = self.nodes.list();
        let others = nodes.iter().filter(|node| node.name() != own && self.reachable(node.name()).is_ok());
        let rank = |node: &Node| {
            (repels_pods(node), taken.iter().filter(|name| *name == node.name()).count(), node.name().to_owned())
        };
        others.map(|node| rank(node)).min().map(|(.., name)| name)
    }
}
