//! Takes an operation through its steps (see [`OperationStep`]). [`steps`] has the work of each, and [`endings`] the last
//! write.
//!
//! A job that fails rolls the operation back. One that is interrupted is repeated for a while first.

mod endings;
mod steps;

use std::time::Duration;

use client::EventType::{Normal, Warning};
use jiff::Timestamp;
use volume_api::job::JobError;
use volume_api::operation::{Operation, OperationKind, OperationResult, OperationStep, PartnerState};
use volume_api::volume::{LocalVolume, affinity_to_no_node};

use super::VolumeCopyController;
use super::jobs::{StepError, failed, is_same_intent};
use crate::skeleton::{Error, SyncResult};

/// Enough for a restart of Coracle, or the reboot of a small machine.
const INTERRUPTION_PATIENCE: Duration = Duration::from_secs(120);
/// A worker that reaches its limit of memory does so each time.
const LONG_INTERRUPTIONS_MAX: u32 = 3;
const RETRY: Duration = Duration::from_secs(2);
/// Waiting for other volumes has a limit, and no event at its end.
const PARTNER_RECHECK: Duration = Duration::from_secs(10);

/// Whether the step may take hours while no pod waits.
pub fn is_long(operation: &Operation) -> bool {
    operation.step == OperationStep::Copying && operation.kind != OperationKind::Promote
}

/// The change of the volume at the end of a step.
type VolumeChange = Box<dyn Fn(&mut LocalVolume) + Send + Sync>;

/// Goes on to `step` with the operation as the last one has left it.
fn next(operation: Operation, step: OperationStep) -> VolumeChange {
    let operation = Operation { step, interrupted_since: None, failure: None, ..operation };
    Box::new(move |volume| volume.record.operation = Some(operation.clone()))
}

impl VolumeCopyController {
    /// `long`: the call comes from the queue of the long steps.
    pub(super) async fn sync_operation(&self, name: &str, long: bool) -> SyncResult {
        let Some(volume) = self.live(name).await? else { return Ok(None) };
        let Some(operation) = volume.record.operation.clone().filter(|it| is_long(it) == long) else { return Ok(None) };
        let begun = self.context.now();
        let change = match self.run_step(&volume, operation.clone()).await {
            Ok(Some(change)) => change,
            Ok(None) => return Ok(Some(PARTNER_RECHECK)),
            Err(StepError::Outdated) => return Ok(None),
            Err(StepError::Api(error)) => return Err(error),
            Err(StepError::Job(error)) => return self.step_failed(&volume, operation, &error, begun).await,
        };
        self.write_step(&volume, &change).await.map(|()| None)
    }

    /// `None` if the step waits for other volumes.
    async fn run_step(&self, volume: &LocalVolume, operation: Operation) -> Result<Option<VolumeChange>, StepError> {
        if operation.step != OperationStep::RollingBack {
            self.check(volume, &operation)?;
        }
        let waits = matches!(operation.step, OperationStep::Copied | OperationStep::Activated);
        if waits && !self.are_partners_level(&operation).await? {
            return Ok(None);
        }
        // Pods may write while the copy is unpacked, so this looks twice.
        if operation.step < OperationStep::Stopping
            && let Some(message) = self.protected_data(volume, &operation).await?
        {
            return Ok(Some(endings::without_change(operation, OperationResult::HasData, message, self.context.now())));
        }
        Ok(Some(match operation.step {
            OperationStep::Copying => {
                let time = self.copy(volume, &operation, false).await?;
                next(Operation { time, copied_at: Some(self.context.now()), ..operation }, OperationStep::Copied)
            }
            OperationStep::Copied => {
                self.require_controllers(volume)?;
                let stop =
                    next(Operation { affinity: volume.affinity().cloned(), ..operation }, OperationStep::Stopping);
                Box::new(move |volume| {
                    stop(volume);
                    volume.set_affinity(affinity_to_no_node());
                })
            }
            OperationStep::Stopping => next(self.stop(volume, operation).await?, OperationStep::Activating),
            OperationStep::Activating => self.activate(volume, operation).await?,
            OperationStep::Activated => self.arrive(volume, operation).await?,
            OperationStep::RollingBack => self.roll_back(volume, operation).await?,
        }))
    }

