//! Counts each finished pod exactly once.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;
use std::time::Duration;

use apimachinery::stored_time::credible;
use jiff::Timestamp;
use k8s_openapi::api::batch::v1::{JobSpec, UncountedTerminatedPods};

use super::index::CompletionIndexes;
use super::policy::{self, PodFailureAction};
use super::state::{IndexFailures, JobBackoff, JobPlan, index_of, is_ending, is_tracked, is_true};
use crate::pod::SlimPod;
use crate::status::{count, nonzero};

/// Maximum number of finished pods named in a status.
const UNCOUNTED_MAX: usize = 500;

/// The job and its pods as seen by this sync.
pub(super) struct JobView<'a> {
    pub spec: &'a JobSpec,
    pub pods: &'a [Arc<SlimPod>],
    pub active: Vec<Arc<SlimPod>>,
    pub terminating: i32,
    pub now: Timestamp,
}

/// Counts so far, including new results.
#[derive(Default)]
pub(super) struct CountedPods {
    pub succeeded: i32,
    pub failed: i32,
    pub succeeded_indexes: CompletionIndexes,
    pub failed_indexes: CompletionIndexes,
    /// The last failed pod of each index that waits for a replacement, which inherits the failure count.
    pub replaced: HashMap<i32, Arc<SlimPod>>,
    /// Some finished pods are not fully counted yet.
    pub open: bool,
    pub fail_job: Option<String>,
}

impl JobView<'_> {
    pub(super) fn is_indexed(&self) -> bool {
        self.spec.completion_mode.as_deref() == Some("Indexed")
    }

    pub(super) fn per_index(&self) -> bool {
        self.spec.backoff_limit_per_index.is_some()
    }

    pub(super) fn only_replaces_failed(&self) -> bool {
        self.spec.pod_replacement_policy.as_deref() == Some("Failed") || self.spec.pod_failure_policy.is_some()
    }

    pub(super) fn is_failed(&self, pod: &SlimPod) -> bool {
        let replaced = pod.is_deleting() && pod.phase != "Succeeded" && !self.only_replaces_failed();
        pod.phase == "Failed" || replaced
    }

    /// The index of a pod, if the job has that index.
    pub(super) fn valid_index(&self, pod: &SlimPod) -> Option<i32> {
        index_of(pod).filter(|index| (0..self.spec.completions.unwrap_or(i32::MAX)).contains(index))
    }

    pub(super) fn action(&self, pod: &SlimPod) -> PodFailureAction {
        policy::action(self.spec.pod_failure_policy.as_ref(), pod)
    }

    /// Failures of a pod's index, including its own.
    pub(super) fn failures_with(&self, pod: &SlimPod) -> IndexFailures {
        let mut failures = IndexFailures::before(pod);
        let ignored = self.action(pod) == PodFailureAction::Ignore;
        let own = if ignored { &mut failures.ignored } else { &mut failures.counted };
        *own = own.saturating_add(1);
        failures
    }

    /// The delay for an index after its last pod failed.
    pub(super) fn index_wait(&self, failed: &SlimPod) -> Duration {
        let failures = IndexFailures::before(failed).total().saturating_add(1);
        JobBackoff { failures, last: finished_at(failed) }.left(self.now)
    }

    pub(super) fn is_suspended(&self) -> bool {
        self.spec.suspend == Some(true)
    }

    pub(super) fn parallelism(&self) -> i32 {
        self.spec.parallelism.unwrap_or(1)
    }
}

/// Moves finished pods through the steps of counting.
pub(super) fn track(view: &JobView<'_>, plan: &mut JobPlan) -> CountedPods {
    let end = view.spec.completions.unwrap_or(i32::MAX);
    let status = &mut plan.status;
    let mut counted = CountedPods {
        succeeded_indexes: CompletionIndexes::parse(status.completed_indexes.as_deref().unwrap_or(""), end),
        failed_indexes: CompletionIndexes::parse(status.failed_indexes.as_deref().unwrap_or(""), end),
        ..CountedPods::default()
    };
    let tracked: HashMap<&str, &Arc<SlimPod>> =
        view.pods.iter().filter(|pod| is_tracked(pod)).map(|pod| (pod.uid.as_str(), pod)).collect();
    let uncounted = status.uncounted_terminated_pods.take().unwrap_or_default();
    let settle = |uids: Option<Vec<String>>| {
        uids.unwrap_or_default().into_iter().partition::<Vec<String>, _>(|uid| tracked.contains_key(uid.as_str()))
    };
    let (succeeded, done) = settle(uncounted.succeeded);
    status.succeeded = nonzero(status.succeeded.unwrap_or(0) + count(done.len()));
    let (failed, done) = settle(uncounted.failed);
    status.failed = nonzero(status.failed.unwrap_or(0) + count(done.len()));
    let ending = is_ending(status);
    plan.release
        .extend(succeeded.iter().chain(&failed).filter_map(|uid| tracked.get(uid.as_str())).map(|pod| (*pod).clone()));

    let mut fresh: Vec<&Arc<SlimPod>> = tracked
        .values()
        .copied()
        .filter(|pod| !succeeded.contains(&pod.uid.to_string()) && !failed.contains(&pod.uid.to_string()))
        .collect();
    fresh.sort_by_key(|pod| (finished_at(pod), pod.uid.clone()));
    note_indexes(view, &fresh, ending, &mut counted);
    if view.per_index() && !ending {
        counted.replaced = replaced(view, &fresh, &counted);
    }
    let mut uncounted = UncountedPods { succeeded, failed, later: (0, 0) };
    for pod in fresh {
        uncounted.add(view, pod, plan, &mut counted);
    }
    let UncountedPods { succeeded, failed, later } = uncounted;
    counted.open = !succeeded.is_empty() || !failed.is_empty() || !plan.release.is_empty();
    counted.open |= later != (0, 0) || !counted.replaced.is_empty();
    let status = &mut plan.status;
    if view.is_indexed() {
        status.succeeded = nonzero(counted.succeeded_indexes.len());
        status.completed_indexes = Some(counted.succeeded_indexes.text()).filter(|text| !text.is_empty());
        if view.per_index() {
            status.failed_indexes = Some(counted.failed_indexes.text());
        }
    }
    counted.succeeded = status.succeeded.unwrap_or(0) + count(succeeded.len()) + later.0;
    counted.failed = status.failed.unwrap_or(0) + count(failed.len()) + later.1;
    let some = |list: Vec<String>| (!list.is_empty()).then_some(list);
    status.uncounted_terminated_pods =
        Some(UncountedTerminatedPods { succeeded: some(succeeded), failed: some(failed) });
    counted
}

