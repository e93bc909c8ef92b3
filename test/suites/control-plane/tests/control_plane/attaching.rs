//! Attaches volumes with a real API server, while the test plays the role of nodes and of a driver's attacher. Expected
//! behaviour and texts are those of upstream's controller (1.34.3) for the same objects.

use api_fixture::{Api, until};
use serde_json::{Value, json};

use crate::running::start;

const PODS: &str = "/api/v1/namespaces/default/pods";
const CLAIMS: &str = "/api/v1/namespaces/default/persistentvolumeclaims";
const EVENTS: &str = "/api/v1/namespaces/default/events";
const NODES: &str = "/api/v1/nodes";
const ATTACHMENTS: &str = "/apis/storage.k8s.io/v1/volumeattachments";
const DRIVERS: &str = "/apis/storage.k8s.io/v1/csidrivers";

async fn node(api: &Api, name: &str) {
    api.post(NODES, &json!({ "metadata": { "name": name } })).await.expect(201);
    status(api, &format!("{NODES}/{name}"), json!({ "conditions": [{ "type": "Ready", "status": "True" }] })).await;
}

async fn status(api: &Api, path: &str, status: Value) {
    api.merge(&format!("{path}/status"), &json!({ "status": status })).await.expect(200);
}

/// Creates a claim with its volume, of the driver `<name>.example`.
async fn volume(api: &Api, name: &str) {
    let spec = json!({ "capacity": { "storage": "1Gi" }, "accessModes": ["ReadWriteOnce"],
        "claimRef": { "namespace": "default", "name": name },
        "csi": { "driver": format!("{name}.example"), "volumeHandle": "h" } });
    let volume = json!({ "metadata": { "name": format!("pv-{name}") }, "spec": spec });
    api.post("/api/v1/persistentvolumes", &volume).await.expect(201);
    let spec = json!({ "storageClassName": "", "accessModes": ["ReadWriteOnce"], "resources": { "requests": { "storage": "1Gi" } } });
    api.post(CLAIMS, &json!({ "metadata": { "name": name }, "spec": spec })).await.expect(201);
}

async fn pod(api: &Api, name: &str, node: &str, claim: &str) {
    let volumes = json!([{ "name": "v", "persistentVolumeClaim": { "claimName": claim } }]);
    let spec = json!({ "nodeName": node, "containers": [{ "name": "c", "image": "i" }], "volumes": volumes });
    api.post(PODS, &json!({ "metadata": { "name": name }, "spec": spec })).await.expect(201);
}

async fn kill(api: &Api, pod: &str) {
    api.delete(&format!("{PODS}/{pod}?gracePeriodSeconds=0")).await.expect(200);
}

/// Waits for the attachment to a node, and returns its path.
async fn attachment(api: &Api, node: &str) -> String {
    let path = format!("{ATTACHMENTS}/{}", csi::attachment("disk.example", "h", node));
    until(api, &path, |code, _| (code == 200).then_some(())).await;
    path
}

async fn until_told(api: &Api, pod: &str, reason: &str, text: &str) {
    until(api, EVENTS, |_, events| {
        let tells = |event: &Value| {
            event["involvedObject"]["name"] == pod && event["reason"] == reason && event["message"] == text
        };
        events["items"].as_array()?.iter().any(tells).then_some(())
    })
    .await;
}

