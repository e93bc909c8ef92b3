//! What planning and the tracking of pods share: the plan that both fill, and the state of a job and its pods.

use std::sync::Arc;
use std::time::Duration;

use apimachinery::stored_time::credible;
use component_base::backoff::exponential_delay;
use jiff::Timestamp;
use k8s_openapi::api::batch::v1::{Job, JobCondition, JobStatus};

use crate::pod::SlimPod;

/// Holds a finished pod until it is counted.
pub(super) const FINALIZER: &str = "batch.kubernetes.io/job-tracking";
pub(super) const INDEX: &str = "batch.kubernetes.io/job-completion-index";
/// Delay before a failed pod is replaced, doubled with each consecutive failure.
const BACKOFF_MIN: Duration = Duration::from_secs(10);
const BACKOFF_MAX: Duration = Duration::from_secs(600);

/// Failures since the last success, and the time of the latest one.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct JobBackoff {
    pub failures: u32,
    pub last: Option<Timestamp>,
}

impl JobBackoff {
    /// Time until a pod may be replaced.
    pub(super) fn left(&self, now: Timestamp) -> Duration {
        let Some(last) = self.last.filter(|_| self.failures > 0) else { return Duration::ZERO };
        let wait = exponential_delay(BACKOFF_MIN, BACKOFF_MAX, self.failures - 1);
        let passed = Duration::try_from(now.duration_since(credible(last, now))).unwrap_or_default();
        wait.saturating_sub(passed)
    }
}

/// Set by this controller on pods of jobs with a backoff limit per index.
pub(super) const INDEX_FAILURES: &str = "batch.kubernetes.io/job-index-failure-count";
/// The same for failures that the job's policy ignores.
pub(super) const IGNORED_FAILURES: &str = "batch.kubernetes.io/job-index-ignored-failure-count";

/// Previous failures of an index.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct IndexFailures {
    pub counted: u32,
    pub ignored: u32,
}

impl IndexFailures {
    /// The failures before this pod.
    pub(super) fn before(pod: &SlimPod) -> Self {
        let number = |key: &str| pod.annotation(key).and_then(|text| text.parse().ok()).unwrap_or(0);
        Self { counted: number(INDEX_FAILURES), ignored: number(IGNORED_FAILURES) }
    }

    pub(super) fn total(self) -> u32 {
        self.counted.saturating_add(self.ignored)
    }
}

/// A pod to create.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum NewPod {
    Plain,
    /// For this index, whose pods failed this often.
    Index(i32, IndexFailures),
}

#[derive(Debug, Default)]
pub(super) struct JobPlan {
    pub status: JobStatus,
    pub create: Vec<NewPod>,
    /// Excess pods, which do not count as failures.
    pub retire: Vec<Arc<SlimPod>>,
    /// Pods of a job that is ending; their results are counted.
    pub stop: Vec<Arc<SlimPod>>,
    /// Pods whose finalizer is removed once the status is written.
    pub release: Vec<Arc<SlimPod>>,
    pub backoff: JobBackoff,
    /// When to sync again.
    pub again: Option<Duration>,
    /// Events about changes: whether it is a warning, reason and message.
    pub events: Vec<(bool, String, String)>,
}

impl JobPlan {
    pub(super) fn look_again(&mut self, wait: Duration) {
        self.again = Some(self.again.map_or(wait, |again| again.min(wait)));
    }
}

pub(super) fn condition<'a>(status: &'a JobStatus, kind: &str) -> Option<&'a JobCondition> {
    status.conditions.iter().flatten().find(|condition| condition.type_ == kind)
}

pub(super) fn is_true(status: &JobStatus, kind: &str) -> bool {
    condition(status, kind).is_some_and(|condition| condition.status == "True")
}

/// Whether the job's result is already decided.
pub(super) fn is_ending(status: &JobStatus) -> bool {
    is_true(status, "FailureTarget") || is_true(status, "SuccessCriteriaMet")
}

/// Whether the job is complete or failed, so that nothing more happens.
pub(super) fn is_finished(job: &Job) -> bool {
    job.status.as_ref().is_some_and(|status| is_true(status, "Complete") || is_true(status, "Failed"))
}

pub(super) fn is_tracked(pod: &SlimPod) -> bool {
    pod.finalizers.iter().any(|finalizer| finalizer == FINALIZER)
}

pub(super) fn index_of(pod: &SlimPod) -> Option<i32> {
    pod.annotation(INDEX)?.parse().ok()
}