/// UIDs of finished pods that are not yet part of the numbers.
struct UncountedPods {
    succeeded: Vec<String>,
    failed: Vec<String>,
    /// Successes and failures recorded later, when there is room or when a replacement pod exists.
    later: (i32, i32),
}

impl UncountedPods {
    fn add(&mut self, view: &JobView<'_>, pod: &Arc<SlimPod>, plan: &mut JobPlan, counted: &mut CountedPods) {
        let has_room = self.succeeded.len() + self.failed.len() < UNCOUNTED_MAX;
        if pod.phase == "Succeeded" {
            plan.backoff = JobBackoff::default();
            if !view.is_indexed() {
                if !has_room {
                    self.later.0 += 1;
                    return;
                }
                self.succeeded.push(pod.uid.to_string());
            }
        } else if view.is_failed(pod) || is_true(&plan.status, "FailureTarget") {
            let counts = note_failure(view, pod, counted, &mut plan.backoff);
            let waiting = index_of(pod).and_then(|index| counted.replaced.get(&index));
            if waiting.is_some_and(|waiting| waiting.uid == pod.uid) || counts && !has_room {
                self.later.1 += i32::from(counts);
                return;
            }
            if counts {
                self.failed.push(pod.uid.to_string());
            }
        } else if !is_true(&plan.status, "SuccessCriteriaMet") {
            return;
        }
        plan.release.push(pod.clone());
    }
}

/// Records indexes that have succeeded, or failed for good. A job that is `ending` stops its pods, which fails no index.
fn note_indexes(view: &JobView<'_>, fresh: &[&Arc<SlimPod>], ending: bool, counted: &mut CountedPods) {
    for pod in fresh {
        let Some(index) = view.valid_index(pod).filter(|_| view.is_indexed()) else { continue };
        if pod.phase == "Succeeded" {
            counted.succeeded_indexes.insert(index);
        } else if let Some(limit) = view.spec.backoff_limit_per_index
            && !ending
            && view.is_failed(pod)
        {
            let over = i64::from(view.failures_with(pod).counted) > i64::from(limit);
            match view.action(pod) {
                PodFailureAction::FailIndex => counted.failed_indexes.insert(index),
                PodFailureAction::Ignore => {}
                PodFailureAction::Count | PodFailureAction::FailJob(_) if over => counted.failed_indexes.insert(index),
                PodFailureAction::Count | PodFailureAction::FailJob(_) => {}
            }
        }
    }
}

/// The last failed pod of each index that will be retried and has no new pod yet.
fn replaced(view: &JobView<'_>, fresh: &[&Arc<SlimPod>], counted: &CountedPods) -> HashMap<i32, Arc<SlimPod>> {
    let active: HashSet<i32> = view.active.iter().filter_map(|pod| index_of(pod)).collect();
    let mut last: HashMap<i32, Arc<SlimPod>> = HashMap::new();
    // They are ordered by end time.
    for pod in fresh.iter().filter(|pod| view.is_failed(pod)) {
        let Some(index) = view.valid_index(pod) else { continue };
        let decided = counted.succeeded_indexes.contains(index) || counted.failed_indexes.contains(index);
        let failures = |pod: &SlimPod| IndexFailures::before(pod).total();
        if !decided && !active.contains(&index) && last.get(&index).is_none_or(|l| failures(l) <= failures(pod)) {
            last.insert(index, (*pod).clone());
        }
    }
    last
}

/// Whether the failure counts against the job's limit. It always delays the next pod; with a limit per index, only that
/// index's.
fn note_failure(view: &JobView<'_>, pod: &SlimPod, counted: &mut CountedPods, backoff: &mut JobBackoff) -> bool {
    if !view.per_index() {
        backoff.failures += 1;
        backoff.last = backoff.last.max(Some(credible(finished_at(pod).unwrap_or(view.now), view.now)));
    }
    if view.is_indexed() && view.valid_index(pod).is_none() {
        return false;
    }
    match view.action(pod) {
        PodFailureAction::Ignore => return false,
        PodFailureAction::FailJob(message) => counted.fail_job = Some(message),
        PodFailureAction::Count | PodFailureAction::FailIndex => {}
    }
    true
}

/// When a pod ended, by its last container or the best available approximation.
fn finished_at(pod: &SlimPod) -> Option<Timestamp> {
    // An init container that has ended says nothing about the others.
    let has_ended = pod.containers.iter().all(|container| container.init || container.terminated.is_some());
    let ends = pod.containers.iter().filter_map(|container| container.terminated?.1);
    let containers = if has_ended { ends.max() } else { None };
    let unready = || pod.condition("Ready").filter(|ready| ready.status == "False").and(pod.ready_changed);
    containers.or_else(unready).or(pod.deleted).or(pod.created)
}
