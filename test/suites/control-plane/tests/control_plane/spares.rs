//! Spare pods, with a real API server. The tests write what servers, the scheduler and kubelets would.

use api_fixture::{Api, until};
use component_base::Shutdown;
use failover::boot::ACCEPTS_OVERLAP;
use failover::choice;
use failover::permit::INHERITED_FROM;
use failover::spare::SPARE_FOR;
use failover::suspicion::{CUT_OFF, REPORT, SERVER_LABEL, TAINT};
use serde_json::{Value, json};

use crate::running::{Options, start_with};

const NODES: &str = "/api/v1/nodes";
const CORE: &str = "/api/v1/namespaces/default";
const DEPLOYMENTS: &str = "/apis/apps/v1/namespaces/default/deployments";
const SLICES: &str = "/apis/discovery.k8s.io/v1/namespaces/default/endpointslices";
const BUDGETS: &str = "/apis/policy/v1/namespaces/default/poddisruptionbudgets";

/// The nodes `server`, `a` and `b`.
struct Cluster {
    api: Api,
    shutdown: Shutdown,
}

impl Drop for Cluster {
    fn drop(&mut self) {
        self.shutdown.trigger();
    }
}

fn items(list: &Value) -> impl Iterator<Item = &Value> {
    list["items"].as_array().into_iter().flatten()
}

impl Cluster {
    async fn start(options: Options) -> Self {
        let (api, shutdown) = start_with(options).await;
        let cluster = Self { api, shutdown };
        for (name, labels) in [("server", json!({ SERVER_LABEL: "true" })), ("a", json!({})), ("b", json!({}))] {
            cluster.api.post(NODES, &json!({ "metadata": { "name": name, "labels": labels } })).await.expect(201);
            cluster.set_node_ready(name, "True").await;
        }
        cluster
    }

    async fn set_node_ready(&self, node: &str, status: &str) {
        let patch = json!({ "status": { "conditions": [{ "type": "Ready", "status": status }] } });
        self.api.merge(&format!("{NODES}/{node}/status"), &patch).await.expect(200);
    }

    async fn report(&self, silent: Option<&str>) {
        let patch = json!({ "metadata": { "annotations": { REPORT: silent } } });
        self.api.merge(&format!("{NODES}/server"), &patch).await.expect(200);
    }

    async fn until_taint(&self, node: &str, effect: &str) {
        until(&self.api, &format!("{NODES}/{node}"), |_, node| {
            let mut taints = node["spec"]["taints"].as_array()?.iter();
            taints.any(|taint| taint["key"] == TAINT && taint["effect"] == effect).then_some(())
        })
        .await;
    }

    /// Creates a Deployment with `changes` and a running pod on each of these nodes. Returns the pods' names.
    async fn deploy(&self, app: &str, nodes: &[&str], changes: Value) -> Vec<String> {
        let spec = json!({
            "replicas": 0, "selector": { "matchLabels": { "app": app } },
            "template": { "metadata": { "labels": { "app": app } }, "spec": { "containers": [{ "name": "c", "image": "i" }] } },
        });
        self.api.post(DEPLOYMENTS, &json!({ "metadata": { "name": app }, "spec": spec })).await.expect(201);
        self.change(app, changes).await;
        self.change(app, json!({ "spec": { "replicas": nodes.len() } })).await;
        let pods = self.until_pods(app, nodes.len()).await;
        for (pod, node) in pods.iter().zip(nodes) {
            self.run(pod, node).await;
        }
        self.until_status(app, "availableReplicas", nodes.len().into()).await;
        pods
    }

    async fn change(&self, app: &str, patch: Value) {
        self.api.merge(&format!("{DEPLOYMENTS}/{app}"), &patch).await.expect(200);
    }

    async fn run(&self, pod: &str, node: &str) {
        let binding = json!({ "metadata": { "name": pod }, "target": { "name": node } });
        self.api.post(&format!("{CORE}/pods/{pod}/binding"), &binding).await.expect(201);
        let ip = format!("10.42.{}.2", node.as_bytes()[0]);
        let ready = json!([{ "type": "Ready", "status": "True" }]);
        let status = json!({ "phase": "Running", "podIP": ip, "podIPs": [{ "ip": ip }], "conditions": ready });
        self.api.merge(&format!("{CORE}/pods/{pod}/status"), &json!({ "status": status })).await.expect(200);
    }

