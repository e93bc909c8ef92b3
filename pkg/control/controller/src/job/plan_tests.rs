use serde_json::{Value, json};

use super::*;
use crate::job::state::{FINALIZER, INDEX, INDEX_FAILURES, IndexFailures};

fn job(spec: Value, status: Value) -> Job {
    let mut full = json!({ "template": { "spec": { "restartPolicy": "Never", "containers": [] } }, "parallelism": 2, "completions": 3 });
    for (key, value) in spec.as_object().unwrap() {
        full[key] = value.clone();
    }
    serde_json::from_value(json!({ "metadata": { "name": "j", "uid": "j" }, "spec": full, "status": status })).unwrap()
}

fn pod(uid: &str, phase: &str, tracked: bool, index: Option<i32>) -> Arc<SlimPod> {
    let mut pod = json!({ "metadata": { "name": uid, "uid": uid, "finalizers": if tracked { vec![FINALIZER] } else { vec![] } },
        "status": { "phase": phase } });
    if let Some(index) = index {
        pod["metadata"]["annotations"] = json!({ INDEX: index.to_string() });
    }
    Arc::new(serde_json::from_value(pod).unwrap())
}

fn at(seconds: i64) -> Timestamp {
    Timestamp::from_second(1_800_000_000 + seconds).unwrap()
}

fn run(job: &Job, pods: &[Arc<SlimPod>]) -> JobPlan {
    plan(job, pods, JobBackoff::default(), at(0))
}

/// The first pod of an index.
fn first_of(index: i32) -> NewPod {
    NewPod::Index(index, IndexFailures::default())
}

/// The job with the plan's status, and the released pods without their finalizer.
fn apply(job: &Job, pods: &[Arc<SlimPod>], plan: &JobPlan) -> (Job, Vec<Arc<SlimPod>>) {
    let released = |pod: &Arc<SlimPod>| plan.release.iter().any(|other| other.uid == pod.uid);
    let pods = pods.iter().map(|pod| {
        if released(pod) { Arc::new(SlimPod { finalizers: Box::new([]), ..(**pod).clone() }) } else { pod.clone() }
    });
    (Job { status: Some(plan.status.clone()), ..job.clone() }, pods.collect())
}

#[test]
fn creates_up_to_parallelism_and_what_is_left() {
    assert_eq!(run(&job(json!({}), Value::Null), &[]).create, [NewPod::Plain; 2]);
    let status = json!({ "startTime": "2026-01-01T00:00:00Z", "succeeded": 2 });
    assert_eq!(run(&job(json!({}), status), &[]).create, [NewPod::Plain]);
    let running = [pod("a", "Running", true, None), pod("b", "Pending", true, None)];
    let full = run(&job(json!({}), Value::Null), &running);
    assert!(full.create.is_empty() && full.retire.is_empty());
    assert_eq!(full.status.active, Some(2));
    let shrunk = run(&job(json!({ "parallelism": 1 }), Value::Null), &running);
    assert_eq!(shrunk.retire.len(), 1);
}

#[test]
fn a_job_that_started_under_a_wrong_clock_completes() {
    let plan = run(&job(json!({}), json!({ "startTime": at(300).to_string(), "succeeded": 3 })), &[]);
    assert_eq!(plan.status.completion_time.map(|time| time.0), Some(at(300)));
}

#[test]
fn each_finished_pod_is_counted_once() {
    let job = job(json!({ "completions": 1 }), Value::Null);
    let pods = [pod("a", "Succeeded", true, None)];
    let first = run(&job, &pods);
    let uncounted = first.status.uncounted_terminated_pods.clone().unwrap();
    assert_eq!((uncounted.succeeded, first.status.succeeded), (Some(vec!["a".to_owned()]), None));
    assert_eq!(first.release.len(), 1);
    assert!(first.create.is_empty());
    assert!(condition(&first.status, "Complete").is_none(), "not before it is counted");
    assert!(is_true(&first.status, "SuccessCriteriaMet"));
    // The cache is late: planning again must not count anything twice.
    let (counting, released) = apply(&job, &pods, &first);
    let late = run(&counting, &pods);
    assert_eq!(late.status, first.status);
    let done = run(&counting, &released);
    assert_eq!(done.status.succeeded, Some(1));
    assert!(is_true(&done.status, "Complete"));
    assert_eq!(done.events, [(false, "Completed".to_owned(), "Job completed".to_owned())]);
    assert!(done.status.completion_time.is_some());
}

