//! Workloads as users see them, with a real API server. There is no node, so the tests write what a kubelet would.

use api_fixture::{Api, until};
use base64::Engine as _;
use base64::engine::general_purpose::{STANDARD, URL_SAFE_NO_PAD};
use serde_json::{Value, json};

use crate::running::start;

pub const CORE: &str = "/api/v1/namespaces/default";
pub const SETS: &str = "/apis/apps/v1/namespaces/default";
const BUDGETS: &str = "/apis/policy/v1/namespaces/default/poddisruptionbudgets";

pub fn spec() -> Value {
    json!({ "containers": [{ "name": "c", "image": "i" }] })
}

/// The spec of a workload with `replicas` pods.
pub fn workload(replicas: i32) -> Value {
    json!({
        "replicas": replicas, "selector": { "matchLabels": { "app": "web" } },
        "template": { "metadata": { "labels": { "app": "web" } }, "spec": spec() },
    })
}

/// Waits for a pod and marks it as running; returns its UID.
async fn run(api: &Api, name: &str) -> String {
    let path = format!("{CORE}/pods/{name}");
    let uid = until(api, &path, |_, pod| pod["metadata"]["uid"].as_str().map(str::to_owned)).await;
    let status = json!({ "phase": "Running", "conditions": [{ "type": "Ready", "status": "True" }] });
    api.merge(&format!("{path}/status"), &json!({ "status": status })).await.expect(200);
    uid
}