    /// Runs the spare of the only pod of `web`. It must take over the Service, and the original must stay.
    async fn relieve(&self, original: &str, spare: &str) {
        let spec = json!({ "selector": { "app": "web" }, "ports": [{ "port": 80 }] });
        let service = json!({ "metadata": { "name": "web" }, "spec": spec });
        self.api.post(&format!("{CORE}/services"), &service).await.expect(201);
        self.until_served_by(original).await;
        self.until_status("web", "availableReplicas", Value::Null).await;

        self.run(spare, "b").await;
        self.until_served_by(spare).await;
        self.until_status("web", "availableReplicas", 1.into()).await;
        let kept = self.api.get(&format!("{CORE}/pods/{original}")).await.expect(200);
        assert_eq!(kept["metadata"]["deletionTimestamp"], Value::Null);
    }

    /// Waits until this is the only ready pod of the Service `web`, in its EndpointSlice and in its Endpoints.
    async fn until_served_by(&self, pod: &str) {
        let is_only = |ends: Vec<&Value>| (ends.len() == 1 && ends[0]["targetRef"]["name"] == pod).then_some(());
        until(&self.api, &format!("{SLICES}?labelSelector=kubernetes.io%2Fservice-name%3Dweb"), |_, list| {
            let ends = list["items"][0]["endpoints"].as_array()?.iter();
            is_only(ends.filter(|end| end["conditions"]["ready"] == true).collect())
        })
        .await;
        until(&self.api, &format!("{CORE}/endpoints/web"), |_, endpoints| {
            is_only(endpoints["subsets"][0]["addresses"].as_array()?.iter().collect())
        })
        .await;
    }

    /// Waits until the application has so many pods that are not being deleted, and returns their names.
    async fn until_pods(&self, app: &str, count: usize) -> Vec<String> {
        until(&self.api, &format!("{CORE}/pods?labelSelector=app%3D{app}"), |_, list| {
            let active = items(list).filter(|pod| pod["metadata"]["deletionTimestamp"].is_null());
            let names: Vec<String> = active.map(|pod| pod["metadata"]["name"].as_str().unwrap().into()).collect();
            (names.len() == count).then_some(names)
        })
        .await
    }

    async fn until_spare(&self, original: &str) -> String {
        until(&self.api, &format!("{CORE}/pods"), |_, list| {
            let spare = items(list).find(|pod| pod["metadata"]["annotations"][SPARE_FOR] == original)?;
            spare["metadata"]["name"].as_str().map(str::to_owned)
        })
        .await
    }

    async fn until_status(&self, app: &str, field: &str, wanted: Value) {
        let path = format!("{DEPLOYMENTS}/{app}");
        until(&self.api, &path, |_, deployment| (deployment["status"][field] == wanted).then_some(())).await;
    }

    /// Node `a` is reported, and sends a heartbeat once its pod has a spare. Returns that pod.
    async fn silence_and_hear(&self) -> Vec<String> {
        let leases = "/apis/coordination.k8s.io/v1/namespaces/kube-node-lease/leases";
        self.api.post(leases, &json!({ "metadata": { "name": "a" } })).await.expect(201);
        let pods = self.deploy("web", &["a"], json!({})).await;
        self.report(Some("a")).await;
        self.until_spare(&pods[0]).await;
        let renewal = json!({ "spec": { "renewTime": "2001-01-01T00:00:00.000000Z" } });
        self.api.merge(&format!("{leases}/a"), &renewal).await.expect(200);
        pods
    }

    async fn until_event(&self, reason: &str) -> String {
        until(&self.api, &format!("{CORE}/events"), |_, list| {
            items(list).find(|event| event["reason"] == reason)?["message"].as_str().map(str::to_owned)
        })
        .await
    }