#[test]
fn failures_wait_and_then_end_the_job() {
    let limited = job(json!({ "backoffLimit": 1 }), Value::Null);
    let one = run(&limited, &[pod("a", "Failed", true, None)]);
    assert!(one.create.is_empty(), "the replacement waits");
    assert_eq!(one.backoff.failures, 1);
    assert_eq!(one.again, Some(Duration::from_secs(10)));
    let pods = [pod("a", "Failed", true, None), pod("b", "Failed", true, None), pod("c", "Running", true, None)];
    let two = run(&limited, &pods);
    assert_eq!(condition(&two.status, "FailureTarget").unwrap().reason.as_deref(), Some("BackoffLimitExceeded"));
    assert_eq!(two.stop.len(), 1);
    assert!(condition(&two.status, "Failed").is_none(), "c has to end first");
    let (counting, released) = apply(&limited, &pods[..2], &two);
    let done = run(&counting, &released);
    let failed = condition(&done.status, "Failed").unwrap();
    assert_eq!(failed.message.as_deref(), Some("Job has reached the specified backoff limit"));
    assert_eq!(done.status.failed, Some(2));
    assert!(done.events[0].0);
}

#[test]
fn backoff_doubles_and_is_bounded() {
    let left = |failures| JobBackoff { failures, last: Some(at(0)) }.left(at(4)).as_secs();
    assert_eq!([left(0), left(1), left(2), left(3), left(30)], [0, 6, 16, 36, 596]);
}

#[test]
fn deadline_and_suspension() {
    let started = json!({ "startTime": "2027-01-15T08:00:00Z" });
    assert_eq!(at(0), "2027-01-15T08:00:00Z".parse::<Timestamp>().unwrap());
    let job = |suspend: bool| job(json!({ "activeDeadlineSeconds": 30, "suspend": suspend }), started.clone());
    let running = [pod("a", "Running", true, None)];
    assert_eq!(run(&job(false), &running).again, Some(Duration::from_secs(30)));
    let late = plan(&job(false), &running, JobBackoff::default(), at(30));
    assert_eq!(condition(&late.status, "FailureTarget").unwrap().reason.as_deref(), Some("DeadlineExceeded"));
    let suspended = plan(&job(true), &running, JobBackoff::default(), at(99));
    assert!(is_true(&suspended.status, "Suspended"));
    assert_eq!((suspended.retire.len(), suspended.stop.len()), (1, 0));
    assert!(suspended.status.start_time.is_none(), "its template may change as if it had never run");
    let mut resumed = job(false);
    resumed.status = Some(suspended.status);
    let resumed = plan(&resumed, &[], JobBackoff::default(), at(200));
    assert_eq!(resumed.status.start_time.unwrap().0, at(200), "the deadline restarts");
    assert_eq!(resumed.create.len(), 2);
}

#[test]
fn indexed_jobs_run_each_index_once() {
    let indexed = job(json!({ "completionMode": "Indexed", "completions": 4, "parallelism": 3 }), Value::Null);
    let first = run(&indexed, &[]);
    assert_eq!(first.create, [0, 1, 2].map(first_of));
    let pods = [
        pod("a", "Succeeded", true, Some(1)),
        pod("b", "Running", true, Some(0)),
        pod("c", "Succeeded", true, Some(1)),
    ];
    let next = run(&indexed, &pods);
    assert_eq!(next.create, [2, 3].map(first_of));
    assert_eq!(next.status.completed_indexes.as_deref(), Some("1"));
    assert_eq!(next.status.succeeded, Some(1), "the same index counts once");
}

#[test]
fn limits_for_each_index() {
    let spec =
        json!({ "completionMode": "Indexed", "completions": 2, "backoffLimitPerIndex": 0, "backoffLimit": i32::MAX });
    let indexed = job(spec, Value::Null);
    let pods = [pod("a", "Failed", true, Some(0)), pod("b", "Running", true, Some(1))];
    let failed = run(&indexed, &pods);
    assert_eq!(failed.status.failed_indexes.as_deref(), Some("0"));
    assert!(failed.create.is_empty() && condition(&failed.status, "FailureTarget").is_none());
    let (counting, mut released) = apply(&indexed, &pods, &failed);
    released[1] = pod("b", "Succeeded", true, Some(1));
    let done = run(&counting, &released);
    assert_eq!(condition(&done.status, "FailureTarget").unwrap().reason.as_deref(), Some("FailedIndexes"));
}

/// A pod that failed at that second, after earlier failures of its index.
fn failed(uid: &str, index: i32, before: &str, second: i64) -> Arc<SlimPod> {
    let pod = pod(uid, "Failed", true, Some(index));
    let mut annotations = pod.annotations.to_vec();
    annotations.push((INDEX_FAILURES.into(), before.into()));
    Arc::new(SlimPod { created: Some(at(second)), annotations: annotations.into(), ..(*pod).clone() })
}

