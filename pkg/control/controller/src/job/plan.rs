//! Decides what a job needs next, without I/O.
//! See <https://kubernetes.io/docs/concepts/workloads/controllers/job/>.
//!
//! A finished pod is counted exactly once. First its UID goes into `uncountedTerminatedPods`, then its finalizer is
//! removed, and only when that is seen does the UID become a count. Successes of indexed jobs need no UIDs, because the
//! index identifies them.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use apimachinery::stored_time::credible;
use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::batch::v1::{Job, JobCondition, JobStatus};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;

use super::index::CompletionIndexes;
use super::policy::PodFailureAction;
use super::state::{JobBackoff, JobPlan, NewPod, condition, index_of, is_tracked, is_true};
use super::track::{CountedPods, JobView, track};
use crate::pod::SlimPod;
use crate::status::{count, nonzero};

/// How a job ends.
#[derive(Clone, Debug, PartialEq, Eq)]
struct JobEnd {
    success: bool,
    reason: String,
    message: String,
}

fn set_condition(status: &mut JobStatus, kind: &str, value: &str, reason: &str, message: &str, now: Timestamp) {
    let conditions = status.conditions.get_or_insert_default();
    let same = conditions
        .iter()
        .find(|c| c.type_ == kind)
        .is_some_and(|c| c.status == value && c.reason.as_deref() == Some(reason));
    if same {
        return;
    }
    conditions.retain(|condition| condition.type_ != kind);
    conditions.push(JobCondition {
        type_: kind.into(),
        status: value.into(),
        reason: Some(reason.into()),
        message: Some(message.into()),
        last_probe_time: Some(Time(now)),
        last_transition_time: Some(Time(now)),
    });
}

/// The plan for a job that is not finished.
pub(super) fn plan(job: &Job, pods: &[Arc<SlimPod>], backoff: JobBackoff, now: Timestamp) -> JobPlan {
    let Some(spec) = &job.spec else { return JobPlan::default() };
    let active: Vec<_> = pods.iter().filter(|pod| pod.is_active()).cloned().collect();
    let terminating = count(pods.iter().filter(|pod| pod.is_deleting() && !pod.is_finished()).count());
    let view = JobView { spec, pods, active, terminating, now };
    let mut plan = JobPlan { status: job.status.clone().unwrap_or_default(), backoff, ..JobPlan::default() };
    let counted = track(&view, &mut plan);
    let deleting = job.metadata.deletion_timestamp.is_some();
    if deleting {
        plan.release = pods.iter().filter(|pod| is_tracked(pod)).cloned().collect();
    }
    if !deleting {
        start(&view, &mut plan);
    }
    let end = end(&view, &counted, &plan.status);
    match &end {
        // The pods that a success policy leaves over have not failed.
        Some(end) if end.success => plan.retire.clone_from(&view.active),
        Some(_) => plan.stop.clone_from(&view.active),
        None if deleting => {}
        None => {
            suspend(&view, &mut plan);
            manage(&view, &counted, &mut plan);
            plan.retire.extend(superfluous_refusals(&view));
        }
    }
    finish(&view, &counted, end, &mut plan);
    counts(&view, &mut plan);
    plan
}

/// Handles the suspension of an unfinished job. Its active deadline starts again when it is resumed.
fn suspend(view: &JobView<'_>, plan: &mut JobPlan) {
    let status = &mut plan.status;
    if view.is_suspended() && !is_true(status, "Suspended") {
        set_condition(status, "Suspended", "True", "JobSuspended", "Job suspended", view.now);
        plan.events.push((false, "Suspended".into(), "Job suspended".into()));
        status.start_time = None;
    }
}

/// Handles the start of the job, and its resumption.
fn start(view: &JobView<'_>, plan: &mut JobPlan) {
    let status = &mut plan.status;
    match (view.is_suspended(), is_true(status, "Suspended")) {
        (false, true) => {
            set_condition(status, "Suspended", "False", "JobResumed", "Job resumed", view.now);
            plan.events.push((false, "Resumed".into(), "Job resumed".into()));
            status.start_time = Some(Time(view.now));
        }
        (false, false) if status.start_time.is_none() => status.start_time = Some(Time(view.now)),
        _ => {}
    }
    let deadline = view.spec.active_deadline_seconds.filter(|_| !view.is_suspended());
    if let (Some(seconds), Some(start)) = (deadline, &status.start_time) {
        let end = credible(start.0, view.now).checked_add(SignedDuration::from_secs(seconds)).unwrap_or(Timestamp::MAX);
        plan.again = Duration::try_from(end.duration_since(view.now)).ok().filter(|left| !left.is_zero());
    }
}