async fn until_attached(api: &Api, node: &str, volumes: Value) {
    until(api, &format!("{NODES}/{node}"), |_, node| (node["status"]["volumesAttached"] == volumes).then_some(()))
        .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_volume_follows_its_pods_from_node_to_node() {
    let (api, shutdown) = start().await;
    let driver = json!({ "metadata": { "name": "folder.example" }, "spec": { "attachRequired": false } });
    api.post(DRIVERS, &driver).await.expect(201);
    for name in ["a", "b"] {
        node(&api, name).await;
    }
    volume(&api, "folder").await;
    volume(&api, "disk").await;
    pod(&api, "other", "a", "folder").await;
    pod(&api, "first", "a", "disk").await;
    let on_a = attachment(&api, "a").await;
    let made = api.get(&on_a).await.expect(200);
    let spec = json!({ "attacher": "disk.example", "nodeName": "a", "source": { "persistentVolumeName": "pv-disk" } });
    assert_eq!(made["spec"], spec);

    let fault = json!({ "message": "no disk", "time": "2026-01-01T00:00:00Z" });
    status(&api, &on_a, json!({ "attached": false, "attachError": fault })).await;
    until_told(&api, "first", "FailedAttachVolume", "AttachVolume.Attach failed for volume \"pv-disk\" : no disk")
        .await;
    status(&api, &on_a, json!({ "attached": true, "attachError": null })).await;
    until_told(&api, "first", "SuccessfulAttachVolume", "AttachVolume.Attach succeeded for volume \"pv-disk\" ").await;
    let name = "kubernetes.io/csi/disk.example^h";
    until_attached(&api, "a", json!([{ "name": name, "devicePath": "" }])).await;

    // While one node has the volume, another one waits, whatever happens to the pod.
    status(&api, &format!("{NODES}/a"), json!({ "volumesInUse": [name] })).await;
    pod(&api, "second", "b", "disk").await;
    let text = "Multi-Attach error for volume \"pv-disk\" Volume is already used by pod(s) first";
    until_told(&api, "second", "FailedAttachVolume", text).await;
    kill(&api, "first").await;
    pod(&api, "third", "b", "disk").await;
    let text = "Multi-Attach error for volume \"pv-disk\" Volume is already exclusively attached to one node and can't be attached to another";
    until_told(&api, "third", "FailedAttachVolume", text).await;
    status(&api, &format!("{NODES}/a"), json!({ "volumesInUse": null })).await;
    let on_b = attachment(&api, "b").await;
    api.get(&on_a).await.expect(404);
    until_attached(&api, "a", Value::Null).await;

    // A node that is out of service is not waited for.
    status(&api, &on_b, json!({ "attached": true })).await;
    status(&api, &format!("{NODES}/b"), json!({ "volumesInUse": [name] })).await;
    kill(&api, "second").await;
    kill(&api, "third").await;
    let taint = json!([{ "key": "node.kubernetes.io/out-of-service", "effect": "NoExecute" }]);
    api.merge(&format!("{NODES}/b"), &json!({ "spec": { "taints": taint } })).await.expect(200);
    until(&api, &on_b, |code, _| (code == 404).then_some(())).await;
    // Drivers that need no attaching get no attachments.
    assert_eq!(api.get(ATTACHMENTS).await.expect(200)["items"], json!([]));
    shutdown.trigger();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_disk_of_an_old_type_is_attached_by_its_driver() {
    let (api, shutdown) = start().await;
    node(&api, "a").await;
    let volumes = json!([{ "name": "v", "awsElasticBlockStore": { "volumeID": "aws://zone/vol-1" } }]);
    let spec = json!({ "nodeName": "a", "containers": [{ "name": "c", "image": "i" }], "volumes": volumes });
    api.post(PODS, &json!({ "metadata": { "name": "p" }, "spec": spec })).await.expect(201);
    let path = format!("{ATTACHMENTS}/{}", csi::attachment("ebs.csi.aws.com", "vol-1", "a"));
    let made = until(&api, &path, |code, made| (code == 200).then(|| made.clone())).await;
    assert_eq!(made["spec"]["source"]["inlineVolumeSpec"]["csi"]["volumeHandle"], "vol-1");
    status(&api, &path, json!({ "attached": true })).await;
    until_attached(&api, "a", json!([{ "name": "kubernetes.io/csi/ebs.csi.aws.com^vol-1", "devicePath": "" }])).await;
    kill(&api, "p").await;
    until(&api, &path, |code, _| (code == 404).then_some(())).await;
    shutdown.trigger();
}
