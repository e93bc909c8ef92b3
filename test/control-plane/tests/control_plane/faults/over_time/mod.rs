//! What only shows over time: nodes that are lost and return, clocks that jump, and a server that is busy for long.

mod cluster;

use std::time::Duration;

use cluster::Cluster;
use jiff::SignedDuration;
use serde_json::{Value, json};

use crate::faults::scripts::NODES;

const JOBS: &str = "/apis/batch/v1/namespaces/default/jobs";
const PODS: &str = "/api/v1/namespaces/default/pods";
const SECOND: Duration = Duration::from_secs(1);
const MINUTE: Duration = Duration::from_mins(1);

/// `node effect` for each taint of lost nodes, in order.
fn taints(nodes: &Value) -> Vec<String> {
    let mut found = Vec::new();
    for node in nodes["items"].as_array().unwrap() {
        for taint in node["spec"]["taints"].as_array().into_iter().flatten() {
            let [name, key, effect] =
                [&node["metadata"]["name"], &taint["key"], &taint["effect"]].map(|text| text.as_str().unwrap());
            assert_eq!(key, "node.kubernetes.io/unreachable", "{name}");
            found.push(format!("{name} {effect}"));
        }
    }
    found
}

/// The nodes whose pods are being evicted, once so many are known as lost.
fn find_evicted(nodes: &Value, lost: usize) -> Option<Vec<String>> {
    let taints = taints(nodes);
    let is_known = taints.iter().filter(|taint| taint.ends_with("NoSchedule")).count() == lost;
    is_known.then(|| taints.iter().filter_map(|taint| Some(taint.strip_suffix(" NoExecute")?.to_owned())).collect())
}

async fn evicted(cluster: &Cluster, lost: usize) -> Vec<String> {
    cluster.until(NODES, |nodes| find_evicted(nodes, lost)).await
}

async fn add_pod(cluster: &Cluster, name: &str, node: &str, tolerations: Value) {
    let spec = json!({
        "nodeName": node, "containers": [{ "name": "c", "image": "i" }], "tolerations": tolerations,
        "terminationGracePeriodSeconds": 0,
    });
    cluster.api.post(PODS, &json!({ "metadata": { "name": name }, "spec": spec })).await.expect(201);
}

