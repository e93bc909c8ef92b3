//! The life of single pods, and what the API tells about them.

use std::net::IpAddr;

use anyhow::{Context as _, ensure};
use serde_json::{Value, json};

use crate::Cluster;
use crate::container::{exec, with, write_and_end};
use crate::kinds::{CONFIG_MAP, POD};
use crate::must::must;
use crate::samples::{idle, pod, pod_spec};
use crate::visitor::is_ready;
use crate::websocket::messages;

tests!(single_pods:
    submitted_and_removed, updated, active_deadline, host_address, quality_of_service, generation_of_a_deletion,
    many_generations, command_over_a_websocket, log_over_a_websocket, config_map_updated,
);

async fn submitted_and_removed(cluster: &Cluster) -> anyhow::Result<()> {
    let pods = cluster.of(POD);
    let mut watch = pods.watch_from_now(&cluster.selector()).await?;
    let mut object = pod("one", &cluster.labels());
    object["spec"]["terminationGracePeriodSeconds"] = json!(5);
    pods.create(&object).await?;
    pods.until_count(&cluster.selector(), 1).await?;
    watch.expect("ADDED", "the pod", |_| true).await?;
    watch.expect("MODIFIED", "the pod runs", is_ready).await?;
    pods.delete("one").await?;
    let ends = |pod: &Value| pod["metadata"]["deletionTimestamp"].is_string();
    watch.expect("MODIFIED", "the time of the deletion", ends).await?;
    watch.expect_deleted("one").await?;
    pods.until_count(&cluster.selector(), 0).await.map(drop)
}

async fn updated(cluster: &Cluster) -> anyhow::Result<()> {
    let pods = cluster.of(POD);
    pods.create(&pod("one", &json!({"time": "first"}))).await?;
    pods.until_count("time=first", 1).await?;
    pods.change("one", |pod| pod["metadata"]["labels"]["time"] = json!("second")).await?;
    pods.until_count("time=second", 1).await?;
    pods.until_count("time=first", 0).await.map(drop)
}

async fn active_deadline(cluster: &Cluster) -> anyhow::Result<()> {
    let pods = cluster.of(POD);
    pods.create(&pod("one", &cluster.labels())).await?;
    pods.until("one", "the pod MUST run", is_ready).await?;
    pods.change("one", |pod| pod["spec"]["activeDeadlineSeconds"] = json!(3)).await?;
    let is_over = |pod: &Value| pod["status"]["phase"] == "Failed" && pod["status"]["reason"] == "DeadlineExceeded";
    pods.until("one", "the pod MUST end at its deadline", is_over).await.map(drop)
}

async fn host_address(cluster: &Cluster) -> anyhow::Result<()> {
    cluster.of(POD).create(&pod("one", &cluster.labels())).await?;
    let is_address = |pod: &Value| pod["status"]["hostIP"].as_str().is_some_and(|ip| ip.parse::<IpAddr>().is_ok());
    cluster.of(POD).until("one", "the status MUST have the node's address", is_address).await.map(drop)
}

async fn quality_of_service(cluster: &Cluster) -> anyhow::Result<()> {
    let amounts = json!({"cpu": "100m", "memory": "100Mi"});
    let container = with(idle(), json!({"resources": {"requests": amounts, "limits": amounts}}));
    let pod = cluster.of(POD).create(&json!({"metadata": {"name": "one"}, "spec": pod_spec(container)})).await?;
    must(pod["status"]["qosClass"] == "Guaranteed", "equal requests and limits MUST be guaranteed", &pod["status"])
}

async fn generation_of_a_deletion(cluster: &Cluster) -> anyhow::Result<()> {
    let pods = cluster.of(POD);
    let mut watch = pods.watch_from_now("").await?;
    let mut object = pod("one", &cluster.labels());
    object["metadata"]["generation"] = json!(100);
    object["spec"]["terminationGracePeriodSeconds"] = json!(5);
    let created = pods.create(&object).await?;
    must(created["metadata"]["generation"] == 1, "the API MUST set the first generation", &created["metadata"])?;
    pods.until("one", "the pod MUST run", is_ready).await?;
    pods.delete("one").await?;
    let ends = |pod: &Value| pod["metadata"]["deletionTimestamp"].is_string();
    let ending = watch.expect("MODIFIED", "the deletion", ends).await?.object;
    must(ending["metadata"]["generation"] == 2, "the deletion MUST be a new generation", &ending["metadata"])
}

async fn many_generations(cluster: &Cluster) -> anyhow::Result<()> {
    let pods = cluster.of(POD);
    let mut object = pod("one", &cluster.labels());
    object["spec"]["activeDeadlineSeconds"] = json!(10_000);
    pods.create(&object).await?;
    pods.until("one", "the pod MUST run", is_ready).await?;
    for i in 1..500 {
        pods.patch("one", &json!({"spec": {"activeDeadlineSeconds": 10_000 - i}})).await?;
    }
    let converged = |pod: &Value| pod["metadata"]["generation"] == 500 && pod["status"]["observedGeneration"] == 500;
    pods.until("one", "the last generation MUST be observed", converged).await.map(drop)
}

async fn command_over_a_websocket(cluster: &Cluster) -> anyhow::Result<()> {
    let pods = cluster.of(POD);
    pods.create(&pod("one", &cluster.labels())).await?;
    pods.until("one", "the pod MUST run", is_ready).await?;
    let output = exec(cluster, &["echo", "remote"]).await?;
    ensure!(output == "remote\n", "the output MUST arrive: {output:?}");
    Ok(())
}

async fn log_over_a_websocket(cluster: &Cluster) -> anyhow::Result<()> {
    write_and_end(cluster, "container is alive", 0, json!({})).await?;
    let path = format!("{}/one/log?container=main", cluster.of(POD).path());
    let text = messages(&cluster.client, &path, "binary.k8s.io").await?.concat();
    ensure!(text == b"container is alive\n", "the log MUST arrive: {:?}", String::from_utf8_lossy(&text));
    Ok(())
}

async fn config_map_updated(cluster: &Cluster) -> anyhow::Result<()> {
    let maps = cluster.of(CONFIG_MAP);
    maps.create(&json!({"metadata": {"name": "one"}, "data": {"key": "old"}})).await?;
    maps.change("one", |map| map["data"] = json!({"key": "new"})).await?;
    let read = maps.get("one").await?;
    must(read["data"]["key"].as_str().context("a value")? == "new", "the new data MUST be found", &read)
}