    /// Fails if the operation must not go on.
    fn check(&self, volume: &LocalVolume, operation: &Operation) -> Result<(), StepError> {
        let Operation { to, kind, step, .. } = operation;
        let from = &volume.node;
        let is_early = *step < OperationStep::Stopping;
        let is_lost = self.reachable(from).is_err();
        let running = self.pods_of(volume).into_iter().find(|pod| pod.node_name == from);
        match (kind, running) {
            _ if volume.is_ending() => Err(failed("the volume is being deleted")),
            _ if self.nodes.get("", to).is_none() => Err(failed(format!("node {to} does not exist"))),
            (OperationKind::Move | OperationKind::Promote, _) if to == from => {
                Err(failed(format!("it is on {to} already")))
            }
            (OperationKind::Promote, _) if is_early && !is_lost => {
                Err(failed(format!("node {from} has returned, with all writes")))
            }
            (OperationKind::Move, _) | (_, None) => Ok(()),
            // The pods of a deleted Node are removed anyway.
            (_, Some(pod))
                if is_early && is_lost && !operation.machine_is_off && self.nodes.get("", from).is_some() =>
            {
                let name = &pod.name;
                Err(failed(format!(
                    "the pod {name} may still run on {from}; once that is surely off, give --machine-is-off"
                )))
            }
            (_, Some(_)) => Ok(()),
        }
    }

    /// Fails if the end of a running pod would be for good.
    fn require_controllers(&self, volume: &LocalVolume) -> Result<(), StepError> {
        let pods = if self.reachable(&volume.node).is_ok() { self.pods_of(volume) } else { Vec::new() };
        match pods.iter().find(|pod| !pod.is_deleting() && !pod.owners.iter().any(|owner| owner.controller)) {
            Some(pod) => Err(failed(format!("no controller would replace the pod {}; delete it first", pod.name))),
            None => Ok(()),
        }
    }

    async fn are_partners_level(&self, operation: &Operation) -> Result<bool, StepError> {
        let mut are_level = true;
        for name in &operation.with {
            let record = self.live(name).await?.map(|partner| partner.record).unwrap_or_default();
            match operation.partner(record.operation.as_ref(), record.outcome.as_ref(), self.context.now()) {
                PartnerState::Level => {}
                PartnerState::Behind => are_level = false,
                PartnerState::Failed => return Err(failed(format!("it failed for the volume {name} of the same pod"))),
            }
        }
        Ok(are_level)
    }

    async fn step_failed(
        &self,
        volume: &LocalVolume,
        mut operation: Operation,
        error: &JobError,
        begun: Timestamp,
    ) -> SyncResult {
        let now = self.context.now();
        let since = |time: Timestamp| now.duration_since(time).unsigned_abs();
        // A job that has run for long was no part of the earlier interruptions.
        let first = operation.interrupted_since.filter(|_| since(begun) < INTERRUPTION_PATIENCE).unwrap_or(now);
        if operation.step == OperationStep::RollingBack {
            self.tell(volume, Warning, "VolumeRollbackFailed", &format!("Cannot put the volume back yet: {error}"));
            return Ok(Some(RETRY));
        }
        operation.long_interruptions += u32::from(since(begun) >= INTERRUPTION_PATIENCE);
        let retries = matches!(error, JobError::Interrupted(_))
            && since(first) < INTERRUPTION_PATIENCE
            && operation.long_interruptions <= LONG_INTERRUPTIONS_MAX;
        operation.failure = Some(error.to_string());
        operation.interrupted_since = Some(first);
        let change: VolumeChange = Box::new(move |volume| {
            volume.record.operation = Some(operation.clone());
            if !retries {
                volume.roll_back(None);
            }
        });
        self.write_step(volume, &change).await?;
        // The write may bring another sync at once.
        tokio::time::sleep(if retries { RETRY } else { Duration::ZERO }).await;
        Ok(Some(Duration::ZERO))
    }

    /// Does nothing if somebody has changed the operation meanwhile.
    async fn write_step(&self, then: &LocalVolume, change: &VolumeChange) -> Result<(), Error> {
        let write = |volume: &mut LocalVolume| {
            is_same_intent(then, volume).then(|| {
                change(volume);
                volume.record.progress = None;
                volume.record.outcome.clone().filter(|_| volume.record.operation.is_none())
            })
        };
        let outcome = self.update(&then.name, write).await?.flatten();
        if let Some((outcome, operation)) = outcome.zip(then.record.operation.as_ref()) {
            let reasons = match operation.kind {
                OperationKind::Move => ["VolumeMoved", "VolumeMoveFailed"],
                OperationKind::Restore { .. } => ["VolumeRestored", "VolumeRestoreFailed"],
                OperationKind::Promote => ["VolumePromoted", "VolumePromotionFailed"],
            };
            let has_failed = outcome.result != OperationResult::Done;
            let kind = if has_failed || operation.kind == OperationKind::Promote { Warning } else { Normal };
            self.tell(then, kind, reasons[usize::from(has_failed)], &outcome.message);
            tracing::info!(claim = %then.claim, "{} of a volume: {}", operation.kind.noun(), outcome.message);
        }
        Ok(())
    }
}