/// Whether and how the job ends; decided once and then kept.
fn end(view: &JobView<'_>, counted: &CountedPods, status: &JobStatus) -> Option<JobEnd> {
    let kept = |kind: &str, success: bool| {
        condition(status, kind).filter(|c| c.status == "True").map(|c| JobEnd {
            success,
            reason: c.reason.clone().unwrap_or_default(),
            message: c.message.clone().unwrap_or_default(),
        })
    };
    let fail =
        |reason: &str, message: &str| Some(JobEnd { success: false, reason: reason.into(), message: message.into() });
    if let Some(end) = kept("FailureTarget", false).or_else(|| kept("SuccessCriteriaMet", true)) {
        return Some(end);
    }
    if let Some(message) = &counted.fail_job {
        return fail("PodFailurePolicy", message);
    }
    let limit = view.spec.backoff_limit.unwrap_or(6);
    if counted.failed > limit || restarts_exceed(view, limit) {
        return fail("BackoffLimitExceeded", "Job has reached the specified backoff limit");
    }
    let passed = status.start_time.as_ref().map(|start| view.now.as_second() - credible(start.0, view.now).as_second());
    if let (Some(seconds), Some(passed)) = (view.spec.active_deadline_seconds, passed)
        && !view.is_suspended()
        && passed >= seconds
    {
        return fail("DeadlineExceeded", "Job was active longer than specified deadline");
    }
    if view.per_index() {
        if view.spec.max_failed_indexes.is_some_and(|max| counted.failed_indexes.len() > max) {
            let text = "Job has exceeded the specified maximal number of failed indexes";
            return fail("MaxFailedIndexesExceeded", text);
        }
        let all = view.spec.completions.unwrap_or(0);
        if counted.failed_indexes.len() > 0 && counted.failed_indexes.len() + counted.succeeded_indexes.len() >= all {
            return fail("FailedIndexes", "Job has failed indexes");
        }
    }
    success(view, counted)
}

fn success(view: &JobView<'_>, counted: &CountedPods) -> Option<JobEnd> {
    let met = |reason: &str, message: String| Some(JobEnd { success: true, reason: reason.into(), message });
    if let Some(policy) = view.spec.success_policy.as_ref().filter(|_| view.is_indexed()) {
        let end = view.spec.completions.unwrap_or(0);
        for (i, rule) in policy.rules.iter().enumerate() {
            let wanted = rule.succeeded_indexes.as_deref().map(|text| CompletionIndexes::parse(text, end));
            let among =
                wanted.as_ref().map_or(counted.succeeded_indexes.len(), |w| counted.succeeded_indexes.common(w));
            let matched = match (&wanted, rule.succeeded_count) {
                (_, Some(least)) => among >= least,
                (Some(wanted), None) => counted.succeeded_indexes.is_superset(wanted),
                (None, None) => false,
            };
            if matched {
                return met("SuccessPolicy", format!("Matched rules at index {i}"));
            }
        }
    }
    let reached = match view.spec.completions {
        None => counted.succeeded > 0,
        Some(completions) => counted.succeeded >= completions,
    };
    // Running pods are waited for, or retired first.
    let idle = view.active.is_empty();
    if reached && idle { met("CompletionsReached", "Reached expected number of succeeded pods".into()) } else { None }
}

/// With restartPolicy OnFailure pods restart by themselves, and their restarts count as failures.
fn restarts_exceed(view: &JobView<'_>, limit: i32) -> bool {
    let policy = view.spec.template.spec.as_ref().and_then(|spec| spec.restart_policy.as_deref());
    if policy != Some("OnFailure") {
        return false;
    }
    let restarts: i32 =
        view.active.iter().flat_map(|pod| pod.containers.iter()).map(|container| container.restarts).sum();
    if limit == 0 { restarts > 0 } else { restarts >= limit }
}

/// Decides which pods to create or to retire.
fn manage(view: &JobView<'_>, counted: &CountedPods, plan: &mut JobPlan) {
    if view.is_suspended() {
        plan.retire.clone_from(&view.active);
        return;
    }
    let active = count(view.active.len());
    let wanted = match view.spec.completions {
        // The queue is empty, and the other workers finish their items.
        None if counted.succeeded > 0 => active,
        None => view.parallelism(),
        Some(completions) if view.per_index() => {
            let left = completions - counted.succeeded - counted.failed_indexes.len();
            left.min(view.parallelism())
        }
        Some(completions) => (completions - counted.succeeded).min(view.parallelism()),
    }
    .max(0);
    plan.retire = surplus(view, usize::try_from(wanted).unwrap_or(0));
    if !plan.retire.is_empty() {
        return;
    }
    let mut lacking = wanted - active;
    if view.only_replaces_failed() {
        lacking -= view.terminating;
    }
    if lacking <= 0 {
        return;
    }
    let wait = if view.per_index() { Duration::ZERO } else { plan.backoff.left(view.now) };
    if !wait.is_zero() {
        plan.look_again(wait);
        return;
    }
    let lacking = usize::try_from(lacking).unwrap_or(0).min(super::BURST);
    plan.create =
        if view.is_indexed() { pending_indexes(view, counted, lacking, plan) } else { vec![NewPod::Plain; lacking] };
}

