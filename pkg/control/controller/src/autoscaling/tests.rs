//! Tables of loads and rules with the replicas that follow.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use jiff::Timestamp;
use k8s_openapi::api::autoscaling::v2::HorizontalPodAutoscalerBehavior;
use k8s_openapi::api::core::v1::Pod;
use kube::client::Body;
use parking_lot::Mutex;
use serde_json::{Value, json};

use super::ScaleTarget;
use super::behavior::{ReplicaRange, ScalingHistory};
use super::evaluate::{current_usage, requests};
use super::replicas::{
    PodSample, ReplicaProposal, Samples, ScalingTolerance, UsageTarget, by_pods, by_share, by_value,
};
use super::report::AutoscalerReport;

const TENTH: ScalingTolerance = ScalingTolerance { up: 0.1, down: 0.1 };

fn now() -> Timestamp {
    "2026-01-01T01:00:00Z".parse().expect("a time")
}

/// A pod that has run for an hour. `state`: `ready`, `unready`, `pending`, `failed` or `deleted`.
fn pod(name: &str, state: &str) -> Pod {
    let phase = match state {
        "pending" => "Pending",
        "failed" => "Failed",
        _ => "Running",
    };
    let ready = if state == "unready" { "False" } else { "True" };
    let condition = json!({"type": "Ready", "status": ready, "lastTransitionTime": "2026-01-01T00:00:01Z"});
    let mut metadata = json!({"name": name});
    if state == "deleted" {
        metadata["deletionTimestamp"] = json!("2026-01-01T00:59:00Z");
    }
    let status = json!({"phase": phase, "startTime": "2026-01-01T00:00:00Z", "conditions": [condition]});
    serde_json::from_value(json!({"metadata": metadata, "status": status})).expect("a pod")
}

fn samples(values: &[Option<i64>]) -> Samples {
    let sample = |value: i64| PodSample { value, at: now(), window: Duration::from_secs(15) };
    let named = values.iter().enumerate().filter_map(|(i, value)| Some((i.to_string(), sample((*value)?))));
    named.collect()
}

#[test]
fn utilization_leads_to_replicas() {
    // The target is 50 % of a request of one core.
    for (what, states, values, expected) in [
        ("double load", vec!["ready"; 2], vec![Some(1000); 2], Ok(4)),
        ("half load", vec!["ready"; 4], vec![Some(250); 4], Ok(2)),
        ("a little more", vec!["ready"; 3], vec![Some(540); 3], Ok(3)),
        ("exactly on target with a missing metric", vec!["ready"; 2], vec![Some(500), None], Ok(2)),
        ("a pod without a metric counts as idle", vec!["ready"; 2], vec![Some(1000), None], Ok(2)),
        ("a pod without a metric counts as busy", vec!["ready"; 4], vec![Some(100), Some(100), Some(100), None], Ok(3)),
        ("an unready pod counts as idle", vec!["ready", "ready", "unready"], vec![Some(1000); 3], Ok(4)),
        ("a pending pod counts as idle", vec!["ready", "pending"], vec![Some(900), None], Ok(2)),
        ("others do not count", vec!["ready", "failed", "deleted"], vec![Some(1000), None, Some(9000)], Ok(2)),
        ("no metrics", vec!["ready"], vec![None], Err("did not receive metrics for any ready pods")),
        ("no pods", vec![], vec![], Err("no pods returned by selector while calculating replica count")),
    ] {
        let pods: Vec<Pod> = states.iter().enumerate().map(|(i, state)| pod(&i.to_string(), state)).collect();
        let requests: HashMap<String, i64> = (0..pods.len()).map(|i| (i.to_string(), 1000)).collect();
        let current =
            i32::try_from(states.iter().filter(|s| !matches!(**s, "failed" | "deleted")).count()).expect("few");
        let target = UsageTarget::Utilization(50, requests);
        let proposal = by_pods(current, &pods, &samples(&values), &target, true, TENTH, now());
        let replicas = proposal.map(|proposal| proposal.replicas).map_err(|error| error.to_string());
        assert_eq!(replicas, expected.map_err(str::to_owned), "{what}");
    }
}

#[test]
fn shared_values_lead_to_replicas() {
    let pods = [pod("0", "ready"), pod("1", "ready"), pod("2", "unready")];
    for (current, value, target, expected) in
        [(3, 3000, 1000, 6), (3, 1050, 1000, 3), (0, 2500, 1000, 3), (0, 0, 1000, 0)]
    {
        assert_eq!(by_value(current, &pods, value, target, TENTH), expected, "{current} {value}");
    }
    for (current, value, target, expected) in
        [(2, 6000, 1000, (6, 3000)), (5, 5200, 1000, (5, 1040)), (0, 1500, 1000, (2, 1500))]
    {
        let proposal = by_share(current, value, target, TENTH);
        assert_eq!((proposal.replicas, proposal.average), expected, "{current} {value}");
    }
}

fn behavior(value: Value) -> HorizontalPodAutoscalerBehavior {
    serde_json::from_value(value).expect("a behavior")
}