#[test]
fn many_pods_are_counted_in_portions() {
    let mut all = job(json!({ "completions": 600, "parallelism": 600 }), Value::Null);
    let mut pods: Vec<_> = (0..600).map(|i| pod(&format!("p{i}"), "Succeeded", true, None)).collect();
    for (named, succeeded) in [(500, None), (100, Some(500)), (0, Some(600))] {
        let plan = run(&all, &pods);
        assert!(plan.create.is_empty(), "all of them count at once");
        let uncounted = plan.status.uncounted_terminated_pods.clone().unwrap().succeeded.unwrap_or_default();
        assert_eq!((uncounted.len(), plan.status.succeeded), (named, succeeded));
        assert_eq!(is_true(&plan.status, "Complete"), named == 0);
        (all, pods) = apply(&all, &pods, &plan);
    }
}

#[test]
fn an_index_that_failed_delays_no_other() {
    let spec = json!({ "completionMode": "Indexed", "completions": 4, "parallelism": 2, "backoffLimitPerIndex": 3 });
    let indexed = job(spec, json!({ "startTime": "2027-01-15T08:00:00Z" }));
    let mut pods = vec![failed("a", 0, "1", 0), pod("b", "Running", true, Some(1))];
    let at_once = run(&indexed, &pods);
    assert_eq!((at_once.create, at_once.again), (vec![first_of(2)], Some(Duration::from_secs(20))));
    assert!(at_once.release.is_empty(), "it keeps the failure count for its replacement");
    let later = plan(&indexed, &pods, JobBackoff::default(), at(20));
    assert_eq!(later.create, [NewPod::Index(0, IndexFailures { counted: 2, ignored: 0 })]);
    pods.push(pod("c", "Pending", true, Some(0)));
    let replaced = plan(&indexed, &pods, JobBackoff::default(), at(21));
    assert_eq!(replaced.release.iter().map(|pod| pod.uid.as_str()).collect::<Vec<_>>(), ["a"]);
    assert_eq!(replaced.status.uncounted_terminated_pods.unwrap().failed, Some(vec!["a".to_owned()]));
}

#[test]
fn failures_that_are_ignored_delay_but_do_not_count() {
    let spec = json!({
        "completionMode": "Indexed", "completions": 1, "backoffLimitPerIndex": 0, "backoffLimit": 0,
        "podFailurePolicy": { "rules": [{ "action": "Ignore", "onExitCodes": { "operator": "In", "values": [7] } }] },
    });
    let mut pod = (*failed("a", 0, "0", 0)).clone();
    pod.containers = Box::new([crate::pod::ContainerSummary { terminated: Some((7, None)), ..Default::default() }]);
    let pods = [Arc::new(pod)];
    let indexed = job(spec, Value::Null);
    assert_eq!((run(&indexed, &pods).create, run(&indexed, &pods).again), (vec![], Some(Duration::from_secs(10))));
    let later = plan(&indexed, &pods, JobBackoff::default(), at(10));
    assert_eq!(later.create, [NewPod::Index(0, IndexFailures { counted: 0, ignored: 1 })]);
}

#[test]
fn a_job_that_ends_lets_go_of_pods_that_wait() {
    let spec =
        json!({ "completionMode": "Indexed", "completions": 2, "backoffLimitPerIndex": 5, "activeDeadlineSeconds": 5 });
    let indexed = job(spec, json!({ "startTime": "2027-01-15T08:00:00Z" }));
    let pods = [failed("a", 0, "0", 0)];
    let late = plan(&indexed, &pods, JobBackoff::default(), at(5));
    assert!(is_true(&late.status, "FailureTarget") && !is_true(&late.status, "Failed"));
    let (counting, pods) = apply(&indexed, &pods, &late);
    let letting_go = plan(&counting, &pods, JobBackoff::default(), at(6));
    assert_eq!(letting_go.release.len(), 1);
    let (counting, pods) = apply(&counting, &pods, &letting_go);
    let done = plan(&counting, &pods, JobBackoff::default(), at(7));
    assert!(is_true(&done.status, "Failed"));
    assert_eq!(done.status.failed, Some(1));
}

#[test]
fn a_suspended_job_with_nothing_left_to_do_ends() {
    let idle = run(&job(json!({ "completions": 0, "suspend": true }), Value::Null), &[]);
    assert!(is_true(&idle.status, "Complete") && condition(&idle.status, "Suspended").is_none());
}

#[test]
fn a_success_policy_ends_early() {
    let spec = json!({ "completionMode": "Indexed", "completions": 5, "successPolicy": { "rules": [{ "succeededIndexes": "0,2", "succeededCount": 1 }] } });
    let plan =
        run(&job(spec, Value::Null), &[pod("a", "Succeeded", true, Some(2)), pod("b", "Running", true, Some(3))]);
    let met = condition(&plan.status, "SuccessCriteriaMet").unwrap();
    assert_eq!(
        (met.reason.as_deref(), met.message.as_deref()),
        (Some("SuccessPolicy"), Some("Matched rules at index 0"))
    );
    assert_eq!(plan.retire.len(), 1);
}