/// No limit of the job bounds the refused pods that its policy ignores. The newest one stays, to show the reason.
fn superfluous_refusals(view: &JobView<'_>) -> Vec<Arc<SlimPod>> {
    let is_done = |pod: &&Arc<SlimPod>| pod.is_refused && !is_tracked(pod) && !pod.is_deleting();
    let ignored = view.pods.iter().filter(is_done).filter(|pod| view.action(pod) == PodFailureAction::Ignore);
    let mut pods: Vec<_> = ignored.cloned().collect();
    pods.sort_by_key(|pod| (pod.created, pod.name.clone()));
    pods.pop();
    pods
}

/// The pods without an index of their own, and then those with the least progress beyond the `wanted` number.
fn surplus(view: &JobView<'_>, wanted: usize) -> Vec<Arc<SlimPod>> {
    let mut pods = view.active.clone();
    pods.sort_by_key(|pod| {
        let ready_since = if pod.is_ready() { pod.ready_changed } else { None };
        (std::cmp::Reverse(pod.progress()), ready_since, pod.most_restarts(), pod.created, index_of(pod))
    });

    let mut taken = BTreeSet::new();
    let is_needed =
        |pod: &Arc<SlimPod>| !view.is_indexed() || view.valid_index(pod).is_some_and(|index| taken.insert(index));
    let (needed, mut surplus): (Vec<_>, Vec<_>) = pods.into_iter().partition(is_needed);
    surplus.extend(needed.into_iter().skip(wanted));
    surplus
}

/// Indexes to start now. The backoff of a failed index delays only that index.
fn pending_indexes(view: &JobView<'_>, counted: &CountedPods, number: usize, plan: &mut JobPlan) -> Vec<NewPod> {
    let mut held: BTreeSet<i32> = view.active.iter().filter_map(|pod| index_of(pod)).collect();
    if view.only_replaces_failed() {
        let terminating = view.pods.iter().filter(|pod| pod.is_deleting() && !pod.is_finished());
        held.extend(terminating.filter_map(|pod| index_of(pod)));
    }
    let free = |index: &i32| {
        !held.contains(index) && !counted.succeeded_indexes.contains(*index) && !counted.failed_indexes.contains(*index)
    };
    let is_due = |index: &i32| {
        let wait = counted.replaced.get(index).map_or(Duration::ZERO, |failed| view.index_wait(failed));
        if !wait.is_zero() {
            plan.look_again(wait);
        }
        wait.is_zero()
    };
    let indexes = (0..view.spec.completions.unwrap_or(0)).filter(free).filter(is_due).take(number);
    let failures = |index| counted.replaced.get(&index).map(|failed| view.failures_with(failed)).unwrap_or_default();
    indexes.map(|index| NewPod::Index(index, failures(index))).collect()
}

/// Sets the conditions at the end: first that the result is decided, and when all pods are gone and counted, the result
/// itself.
fn finish(view: &JobView<'_>, counted: &CountedPods, end: Option<JobEnd>, plan: &mut JobPlan) {
    let Some(end) = end else { return };
    let (target, done) = if end.success { ("SuccessCriteriaMet", "Complete") } else { ("FailureTarget", "Failed") };
    let status = &mut plan.status;
    if !is_true(status, target) {
        set_condition(status, target, "True", &end.reason, &end.message, view.now);
    }
    if counted.open || !view.active.is_empty() || view.terminating > 0 {
        return;
    }
    set_condition(status, done, "True", &end.reason, &end.message, view.now);
    // A suspended job may end without having been resumed.
    status.start_time.get_or_insert(Time(view.now));
    if end.success {
        // The start may come from a clock that was ahead, and the server refuses an earlier end.
        status.completion_time = status.start_time.clone().max(Some(Time(view.now)));
        plan.events.push((false, "Completed".into(), "Job completed".into()));
    } else {
        plan.events.push((true, end.reason, end.message));
    }
}

/// Numbers of running pods, without those that this plan removes.
fn counts(view: &JobView<'_>, plan: &mut JobPlan) {
    let leaving = |pod: &Arc<SlimPod>| plan.retire.iter().chain(&plan.stop).any(|other| other.uid == pod.uid);
    let staying: Vec<_> = view.active.iter().filter(|pod| !leaving(pod)).collect();
    let ready = count(staying.iter().filter(|pod| pod.is_ready()).count());
    plan.status.active = nonzero(count(staying.len()));
    plan.status.ready = Some(ready);
    plan.status.terminating = Some(view.terminating + count(view.active.len() - staying.len()));
}

#[cfg(test)]
#[path = "plan_tests.rs"]
mod tests;
