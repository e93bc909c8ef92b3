//! The next steps of a StatefulSet and its status, without I/O.
//! See <https://kubernetes.io/docs/concepts/workloads/controllers/statefulset/>.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use jiff::Timestamp;
use k8s_openapi::api::apps::v1::{StatefulSet, StatefulSetStatus};

use crate::history::HASH_LABEL;
use crate::pod::SlimPod;
use crate::scaled::scaled;

/// Revisions by name.
#[derive(Clone, Debug)]
pub(super) struct StatefulSetRevisions {
    /// The revision from before the rollout.
    pub current: String,
    pub update: String,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum StatefulSetStep {
    /// Creates the pod with this ordinal and revision.
    Create(i32, String),
    /// Creates the claims of an existing pod that waits for them.
    Claims(i32),
    Delete(String),
    /// Deletes a finished pod, so that it can be recreated.
    Replace(String),
}

/// One sync plans about this many new pods, however many replicas the set asks for.
const MISSING_MAX: usize = 500;

/// The first ordinal after those of the set.
pub(super) fn end(set: &StatefulSet) -> i32 {
    start(set).saturating_add(replicas(set))
}

pub(super) fn replicas(set: &StatefulSet) -> i32 {
    set.spec.replicas.unwrap_or(1)
}

pub(super) fn start(set: &StatefulSet) -> i32 {
    set.spec.ordinals.as_ref().and_then(|ordinals| ordinals.start).unwrap_or(0)
}

fn is_parallel(set: &StatefulSet) -> bool {
    set.spec.pod_management_policy.as_deref() == Some("Parallel")
}

/// The ordinal from which on pods are updated; `None` if they are updated only after someone deletes them.
fn partition(set: &StatefulSet) -> Option<i32> {
    let strategy = set.spec.update_strategy.as_ref();
    if strategy.and_then(|s| s.type_.as_deref()) == Some("OnDelete") {
        return None;
    }
    Some(strategy.and_then(|s| s.rolling_update.as_ref()).and_then(|rolling| rolling.partition).unwrap_or(0))
}

/// How many pods may be unavailable during a rollout: at least one.
fn max_unavailable(set: &StatefulSet) -> usize {
    let rolling = set.spec.update_strategy.as_ref().and_then(|strategy| strategy.rolling_update.as_ref());
    let most = rolling.and_then(|rolling| rolling.max_unavailable.as_ref());
    usize::try_from(most.map_or(1, |most| scaled(most, replicas(set), false))).unwrap_or(0).max(1)
}

/// The ordinal in a pod's name, if it is one of the set's.
pub(super) fn ordinal(set: &StatefulSet, pod: &SlimPod) -> Option<i32> {
    let rest = pod.name.strip_prefix(set.metadata.name.as_deref()?)?.strip_prefix('-')?;
    let number: i32 = rest.parse().ok()?;
    // `web-01` is not the pod with ordinal 1.
    (number.to_string() == rest).then_some(number)
}

fn revision(pod: &SlimPod) -> &str {
    pod.label(HASH_LABEL).unwrap_or("")
}

struct StatefulSetView<'a> {
    set: &'a StatefulSet,
    revisions: &'a StatefulSetRevisions,
    now: Timestamp,
    /// The pods for the desired ordinals.
    pods: BTreeMap<i32, Option<Arc<SlimPod>>>,
    /// The pods with other ordinals, highest first.
    condemned: Vec<Arc<SlimPod>>,
}

impl<'a> StatefulSetView<'a> {
    fn new(set: &'a StatefulSet, pods: &[Arc<SlimPod>], revisions: &'a StatefulSetRevisions, now: Timestamp) -> Self {
        let range = start(set)..end(set);
        let first = range.clone().take(pods.len() + MISSING_MAX);
        let mut wanted: BTreeMap<i32, Option<Arc<SlimPod>>> = first.map(|i| (i, None)).collect();
        let mut condemned = BTreeMap::new();
        for pod in pods {
            let Some(ordinal) = ordinal(set, pod) else { continue };
            if range.contains(&ordinal) {
                wanted.insert(ordinal, Some(pod.clone()));
            } else {
                condemned.insert(ordinal, pod.clone());
            }
        }
        Self { set, revisions, now, pods: wanted, condemned: condemned.into_values().rev().collect() }
    }

    fn is_available(&self, pod: &SlimPod) -> bool {
        is_running_and_ready(pod) && pod.is_available(self.set.spec.min_ready_seconds.unwrap_or(0), self.now)
    }

    /// The revision for a new pod of this ordinal: below the partition, the old one.
    fn revision_for(&self, ordinal: i32) -> String {
        let old = partition(self.set).is_some_and(|partition| ordinal < start(self.set).saturating_add(partition));
        if old { self.revisions.current.clone() } else { self.revisions.update.clone() }
    }

    fn fill(&self, steps: &mut Vec<StatefulSetStep>) -> bool {
        let ordered = !is_parallel(self.set);
        for (ordinal, pod) in &self.pods {
            let waits = match pod {
                None => {
                    steps.push(StatefulSetStep::Create(*ordinal, self.revision_for(*ordinal)));
                    true
                }
                Some(pod) if pod.is_deleting() => true,
                Some(pod) if pod.is_finished() => {
                    steps.push(StatefulSetStep::Replace(pod.name.to_string()));
                    true
                }
                Some(pod) => {
                    if pod.phase == "Pending" {
                        steps.push(StatefulSetStep::Claims(*ordinal));
                    }
                    !self.is_available(pod)
                }
            };
            if waits && ordered {
                return false;
            }
        }
        true
    }

