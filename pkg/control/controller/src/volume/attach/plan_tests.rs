use serde_json::{Value, json};

use super::*;

fn pod(name: &str, node: &str, created: &str, deleted: Option<&str>, status: &Value) -> Arc<SlimPod> {
    let metadata = json!({ "name": name, "creationTimestamp": created, "deletionTimestamp": deleted });
    let pod = json!({ "metadata": metadata, "spec": { "nodeName": node }, "status": status });
    Arc::new(serde_json::from_value(pod).unwrap())
}

/// `a=p1,p2 b=p3`: nodes with their pods, oldest first.
fn wanted(text: &str) -> Wanted {
    let mut wanted = Wanted::new();
    for (age, part) in text.split_whitespace().enumerate() {
        let (node, pods) = part.split_once('=').unwrap();
        let created = format!("2026-01-01T00:00:{age:02}Z");
        wanted.insert(node.into(), pods.split(',').map(|name| pod(name, node, &created, None, &json!({}))).collect());
    }
    wanted
}

/// `a=needed b=held c!=lost`: attachments to these nodes; `!` marks one that is being removed.
fn places(text: &str) -> Vec<AttachmentState> {
    let place = |part: &str| {
        let (node, hold) = part.split_once('=').unwrap();
        let hold = match hold {
            "needed" => AttachReason::Needed,
            "released" => AttachReason::Released,
            "held" => AttachReason::Held,
            "lost" => AttachReason::Lost,
            seconds => AttachReason::Silent(Duration::from_secs(seconds.parse().unwrap())),
        };
        let is_deleting = node.ends_with('!');
        let node = node.trim_end_matches('!');
        AttachmentState { attachment: format!("on-{node}").into(), node: node.into(), is_deleting, hold, asked: None }
    };
    text.split_whitespace().map(place).collect()
}

fn told(plan: &AttachPlan) -> String {
    let step = |step: &AttachStep| match step {
        AttachStep::Attach { node } => format!("attach {node}"),
        AttachStep::Detach { attachment, is_lost: false, .. } => format!("detach {attachment}"),
        AttachStep::Detach { attachment, .. } => format!("force {attachment}"),
        AttachStep::Miss { node, .. } => format!("miss {node}"),
        AttachStep::Refuse { node, users } => format!("refuse {node} [{}]", users.join(" ")),
    };
    let again = plan.again.map(|again| format!("again in {}", again.as_secs()));
    plan.steps.iter().map(step).chain(again).collect::<Vec<_>>().join("; ")
}

#[test]
fn a_volume_for_one_node_moves_when_that_has_let_go() {
    for (pods, attachments, expected) in [
        ("", "", ""),
        ("a=p", "", "attach a"),
        ("a=p", "a=needed", ""),
        ("", "a=released", "detach on-a"),
        ("", "a=held", ""),
        ("", "a=100", "again in 100"),
        ("", "a=lost", "force on-a"),
        ("", "a!=released", ""),
        // The old pod still exists.
        ("a=p,r b=q", "a=needed", "refuse b [p r]"),
        // It is gone, but its node still has the volume.
        ("b=q", "a=held", "refuse b []"),
        ("b=q", "a=100", "refuse b []; again in 100"),
        // It no longer has the volume, or soon will not: then it is the next node's turn.
        ("b=q", "a=released", "detach on-a"),
        ("b=q", "a=lost", "force on-a"),
        ("b=q", "a!=released", ""),
        ("a=q", "a!=released", ""),
        // The older pod has it.
        ("b=first a=second", "", "attach b; refuse a [first]"),
    ] {
        assert_eq!(told(&plan(&wanted(pods), &places(attachments), true)), expected, "{pods:?} {attachments:?}");
    }
}

#[test]
fn a_volume_for_many_nodes_is_where_its_pods_are() {
    for (pods, attachments, expected) in [
        ("a=p b=q", "", "attach a; attach b"),
        ("a=p b=q", "a=needed c=held", "attach b"),
        ("b=q", "a=released b=needed", "detach on-a"),
        ("b=q", "b!=released", ""),
        ("", "a=7 b=3 c=held", "again in 3"),
    ] {
        assert_eq!(told(&plan(&wanted(pods), &places(attachments), false)), expected, "{pods:?} {attachments:?}");
    }
}

#[test]
fn an_attacher_that_does_not_answer_is_told_of_now_and_then() {
    for (seconds, expected) in [(0, "again in 120"), (50, "again in 70"), (120, "miss a; again in 120")] {
        let mut places = places("a=needed");
        places[0].asked = Some(Duration::from_secs(seconds));
        assert_eq!(told(&plan(&wanted("a=p"), &places, true)), expected);
    }
}

#[test]
fn a_node_has_a_volume_until_it_says_otherwise_or_is_lost() {
    let minute = Duration::from_secs(60);
    let handle = "kubernetes.io/csi/d^h";
    let attachment = csi::attachment("d", "h", "n");
    let node = |ready: &str, used: &str, taint: &str| -> Option<Node> {
        let conditions = json!([{ "type": "Ready", "status": ready }]);
        let node = json!({ "metadata": { "name": "n" }, "spec": { "taints": [{ "key": taint, "effect": "NoExecute" }] },
            "status": { "conditions": conditions, "volumesInUse": [used] } });
        Some(serde_json::from_value(node).unwrap())
    };
    for (node, unwanted, expected) in [
        (node("True", handle, "x"), 0, AttachReason::Held),
        (node("True", handle, "x"), 100, AttachReason::Held),
        (node("True", "kubernetes.io/csi/d^other", "x"), 0, AttachReason::Released),
        (node("Unknown", "kubernetes.io/csi/d^other", "x"), 0, AttachReason::Released),
        (node("Unknown", handle, "x"), 0, AttachReason::Silent(6 * minute)),
        (node("False", handle, "x"), 2, AttachReason::Silent(4 * minute)),
        (node("Unknown", handle, "x"), 6, AttachReason::Lost),
        (node("True", handle, OUT_OF_SERVICE), 0, AttachReason::Lost),
        (None, 5, AttachReason::Silent(minute)),
        (None, 7, AttachReason::Lost),
    ] {
        assert_eq!(hold(node.as_ref(), &attachment, unwanted * minute), expected, "{unwanted} {node:?}");
    }
}

#[test]
fn pods_need_volumes_until_their_containers_have_ended() {
    let running = json!([{ "name": "c", "state": { "running": {} } }]);
    let ended = json!([{ "name": "c", "state": { "terminated": { "exitCode": 0 } } }]);
    let statuses = |phase: &str, all: &Value| json!({ "phase": phase, "containerStatuses": all });
    for (node, is_deleted, status, expected) in [
        ("", false, json!({}), false),
        ("n", false, json!({}), true),
        ("n", false, statuses("Succeeded", &ended), false),
        ("n", false, statuses("Failed", &running), false),
        ("n", false, statuses("Running", &ended), true),
        ("n", true, statuses("Running", &running), true),
        ("n", true, statuses("Running", &ended), false),
        ("n", true, json!({}), false),
    ] {
        let time = "2026-01-01T00:00:00Z";
        let pod = pod("p", node, time, is_deleted.then_some(time), &status);
        assert_eq!(needs_volumes(&pod), expected, "{node:?} {is_deleted} {status}");
    }
}