#[test]
fn changes_keep_to_the_rules() {
    let slow = behavior(json!({
        "scaleUp": {"stabilizationWindowSeconds": 0, "policies": [{"type": "Pods", "value": 2, "periodSeconds": 60}]},
        "scaleDown": {"stabilizationWindowSeconds": 0, "policies": [{"type": "Percent", "value": 10, "periodSeconds": 60}]},
    }));
    let frozen = behavior(json!({"scaleUp": {"selectPolicy": "Disabled"}, "scaleDown": {"selectPolicy": "Disabled"}}));
    for (behavior, current, desired, replicas, limited) in [
        (None, 3, 5, 5, "DesiredWithinRange"),
        (None, 1, 9, 4, "ScaleUpLimit"),
        (None, 8, 40, 16, "ScaleUpLimit"),
        (None, 15, 40, 20, "TooManyReplicas"),
        (Some(&slow), 3, 9, 5, "ScaleUpLimit"),
        (Some(&slow), 20, 1, 18, "ScaleDownLimit"),
        (Some(&frozen), 3, 9, 3, "ScaleUpLimit"),
        (Some(&frozen), 3, 2, 3, "ScaleDownStabilized"),
    ] {
        let range = ReplicaRange { min: 1, max: 20 };
        let settled = ScalingHistory::default().settle(behavior, current, desired, range, Instant::now());
        assert_eq!(settled.replicas, replicas, "{current} → {desired}");
        if limited != "ScaleDownStabilized" {
            assert_eq!(settled.limited.1.0, limited, "{current} → {desired}");
        }
    }
}

#[test]
fn the_past_makes_changes_slower() {
    let begun = Instant::now();
    let range = ReplicaRange { min: 1, max: 20 };
    let mut history = ScalingHistory::begin(6, begun);
    let mut at = |seconds: u64, desired: i32| {
        let settled = history.settle(None, 6, desired, range, begun + Duration::from_secs(seconds));
        (settled.replicas, settled.stabilized.0)
    };
    assert_eq!(at(15, 2), (6, "ScaleDownStabilized"));
    assert_eq!(at(200, 4), (6, "ScaleDownStabilized"));
    // The first recommendation is five minutes old.
    assert_eq!(at(301, 2), (4, "ScaleDownStabilized"));
    assert_eq!(at(600, 2), (2, "ReadyForNewScale"));

    let two_a_minute = behavior(json!({
        "scaleUp": {"policies": [{"type": "Pods", "value": 2, "periodSeconds": 60}]}, "scaleDown": {},
    }));
    let mut history = ScalingHistory::default();
    let mut grow = |current: i32, seconds: u64| {
        let now = begun + Duration::from_secs(seconds);
        let replicas = history.settle(Some(&two_a_minute), current, 10, range, now).replicas;
        history.changed(current, replicas, now);
        replicas
    };
    assert_eq!((grow(2, 0), grow(4, 30), grow(4, 61)), (4, 4, 6));
}

#[test]
fn a_request_of_the_pod_stands_for_those_of_its_containers() {
    let containers = json!([{"name": "a", "resources": {"requests": {"cpu": "100m", "memory": "1k"}}}]);
    let spec = json!({"resources": {"requests": {"cpu": "500m"}}, "containers": containers});
    let pods: [Pod; 1] = [serde_json::from_value(json!({"metadata": {"name": "p"}, "spec": spec})).expect("a pod")];
    let of = |resource, container| {
        requests(&pods, resource, container).map(|all| all["p"]).map_err(|error| error.to_string())
    };
    assert_eq!((of("cpu", None), of("cpu", Some("a")), of("memory", None)), (Ok(500), Ok(100), Ok(1_000_000)));
}

#[test]
fn a_window_never_reverses_a_change() {
    let window = json!({"stabilizationWindowSeconds": 300});
    let rules = behavior(json!({"scaleUp": window, "scaleDown": window}));
    let now = Instant::now();
    for (earlier, desired) in [(2, 8), (8, 2)] {
        let settled =
            ScalingHistory::begin(earlier, now).settle(Some(&rules), 5, desired, ReplicaRange { min: 1, max: 20 }, now);
        assert_eq!(settled.replicas, 5, "{earlier}, then {desired}");
    }
}

#[test]
fn a_policy_counts_from_the_size_at_the_start_of_its_period() {
    let rules = behavior(json!({"scaleUp": {"policies": [{"type": "Pods", "value": 2, "periodSeconds": 60}]}}));
    let now = Instant::now();
    let mut history = ScalingHistory::default();
    history.changed(10, 4, now);
    assert_eq!(history.settle(Some(&rules), 4, 20, ReplicaRange { min: 1, max: 20 }, now).replicas, 12);
}

#[test]
fn only_its_own_zero_lets_an_autoscaler_go_on() {
    let mut report = AutoscalerReport::of(&Default::default());
    assert!(!report.has_scaled_to_zero());
    for replicas in [2, 0] {
        report.rescaled(replicas, "", Ok(()));
        assert_eq!(report.has_scaled_to_zero(), replicas == 0);
    }
}

#[test]
fn memory_is_shown_in_binary_units() {
    let proposal = ReplicaProposal { replicas: 1, utilization: None, average: (3 << 20) * 1000 + 333 };
    assert_eq!(current_usage("memory", &proposal).average_value.unwrap().0, "3Mi");
}

#[tokio::test]
async fn a_rescale_is_repeated_after_a_conflict_unless_the_size_has_changed() {
    let scale = |replicas: i32| json!({"spec": {"replicas": replicas}});
    for (meanwhile, succeeds) in [(2, true), (0, false)] {
        let conflict = json!({"kind": "Status", "status": "Failure", "code": 409, "reason": "Conflict"});
        let answers = Arc::new(Mutex::new([(409, conflict), (200, scale(meanwhile)), (200, scale(5))].into_iter()));
        let server = tower::service_fn(move |_: http::Request<Body>| {
            let (code, body) = answers.lock().next().expect("at most three requests");
            std::future::ready(http::Response::builder().status(code).body(Body::from(body.to_string().into_bytes())))
        });

        let target = ScaleTarget { path: "/scale".into(), scale: scale(2), replicas: 2, selector: String::new() };
        assert_eq!(target.rescale(&client::in_process(server, "default"), 5).await.is_ok(), succeeds);
    }
}