    fn shrink(&self, steps: &mut Vec<StatefulSetStep>) -> bool {
        let ordered = !is_parallel(self.set);
        let unhealthy = |pod: &&Arc<SlimPod>| pod.is_deleting() || !self.is_available(pod);
        let wanted = self.pods.values().flatten().find(unhealthy);
        let first_unhealthy = wanted.or_else(|| self.condemned.iter().rev().find(unhealthy)).map(|pod| pod.uid.clone());
        for pod in &self.condemned {
            if pod.is_deleting() {
                if ordered {
                    return false;
                }
                continue;
            }
            // An unhealthy pod may be deleted, but not while one with a lower ordinal is unhealthy.
            if ordered && !self.is_available(pod) && first_unhealthy.as_ref() != Some(&pod.uid) {
                return false;
            }
            steps.push(StatefulSetStep::Delete(pod.name.to_string()));
            if ordered {
                return false;
            }
        }
        true
    }

    /// Deletes old pods, highest ordinal first, while at most `maxUnavailable` are unavailable. With parallel
    /// management, old pods that are unavailable are always deleted, because waiting for them would block the rollout
    /// forever.
    fn update(&self, steps: &mut Vec<StatefulSetStep>) {
        let Some(partition) = partition(self.set) else { return };
        let is_away = |pod: &SlimPod| pod.is_deleting() || !self.is_available(pod);
        let away = self.pods.values().filter(|pod| pod.as_ref().is_none_or(|pod| is_away(pod))).count();
        let mut left = max_unavailable(self.set).saturating_sub(away);
        let updated =
            self.pods.range(start(self.set).saturating_add(partition)..).rev().filter_map(|(_, pod)| pod.as_ref());
        for pod in updated.filter(|pod| revision(pod) != self.revisions.update && !pod.is_deleting()) {
            if is_parallel(self.set) && is_away(pod) {
                steps.push(StatefulSetStep::Delete(pod.name.to_string()));
            } else if left > 0 {
                steps.push(StatefulSetStep::Delete(pod.name.to_string()));
                left -= 1;
            }
        }
    }
}

fn is_running_and_ready(pod: &SlimPod) -> bool {
    pod.phase == "Running" && pod.is_ready()
}

/// The steps possible now; more may follow when their effect is visible.
pub(super) fn steps(
    set: &StatefulSet,
    pods: &[Arc<SlimPod>],
    revisions: &StatefulSetRevisions,
    now: Timestamp,
) -> Vec<StatefulSetStep> {
    let view = StatefulSetView::new(set, pods, revisions, now);
    let mut steps = Vec::new();
    if view.fill(&mut steps)
        && view.shrink(&mut steps)
        && !steps.iter().any(|step| !matches!(step, StatefulSetStep::Claims(_)))
    {
        view.update(&mut steps);
    }

    for step in &steps {
        let StatefulSetStep::Create(number, _) = step else { continue };
        assert!(matches!(view.pods.get(number), Some(None)), "pod {number} exists already, or is not wanted");
        assert!(is_parallel(set) || steps.len() == 1, "an ordered set creates a pod beside other steps: {steps:?}");
    }
    steps
}

/// Time until a ready pod becomes available, if there is one.
pub(super) fn next_available(set: &StatefulSet, pods: &[Arc<SlimPod>], now: Timestamp) -> Option<Duration> {
    let min_ready = set.spec.min_ready_seconds.unwrap_or(0);
    pods.iter().map(|pod| pod.available_in(min_ready, now)).filter(|wait| !wait.is_zero()).min()
}

pub(super) fn status(
    set: &StatefulSet,
    pods: &[Arc<SlimPod>],
    revisions: &StatefulSetRevisions,
    collisions: Option<i32>,
    now: Timestamp,
) -> StatefulSetStatus {
    let view = StatefulSetView::new(set, pods, revisions, now);
    let all: Vec<&Arc<SlimPod>> = view.pods.values().flatten().chain(&view.condemned).collect();
    let count = |filter: &dyn Fn(&SlimPod) -> bool| {
        i32::try_from(all.iter().filter(|pod| filter(pod)).count()).unwrap_or(i32::MAX)
    };
    let of = |name: &str| count(&|pod| !pod.is_deleting() && revision(pod) == name);
    let total = count(&|_| true);
    let ready = count(&is_running_and_ready);
    let mut current = of(&revisions.current);
    let updated = of(&revisions.update);
    let mut current_revision = revisions.current.clone();
    // The rollout is complete when every pod has the new revision and is healthy.
    if updated == total && ready == total && total == replicas(set) {
        current_revision.clone_from(&revisions.update);
        current = updated;
    }
    let nonzero = |number: i32| (number != 0).then_some(number);
    StatefulSetStatus {
        observed_generation: set.metadata.generation,
        replicas: total,
        ready_replicas: nonzero(ready),
        available_replicas: Some(count(&|pod| view.is_available(pod))),
        current_replicas: nonzero(current),
        updated_replicas: nonzero(updated),
        current_revision: Some(current_revision),
        update_revision: Some(revisions.update.clone()),
        collision_count: collisions.or(Some(0)),
        conditions: set.status.as_ref().and_then(|status| status.conditions.clone()),
    }
}

#[cfg(test)]
#[path = "plan_tests.rs"]
mod tests;
