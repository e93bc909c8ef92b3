use serde_json::{Value, json};

use super::*;

fn set(replicas: i32, extra: Value) -> StatefulSet {
    let mut spec = json!({ "replicas": replicas, "selector": {}, "template": {}, "serviceName": "s" });
    for (key, value) in extra.as_object().unwrap() {
        spec[key] = value.clone();
    }
    serde_json::from_value(json!({ "metadata": { "name": "web" }, "spec": spec })).unwrap()
}

fn pod(ordinal: i32, revision: &str, state: &str) -> Arc<SlimPod> {
    let phase = match state {
        "ready" | "unready" | "deleting" => "Running",
        other => other,
    };
    let mut pod = json!({ "metadata": { "name": format!("web-{ordinal}"), "uid": format!("u{ordinal}"), "labels": { HASH_LABEL: revision } },
        "status": { "phase": phase, "conditions": [{ "type": "Ready", "status": if state == "unready" { "False" } else { "True" } }] } });
    if state == "deleting" {
        pod["metadata"]["deletionTimestamp"] = "2026-01-01T00:00:00Z".into();
    }
    Arc::new(serde_json::from_value(pod).unwrap())
}

fn run(set: &StatefulSet, pods: &[Arc<SlimPod>]) -> Vec<StatefulSetStep> {
    let revisions = StatefulSetRevisions { current: "old".into(), update: "new".into() };
    steps(set, pods, &revisions, Timestamp::now())
}

fn create(ordinal: i32) -> StatefulSetStep {
    StatefulSetStep::Create(ordinal, "new".into())
}

fn delete(ordinal: i32) -> StatefulSetStep {
    StatefulSetStep::Delete(format!("web-{ordinal}"))
}

#[test]
fn a_huge_set_grows_step_by_step() {
    let huge = set(i32::MAX, json!({ "podManagementPolicy": "Parallel", "ordinals": { "start": 1 } }));
    assert_eq!(run(&huge, &[pod(1_000_000, "old", "ready")]), Vec::from_iter((1..=501).map(create)));
}

#[test]
fn pods_come_in_order_each_when_the_one_before_is_ready() {
    let three = set(3, json!({}));
    assert_eq!(run(&three, &[]), [create(0)]);
    assert_eq!(run(&three, &[pod(0, "new", "unready")]), []);
    assert_eq!(run(&three, &[pod(0, "new", "ready")]), [create(1)]);
    assert_eq!(run(&three, &[pod(0, "new", "ready"), pod(2, "new", "ready")]), [create(1)]);
    assert_eq!(
        run(&three, &[pod(0, "new", "Failed"), pod(1, "new", "ready")]),
        [StatefulSetStep::Replace("web-0".into())]
    );
    assert_eq!(run(&three, &[pod(0, "new", "deleting")]), []);
    assert_eq!(run(&set(2, json!({ "ordinals": { "start": 5 } })), &[pod(5, "new", "ready")]), [create(6)]);
    let parallel = set(3, json!({ "podManagementPolicy": "Parallel" }));
    assert_eq!(run(&parallel, &[pod(1, "new", "unready")]), [create(0), create(2)]);
}

#[test]
fn pods_go_from_the_highest_and_one_at_a_time() {
    let one = set(1, json!({}));
    let pods = [pod(0, "new", "ready"), pod(1, "new", "ready"), pod(2, "new", "ready")];
    assert_eq!(run(&one, &pods), [delete(2)]);
    assert_eq!(run(&one, &[pods[0].clone(), pods[1].clone(), pod(2, "new", "deleting")]), []);
    assert_eq!(run(&one, &[pod(0, "new", "unready"), pods[1].clone()]), [], "not while a lower one is unhealthy");
    assert_eq!(run(&set(0, json!({ "podManagementPolicy": "Parallel" })), &pods), [delete(2), delete(1), delete(0)]);
}

