//! DaemonSets: one pod on every node, and only there.

use anyhow::Context as _;
use serde_json::{Value, json};

use crate::Cluster;
use crate::kinds::{DAEMON_SET, NODE, POD};
use crate::must::must;
use crate::samples::{WEB, workload};

tests!(daemons: simple, chosen_nodes, failed_pods, rolled, rolled_back);

/// Creates a DaemonSet and waits for its pod on every node. Returns the pods.
async fn everywhere(cluster: &Cluster, object: &Value) -> anyhow::Result<Vec<Value>> {
    let nodes = cluster.of(NODE).items("").await?.len();
    cluster.of(DAEMON_SET).create(object).await?;
    let ready = |set: &Value| set["status"]["numberReady"] == nodes;
    cluster.of(DAEMON_SET).until("daemon", "every node MUST run a pod", ready).await?;
    cluster.of(POD).until_count(&cluster.selector(), nodes).await
}

/// Waits until another pod has taken the place of `pod`.
async fn until_replaced(cluster: &Cluster, pod: &Value) -> anyhow::Result<()> {
    cluster
        .of(POD)
        .wait(&cluster.selector())?
        .until(async || {
            let pods = cluster.of(POD).items(&cluster.selector()).await?;
            let same_node = |p: &&Value| p["spec"]["nodeName"] == pod["spec"]["nodeName"];
            let new = pods.iter().find(|p| same_node(p) && p["metadata"]["uid"] != pod["metadata"]["uid"]);
            must(
                new.is_some_and(|p| p["status"]["phase"] == "Running"),
                "a new pod MUST run on the node",
                &json!(pods.len()),
            )
        })
        .await
}

async fn simple(cluster: &Cluster) -> anyhow::Result<()> {
    let pods = everywhere(cluster, &workload("daemon", &cluster.labels(), None)).await?;
    cluster.of(POD).delete(pods[0]["metadata"]["name"].as_str().context("a name")?).await?;
    until_replaced(cluster, &pods[0]).await
}

async fn chosen_nodes(cluster: &Cluster) -> anyhow::Result<()> {
    let sets = cluster.of(DAEMON_SET);
    let nodes = cluster.of(NODE);
    let pods = cluster.of(POD);
    let label = format!("{}/color", cluster.unique);
    let mut object = workload("daemon", &cluster.labels(), None);
    object["spec"]["template"]["spec"]["nodeSelector"] = json!({label.clone(): "blue"});
    sets.create(&object).await?;
    let observed = |set: &Value| set["status"]["observedGeneration"] == set["metadata"]["generation"];
    sets.until("daemon", "the set MUST be observed", observed).await?;
    pods.until_count(&cluster.selector(), 0).await?;

    let all = nodes.items("").await?;
    let node = all[0]["metadata"]["name"].as_str().context("a name")?;
    let paint = async |color: Value| nodes.patch(node, &json!({"metadata": {"labels": {label.clone(): color}}})).await;
    paint(json!("blue")).await?;
    pods.until_count(&cluster.selector(), 1).await?;
    paint(json!("green")).await?;
    pods.until_count(&cluster.selector(), 0).await?;
    let patch = json!({"spec": {"template": {"spec": {"nodeSelector": {label.clone(): "green"}}}}});
    sets.patch("daemon", &patch).await?;
    sets.until("daemon", "the chosen node MUST run a pod", |set| set["status"]["numberReady"] == 1).await?;
    paint(Value::Null).await.map(drop)
}

async fn failed_pods(cluster: &Cluster) -> anyhow::Result<()> {
    let pods = everywhere(cluster, &workload("daemon", &cluster.labels(), None)).await?;
    let name = pods[0]["metadata"]["name"].as_str().context("a name")?;
    cluster.of(POD).sub("status").patch(name, &json!({"status": {"phase": "Failed"}})).await?;
    until_replaced(cluster, &pods[0]).await
}

async fn rolled(cluster: &Cluster) -> anyhow::Result<()> {
    let pods = everywhere(cluster, &workload("daemon", &cluster.labels(), None)).await?;
    let container = json!([{"name": "main", "image": WEB, "command": null}]);
    let patch = json!({"spec": {"template": {"spec": {"containers": container}}}});
    cluster.of(DAEMON_SET).patch("daemon", &patch).await?;
    for pod in &pods {
        until_replaced(cluster, pod).await?;
    }
    let new = cluster.of(POD).until_count(&cluster.selector(), pods.len()).await?;
    must(
        new.iter().all(|pod| pod["spec"]["containers"][0]["image"] == WEB),
        "all pods MUST have the new image",
        &new[0],
    )
}

/// New pods come first, so the old ones run until the rollback and MUST stay.
async fn rolled_back(cluster: &Cluster) -> anyhow::Result<()> {
    let mut object = workload("daemon", &cluster.labels(), None);
    object["spec"]["updateStrategy"] =
        json!({"type": "RollingUpdate", "rollingUpdate": {"maxSurge": 1, "maxUnavailable": 0}});
    let before = everywhere(cluster, &object).await?;
    let sets = cluster.of(DAEMON_SET);
    let image = |image: &str| {
        let container =
            json!([{"name": "main", "image": image, "imagePullPolicy": "Never", "command": ["sleep", "3600"]}]);
        json!({"spec": {"template": {"spec": {"containers": container}}}})
    };
    sets.patch("daemon", &image("coracle.invalid/missing:test")).await?;
    cluster.of(POD).until_count(&cluster.selector(), before.len() + 1).await?;
    sets.change("daemon", |set| set["spec"]["template"] = object["spec"]["template"].clone()).await?;
    let after = cluster.of(POD).until_count(&cluster.selector(), before.len()).await?;
    let stays = |pod: &Value| after.iter().any(|p| p["metadata"]["uid"] == pod["metadata"]["uid"]);
    must(before.iter().all(stays), "the rollback MUST NOT restart pods", &json!(after))
}
