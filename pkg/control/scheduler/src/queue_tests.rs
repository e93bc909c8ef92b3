//! The order of pods, and what they wait for.

use serde_json::json;

use super::*;

fn pod(name: &str, priority: i32, gates: &[&str]) -> (ObjectKey, Arc<Pod>) {
    let gates: Vec<_> = gates.iter().map(|name| json!({"name": name})).collect();
    let pod = json!({
        "metadata": {"name": name, "namespace": "default", "uid": name},
        "spec": {"priority": priority, "schedulingGates": gates},
    });
    (ObjectKey::new("default", name), Arc::new(serde_json::from_value(pod).expect("a pod")))
}

fn names(queue: &mut SchedulingQueue) -> Vec<String> {
    std::iter::from_fn(|| queue.pop()).map(|(key, _)| key.name.to_string()).collect()
}

#[test]
fn higher_priority_first_then_first_come() {
    let mut queue = SchedulingQueue::default();
    for (key, pod) in [pod("a", 0, &[]), pod("b", 10, &[]), pod("c", 0, &[]), pod("d", 10, &[])] {
        queue.set(key, pod);
    }
    assert_eq!(names(&mut queue), ["b", "d", "a", "c"]);
}

#[test]
fn each_waiting_pod_counts_in_one_queue() {
    let mut queue = SchedulingQueue::default();
    for (key, pod) in [pod("a", 0, &[]), pod("b", 0, &[]), pod("c", 0, &[]), pod("d", 0, &["gate"])] {
        queue.set(key, pod);
    }
    assert_eq!(queue.lengths(), [3, 0, 0, 1]);

    for triggers in [RequeueTriggers::BACKOFF, RequeueTriggers::any(ClusterEventKinds::NODE_ADDED)] {
        let (key, _) = queue.pop().expect("a pod");
        queue.failed(&key, triggers, Instant::now());
    }
    queue.pop();
    assert_eq!(queue.lengths(), [0, 1, 1, 1], "the pod that is being scheduled waits in none");
}

#[test]
fn a_failed_pod_waits_for_what_may_help_and_then_for_its_backoff() {
    let mut queue = SchedulingQueue::default();
    let now = Instant::now();
    let (key, pod) = pod("a", 0, &[]);
    queue.set(key.clone(), pod);
    assert_eq!(names(&mut queue), ["a"]);
    queue.failed(&key, RequeueTriggers::any(ClusterEventKinds::NODE_ADDED), now);
    queue.happened(ClusterEventKinds::POD_GONE, now, |_, _| true);
    queue.advance(now + Duration::from_secs(60));
    assert_eq!(names(&mut queue), [""; 0], "a pod that left does not help");
    queue.happened(ClusterEventKinds::NODE_ADDED, now, |_, _| true);
    assert_eq!(queue.next_deadline(), Some(now + Duration::from_secs(1)));
    queue.advance(now + Duration::from_secs(1));
    assert_eq!(names(&mut queue), ["a"]);
    queue.failed(&key, RequeueTriggers::BACKOFF, now);
    assert_eq!(queue.next_deadline(), Some(now + Duration::from_secs(2)), "the second failure waits longer");
}

#[test]
fn a_pod_may_be_tried_again_without_an_event() {
    let mut queue = SchedulingQueue::default();
    let now = Instant::now();
    let (key, pod) = pod("a", 0, &[]);
    queue.set(key.clone(), pod);
    assert!(!queue.retry(&key, "a", now), "it is ready");
    assert_eq!(names(&mut queue), ["a"]);
    queue.failed(&key, RequeueTriggers::any(ClusterEventKinds::NODE_ADDED), now);
    assert!(!queue.retry(&key, "replaced", now) && queue.retry(&key, "a", now));
    queue.advance(now + Duration::from_secs(1));
    assert_eq!(names(&mut queue), ["a"]);
}

