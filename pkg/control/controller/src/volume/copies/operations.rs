//! Runs VolumeOperations, one effect of their plan after the other.

use std::convert::Infallible;
use std::time::Duration;

use client::{Cached as _, ObjectKey};
use kube::api::PostParams;
use tokio::sync::watch;
use volume_api::files::RepositoryName;
use volume_api::job::{DAMAGED, JobError, JobOutcome, LOST_DATA, Progress};
use volume_api::volume_operation::{OperationAction, OperationStatus, VolumeOperation};
use volume_plan::{Effect, JobFiles, PlannedJob, operation};

use super::VolumeCopyController;
use super::jobs::{StepError, failed};
use crate::skeleton::{Error, SyncResult, is_already_exists};

/// Each report is a write to the store.
const REPORT_INTERVAL: Duration = Duration::from_secs(1);
/// The long copies that run on one node at a time. No pod waits for them.
const COPIES_PER_NODE: usize = 2;

/// One of a node's long copies. Its end wakes the operations that wait for a turn.
struct CopyTurn<'a>(&'a VolumeCopyController, &'a str);

impl Drop for CopyTurn<'_> {
    fn drop(&mut self) {
        let Self(controller, node) = self;
        let mut running = controller.long_copies.lock();
        if let Some(index) = running.iter().position(|it| it == node) {
            running.swap_remove(index);
        }
        drop(running);
        controller.enqueue_operations(None);
    }
}

impl VolumeCopyController {
    /// The operations of one namespace or of all, unless they have ended.
    pub(super) fn enqueue_operations(&self, namespace: Option<&str>) {
        let all =
            namespace.map_or_else(|| self.operations.list(), |namespace| self.operations.list_namespace(namespace));
        for operation in all.iter().filter(|operation| !operation.status.step.has_ended()) {
            self.queues.operations.add(operation.object_key());
        }
    }

    pub(super) async fn sync_operation(&self, key: &ObjectKey) -> SyncResult {
        let Some(object) = self.operations_in(&key.namespace).get_opt(&key.name).await? else { return Ok(None) };
        if let Some(effect) = operation::accept(&object) {
            return self.apply(effect).await;
        }

        let begun = self.context.now();
        let outcome = match self.facts_for_operation(&object).await {
            Ok(facts) => self.run_effects(&object, operation::next(&facts, &object)).await,
            Err(error) => Err(error),
        };
        match outcome {
            Ok(delay) => Ok(delay),
            Err(StepError::Outdated) => Ok(Some(Duration::ZERO)),
            Err(StepError::Api(error)) => Err(error),
            Err(StepError::Job(error)) => {
                let effects = operation::after_failure(&object.status, &error, begun, self.context.now());
                let delay = self.record(&object, effects).await?;
                // The write and the end of a turn bring another sync at once.
                tokio::time::sleep(delay.unwrap_or_default()).await;
                Ok(Some(Duration::ZERO))
            }
        }
    }

    async fn run_effects(&self, object: &VolumeOperation, effects: Vec<Effect>) -> Result<Option<Duration>, StepError> {
        let mut delay = (!effects.is_empty() && !object.status.step.has_ended()).then_some(Duration::ZERO);
        for effect in effects {
            let creates =
                operation::is_planning(object) && matches!(effect, Effect::WriteClaim(_) | Effect::WriteVolume(_));
            let effects = match effect {
                Effect::Job(job) => match self.run_operation_job(object, &job).await? {
                    Some(outcome) => operation::after_job(&object.status, &job, &outcome),
                    None => return Ok(None),
                },
                other => vec![other],
            };

            match self.record(object, effects).await {
                // A quota or a policy refuses the object, and would do so again.
                Err(error) if creates && is_final(&error) => return Err(failed(error)),
                outcome => delay = outcome?.or(delay),
            }
        }
        Ok(delay)
    }

    /// Carries out effects that are no jobs.
    async fn record(&self, object: &VolumeOperation, effects: Vec<Effect>) -> SyncResult {
        let mut delay = None;
        for effect in effects {
            match effect {
                Effect::WriteStatus(status) => self.write_status(object, *status).await?,
                other => delay = self.apply(other).await?.or(delay),
            }
        }
        Ok(delay)
    }

