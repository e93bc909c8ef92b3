//! What backups and standby copies share: which volumes are due, which belong together, and the record of the result.

use std::time::Duration;

use client::Api;
use client::EventType::Warning;
use component_base::backoff::exponential_delay;
use jiff::Timestamp;
use k8s_openapi::api::core::v1::PersistentVolumeClaim;
use volume_api::job::{CopyMethod, JobOutcome};
use volume_api::record::{CompleteCopy, CopyState};
use volume_api::volume::LocalVolume;

use super::VolumeCopyController;
use crate::skeleton::Error;

/// On a claim: `frozen`, `live` or `none`.
const CHOICE: &str = "coracle.io/backup";
const RETRY_MIN: Duration = Duration::from_secs(10);

/// The time of the next attempt. `next` gives the regular one after an attempt that began at some time.
pub fn due(
    state: &CopyState,
    retry_max: Duration,
    now: Timestamp,
    next: impl FnOnce(Option<Timestamp>) -> Option<Timestamp>,
) -> Option<Timestamp> {
    match &state.failure {
        // The clock was set back.
        _ if state.failure.as_ref().map(|failure| failure.time).or(state.attempted) > Some(now) => Some(now),
        Some(failure) => {
            failure.time.checked_add(exponential_delay(RETRY_MIN, retry_max, failure.count.saturating_sub(1))).ok()
        }
        None => next(state.attempted),
    }
}

/// Whether a copy may begin.
pub fn is_at_rest(volume: &LocalVolume) -> bool {
    volume.is_bound() && volume.record.operation.is_none()
}

/// The result of a job for one of its volumes.
pub fn complete_copy(outcome: &JobOutcome, method: CopyMethod, all: &[LocalVolume], index: usize) -> CompleteCopy {
    let others = all.iter().enumerate().filter(|(other, _)| *other != index);
    CompleteCopy {
        time: outcome.time,
        method,
        pause_millis: outcome.pause_millis,
        bytes: outcome.bytes.get(index).copied().unwrap_or(0),
        node: String::new(),
        with: others.map(|(_, volume)| volume.name.clone()).collect(),
    }
}

/// What a sync of a node's volumes does next.
pub enum NextCopy {
    Wait(Option<Duration>),
    /// The volume that is due comes first.
    Group(Vec<LocalVolume>),
}

impl VolumeCopyController {
    /// Finds the volume that is due first, with those that share a pod with it. `due` is `None` for a volume that needs no
    /// copy, and `joins` says which may be copied with another.
    pub(super) async fn next_copy(
        &self,
        node: &str,
        due: impl Fn(&LocalVolume) -> Option<Timestamp>,
        joins: impl Fn(&LocalVolume) -> bool,
    ) -> Result<NextCopy, Error> {
        let due = |volume: &LocalVolume| due(volume).filter(|_| is_at_rest(volume) && volume.node == node);
        let all = self.cached_on(node);
        let Some((time, first)) = all.iter().filter_map(|it| Some((due(it)?, it))).min_by_key(|(time, _)| *time) else {
            return Ok(NextCopy::Wait(None));
        };
        if time > self.context.now() {
            return Ok(NextCopy::Wait(Some(self.time_until(time))));
        }
        let first = self.live(&first.name).await?.filter(|it| due(it).is_some_and(|time| time <= self.context.now()));
        let mut group = vec![first.ok_or(Error::Wait("the cache has to catch up"))?];
        let mut visited = 0;
        while let Some(volume) = group.get(visited) {
            visited += 1;
            for name in self.volumes_beside(volume) {
                if group.iter().all(|known| known.name != name) && all.iter().any(|it| it.name == name) {
                    group.extend(self.live(&name).await?.filter(|it| is_at_rest(it) && it.node == node && joins(it)));
                }
            }
        }
        Ok(NextCopy::Group(group))
    }

    /// The volumes of all claims of a volume's pods.
    fn volumes_beside(&self, volume: &LocalVolume) -> Vec<String> {
        let pods = self.pods_of(volume);
        let claims =
            pods.iter().flat_map(|pod| pod.claims.iter().filter_map(|it| self.claims.get(&pod.namespace, &it.name)));
        claims.map(|claim| claim.volume.to_string()).collect()
    }

    /// The cache has no annotations.
    pub(super) async fn claim_of(&self, volume: &LocalVolume) -> Result<Option<PersistentVolumeClaim>, Error> {
        let claims: Api<PersistentVolumeClaim> = Api::namespaced(self.context.client.clone(), &volume.claim.namespace);
        let is_bound = |claim: &PersistentVolumeClaim| {
            claim.spec.as_ref().and_then(|spec| spec.volume_name.as_ref()) == Some(&volume.name)
        };
        Ok(claims.get_opt(&volume.claim.name).await?.filter(is_bound))
    }

    /// `None` if the claim wants no backup. An unknown value loses no data.
    pub(super) fn method_of(&self, volume: &LocalVolume, claim: &PersistentVolumeClaim) -> Option<CopyMethod> {
        let is_ephemeral = claim.metadata.owner_references.iter().flatten().any(|owner| owner.kind == "Pod");
        match claim.metadata.annotations.as_ref().and_then(|all| all.get(CHOICE)).map(String::as_str) {
            None if is_ephemeral => None,
            None | Some("frozen") => Some(CopyMethod::Frozen),
            Some("live") => Some(CopyMethod::Live),
            Some("none") => None,
            Some(other) => {
                let text =
                    format!("The annotation {CHOICE} is {other:?}, but must be frozen, live or none. Taking frozen");
                self.tell(volume, Warning, "UnknownBackupChoice", &text);
                Some(CopyMethod::Frozen)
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
        assert_eq!([hourly(&state, 200), hourly(&state, 50)], [Some(3700), Some(50)]);
        let retries = [(); 3].map(|()| {
            state.fail(at(200), "no");
            hourly(&state, 200)
        });
        assert_eq!(retries, [210, 220, 230].map(Some));
    }
}