#[test]
fn an_event_wakes_only_the_pods_that_it_may_help() {
    let mut queue = SchedulingQueue::default();
    let now = Instant::now();
    for name in ["a", "b"] {
        let (key, pod) = pod(name, 0, &[]);
        queue.set(key, pod);
    }
    assert_eq!(names(&mut queue), ["a", "b"]);
    for name in ["a", "b"] {
        queue.failed(
            &ObjectKey::new("default", name),
            RequeueTriggers::default().and(3, ClusterEventKinds::NODE_ADDED),
            now,
        );
    }
    queue.happened(ClusterEventKinds::NODE_ADDED, now, |pod, requeue_triggers| {
        pod.metadata.name == "b" && requeue_triggers.has(3)
    });
    queue.advance(now + Duration::from_secs(1));
    assert_eq!(names(&mut queue), ["b"]);
}

#[test]
fn what_happens_during_an_attempt_is_not_missed() {
    let mut queue = SchedulingQueue::default();
    let now = Instant::now();
    let (key, pod) = pod("a", 0, &[]);
    queue.set(key.clone(), pod);
    assert_eq!(names(&mut queue), ["a"]);
    queue.happened(ClusterEventKinds::NODE_ADDED, now, |_, _| true);
    queue.failed(&key, RequeueTriggers::any(ClusterEventKinds::NODE_ADDED), now);
    queue.advance(now + Duration::from_secs(1));
    assert_eq!(names(&mut queue), ["a"]);
}

#[test]
fn a_claim_wakes_the_pods_that_use_it() {
    let mut queue = SchedulingQueue::default();
    let now = Instant::now();
    for name in ["a", "b"] {
        let volumes = json!([{"name": "v", "persistentVolumeClaim": {"claimName": name}}]);
        let metadata = json!({"name": name, "namespace": "default", "uid": name});
        let pod = serde_json::from_value(json!({"metadata": metadata, "spec": {"volumes": volumes}}));
        queue.set(ObjectKey::new("default", name), Arc::new(pod.expect("a pod")));
    }
    assert_eq!(names(&mut queue), ["a", "b"]);
    queue.failed(&ObjectKey::new("default", "a"), RequeueTriggers::any(ClusterEventKinds::CLAIM), now);
    queue.claim_changed(&ObjectKey::new("default", "b"), now);
    queue.failed(&ObjectKey::new("default", "b"), RequeueTriggers::any(ClusterEventKinds::CLAIM), now);
    let later = now + Duration::from_secs(5);
    queue.advance(later);
    assert_eq!(names(&mut queue), ["b"], "its claim changed while a node was looked for");
    queue.claim_changed(&ObjectKey::new("default", "a"), later);
    queue.advance(later + Duration::from_secs(5));
    assert_eq!(names(&mut queue), ["a"]);
    queue.remove(&ObjectKey::new("default", "a"));
    queue.remove(&ObjectKey::new("default", "b"));
    assert!(queue.users.is_empty());
}

#[test]
fn gates_hold_until_the_last_is_gone() {
    let mut queue = SchedulingQueue::default();
    for gates in [&["x", "y"][..], &["x"], &[]] {
        assert_eq!(names(&mut queue), [""; 0]);
        let (key, pod) = pod("a", 0, gates);
        queue.set(key, pod);
    }
    assert_eq!(names(&mut queue), ["a"]);
}

#[test]
fn nothing_waits_for_ever() {
    let mut queue = SchedulingQueue::default();
    let now = Instant::now();
    let (key, pod) = pod("a", 0, &[]);
    queue.set(key.clone(), pod);
    assert_eq!(names(&mut queue), ["a"]);
    queue.failed(&key, RequeueTriggers::any(ClusterEventKinds::NODE_ADDED), now);
    let deadline = queue.next_deadline().expect("a deadline");
    queue.advance(deadline);
    assert_eq!(names(&mut queue), ["a"]);
}