#[test]
fn updates_go_from_the_highest_down_to_the_partition() {
    let roll = |partition: i32| {
        set(3, json!({ "updateStrategy": { "type": "RollingUpdate", "rollingUpdate": { "partition": partition } } }))
    };
    let old = [pod(0, "old", "ready"), pod(1, "old", "ready"), pod(2, "old", "ready")];
    assert_eq!(run(&roll(0), &old), [delete(2)]);
    assert_eq!(run(&roll(0), &[old[0].clone(), old[1].clone(), pod(2, "new", "unready")]), []);
    assert_eq!(run(&roll(0), &[old[0].clone(), old[1].clone(), pod(2, "new", "ready")]), [delete(1)]);
    assert_eq!(run(&roll(2), &[old[0].clone(), old[1].clone(), pod(2, "new", "ready")]), []);
    assert_eq!(run(&roll(2), &[old[0].clone(), pod(2, "new", "ready")]), [StatefulSetStep::Create(1, "old".into())]);
    assert_eq!(run(&set(3, json!({ "updateStrategy": { "type": "OnDelete" } })), &old), []);
}

#[test]
fn as_many_pods_are_away_as_is_allowed() {
    let roll = |most: Value, policy: &str| {
        let strategy = json!({ "type": "RollingUpdate", "rollingUpdate": { "partition": 1, "maxUnavailable": most } });
        set(5, json!({ "podManagementPolicy": policy, "updateStrategy": strategy }))
    };
    let pods = |states: [(&str, &str); 5]| -> Vec<_> {
        (0..).zip(states).map(|(ordinal, (revision, state))| pod(ordinal, revision, state)).collect()
    };
    let old = ("old", "ready");
    let new = ("new", "ready");
    for policy in ["OrderedReady", "Parallel"] {
        let run = |most: Value, states| run(&roll(most, policy), &pods(states));
        assert_eq!(run(json!(2), [old; 5]), [delete(4), delete(3)], "{policy}");
        assert_eq!(run(json!("79%"), [old; 5]), [delete(4), delete(3), delete(2)], "rounded down");
        assert_eq!(run(json!("1%"), [old; 5]), [delete(4)], "one at least");
        assert_eq!(run(json!(9), [old, old, new, new, new]), [delete(1)], "down to the partition");
    }
    let broken = ("old", "unready");
    let gone = ("old", "deleting");
    let run = |policy: &str, states| run(&roll(json!(2), policy), &pods(states));
    assert_eq!(run("OrderedReady", [old, old, old, broken, old]), [], "waits for the broken one");
    assert_eq!(run("Parallel", [old, broken, old, broken, old]), [delete(3), delete(1)]);
    assert_eq!(run("Parallel", [old, old, old, old, gone]), [delete(3)]);
    assert_eq!(run("Parallel", [old, old, old, ("new", "unready"), gone]), []);
}

#[test]
fn a_rollout_ends_when_all_are_new_and_well() {
    let three = set(3, json!({}));
    let revisions = StatefulSetRevisions { current: "old".into(), update: "new".into() };
    let mut pods = vec![pod(0, "old", "ready"), pod(1, "new", "ready"), pod(2, "new", "ready")];
    let during = status(&three, &pods, &revisions, None, Timestamp::now());
    assert_eq!(
        (during.current_revision.as_deref(), during.current_replicas, during.updated_replicas),
        (Some("old"), Some(1), Some(2))
    );
    pods[0] = pod(0, "new", "ready");
    let after = status(&three, &pods, &revisions, None, Timestamp::now());
    assert_eq!((after.current_revision.as_deref(), after.current_replicas), (Some("new"), Some(3)));
}

#[test]
fn names_are_exact() {
    let named = |name: &str| ordinal(&set(1, json!({})), &SlimPod { name: name.into(), ..SlimPod::default() });
    assert_eq!(["web-7", "web-07", "web-x", "web-a-1", "other-1"].map(named), [Some(7), None, None, None, None]);
}

#[test]
fn a_rollout_ends_with_every_strategy() {
    let revisions = StatefulSetRevisions { current: "old".into(), update: "new".into() };
    for strategy in [json!({ "type": "OnDelete" }), json!({ "rollingUpdate": { "partition": 1 } })] {
        let set = set(1, json!({ "updateStrategy": strategy }));
        let status = status(&set, &[pod(0, "new", "ready")], &revisions, None, Timestamp::now());
        assert_eq!(status.current_revision.as_deref(), Some("new"), "{strategy}");
    }
}

#[test]
fn scaling_down_waits_until_lower_pods_are_available() {
    let fresh = |ordinal| {
        Arc::new(SlimPod { ready_changed: Some(Timestamp::now()), ..(*pod(ordinal, "new", "ready")).clone() })
    };
    assert_eq!(run(&set(0, json!({ "minReadySeconds": 3600 })), &[fresh(0), fresh(1)]), []);
}