#[test]
fn without_completions_one_success_is_enough_when_all_are_done() {
    let mut queue = job(json!({}), Value::Null);
    queue.spec.as_mut().unwrap().completions = None;
    let pods = [pod("a", "Succeeded", true, None), pod("b", "Running", true, None)];
    let waiting = run(&queue, &pods);
    assert!(waiting.create.is_empty() && condition(&waiting.status, "SuccessCriteriaMet").is_none());
    assert!(is_true(&run(&queue, &pods[..1]).status, "SuccessCriteriaMet"));
}

fn names(pods: &[Arc<SlimPod>]) -> Vec<&str> {
    pods.iter().map(|pod| pod.name.as_str()).collect()
}

#[test]
fn a_pod_without_an_index_of_its_own_is_retired() {
    let indexed = job(json!({ "completionMode": "Indexed" }), Value::Null);
    for index in [None, Some(0), Some(3)] {
        let plan = run(&indexed, &[pod("odd", "Pending", true, index), pod("good", "Running", true, Some(0))]);
        assert_eq!(names(&plan.retire), ["odd"], "{index:?}");
    }
}

#[test]
fn the_pods_that_a_success_leaves_over_do_not_count_as_failed() {
    let spec = json!({ "completionMode": "Indexed", "successPolicy": { "rules": [{ "succeededIndexes": "0" }] } });
    let plan = run(
        &job(spec, Value::Null),
        &[pod("leader", "Succeeded", true, Some(0)), pod("worker", "Running", true, Some(1))],
    );
    assert_eq!((names(&plan.retire), plan.stop.len()), (vec!["worker"], 0));
}

#[test]
fn workers_finish_their_items_after_the_first_success() {
    let queue = job(json!({ "completions": null, "parallelism": 0 }), json!({ "succeeded": 1 }));
    assert!(run(&queue, &[pod("worker", "Running", true, None)]).retire.is_empty());
}

#[test]
fn a_false_condition_does_not_hold_up_the_end() {
    let status = json!({ "failed": 9, "conditions": [{ "type": "FailureTarget", "status": "False" }] });
    assert!(is_true(&run(&job(json!({}), status), &[]).status, "FailureTarget"));
}

#[test]
fn the_backoff_for_a_deleted_pod_begins_with_the_request() {
    let metadata =
        json!({ "finalizers": [FINALIZER], "deletionTimestamp": at(600), "deletionGracePeriodSeconds": 600 });
    let init = json!({ "state": { "terminated": { "finishedAt": at(-900) } } });
    let status = json!({ "phase": "Running", "initContainerStatuses": [init], "containerStatuses": [{}] });
    let deleted = serde_json::from_value(json!({ "metadata": metadata, "status": status })).unwrap();
    assert_eq!(run(&job(json!({}), Value::Null), &[Arc::new(deleted)]).again, Some(Duration::from_secs(10)));
}

#[test]
fn the_pods_that_a_failing_job_stops_fail_no_index() {
    let status = json!({ "conditions": [{ "type": "FailureTarget", "status": "True" }] });
    let failing = job(json!({ "completionMode": "Indexed", "backoffLimitPerIndex": 0 }), status);
    assert_eq!(run(&failing, &[pod("stopped", "Failed", true, Some(0))]).status.failed_indexes.as_deref(), Some(""));
}

#[test]
fn refused_pods_that_the_policy_ignores_back_off_and_do_not_pile_up() {
    let refused = |name: &str, second: i64, tracked: bool| {
        let conditions =
            [crate::pod::SlimPodCondition { kind: "PodScheduled".into(), status: "True".into(), reason: "".into() }];
        let failed = SlimPod::clone(&pod(name, "Failed", tracked, None));
        Arc::new(SlimPod { is_refused: true, created: Some(at(second)), conditions: conditions.into(), ..failed })
    };
    let pods = [refused("b", -20, false), refused("a", -30, false), refused("c", -1, true)];
    let policy = json!({ "rules": [{ "action": "Ignore", "onPodConditions": [{ "type": "PodScheduled" }] }] });

    let plan = run(&job(json!({ "podFailurePolicy": policy }), Value::Null), &pods);
    assert_eq!(plan.retire.iter().map(|pod| &*pod.name).collect::<Vec<_>>(), ["a"]);
    assert_eq!((plan.create.len(), plan.again), (0, Some(Duration::from_secs(9))));
    assert!(run(&job(json!({}), Value::Null), &pods).retire.is_empty(), "counted failures stay");
}
