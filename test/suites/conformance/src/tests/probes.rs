//! Probes that restart containers or keep them from traffic.

use std::time::Duration;

use anyhow::Context as _;
use serde_json::{Value, json};

use crate::Cluster;
use crate::container::{create, shell, status, with};
use crate::kinds::POD;
use crate::must::must;
use crate::samples::WEB;
use crate::visitor::is_ready;

tests!(probes:
    good_command, good_request, good_socket, good_grpc, bad_command, bad_request, bad_grpc, restarts_are_counted,
    readiness_after_a_delay, never_ready,
);

/// Time for several probes.
const QUIET: Duration = Duration::from_secs(5);

/// A web server with a probe every second, which fails at once. The server needs a moment to start.
fn web(kind: &str, probe: Value) -> Value {
    let probe =
        with(json!({"initialDelaySeconds": 1, "periodSeconds": 1, "timeoutSeconds": 30, "failureThreshold": 1}), probe);
    with(json!({"name": "main", "image": WEB}), json!({kind: probe}))
}

async fn begin(cluster: &Cluster, container: Value) -> anyhow::Result<()> {
    create(cluster, container, json!({"restartPolicy": "Always"})).await.map(drop)
}

/// The container runs on. A startup probe holds the other one back until the server listens.
async fn lives(cluster: &Cluster, container: Value) -> anyhow::Result<()> {
    let mut watch = cluster.of(POD).watch_from_now("").await?;
    let startup = json!({"startupProbe": {"tcpSocket": {"port": 8080}, "periodSeconds": 1, "failureThreshold": 90}});
    begin(cluster, with(container, startup)).await?;
    watch.expect("MODIFIED", "the container has started", |pod| status(pod)["started"] == true).await?;
    watch.expect_none(QUIET, |event| status(&event.object)["restartCount"] != 0).await
}

/// The container is restarted this many times.
async fn dies(cluster: &Cluster, container: Value, times: u64) -> anyhow::Result<()> {
    let mut watch = cluster.of(POD).watch_from_now("").await?;
    begin(cluster, container).await?;
    let mut last = 0;
    while last < times {
        let event =
            watch.expect("MODIFIED", "a restart", |pod| status(pod)["restartCount"].as_u64() != Some(last)).await?;
        let Some(count) = status(&event.object)["restartCount"].as_u64() else { continue };
        must(count == last + 1, "the count MUST increase one by one", status(&event.object))?;
        last = count;
    }
    Ok(())
}

async fn good_command(cluster: &Cluster) -> anyhow::Result<()> {
    lives(cluster, web("livenessProbe", json!({"exec": {"command": ["ls", "/web"]}}))).await
}

async fn good_request(cluster: &Cluster) -> anyhow::Result<()> {
    lives(cluster, web("livenessProbe", json!({"httpGet": {"path": "/healthz", "port": 8080}}))).await
}

async fn good_socket(cluster: &Cluster) -> anyhow::Result<()> {
    lives(cluster, web("livenessProbe", json!({"tcpSocket": {"port": 8080}}))).await
}

async fn good_grpc(cluster: &Cluster) -> anyhow::Result<()> {
    lives(cluster, web("livenessProbe", json!({"grpc": {"port": 8080}}))).await
}

async fn bad_command(cluster: &Cluster) -> anyhow::Result<()> {
    let probe = json!({"livenessProbe": {
        "exec": {"command": ["cat", "/tmp/health"]}, "periodSeconds": 1, "timeoutSeconds": 30, "failureThreshold": 1,
    }});
    let script = "mkdir -p /tmp; touch /tmp/health; sleep 3; rm /tmp/health; sleep 3600";
    dies(cluster, with(shell(script), probe), 1).await
}

/// A server that is healthy for three seconds.
fn sick() -> Value {
    let script = "/web & sleep 3; until /web get http://127.0.0.1:8080/set/live/false; do sleep 1; done; wait";
    let container =
        web("livenessProbe", json!({"httpGet": {"path": "/healthz", "port": 8080}, "initialDelaySeconds": 1}));
    with(container, json!({"command": ["sh", "-c", script]}))
}

async fn bad_request(cluster: &Cluster) -> anyhow::Result<()> {
    dies(cluster, sick(), 1).await
}

async fn bad_grpc(cluster: &Cluster) -> anyhow::Result<()> {
    dies(cluster, web("livenessProbe", json!({"grpc": {"port": 2333}})), 1).await
}

/// Further restarts come ever later.
async fn restarts_are_counted(cluster: &Cluster) -> anyhow::Result<()> {
    dies(cluster, sick(), 3).await
}

async fn readiness_after_a_delay(cluster: &Cluster) -> anyhow::Result<()> {
    const DELAY: i64 = 4;
    let probe = json!({"httpGet": {"path": "/readyz", "port": 8080}, "initialDelaySeconds": DELAY});
    begin(cluster, web("readinessProbe", probe)).await?;
    let pod = cluster.of(POD).until("one", "the pod MUST get ready", is_ready).await?;
    let conditions = pod["status"]["conditions"].as_array().into_iter().flatten();
    let ready = conditions.into_iter().find(|c| c["type"] == "Ready").context("a condition")?;
    let seconds = |time: &Value| -> anyhow::Result<i64> {
        let time: jiff::Timestamp = time.as_str().context("a time")?.parse()?;
        Ok(time.as_second())
    };
    let took = seconds(&ready["lastTransitionTime"])? - seconds(&status(&pod)["state"]["running"]["startedAt"])?;
    // Both times are in whole seconds.
    must(took >= DELAY - 1, "the pod MUST NOT be ready before the delay", &json!(took))?;
    must(status(&pod)["restartCount"] == 0, "the container MUST NOT be restarted", status(&pod))
}

async fn never_ready(cluster: &Cluster) -> anyhow::Result<()> {
    let mut watch = cluster.of(POD).watch_from_now("").await?;
    begin(cluster, web("readinessProbe", json!({"exec": {"command": ["false"]}}))).await?;
    watch.expect("MODIFIED", "the container runs", |pod| status(pod)["state"]["running"].is_object()).await?;
    watch.expect_none(QUIET, |event| is_ready(&event.object) || status(&event.object)["restartCount"] != 0).await
}