    /// Makes the ReplicaSet controller look at the application, and asserts that it has only this pod afterwards.
    async fn assert_no_spare(&self, app: &str, pod: &str) {
        let unready = json!({ "status": { "conditions": [{ "type": "Ready", "status": "False" }] } });
        self.api.merge(&format!("{CORE}/pods/{pod}/status"), &unready).await.expect(200);
        self.until_status(app, "readyReplicas", Value::Null).await;
        let list = self.api.get(&format!("{CORE}/pods?labelSelector=app%3D{app}")).await.expect(200);
        assert_eq!(items(&list).map(|pod| &pod["metadata"]["name"]).collect::<Vec<_>>(), [pod], "{app}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_spare_serves_for_its_original_until_that_is_evicted() {
    let cluster = Cluster::start(Options::default()).await;
    let original = cluster.deploy("web", &["a"], json!({})).await.remove(0);
    cluster.report(Some("a")).await;
    let spare = cluster.until_spare(&original).await;
    cluster.until_status("web", "availableReplicas", Value::Null).await;
    assert!(cluster.until_event("SpareCreated").await.ends_with(&format!("{original} on the lost node a")));
    cluster.relieve(&original, &spare).await;
    cluster.until_status("web", "replicas", 1.into()).await;

    let taint = json!({ "key": "evicts", "effect": "NoExecute" });
    cluster.api.merge(&format!("{NODES}/a"), &json!({ "spec": { "taints": [taint] } })).await.expect(200);
    assert_eq!(cluster.until_pods("web", 1).await, [spare]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_budget_counts_a_returned_pod_and_its_spare_once() {
    let cluster = Cluster::start(Options::default()).await;
    let original = cluster.deploy("web", &["a"], json!({})).await.remove(0);
    cluster.report(Some("a")).await;
    let spare = cluster.until_spare(&original).await;
    cluster.relieve(&original, &spare).await;
    cluster.report(None).await;
    cluster.until_taint("a", "PreferNoSchedule").await;

    let spec = json!({ "minAvailable": 1, "selector": { "matchLabels": { "app": "web" } } });
    cluster.api.post(BUDGETS, &json!({ "metadata": { "name": "b" }, "spec": spec })).await.expect(201);
    let status = until(&cluster.api, &format!("{BUDGETS}/b"), |_, budget| {
        (budget["status"]["observedGeneration"] == 1).then(|| budget["status"].clone())
    })
    .await;
    assert_eq!([&status["currentHealthy"], &status["disruptionsAllowed"]], [1, 0], "{status}");

    cluster.api.delete(&format!("{CORE}/pods/{spare}")).await.expect(200);
    cluster.until_served_by(&original).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn pods_tell_their_node_whether_they_accept_overlap() {
    let cluster = Cluster::start(Options { lacks_spare_pods: true, ..Options::default() }).await;
    let pod = cluster.deploy("web", &["a"], json!({})).await.remove(0);
    let strategy = |kind, rolling| json!({ "spec": { "strategy": { "type": kind, "rollingUpdate": rolling } } });
    for (change, is_marked) in [
        (json!({}), true),
        (strategy("Recreate", Value::Null), false),
        (strategy("RollingUpdate", json!({ "maxSurge": 1 })), true),
        (strategy("RollingUpdate", json!({ "maxSurge": 0 })), false),
    ] {
        cluster.change("web", change).await;
        until(&cluster.api, &format!("{CORE}/pods/{pod}"), |_, pod| {
            ((pod["metadata"]["annotations"][INHERITED_FROM] == ACCEPTS_OVERLAP) == is_marked).then_some(())
        })
        .await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_spare_goes_when_the_node_returns_first() {
    let cluster = Cluster::start(Options::default()).await;
    let pods = cluster.deploy("web", &["a", "b", "b"], json!({})).await;
    cluster.report(Some("a")).await;
    cluster.until_spare(&pods[0]).await;
    cluster.report(None).await;
    cluster.until_taint("a", "PreferNoSchedule").await;
    assert_eq!(cluster.until_pods("web", 3).await, pods);
}

#[tokio::test(flavor = "multi_thread")]
async fn both_pods_stay_if_only_the_pod_network_fails() {
    let cluster = Cluster::start(Options::default()).await;
    let announcement = json!({ "metadata": { "annotations": { failover::pod_network::BACKEND_TYPE: "vxlan" } } });
    cluster.api.merge(&format!("{NODES}/server"), &announcement).await.expect(200);
    let original = cluster.silence_and_hear().await.remove(0);
    until(&cluster.api, &format!("{NODES}/a"), |_, node| {
        node["spec"]["taints"].as_array()?.iter().any(|taint| taint["value"] == CUT_OFF).then_some(())
    })
    .await;

    let spare = cluster.until_spare(&original).await;
    cluster.relieve(&original, &spare).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_heartbeat_refutes_servers_without_our_pod_network() {
    let cluster = Cluster::start(Options::default()).await;
    let pods = cluster.silence_and_hear().await;
    cluster.until_taint("a", "PreferNoSchedule").await;
    assert_eq!(cluster.until_pods("web", 1).await, pods);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_that_answers_only_pings_gets_spares_when_it_is_not_ready() {
    let cluster = Cluster::start(Options::default()).await;
    let pods = cluster.deploy("web", &["a"], json!({})).await;
    cluster.set_node_ready("a", "Unknown").await;
    cluster.until_spare(&pods[0]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn only_deployments_that_accept_overlap_get_spares() {
    let cluster = Cluster::start(Options::default()).await;
    let choice = |value: Option<&str>| json!({ "metadata": { "annotations": { choice::ANNOTATION: value } } });
    let recreate = json!({ "spec": { "strategy": { "type": "Recreate", "rollingUpdate": null } } });
    let alone = cluster.deploy("alone", &["a"], recreate).await.remove(0);
    let opted_out = cluster.deploy("out", &["a"], choice(Some("none"))).await.remove(0);
    let plain = cluster.deploy("web", &["a"], json!({})).await.remove(0);
    cluster.report(Some("a")).await;
    cluster.until_spare(&plain).await;
    cluster.assert_no_spare("alone", &alone).await;
    cluster.assert_no_spare("out", &opted_out).await;

    cluster.change("out", choice(Some("spare"))).await;
    cluster.until_spare(&opted_out).await;
    cluster.api.merge(CORE, &choice(Some("none"))).await.expect(200);
    assert_eq!(cluster.until_pods("web", 1).await, [plain]);
    cluster.until_spare(&opted_out).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_switch_leaves_the_taint() {
    let cluster = Cluster::start(Options { lacks_spare_pods: true, ..Options::default() }).await;
    let pods = cluster.deploy("web", &["a"], json!({})).await;
    cluster.report(Some("a")).await;
    cluster.until_taint("a", "NoSchedule").await;
    cluster.assert_no_spare("web", &pods[0]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn spares_wait_for_the_end_of_a_mass_failure() {
    let cluster = Cluster::start(Options::default()).await;
    let pods = cluster.deploy("web", &["a"], json!({})).await;
    cluster.report(Some("a,b")).await;
    assert!(cluster.until_event("NoSpare").await.contains("more than half of the nodes"));
    cluster.assert_no_spare("web", &pods[0]).await;
    cluster.report(Some("a")).await;
    cluster.until_spare(&pods[0]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_spare_exceeds_no_quota() {
    let cluster = Cluster::start(Options::default()).await;
    let pods = cluster.deploy("web", &["a"], json!({})).await;
    let quota = json!({ "metadata": { "name": "q" }, "spec": { "hard": { "pods": "1" } } });
    cluster.api.post(&format!("{CORE}/resourcequotas"), &quota).await.expect(201);
    let path = format!("{CORE}/resourcequotas/q");
    until(&cluster.api, &path, |_, quota| (quota["status"]["used"]["pods"] == "1").then_some(())).await;
    cluster.report(Some("a")).await;
    assert!(cluster.until_event("NoSpare").await.contains("exceeded quota"));
    cluster.assert_no_spare("web", &pods[0]).await;
    let deployment = cluster.api.get(&format!("{DEPLOYMENTS}/web")).await.expect(200);
    assert!(!deployment["status"].to_string().contains("ReplicaFailure"), "{deployment}");
}

#[tokio::test(flavor = "multi_thread")]
async fn scaling_down_keeps_the_live_pod() {
    let cluster = Cluster::start(Options::default()).await;
    let pods = cluster.deploy("web", &["a", "b", "b"], json!({})).await;
    cluster.report(Some("a")).await;
    cluster.until_spare(&pods[0]).await;
    cluster.change("web", json!({ "spec": { "replicas": 2 } })).await;
    assert_eq!(cluster.until_pods("web", 2).await, pods[1..]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_rollout_does_not_rely_on_a_stranded_pod() {
    let cluster = Cluster::start(Options::default()).await;
    let old = cluster.deploy("web", &["b", "b"], json!({})).await;
    cluster.change("web", json!({ "spec": { "template": { "metadata": { "labels": { "v": "2" } } } } })).await;
    let new = cluster.until_pods("web", 3).await.into_iter().find(|pod| !old.contains(pod)).unwrap();
    cluster.report(Some("a")).await;
    cluster.until_taint("a", "NoSchedule").await;
    cluster.run(&new, "a").await;
    let spare = cluster.until_spare(&new).await;
    cluster.until_status("web", "readyReplicas", 3.into()).await;
    cluster.until_status("web", "availableReplicas", 2.into()).await;
    let all = cluster.until_pods("web", 4).await;
    assert!(old.iter().chain([&new, &spare]).all(|pod| all.contains(pod)), "{all:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_budget_does_not_count_a_pod_on_a_suspected_node() {
    let cluster = Cluster::start(Options::default()).await;
    cluster.deploy("web", &["a", "b"], json!({})).await;
    let spec = json!({ "minAvailable": 1, "selector": { "matchLabels": { "app": "web" } } });
    cluster.api.post(BUDGETS, &json!({ "metadata": { "name": "b" }, "spec": spec })).await.expect(201);
    for (silent, allowed) in [(None, 1), (Some("a"), 0), (None, 1)] {
        cluster.report(silent).await;
        let is_right = |_, budget: &Value| (budget["status"]["disruptionsAllowed"] == allowed).then_some(());
        until(&cluster.api, &format!("{BUDGETS}/b"), is_right).await;
    }
}