fn names(pods: &Value) -> Vec<&str> {
    pods["items"].as_array().unwrap().iter().map(|pod| pod["metadata"]["name"].as_str().unwrap()).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_lost_node_loses_its_pods_unless_it_returns_in_time() {
    let mut cluster = Cluster::start().await;
    cluster.add_nodes("a", &["n1", "n2", "n3"]).await;
    for (pod, node) in [("first", "n1"), ("second", "n2"), ("third", "n3")] {
        // Admission adds that it stays for five minutes.
        add_pod(&cluster, pod, node, Value::Null).await;
    }
    cluster.pass(2 * MINUTE).await;
    assert_eq!(evicted(&cluster, 0).await, [""; 0]);
    cluster.lose(&["n1", "n2"]);
    cluster.pass(MINUTE).await;
    cluster.pass(10 * SECOND).await;
    cluster.until(NODES, |nodes| (taints(nodes).len() == 4).then_some(())).await;
    cluster.pass(3 * MINUTE).await;
    cluster.bring_back(&["n2"]).await;
    assert_eq!(evicted(&cluster, 1).await, ["n1"]);
    cluster.until_later(PODS, |pods| (names(pods) == ["second", "third"]).then_some(())).await;
    cluster.bring_back(&["n1"]).await;
    evicted(&cluster, 0).await;
    cluster.pass(10 * MINUTE).await;
    assert_eq!(names(&cluster.api.get(PODS).await.expect(200)), ["second", "third"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn each_zone_loses_one_node_after_the_other() {
    let mut cluster = Cluster::start().await;
    cluster.add_nodes("a", &["a1", "a2", "a3", "a4", "a5", "a6", "a7"]).await;
    cluster.add_nodes("b", &["b1", "b2"]).await;
    cluster.add_nodes("c", &["c1", "c2", "c3", "c4"]).await;
    cluster.pass(MINUTE).await;
    // Most of zone c is away, so its network may be at fault. That shows only after the first node was noticed.
    cluster.lose(&["a1", "a2", "a3", "b1", "c1", "c2", "c3"]);
    cluster.pass(51 * SECOND).await;
    for count in [2, 3, 4] {
        let found = cluster.until(NODES, |nodes| {
            let (of_c, others): (Vec<_>, Vec<_>) =
                find_evicted(nodes, 7)?.into_iter().partition(|node| node.starts_with('c'));
            (others.len() == count).then_some((of_c, others))
        });
        let (of_c, others) = found.await;
        assert!(of_c.len() <= 1 && others.contains(&"b1".to_owned()), "{of_c:?} {others:?}");
        cluster.pass(10 * SECOND).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn nobody_is_evicted_when_all_nodes_are_silent() {
    let mut cluster = Cluster::start().await;
    cluster.add_nodes("a", &["n1", "n2", "n3"]).await;
    add_pod(&cluster, "web", "n1", json!([])).await;
    cluster.pass(MINUTE).await;
    cluster.lose(&["n1"]);
    cluster.pass(MINUTE).await;
    assert_eq!(evicted(&cluster, 1).await, ["n1"]);
    // Now the server itself is cut off, and the eviction that has begun ends as well.
    cluster.lose(&["n2", "n3"]);
    cluster.pass(2 * MINUTE).await;
    cluster
        .until(NODES, |nodes| (taints(nodes) == ["n1 NoSchedule", "n2 NoSchedule", "n3 NoSchedule"]).then_some(()))
        .await;
    cluster.pass(10 * MINUTE).await;
    assert_eq!(names(&cluster.api.get(PODS).await.expect(200)), ["web"]);
    cluster.bring_back(&["n1", "n2", "n3"]).await;
    evicted(&cluster, 0).await;
    cluster.pass(10 * MINUTE).await;
    assert_eq!(names(&cluster.api.get(PODS).await.expect(200)), ["web"]);
}

fn cron_job(schedule: &str) -> Value {
    let pod = json!({ "containers": [{ "name": "c", "image": "i" }], "restartPolicy": "Never" });
    let job = json!({ "spec": { "template": { "spec": pod } } });
    json!({ "metadata": { "name": "c" }, "spec": { "schedule": schedule, "jobTemplate": job } })
}

/// No node is taken for lost, and a job runs once for each hour, as soon as the clock says so.
#[tokio::test(flavor = "multi_thread")]
async fn a_clock_that_jumps_does_no_harm() {
    let mut cluster = Cluster::start().await;
    cluster.add_nodes("a", &["n1", "n2"]).await;
    cluster.set_clock_past_the_hour();
    cluster.api.post("/apis/batch/v1/namespaces/default/cronjobs", &cron_job("0 * * * *")).await.expect(201);
    for (jump, jobs) in [(0, 1), (1, 2), (-1, 2)] {
        cluster.set_clock(SignedDuration::from_hours(jump));
        cluster.until(JOBS, |found| (names(found).len() == jobs).then_some(())).await;
        cluster.pass(2 * MINUTE).await;
        assert_eq!(evicted(&cluster, 0).await, [""; 0]);
    }
    cluster.lose(&["n1", "n2"]);
    cluster.pass(120 * MINUTE).await;
    let jobs = cluster.until(JOBS, |found| (names(found).len() > 2).then(|| found.clone())).await;
    // The names end with the minutes.
    let mut minutes: Vec<u64> =
        names(&jobs).iter().map(|name| name.rsplit('-').next().unwrap().parse().unwrap()).collect();
    minutes.sort_unstable();
    assert_eq!(minutes, [minutes[0], minutes[0] + 60, minutes[0] + 120]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_busy_server_is_waited_for() {
    let mut cluster = Cluster::start().await;
    cluster.add_nodes("a", &["n1"]).await;
    let sets = "/apis/apps/v1/namespaces/default/replicasets";
    let template =
        json!({ "metadata": { "labels": { "a": "b" } }, "spec": { "containers": [{ "name": "c", "image": "i" }] } });
    let spec = json!({ "replicas": 3, "selector": { "matchLabels": { "a": "b" } }, "template": template });
    let set = json!({ "metadata": { "name": "web" }, "spec": spec });
    cluster.api.post(sets, &set).await.expect(201);
    cluster.until_later(PODS, |pods| (names(pods).len() == 3).then_some(())).await;
    cluster.set_busy(true);
    cluster.api.merge(&format!("{sets}/web"), &json!({ "spec": { "replicas": 5 } })).await.expect(200);
    for _ in 0..60 {
        cluster.pass(SECOND).await;
    }
    assert_eq!(names(&cluster.api.get(PODS).await.expect(200)).len(), 3);
    cluster.set_busy(false);
    cluster.pass(2 * MINUTE).await;
    cluster.until(PODS, |pods| (names(pods).len() == 5).then_some(())).await;
    assert_eq!(evicted(&cluster, 0).await, [""; 0]);
}