    /// A job may take hours, so its result must outlast a change of the spec or the progress.
    async fn write_status(&self, then: &VolumeOperation, status: OperationStatus) -> Result<(), Error> {
        let operations = self.operations_in(then.namespace());
        let mut object = operations.get(then.name()).await?;
        if (&object.metadata.uid, object.status.step, &object.status.claims)
            != (&then.metadata.uid, then.status.step, &then.status.claims)
        {
            return Err(Error::Wait("the operation has changed"));
        }

        object.status = status;
        operations.replace_status(then.name(), &PostParams::default(), &object).unread().await?;
        if object.status.step.has_ended() {
            let OperationStatus { step, message, .. } = &object.status;
            // The message of a backup may quote the output of a pod's hook.
            let result = (then.spec.action != OperationAction::Backup).then(|| volume_api::excerpt(message, 500));
            tracing::info!(operation = %then.object_key(), result, "{} of volumes: {}", then.spec.action.noun(), step.describe());
        }
        Ok(())
    }

    /// `None` if the job has to wait for a turn.
    async fn run_operation_job(
        &self,
        object: &VolumeOperation,
        job: &PlannedJob,
    ) -> Result<Option<JobOutcome>, StepError> {
        let mut _turn = None;
        if operation::is_long(object, job) {
            let mut running = self.long_copies.lock();
            if running.iter().filter(|node| **node == job.node).count() >= COPIES_PER_NODE {
                return Ok(None);
            }
            running.push(job.node.clone());
            _turn = Some(CopyTurn(self, &job.node));
        }

        let (progress, seen) = watch::channel(Progress::default());
        let outcome = tokio::select! {
            outcome = self.run_planned(job, progress) => outcome.map(Some),
            () = self.until_cancelled(object) => Err(StepError::Outdated),
            never = self.show_progress(object, seen) => match never {},
        };
        if let (JobFiles::Backup(repository), Err(StepError::Job(JobError::Failed(why)))) = (&job.files, &outcome)
            && [DAMAGED, LOST_DATA].iter().any(|phrase| why.contains(phrase))
        {
            self.report_damage(repository).await?;
        }
        outcome
    }

    /// If the backup's volume still exists, its status fails until a backup has checked everything and stored the lost parts again.
    async fn report_damage(&self, repository: &RepositoryName) -> Result<(), Error> {
        if self
            .cached(&repository.volume)
            .is_none_or(|it| it.claim != repository.claim || !it.record.backup.is_expected)
        {
            return Ok(());
        }

        let now = self.context.now();
        self.update(&repository.volume, |volume| {
            volume.record.backup.fail(now, "a restore has found damage");
            volume.record.backup.reads_all = true;
            volume.record.backup.occasion = None;
        })
        .await
    }

    async fn until_cancelled(&self, then: &VolumeOperation) {
        let mut changes = self.changes.subscribe();
        let is_cancelled = |now: &VolumeOperation| {
            now.metadata.uid == then.metadata.uid && now.status.step == then.status.step && operation::is_cancelled(now)
        };
        while !self.operations.get_key(&then.object_key()).is_some_and(|now| is_cancelled(&now)) {
            // The sender lives as long as `self`.
            let _ = changes.changed().await;
        }
    }

    async fn show_progress(&self, object: &VolumeOperation, mut seen: watch::Receiver<Progress>) -> Infallible {
        loop {
            tokio::time::sleep(REPORT_INTERVAL).await;
            if seen.changed().await.is_err() {
                std::future::pending::<()>().await;
            }

            let progress = Some(seen.borrow_and_update().clone());
            // The job does not depend on it.
            let _ = self.write_status(object, OperationStatus { progress, ..object.status.clone() }).await;
        }
    }
}

fn is_final(error: &Error) -> bool {
    error.is_refusal() || matches!(error, Error::Client(error) if is_already_exists(error))
}