pub async fn until_status(api: &Api, path: &str, wanted: Value) {
    let matches = |status: &Value| wanted.as_object().unwrap().iter().all(|(key, value)| status[key] == *value);
    until(api, path, |_, object| matches(&object["status"]).then_some(())).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_budget_counts_what_it_can() {
    let (api, shutdown) = start().await;
    let set = json!({ "metadata": { "name": "web" }, "spec": workload(2) });
    api.post(&format!("{SETS}/replicasets"), &set).await.expect(201);
    let pods = until(&api, &format!("{CORE}/pods"), |_, list| {
        let names = list["items"].as_array()?.iter().filter_map(|pod| pod["metadata"]["name"].as_str());
        Some(names.map(str::to_owned).collect::<Vec<_>>()).filter(|names| names.len() == 2)
    })
    .await;
    let add = async |name: &str, owners: Value| {
        let metadata = json!({ "name": name, "labels": { "app": "other" }, "ownerReferences": owners });
        api.post(&format!("{CORE}/pods"), &json!({ "metadata": metadata, "spec": spec() })).await.expect(201);
    };
    add("alone", json!([])).await;
    for pod in pods.iter().map(String::as_str).chain(["alone"]) {
        run(&api, pod).await;
    }
    let both = json!([{ "key": "app", "operator": "In", "values": ["web", "other"] }]);
    let spec = json!({ "maxUnavailable": 1, "selector": { "matchExpressions": both } });
    api.post(BUDGETS, &json!({ "metadata": { "name": "b" }, "spec": spec })).await.expect(201);
    let budget = format!("{BUDGETS}/b");
    until_status(&api, &budget, json!({ "expectedPods": 2, "currentHealthy": 3, "disruptionsAllowed": 2 })).await;
    until(&api, &format!("{CORE}/events"), |_, events| {
        let mut reasons = events["items"].as_array()?.iter().map(|event| &event["reason"]);
        reasons.any(|reason| reason == "UnmanagedPods").then_some(())
    })
    .await;

    // A workload without a size cannot be counted.
    let map = api.post(&format!("{CORE}/configmaps"), &json!({ "metadata": { "name": "m" } })).await.expect(201);
    let uid = &map["metadata"]["uid"];
    add("odd", json!([{ "apiVersion": "v1", "kind": "ConfigMap", "name": "m", "uid": uid, "controller": true }])).await;
    let why = until(&api, &budget, |_, budget| {
        let condition = &budget["status"]["conditions"][0];
        (condition["reason"] == "SyncFailed").then(|| condition["message"].as_str().unwrap().to_owned())
    })
    .await;
    assert_eq!(why, "configmaps does not implement the scale subresource");
    shutdown.trigger();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_secret_holds_a_token_of_its_account() {
    let (api, shutdown) = start().await;
    let secret = |name: &str, account: &str| {
        let annotations = json!({ "kubernetes.io/service-account.name": account });
        json!({ "type": "kubernetes.io/service-account-token", "metadata": { "name": name, "annotations": annotations } })
    };
    let accounts = format!("{CORE}/serviceaccounts");
    let secrets = format!("{CORE}/secrets");
    // In the order of `kubectl apply` for the files `secret.yaml` and `serviceaccount.yaml`.
    api.post(&secrets, &secret("nobody", "nobody")).await.expect(201);
    api.post(&secrets, &secret("deployer", "deployer")).await.expect(201);
    api.post(&accounts, &json!({ "metadata": { "name": "deployer" } })).await.expect(201);
    let data = until(&api, &format!("{secrets}/deployer"), |_, secret| {
        let data = secret["data"].as_object()?;
        let text = |key: &str| String::from_utf8(STANDARD.decode(data.get(key)?.as_str()?).ok()?).ok();
        Some([text("token")?, text("namespace")?, text("ca.crt")?])
    })
    .await;
    assert_eq!(data[1..], ["default".to_owned(), api.pki.server_ca().cert_pem()]);
    let claims = data[0].split('.').nth(1).map(|part| URL_SAFE_NO_PAD.decode(part).unwrap()).unwrap();
    let claims: Value = serde_json::from_slice(&claims).unwrap();
    assert_eq!(claims["sub"], "system:serviceaccount:default:deployer");
    assert_eq!(claims["kubernetes.io/serviceaccount/secret.name"], "deployer");

    until(&api, &format!("{secrets}/nobody"), |code, _| (code == 404).then_some(())).await;
    api.delete(&format!("{accounts}/deployer")).await.expect(200);
    until(&api, &format!("{secrets}/deployer"), |code, _| (code == 404).then_some(())).await;
    shutdown.trigger();
}

#[tokio::test(flavor = "multi_thread")]
async fn claims_follow_the_policy_of_today() {
    let (api, shutdown) = start().await;
    let policy = |deleted: &str, scaled: &str| json!({ "whenDeleted": deleted, "whenScaled": scaled });
    let mut spec = workload(2);
    spec["serviceName"] = json!("web");
    spec["persistentVolumeClaimRetentionPolicy"] = policy("Delete", "Retain");
    spec["volumeClaimTemplates"] = json!([{ "metadata": { "name": "data" }, "spec": {
        "accessModes": ["ReadWriteOnce"], "resources": { "requests": { "storage": "1Mi" } } } }]);
    api.post(&format!("{SETS}/statefulsets"), &json!({ "metadata": { "name": "web" }, "spec": spec }))
        .await
        .expect(201);
    run(&api, "web-0").await;
    run(&api, "web-1").await;
    let claim = |ordinal: i32| format!("{CORE}/persistentvolumeclaims/data-web-{ordinal}");
    let owner = |claim: &Value| claim["metadata"]["ownerReferences"][0]["kind"].as_str().map(str::to_owned);
    for ordinal in [0, 1] {
        assert_eq!(until(&api, &claim(ordinal), |_, claim| owner(claim)).await, "StatefulSet");
    }
    // Removed pod labels and finalizers of claims are restored.
    const NAME: &str = "statefulset.kubernetes.io/pod-name";
    let pod = format!("{CORE}/pods/web-0");
    api.merge(&pod, &json!({ "metadata": { "labels": { NAME: null } } })).await.expect(200);
    until(&api, &pod, |_, pod| (pod["metadata"]["labels"][NAME] == "web-0").then_some(())).await;
    api.merge(&claim(0), &json!({ "metadata": { "finalizers": null } })).await.expect(200);
    until(&api, &claim(0), |_, claim| claim["metadata"]["finalizers"][0].as_str().map(drop)).await;
    let set = format!("{SETS}/statefulsets/web");
    let kept = json!({ "spec": { "persistentVolumeClaimRetentionPolicy": policy("Retain", "Delete") } });
    api.merge(&set, &kept).await.expect(200);
    for ordinal in [0, 1] {
        until(&api, &claim(ordinal), |code, claim| (code == 200 && owner(claim).is_none()).then_some(())).await;
    }
    api.merge(&set, &json!({ "spec": { "replicas": 1 } })).await.expect(200);
    until(&api, &claim(1), |code, _| (code == 404).then_some(())).await;
    api.merge(&set, &json!({ "spec": { "replicas": 2 } })).await.expect(200);
    until(&api, &claim(1), |code, _| (code == 200).then_some(())).await;
    api.delete(&set).await.expect(200);
    until(&api, &format!("{CORE}/pods/web-0"), |code, _| (code == 404).then_some(())).await;
    api.get(&claim(0)).await.expect(200);
    shutdown.trigger();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_job_counts_a_pod_that_it_adopts() {
    let (api, shutdown) = start().await;
    let mut template = json!({ "metadata": { "name": "earlier", "labels": { "app": "sum" } }, "spec": spec() });
    template["spec"]["restartPolicy"] = json!("Never");
    api.post(&format!("{CORE}/pods"), &template).await.expect(201);
    api.merge(&format!("{CORE}/pods/earlier/status"), &json!({ "status": { "phase": "Succeeded" } })).await.expect(200);
    let spec = json!({ "manualSelector": true, "selector": { "matchLabels": { "app": "sum" } }, "template": template });
    let jobs = "/apis/batch/v1/namespaces/default/jobs";
    api.post(jobs, &json!({ "metadata": { "name": "sum" }, "spec": spec })).await.expect(201);
    until_status(&api, &format!("{jobs}/sum"), json!({ "succeeded": 1 })).await;
    shutdown.trigger();
}

#[tokio::test(flavor = "multi_thread")]
async fn pods_of_a_node_out_of_service_come_back_elsewhere() {
    let (api, shutdown) = start().await;
    api.post("/api/v1/nodes", &json!({ "metadata": { "name": "n1" } })).await.expect(201);
    let down = json!({ "status": { "conditions": [{ "type": "Ready", "status": "False" }] } });
    api.merge("/api/v1/nodes/n1/status", &down).await.expect(200);
    let mut spec = workload(1);
    spec["serviceName"] = json!("web");
    spec["template"]["spec"]["nodeName"] = json!("n1");
    spec["template"]["spec"]["tolerations"] = json!([{ "key": "node.kubernetes.io/not-ready", "operator": "Exists" }]);
    api.post(&format!("{SETS}/statefulsets"), &json!({ "metadata": { "name": "web" }, "spec": spec }))
        .await
        .expect(201);
    let first = run(&api, "web-0").await;
    let taint = json!({ "key": "node.kubernetes.io/out-of-service", "value": "nodeshutdown", "effect": "NoExecute" });
    api.merge("/api/v1/nodes/n1", &json!({ "spec": { "taints": [taint] } })).await.expect(200);
    let came_back = |pod: &Value| pod["metadata"]["uid"].as_str().is_some_and(|uid| uid != first);
    until(&api, &format!("{CORE}/pods/web-0"), |_, pod| came_back(pod).then_some(())).await;
    shutdown.trigger();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_daemon_set_reports_its_nodes_although_its_pods_are_refused() {
    let (api, shutdown) = start().await;
    api.post("/api/v1/nodes", &json!({ "metadata": { "name": "a" } })).await.expect(201);
    let mut set = json!({ "metadata": { "name": "web" }, "spec": workload(1) });
    set["spec"]["template"]["spec"]["tolerations"] = json!([{ "operator": "Exists" }]);
    set["spec"]["template"]["spec"]["priorityClassName"] = "missing".into();
    api.post(&format!("{SETS}/daemonsets"), &set).await.expect(201);

    until_status(&api, &format!("{SETS}/daemonsets/web"), json!({ "desiredNumberScheduled": 1 })).await;
    shutdown.trigger();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_job_that_was_started_by_hand_counts_as_a_success_but_not_as_active() {
    const BATCH: &str = "/apis/batch/v1/namespaces/default";
    let (api, shutdown) = start().await;
    let mut job = json!({ "spec": { "template": { "spec": spec() } } });
    job["spec"]["template"]["spec"]["restartPolicy"] = "Never".into();
    let cron_job =
        json!({ "metadata": { "name": "c" }, "spec": { "schedule": "@daily", "suspend": true, "jobTemplate": job } });
    let uid = &api.post(&format!("{BATCH}/cronjobs"), &cron_job).await.expect(201)["metadata"]["uid"];
    let owner = json!({ "apiVersion": "batch/v1", "kind": "CronJob", "name": "c", "uid": uid, "controller": true });
    for (name, completions) in [("running", 1), ("done", 0)] {
        job["metadata"] = json!({ "name": name, "ownerReferences": [owner] });
        job["spec"]["completions"] = completions.into();
        api.post(&format!("{BATCH}/jobs"), &job).await.expect(201);
    }

    let after_success =
        |_, it: &Value| it["status"]["lastSuccessfulTime"].is_string().then(|| it["status"]["active"].clone());
    assert_eq!(until(&api, &format!("{BATCH}/cronjobs/c"), after_success).await, Value::Null);
    shutdown.trigger();
}
