//! What backups and standby copies share: which volumes are due, which belong together, and the record of the result.

use std::time::Duration;

use client::EventType::Warning;
use client::{Api, ObjectKey};
use component_base::backoff::exponential_delay;
use jiff::Timestamp;
use k8s_openapi::api::core::v1::PersistentVolumeClaim;
use volume_api::copy_rules::backup_choice;
use volume_api::job::{CopyMethod, JobOutcome};
use volume_api::record::{CompleteCopy, CopyState};
use volume_api::volume::{BACKUP_CHOICE, LocalVolume};
use volume_api::volume_operation::OperationStep;
use volume_plan::observe;

use super::VolumeCopyController;
use crate::skeleton::Error;

const RETRY_MIN: Duration = Duration::from_secs(10);

/// The time of the next attempt. `next` gives the regular one after an attempt that began at some time.
pub fn due(
    state: &CopyState,
    retry_max: Duration,
    now: Timestamp,
    next: impl FnOnce(Option<Timestamp>) -> Option<Timestamp>,
) -> Option<Timestamp> {
    match &state.failure {
        // The clock was set back. The caller may have read it earlier, so `now` would not be due.
        _ if state.failure.as_ref().map(|failure| failure.time).or(state.attempted) > Some(now) => Some(Timestamp::MIN),
        Some(failure) => {
            failure.time.checked_add(exponential_delay(RETRY_MIN, retry_max, failure.count.saturating_sub(1))).ok()
        }
        None => next(state.attempted),
    }
}

/// The result of a job for one of its volumes.
pub fn complete_copy(outcome: &JobOutcome, method: CopyMethod, all: &[LocalVolume], index: usize) -> CompleteCopy {
    let others = all.iter().enumerate().filter(|(other, _)| *other != index);
    CompleteCopy {
        time: outcome.time,
        counter: None,
        method,
        pause_millis: outcome.pause_millis,
        bytes: outcome.bytes.get(index).copied().unwrap_or(0),
        file: outcome.files.get(index).cloned().unwrap_or_default(),
        node: String::new(),
        with: others.map(|(_, volume)| volume.name.clone()).collect(),
    }
}

impl VolumeCopyController {
    /// The volume, and then all others on its node that share a pod with it or with each other.
    pub(super) async fn group_of(&self, first: LocalVolume) -> Result<Vec<LocalVolume>, Error> {
        let node = first.node.clone();
        let mut group = vec![first];
        let mut visited = 0;
        while let Some(volume) = group.get(visited) {
            visited += 1;
            for name in self.volumes_beside(volume).await? {
                if group.iter().all(|known| known.name != name) {
                    let other = self.live(&name).await?;
                    if other.as_ref().is_some_and(|other| self.is_arriving(other)) {
                        return Err(Error::Wait("another volume of the pod is about to arrive"));
                    }
                    group.extend(other.filter(|it| it.is_bound() && it.node == node));
                }
            }
        }
        Ok(group)
    }

    /// An operation releases its volumes one after the other.
    fn is_arriving(&self, volume: &LocalVolume) -> bool {
        let operation = volume.operation_key().and_then(|key| self.operations.get_key(&key));
        operation.is_some_and(|operation| operation.status.step >= OperationStep::Activating)
    }

    /// The local volumes of a volume's pods, or else of its workload.
    /// Any editor can write a claim's `volumeName`, so each must name its claim.
    async fn volumes_beside(&self, volume: &LocalVolume) -> Result<Vec<String>, Error> {
        let volume_of = |name: &str| {
            let claim = self.claims.get(&volume.claim.namespace, name)?;
            let other = self.cached(&claim.volume)?;
            let uid = other.object.spec.as_ref()?.claim_ref.as_ref()?.uid.as_deref();
            let is_named =
                other.claim == ObjectKey::new(&claim.namespace, name) && uid.is_none_or(|it| claim.uid == it);
            is_named.then_some(other.name)
        };

        let pods = self.pods_of(volume);
        if !pods.is_empty() {
            return Ok(pods.iter().flat_map(|pod| &pod.claims).filter_map(|claim| volume_of(&claim.name)).collect());
        }

        let mut users = observe::read_workloads(&self.context.client, &volume.claim.namespace).await?;
        users.retain(|user| user.claims.iter().any(|name| *name == volume.claim.name));
        Ok(users.iter().flat_map(|user| &user.claims).filter_map(|name| volume_of(name)).collect())
    }

    /// The cache has no annotations.
    pub(super) async fn claim_of(&self, volume: &LocalVolume) -> Result<Option<PersistentVolumeClaim>, Error> {
        let claims: Api<PersistentVolumeClaim> = Api::namespaced(self.context.client.clone(), &volume.claim.namespace);
        Ok(claims.get_opt(&volume.claim.name).await?.filter(|claim| volume.belongs_to(claim)))
    }

    /// An unknown value loses no data.
    pub(super) fn method_of(&self, volume: &LocalVolume, claim: &PersistentVolumeClaim) -> CopyMethod {
        match backup_choice(claim) {
            None | Some("frozen") => CopyMethod::Frozen,
            Some("live") => CopyMethod::Live,
            Some(other) => {
                let other = format!("{other:.64}");
                let text = format!(
                    "The annotation {BACKUP_CHOICE} is {other:?}, but must be frozen, live or none. Taking frozen"
                );
                self.tell(volume, Warning, "UnknownBackupChoice", &text);
                CopyMethod::Frozen
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn failures_are_retried_sooner_than_the_schedule_and_no_clock_stops_copies() {
        let at = |second| Timestamp::from_second(second).unwrap();
        let hourly = |state: &CopyState, now| {
            due(state, Duration::from_secs(30), at(now), |last| Some(last? + Duration::from_secs(3600)))
                .map(|it| it.as_second())
        };
        let mut state = CopyState::default();
        state.succeed(at(100), CompleteCopy::default());
        assert_eq!(hourly(&state, 200), Some(3700));
        let (first_reading, second_reading) = (50, 51);
        assert!(hourly(&state, second_reading).is_some_and(|due| due <= first_reading));
        let retries = [(); 3].map(|()| {
            state.fail(at(200), "no");
            hourly(&state, 200)
        });
        assert_eq!(retries, [210, 220, 230].map(Some));
    }
}
