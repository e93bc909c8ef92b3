//! The usage of pods and nodes, and the autoscalers that follow it.

use std::time::Instant;

use anyhow::Context as _;
use serde_json::{Value, json};

use crate::Cluster;
use crate::container::{shell, with};
use crate::kinds::{AUTOSCALER, DEPLOYMENT, NODE, POD};
use crate::must::must;
use crate::samples::pod_spec;
use crate::visitor::is_ready;
use crate::wait::eventually;

tests!(autoscaling: usage_is_that_of_the_control_group, pods_follow_their_load);

/// Thousandths of a core that a busy container gets.
const LIMIT: i64 = 100;

/// A container that uses all the time it gets, until the file `/tmp/idle` exists. It holds so much memory that the commands
/// of the test hardly count.
fn busy() -> Value {
    let resources = json!({"requests": {"cpu": "50m"}, "limits": {"cpu": format!("{LIMIT}m"), "memory": "64Mi"}});
    let hold = "dd if=/dev/zero of=/dev/shm/held bs=1M count=32";
    let work = "mkdir -p /tmp; until [ -e /tmp/idle ]; do :; done; sleep 3600";
    with(shell(&format!("{hold}; {work}")), json!({"resources": resources}))
}

/// CPU nanoseconds and memory of the container's control group, in version 1 or 2.
async fn group(cluster: &Cluster) -> anyhow::Result<(i64, i64)> {
    const VERSION_2: &str = "grep ^usage_usec cpu.stat; cat memory.current; grep ^inactive_file memory.stat";
    const VERSION_1: &str =
        "cat cpuacct/cpuacct.usage memory/memory.usage_in_bytes; grep ^total_inactive_file memory/memory.stat";
    let script = format!("cd /sys/fs/cgroup; if [ -e cpu.stat ]; then {VERSION_2}; else {VERSION_1}; fi");
    let text = cluster.kubectl(&format!("exec one -- sh -c '{script}'")).await?;
    let numbers: Vec<i64> = text.split_whitespace().filter_map(|word| word.parse().ok()).collect();
    let [cpu, memory, inactive] = numbers[..] else { anyhow::bail!("three numbers, not {text:?}") };
    Ok((if text.contains("usage_usec") { cpu * 1000 } else { cpu }, memory - inactive))
}

/// A quantity such as `12n` or `34Ki`, in nanocores or bytes.
fn amount(value: &Value) -> anyhow::Result<i64> {
    let text = value.as_str().context("a quantity")?;
    let quantity = apimachinery::quantity::Quantity::parse(text).map_err(|error| anyhow::anyhow!("{text}: {error}"))?;
    Ok((quantity.as_f64() * if text.ends_with("Ki") { 1.0 } else { 1e9 }) as i64)
}

/// Whether two values differ by five percent at most.
fn agree(a: i64, b: i64) -> bool {
    (a - b).abs() * 20 <= a.max(b)
}

async fn usage_is_that_of_the_control_group(cluster: &Cluster) -> anyhow::Result<()> {
    cluster.of(POD).create(&json!({"metadata": {"name": "one"}, "spec": pod_spec(busy())})).await?;
    cluster.of(POD).until("one", "the pod MUST run", is_ready).await?;
    let path = format!("/apis/metrics.k8s.io/v1beta1/namespaces/{}/pods/one", cluster.unique);
    let first = eventually(async || cluster.raw(&path).await).await?;
    let mut last = (first, group(cluster).await?, Instant::now());
    eventually(async || {
        let metrics = cluster.raw(&path).await?;
        must(metrics["timestamp"] != last.0["timestamp"], "there MUST be a newer measurement", &metrics)?;
        let after = group(cluster).await?;
        // A measurement covers the time since the one before, and a busy machine gives the pod a varying share.
        let (_, before, begun) = std::mem::replace(&mut last, (metrics.clone(), after, Instant::now()));
        let nanocores = (after.0 - before.0) * 1000 / i64::try_from(begun.elapsed().as_millis())?;
        let usage = &metrics["containers"][0]["usage"];
        must(agree(amount(&usage["cpu"])?, nanocores), &format!("{nanocores} nanocores MUST be reported"), usage)?;
        must(agree(amount(&usage["memory"])?, after.1), &format!("{} bytes MUST be reported", after.1), usage)
    })
    .await?;
    let top = cluster.kubectl("top pod one --no-headers").await?;
    must(top.starts_with("one"), "kubectl top MUST show the pod", &json!(top))?;
    let nodes = cluster.of(NODE).items("").await?;
    let top = cluster.kubectl("top node --no-headers").await?;
    must(
        top.lines().count() == nodes.len() && !top.contains("<unknown>"),
        "kubectl top MUST show the nodes",
        &json!(top),
    )
}

async fn pods_follow_their_load(cluster: &Cluster) -> anyhow::Result<()> {
    let labels = json!({"app": "busy"});
    let template = json!({"metadata": {"labels": labels}, "spec": pod_spec(busy())});
    let spec = json!({"selector": {"matchLabels": labels}, "template": template});
    let deployments = cluster.of(DEPLOYMENT);
    deployments.create(&json!({"metadata": {"name": "busy"}, "spec": spec})).await?;
    let target = json!({"type": "Utilization", "averageUtilization": 100});
    let autoscaler = json!({
        "scaleTargetRef": {"apiVersion": "apps/v1", "kind": "Deployment", "name": "busy"},
        "minReplicas": 1, "maxReplicas": 2, "metrics": [{"type": "Resource", "resource": {"name": "cpu", "target": target}}],
        "behavior": {"scaleDown": {"stabilizationWindowSeconds": 0}},
    });
    cluster.of(AUTOSCALER).create(&json!({"metadata": {"name": "busy"}, "spec": autoscaler})).await?;
    deployments.until("busy", "the load MUST bring a second pod", |d| d["status"]["readyReplicas"] == 2).await?;
    for pod in cluster.of(POD).until_count("app=busy", 2).await? {
        let name = pod["metadata"]["name"].as_str().context("a name")?;
        cluster.kubectl(&format!("exec {name} -- touch /tmp/idle")).await?;
    }
    deployments.until("busy", "without load, one pod MUST be left", |d| d["spec"]["replicas"] == 1).await?;
    let status = cluster.of(AUTOSCALER).get("busy").await?;
    let conditions = status["status"]["conditions"].as_array().context("conditions")?;
    let has = |kind: &str, reason: &str| conditions.iter().any(|c| c["type"] == kind && c["reason"] == reason);
    must(has("ScalingActive", "ValidMetricFound"), "the status MUST name the metric", &status["status"])
}
