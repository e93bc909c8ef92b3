//! Pods that meet other pods, lost sandboxes and a restarted kubelet, on a fake runtime.

use std::sync::Arc;

use serde_json::{Value, json};

use super::tests::{Bench, container};
use crate::kubelet::PodSource;

fn status(bench: &Bench, uid: &str) -> Value {
    json!(bench.kubelet.statuses.get(uid))
}

fn slow_to_stop() -> Value {
    json!({"containers": [{"name": "a", "image": "busybox:1", "lifecycle": {"preStop": {"sleep": {"seconds": 5}}}}]})
}

/// Waits until the status shows the run of a container with this id.
async fn until_started(bench: &Bench, uid: &str, id: &str) {
    bench.until(id, |b| status(b, uid).to_string().contains(id)).await;
}

fn assert_order(bench: &Bench, first: &str, second: &str) {
    let calls = bench.fake.calls();
    let place = |start| calls.iter().position(|call| call.starts_with(start)).expect(start);
    assert!(place(first) < place(second), "{calls:#?}");
}

#[tokio::test(start_paused = true)]
async fn a_critical_pod_takes_the_place_of_one_that_fails_only_after_it_has_stopped() {
    let bench = Bench::configured(|config| config.max_pods = 1);
    bench.bind("victim", slow_to_stop());
    bench.until("running", |b| b.phase("victim") == "Running").await;

    bench.bind("urgent", json!({"priority": 2_000_000_000, "containers": [container("a")]}));
    bench.until("failed", |b| b.phase("victim") == "Failed").await;
    assert_eq!(bench.called("stop_container"), 1);
    assert_eq!(status(&bench, "victim")["reason"], "Preempting");
    assert!(status(&bench, "victim").to_string().contains("DisruptionTarget"));
    bench.until("running", |b| b.phase("urgent") == "Running").await;
    assert_order(&bench, "stop_container", "run_pod_sandbox urgent");
}

#[tokio::test(start_paused = true)]
async fn a_changed_static_pod_starts_after_its_earlier_version_has_stopped() {
    let bench = Bench::new();
    let mut pod = Arc::unwrap_or_clone(bench.run("edition-1", slow_to_stop()));
    bench.until("running", |b| b.phase("edition-1") == "Running").await;

    pod.metadata.uid = Some("edition-2".to_owned());
    bench.kubelet.remove("edition-1");
    bench.kubelet.upsert(Arc::new(pod), PodSource::Static);
    bench.until("a second sandbox", |b| b.called("run_pod_sandbox") == 2).await;
    assert_eq!(bench.called("stop_container"), 1);
}

#[tokio::test]
async fn a_pod_is_pending_while_it_initializes_a_new_sandbox() {
    let bench = Bench::new();
    bench.run("rebooted", json!({"initContainers": [container("i")], "containers": [container("a")]}));
    for (sandbox, init) in [("sandbox-0", "sandbox-0-i-0"), ("sandbox-1", "sandbox-1-i-1")] {
        until_started(&bench, "rebooted", init).await;
        assert_eq!(bench.phase("rebooted"), "Pending");
        bench.fake.exit(init, 0);
        until_started(&bench, "rebooted", &format!("{sandbox}-a")).await;
        bench.until("running", |bench| bench.phase("rebooted") == "Running").await;
        bench.fake.kill_sandbox(sandbox);
    }
}

#[tokio::test]
async fn a_pod_that_never_restarts_fails_if_it_loses_its_sandbox_half_way() {
    let bench = Bench::new();
    bench.run(
        "half-way",
        json!({"restartPolicy": "Never", "initContainers": [container("i")], "containers": [container("a")]}),
    );
    until_started(&bench, "half-way", "sandbox-0-i-0").await;
    bench.fake.note_exit("sandbox-0-i-0", 0);
    bench.fake.kill_sandbox("sandbox-0");
    bench.until("failed", |b| b.phase("half-way") == "Failed").await;
}

