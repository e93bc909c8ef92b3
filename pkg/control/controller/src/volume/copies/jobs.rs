//! Runs a job on a node, shows its progress, and ends it when it no longer makes sense.

use std::time::Duration;

use client::Cached as _;
use failover::suspicion::is_lost;
use tokio::sync::watch;
use volume_api::job::{FileRoute, JobDispatch, JobError, JobOutcome, Progress, Task};
use volume_api::volume::LocalVolume;
use volume_binding::is_older;

use super::VolumeCopyController;
use crate::skeleton::Error;

/// Each report is a write to the store. A person waits for the first kind.
pub const REPORT_OFTEN: Option<Duration> = Some(Duration::from_secs(1));
pub const REPORT_RARELY: Option<Duration> = Some(Duration::from_secs(30));

/// Why a step has no result.
#[derive(Debug)]
pub enum StepError {
    Job(JobError),
    /// The volume's record has changed, and that change brings the next sync.
    Outdated,
    Api(Error),
}

impl From<JobError> for StepError {
    fn from(error: JobError) -> Self {
        Self::Job(error)
    }
}

impl From<Error> for StepError {
    fn from(error: Error) -> Self {
        Self::Api(error)
    }
}

pub fn failed(message: impl ToString) -> StepError {
    JobError::Failed(message.to_string()).into()
}

/// Whether a job that was started for `then` still fits `now`.
pub fn is_same_intent(then: &LocalVolume, now: &LocalVolume) -> bool {
    let intent = |volume: &LocalVolume| {
        (
            volume.object.metadata.uid.clone(),
            volume.epoch(),
            volume.is_ending(),
            volume.awaits_last_backup() && volume.operation().is_none(),
            volume.operation_key(),
        )
    };
    intent(then) == intent(now)
}

/// A job, and the volumes that it is for.
pub struct NodeJob<'a> {
    pub volumes: &'a [LocalVolume],
    pub node: &'a str,
    pub task: Task,
    pub files: FileRoute,
    /// The time between reports in the volumes' records.
    pub reports: Option<Duration>,
}

impl<'a> NodeJob<'a> {
    /// A job without files and reports.
    pub fn plain(volume: &'a LocalVolume, node: &'a str, task: Task) -> Self {
        Self { volumes: std::slice::from_ref(volume), node, task, files: FileRoute::None, reports: None }
    }
}

impl VolumeCopyController {
    /// Returns the name of a node that can be given a job.
    pub(super) fn reachable(&self, name: &str) -> Result<String, JobError> {
        let away = |why: &str| JobError::Interrupted(format!("node {name} {why}"));
        let node = self.nodes.get("", name).ok_or_else(|| away("does not exist"))?;
        if node.status.is_none() || is_lost(&node) { Err(away("is lost")) } else { Ok(name.to_owned()) }
    }

    pub(super) async fn run_job(&self, job: NodeJob<'_>) -> Result<JobOutcome, StepError> {
        self.run_watched(job, watch::Sender::default()).await
    }

    pub(super) async fn run_watched(
        &self,
        job: NodeJob<'_>,
        progress: watch::Sender<Progress>,
    ) -> Result<JobOutcome, StepError> {
        let NodeJob { volumes, node, task, files, reports } = job;
        let mut nodes = vec![node.to_owned()];
        if let FileRoute::Node(second, _) = &files {
            nodes.push(second.clone());
        }
        let dispatch = JobDispatch { node: self.reachable(node)?, task, files };
        let seen = progress.subscribe();
        tokio::select! {
            biased;
            end = self.until_pointless(volumes, &nodes) => Err(end),
            outcome = self.settings.transport.run(dispatch, progress) => Ok(outcome?),
            never = self.report(volumes, seen, reports) => match never {},
        }
    }

    pub(super) async fn until_pointless(&self, volumes: &[LocalVolume], nodes: &[String]) -> StepError {
        let mut changes = self.changes.subscribe();
        let is_outdated = |then: &LocalVolume| {
            let is_newer = |now: &LocalVolume| is_older(then.object.resource_version(), now.object.resource_version());
            self.cached(&then.name).is_some_and(|now| is_newer(&now) && !is_same_intent(then, &now))
        };
        loop {
            if volumes.iter().any(is_outdated) {
                return StepError::Outdated;
            }
            if let Some(error) = nodes.iter().find_map(|node| self.reachable(node).err()) {
                return error.into();
            }
            // The sender lives as long as `self`.
            let _ = changes.changed().await;
        }
    }

    async fn report(
        &self,
        volumes: &[LocalVolume],
        mut seen: watch::Receiver<Progress>,
        interval: Option<Duration>,
    ) -> std::convert::Infallible {
        while let Some(interval) = interval {
            tokio::time::sleep(interval).await;
            if seen.changed().await.is_err() {
                break;
            }
            let progress = seen.borrow_and_update().clone();
            for then in volumes {
                let show = |now: &mut LocalVolume| {
                    if is_same_intent(then, now) {
                        now.record.progress = Some(progress.clone());
                    }
                };
                // The job does not depend on it.
                let _ = self.update(&then.name, show).await;
            }
        }
        std::future::pending().await
    }
}
