//! Permits, with a real API server. The tests write what kubelets would.

use api_fixture::{Api, until};
use failover::boot::ACCEPTS_OVERLAP;
use failover::choice::ANNOTATION;
use failover::permit::{FencingMethod, INHERITED_FROM, PermitRecord, PermitState, RECORD};
use serde_json::{Value, json};

use crate::running::start;

const NODE: &str = "/api/v1/nodes/a";
const NAMESPACE: &str = "/api/v1/namespaces/default";
const PODS: &str = "/api/v1/namespaces/default/pods";
const DEPLOYMENTS: &str = "/apis/apps/v1/namespaces/default/deployments";

fn annotated(value: Option<&str>) -> Value {
    json!({ "metadata": { "annotations": { ANNOTATION: value } } })
}

async fn until_source(api: &Api, source: Option<&str>) {
    until(api, PODS, |_, list| {
        let annotations = &list["items"].get(0)?["metadata"]["annotations"];
        let permit = source.filter(|source| *source != ACCEPTS_OVERLAP).map(|_| "permit");
        (annotations[INHERITED_FROM].as_str() == source && annotations[ANNOTATION].as_str() == permit).then_some(())
    })
    .await;
}

async fn until_event(api: &Api, reason: &str) {
    let path = format!("{NAMESPACE}/events?fieldSelector=reason%3D{reason}");
    until(api, &path, |_, list| list["items"].get(0).map(drop)).await;
}

/// Creates a Deployment with one pod, and returns its path.
async fn deploy(api: &Api) -> String {
    let template =
        json!({ "metadata": { "labels": { "a": "b" } }, "spec": { "containers": [{ "name": "c", "image": "i" }] } });
    let spec = json!({ "selector": { "matchLabels": { "a": "b" } }, "template": template });
    api.post(DEPLOYMENTS, &json!({ "metadata": { "name": "web" }, "spec": spec })).await.expect(201);
    format!("{DEPLOYMENTS}/web")
}

#[tokio::test(flavor = "multi_thread")]
async fn pods_follow_the_nearest_annotation() {
    let (api, shutdown) = start().await;
    let web = deploy(&api).await;
    for (object, value, source) in [
        (NAMESPACE, Some("permit"), Some("Namespace/default")),
        (&web, Some("none"), None),
        (&web, Some("permit"), Some("Deployment/web")),
        (&web, Some("spare"), Some(ACCEPTS_OVERLAP)),
        (&web, None, Some("Namespace/default")),
        (NAMESPACE, Some("permits"), None),
    ] {
        api.merge(object, &annotated(value)).await.expect(200);
        until_source(&api, source).await;
    }
    until_event(&api, "UnknownFailover").await;
    shutdown.trigger();
}

/// A Ready node with these pods, of which the record lists the first. Each has a disk of its own name.
async fn node_with(api: &Api, pods: &[&str]) -> PermitRecord {
    api.post("/api/v1/nodes", &json!({ "metadata": { "name": "a" } })).await.expect(201);
    let in_use: Vec<String> = pods.iter().map(|name| disk(name)).collect();
    let status = json!({ "nodeInfo": { "bootID": "boot" }, "volumesInUse": in_use });
    api.merge(&format!("{NODE}/status"), &json!({ "status": status })).await.expect(200);
    set_ready(api, "True").await;
    until(api, &format!("{NAMESPACE}/serviceaccounts/default"), |code, _| (code == 200).then_some(())).await;
    let mut record = PermitRecord::new("id".into(), "boot".into(), 15);
    for name in pods {
        let volume = json!({ "name": "data", "awsElasticBlockStore": { "volumeID": name } });
        let containers =
            json!([{ "name": "c", "image": "i", "volumeMounts": [{ "name": "data", "mountPath": "/data" }] }]);
        let spec = json!({ "nodeName": "a", "containers": containers, "volumes": [volume] });
        let metadata = json!({ "name": name, "annotations": { ANNOTATION: "permit" } });
        let pod = api.post(PODS, &json!({ "metadata": metadata, "spec": spec })).await.expect(201);
        if record.is_empty() {
            record.pods.insert(pod["metadata"]["uid"].as_str().unwrap().to_owned(), FencingMethod::Watchdog);
        }
    }
    set_record(api, &record).await;
    record
}

fn disk(name: &str) -> String {
    format!("kubernetes.io/csi/ebs.csi.aws.com^{name}")
}

async fn set_ready(api: &Api, status: &str) {
    let patch = json!({ "status": { "conditions": [{ "type": "Ready", "status": status }] } });
    api.merge(&format!("{NODE}/status"), &patch).await.expect(200);
}

async fn set_record(api: &Api, record: &PermitRecord) {
    api.merge(NODE, &json!({ "metadata": { "annotations": { RECORD: json!(record).to_string() } } })).await.expect(200);
}