#[tokio::test(start_paused = true)]
async fn a_container_that_does_not_stop_gets_no_successor() {
    let bench = Bench::new();
    bench.run("stubborn", json!({"containers": [container("a")]}));
    until_started(&bench, "stubborn", "sandbox-0-a-0").await;

    bench.fake.add_image("busybox:2");
    bench.fake.fail("stop_container", 1);
    bench.run("stubborn", json!({"containers": [{"name": "a", "image": "busybox:2"}]}));
    until_started(&bench, "stubborn", "sandbox-0-a-1").await;
    assert_eq!(bench.called("stop_container"), 2);
}

#[tokio::test]
async fn pods_that_ended_before_our_restart_keep_their_status() {
    let bench = Bench::new();
    let spec = json!({"hostNetwork": true, "containers": [container("a")]});
    let rejected = json!({"phase": "Failed", "reason": "OutOfcpu"});
    let completed = json!({"phase": "Succeeded", "podIP": "192.0.2.1", "containerStatuses": []});
    for (uid, status) in [("rejected", &rejected), ("completed", &completed)] {
        bench.bind_object(json!({"metadata": {"name": uid, "uid": uid}, "spec": spec, "status": status}));
        bench.kubelet.ended(uid).unwrap().cancelled().await;
    }
    assert_eq!(status(&bench, "rejected"), rejected);
    assert!(status(&bench, "completed")["podIP"].is_string());
}

#[tokio::test]
async fn a_dead_container_takes_its_logs_along() {
    let bench = Bench::new();
    let uid = format!("logs-{}", rand::random::<u64>());
    let pod = bench.run(&uid, json!({"containers": [container("a")]}));
    until_started(&bench, &uid, "sandbox-0-a-0").await;
    bench.fake.exit("sandbox-0-a-0", 1);
    until_started(&bench, &uid, "sandbox-0-a-1").await;
    let directory = crate::logs::log_directory(&pod);
    std::fs::create_dir_all(directory.join("a")).unwrap();
    let logs = ["a/0.log", "a/0.log.20260101-000000.gz", "a/1.log"].map(|name| directory.join(name));
    for log in &logs {
        std::fs::write(log, "").unwrap();
    }

    crate::gc::remove_dead_containers(&bench.kubelet, 0).await.unwrap();
    assert_eq!(logs.map(|log| log.exists()), [false, false, true]);
    bench.kubelet.remove(&uid);
    bench.until("removed", |_| !directory.exists()).await;
}

/// Leaves what a stop that was cut short leaves: a sandbox without a process.
async fn leave_dead_sandbox(bench: &Bench, pod: &Value, attempt: u32) {
    let (kubelet, pod) = (&bench.kubelet, serde_json::from_value(pod.clone()).unwrap());
    let users = crate::userns::of_node();
    let config = crate::runtime::sandbox::sandbox_config(&pod, attempt, &kubelet.config, &kubelet.cgroups, &users);
    bench.fake.kill_sandbox(&kubelet.runtime.run_pod_sandbox(config, "").await.unwrap());
}

#[tokio::test(start_paused = true)]
async fn all_sandboxes_of_a_finished_pod_are_stopped_until_that_succeeds() {
    let bench = Bench::new();
    let pod = json!({"metadata": {"name": "u", "uid": "u"}, "spec": {"containers": [container("a")]},
        "status": {"phase": "Succeeded"}});
    for attempt in 0..2 {
        leave_dead_sandbox(&bench, &pod, attempt).await;
    }
    bench.fake.fail("stop_pod_sandbox", 1);
    bench.bind_object(pod);
    bench.kubelet.ended("u").unwrap().cancelled().await;
    assert_eq!(["0", "1"].map(|number| bench.called(&format!("stop_pod_sandbox sandbox-{number}"))), [2, 2]);
}

#[tokio::test]
async fn all_earlier_sandboxes_are_stopped_before_a_new_one_starts() {
    let bench = Bench::new();
    let pod = json!({"metadata": {"name": "u", "uid": "u"}, "spec": {"containers": [container("a")]}});
    for attempt in 0..2 {
        leave_dead_sandbox(&bench, &pod, attempt).await;
    }
    bench.bind_object(pod);
    until_started(&bench, "u", "sandbox-2-a-0").await;
    assert_eq!(bench.called("stop_pod_sandbox"), 2);
}
