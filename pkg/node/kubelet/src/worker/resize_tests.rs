//! Resizes on a fake runtime.

use std::sync::Arc;

use k8s_openapi::api::core::v1::Pod;
use serde_json::{Value, json};

use super::tests::Bench;
use crate::kubelet::PodSource;

fn spec(cpu: &str, policy: &str) -> Value {
    let policy = json!([{"resourceName": "cpu", "restartPolicy": policy}]);
    let container =
        json!({"name": "a", "image": "busybox:1", "resizePolicy": policy, "resources": {"requests": {"cpu": cpu}}});
    json!({"restartPolicy": "OnFailure", "containers": [container]})
}

fn resize(bench: &Bench, pod: &Pod, spec: Value) {
    let spec = serde_json::from_value(spec).expect("a spec");
    bench.kubelet.upsert(Arc::new(Pod { spec, ..pod.clone() }), PodSource::Static);
}

/// The resize conditions as `type/reason`.
fn conditions(bench: &Bench, uid: &str) -> Vec<String> {
    let all = bench.kubelet.statuses.get(uid).and_then(|status| status.conditions).unwrap_or_default();
    let of_resizes = all.into_iter().filter(|condition| condition.type_.starts_with("PodResize"));
    of_resizes.map(|condition| format!("{}/{}", condition.type_, condition.reason.unwrap_or_default())).collect()
}

#[tokio::test]
async fn a_failed_resize_is_in_progress_until_it_is_taken_back() {
    let bench = Bench::new();
    let pod = bench.run("failed-resize", spec("10m", "NotRequired"));
    bench.until("running", |b| b.phase("failed-resize") == "Running").await;
    bench.fake.fail("update_container_resources", u32::MAX);
    resize(&bench, &pod, spec("20m", "NotRequired"));
    bench.until("the error", |b| conditions(b, "failed-resize") == ["PodResizeInProgress/Error"]).await;
    resize(&bench, &pod, spec("10m", "NotRequired"));
    bench.until("no resize", |b| conditions(b, "failed-resize").is_empty()).await;
}

#[tokio::test]
async fn restarts_for_resizes_do_not_back_off() {
    let bench = Bench::new();
    let pod = bench.run("restart-resize", spec("10m", "RestartContainer"));
    bench.until("running", |b| b.phase("restart-resize") == "Running").await;
    for (attempt, cpu) in [(1, "20m"), (2, "30m"), (3, "40m"), (4, "50m")] {
        resize(&bench, &pod, spec(cpu, "RestartContainer"));
        bench.until("a restart", |b| b.called(&format!("start_container sandbox-0-a-{attempt}")) == 1).await;
    }
}

#[tokio::test]
async fn a_container_restarts_with_its_old_resources_while_a_resize_is_pending() {
    let bench = Bench::new();
    let pod = bench.run("pending-resize", spec("10m", "NotRequired"));
    bench.until("running", |b| b.phase("pending-resize") == "Running").await;
    resize(&bench, &pod, spec("100000", "NotRequired"));
    bench.until("refused", |b| conditions(b, "pending-resize") == ["PodResizePending/Infeasible"]).await;
    bench.fake.exit("sandbox-0-a-0", 1);
    bench.until("a restart", |b| b.called("start_container sandbox-0-a-1") == 1).await;
    let resources = bench.fake.config_of("sandbox-0-a-1").and_then(|config| config.linux?.resources);
    assert_eq!(resources.map(|resources| resources.cpu_shares), Some(10));
}

#[tokio::test(start_paused = true)]
async fn a_resize_reaches_a_pod_whose_container_is_backing_off() {
    let bench = Bench::new();
    let pod = bench.run("crash-resize", spec("10m", "NotRequired"));
    for id in ["sandbox-0-a-0", "sandbox-0-a-1"] {
        bench.until("a start", |b| b.called(&format!("start_container {id}")) == 1).await;
        bench.fake.exit(id, 137);
    }
    bench.until("a delay", |b| json!(b.kubelet.statuses.get("crash-resize")).to_string().contains("BackOff")).await;
    let weights = || {
        let directories = bench.kubelet.cgroups.pod_directories(&pod);
        let files = directories.iter().flat_map(|path| [path.join("cpu.shares"), path.join("cpu.weight")]);
        files.flat_map(std::fs::read_to_string).collect::<String>()
    };
    let before = weights();

    resize(&bench, &pod, spec("500m", "NotRequired"));
    bench.until("a restart", |b| b.called("start_container sandbox-0-a-2") == 1).await;
    assert!(before.is_empty() || weights() != before, "the pod's cgroup still has {before}");
}
