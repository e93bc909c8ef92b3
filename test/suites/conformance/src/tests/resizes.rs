//! Pods that get other resources while they run.

use kube::api::Patch;
use serde_json::{Value, json};

use crate::Cluster;
use crate::container::with;
use crate::kinds::POD;
use crate::must::{covers, must};
use crate::samples::{idle, pod_spec};
use crate::visitor::is_ready;

tests!(resizes: many_containers, equal_values, replaced);

fn amounts(cpu: [&str; 2], memory: [&str; 2]) -> Value {
    json!({"requests": {"cpu": cpu[0], "memory": memory[0]}, "limits": {"cpu": cpu[1], "memory": memory[1]}})
}

/// Starts a pod with one container for each of these resources.
async fn begin(cluster: &Cluster, resources: &[Value]) -> anyhow::Result<()> {
    let containers = resources
        .iter()
        .enumerate()
        .map(|(i, resources)| with(idle(), json!({"name": format!("c{i}"), "resources": resources})));
    let mut spec = pod_spec(json!({}));
    spec["containers"] = containers.collect();
    cluster.of(POD).create(&json!({"metadata": {"name": "one"}, "spec": spec})).await?;
    cluster.of(POD).until("one", "the pod MUST run", is_ready).await.map(drop)
}

/// Waits until the containers run with these resources, without a restart.
async fn until(cluster: &Cluster, expected: &[Value]) -> anyhow::Result<Value> {
    let resized = |pod: &Value| {
        let statuses = pod["status"]["containerStatuses"].as_array();
        statuses.is_some_and(|all| {
            all.len() == expected.len()
                && all.iter().zip(expected).all(|(c, e)| covers(&c["resources"], e) && c["restartCount"] == 0)
        })
    };
    cluster.of(POD).until("one", "the containers MUST get the new resources", resized).await
}

async fn many_containers(cluster: &Cluster) -> anyhow::Result<()> {
    let before = [
        amounts(["20m", "40m"], ["20Mi", "40Mi"]),
        amounts(["20m", "40m"], ["20Mi", "40Mi"]),
        json!({"requests": {"cpu": "20m"}}),
        json!({"requests": {"memory": "20Mi"}}),
        amounts(["20m", "40m"], ["20Mi", "40Mi"]),
        json!({}),
    ];
    let after = [
        // More, less, and limits or requests that were missing.
        amounts(["30m", "50m"], ["30Mi", "50Mi"]),
        amounts(["10m", "30m"], ["20Mi", "40Mi"]),
        json!({"requests": {"cpu": "20m"}, "limits": {"cpu": "40m"}}),
        json!({"requests": {"memory": "20Mi"}, "limits": {"memory": "40Mi"}}),
        amounts(["20m", "40m"], ["20Mi", "40Mi"]),
        json!({"requests": {"cpu": "20m", "memory": "20Mi"}}),
    ];
    begin(cluster, &before).await?;
    let containers: Vec<Value> = after
        .iter()
        .enumerate()
        .map(|(i, resources)| json!({"name": format!("c{i}"), "resources": resources}))
        .collect();
    let patch = json!({"spec": {"containers": containers}});
    cluster.of(POD).sub("resize").patch_as("one", &Patch::Strategic(&patch)).await?;
    until(cluster, &after).await.map(drop)
}

/// The kernel treats both values alike, but the status MUST show the new one.
async fn equal_values(cluster: &Cluster) -> anyhow::Result<()> {
    let cpu = |value: &str| json!({"requests": {"cpu": value}, "limits": {"cpu": value}});
    begin(cluster, &[cpu("2m")]).await?;
    let patch = json!({"spec": {"containers": [{"name": "c0", "resources": cpu("1m")}]}});
    cluster.of(POD).sub("resize").patch_as("one", &Patch::Strategic(&patch)).await?;
    until(cluster, &[cpu("1m")]).await.map(drop)
}

async fn replaced(cluster: &Cluster) -> anyhow::Result<()> {
    begin(cluster, &[amounts(["20m", "40m"], ["20Mi", "40Mi"])]).await?;
    let after = amounts(["30m", "60m"], ["30Mi", "60Mi"]);
    let resize = cluster.of(POD).sub("resize");
    resize.change("one", |pod| pod["spec"]["containers"][0]["resources"] = after.clone()).await?;
    until(cluster, &[after]).await?;
    let through_resize = resize.get("one").await?;
    let pod = cluster.of(POD).get("one").await?;
    must(through_resize["spec"] == pod["spec"], "both endpoints MUST show the same pod", &through_resize["spec"])
}