async fn until_state(api: &Api, is_it: impl Fn(Option<PermitState>) -> bool) -> Value {
    until(api, NODE, |_, node| {
        let record = PermitRecord::of(&serde_json::from_value(node["metadata"].clone()).unwrap());
        is_it(record.map(|record| record.state)).then(|| node.clone())
    })
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_that_returns_in_time_keeps_its_pods() {
    let (api, shutdown) = start().await;
    node_with(&api, &["vol-1"]).await;
    set_ready(&api, "False").await;
    until_state(&api, |state| matches!(state, Some(PermitState::Revoked(_)))).await;
    set_ready(&api, "True").await;
    until_state(&api, |state| state == Some(PermitState::Granted)).await;
    assert!(api.get(&format!("{PODS}/vol-1")).await.expect(200)["metadata"]["deletionTimestamp"].is_null());
    shutdown.trigger();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_deployment_replaces_a_pod_with_a_permit_only_when_it_has_ended() {
    let (api, shutdown) = start().await;
    let mut record = node_with(&api, &[]).await;
    api.merge(NAMESPACE, &annotated(Some("permit"))).await.expect(200);
    let web = deploy(&api).await;
    until_source(&api, Some("Namespace/default")).await;
    let metadata = api.get(PODS).await.expect(200)["items"][0]["metadata"].clone();
    let pod = format!("{PODS}/{}", metadata["name"].as_str().unwrap());
    let binding = json!({ "metadata": { "name": metadata["name"] }, "target": { "name": "a" } });
    api.post(&format!("{pod}/binding"), &binding).await.expect(201);
    record.pods.insert(metadata["uid"].as_str().unwrap().to_owned(), FencingMethod::Network);
    // The controllers have seen the record when they change it.
    set_record(&api, &PermitRecord { state: PermitState::Revoked("earlier".into()), ..record }).await;
    until_state(&api, |state| state == Some(PermitState::Granted)).await;

    api.delete(&pod).await.expect(200);
    until(&api, &web, |_, deployment| (deployment["status"]["terminatingReplicas"] == 1).then_some(())).await;
    assert!(api.get(PODS).await.expect(200)["items"].get(1).is_none(), "the successor is early");
    api.merge(&format!("{pod}/status"), &json!({ "status": { "phase": "Failed" } })).await.expect(200);
    until(&api, PODS, |_, list| list["items"].get(1).map(drop)).await;
    shutdown.trigger();
}

#[tokio::test(flavor = "multi_thread")]
async fn only_listed_pods_are_deleted_and_lose_their_volumes() {
    let (api, shutdown) = start().await;
    let record = node_with(&api, &["vol-1", "vol-2"]).await;
    // The controllers know the pods when they have attached their disks.
    until(&api, "/apis/storage.k8s.io/v1/volumeattachments", |_, list| list["items"].get(1).map(drop)).await;
    set_record(&api, &PermitRecord { state: PermitState::Fenced, ..record }).await;
    let node = until_state(&api, |state| state.is_none()).await;
    assert_eq!(node["status"]["volumesInUse"], json!([disk("vol-2")]));
    assert_eq!(api.get(&format!("{PODS}/vol-1")).await.code, 404);
    assert!(api.get(&format!("{PODS}/vol-2")).await.expect(200)["metadata"]["deletionTimestamp"].is_null());
    let is_one_left = |_, list: &Value| (list["items"].as_array()?.len() == 1).then_some(());
    until(&api, "/apis/storage.k8s.io/v1/volumeattachments", is_one_left).await;
    until_event(&api, "Fenced").await;
    shutdown.trigger();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_pod_that_cannot_be_deleted_keeps_no_other_in_the_record() {
    const ADMISSION: &str = "/apis/admissionregistration.k8s.io/v1";
    let (api, shutdown) = start().await;
    let mut record = node_with(&api, &["vol-1", "vol-2"]).await;
    let stuck = record.pods.clone();
    let other = api.get(&format!("{PODS}/vol-2")).await.expect(200);
    record.pods.insert(other["metadata"]["uid"].as_str().unwrap().to_owned(), FencingMethod::Watchdog);

    // The first pod stays, and the second takes no status.
    let rule = |operation: &str, resource: &str, name: &str| json!({ "apiGroups": [""], "apiVersions": ["v1"], "operations": [operation], "resources": [resource], "resourceNames": [name] });
    let rules = [rule("DELETE", "pods", "vol-1"), rule("UPDATE", "pods/status", "vol-2")];
    let policy = json!({ "matchConstraints": { "resourceRules": rules }, "validations": [{ "expression": "false" }] });
    let binding = json!({ "policyName": "hold", "validationActions": ["Deny"] });
    for (plural, spec) in [("validatingadmissionpolicies", policy), ("validatingadmissionpolicybindings", binding)] {
        api.post(&format!("{ADMISSION}/{plural}"), &json!({ "metadata": { "name": "hold" }, "spec": spec }))
            .await
            .expect(201);
    }
    until(&api, "/apis/storage.k8s.io/v1/volumeattachments", |_, list| list["items"].get(1).map(drop)).await;

    set_record(&api, &PermitRecord { state: PermitState::Fenced, ..record }).await;
    until(&api, NODE, |_, node| {
        let record = PermitRecord::of(&serde_json::from_value(node["metadata"].clone()).unwrap())?;
        (record.state == PermitState::Fenced && record.pods == stuck).then_some(())
    })
    .await;
    assert_eq!(api.get(&format!("{PODS}/vol-2")).await.code, 404);
    shutdown.trigger();
}
