//! Endpoints and their slices, with a real API server.

use api_fixture::{Api, until};
use serde_json::{Value, json};

use crate::running::start;
use crate::workloads::{CORE, spec};

/// Waits until the Service `web` has one slice, for which `holds` is true.
async fn until_slice(api: &Api, holds: impl Fn(&Value) -> bool) -> Value {
    until(api, "/apis/discovery.k8s.io/v1/namespaces/default/endpointslices", |_, list| {
        let mut slices = list["items"].as_array()?.iter().filter(|slice| slice["metadata"]["generateName"] == "web-");
        slices.next().filter(|slice| holds(slice) && slices.next().is_none()).cloned()
    })
    .await
}

async fn add_service(api: &Api, selector: Value) {
    let service = json!({ "metadata": { "name": "web" }, "spec": { "selector": selector, "ports": [{ "port": 80 }] } });
    api.post(&format!("{CORE}/services"), &service).await.expect(201);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_pod_leaves_its_slice_when_its_node_is_deleted() {
    let (api, shutdown) = start().await;
    add_service(&api, json!({ "app": "web" })).await;
    api.post("/api/v1/nodes", &json!({ "metadata": { "name": "a" } })).await.expect(201);
    until(&api, &format!("{CORE}/serviceaccounts/default"), |code, _| (code == 200).then_some(())).await;
    let mut pod = json!({ "metadata": { "name": "p", "labels": { "app": "web" } }, "spec": spec() });
    pod["spec"]["nodeName"] = "a".into();
    api.post(&format!("{CORE}/pods"), &pod).await.expect(201);
    api.merge(&format!("{CORE}/pods/p/status"), &json!({ "status": { "podIP": "10.42.0.1" } })).await.expect(200);
    let full = until_slice(&api, |slice| slice["endpoints"][0].is_object()).await;

    api.delete("/api/v1/nodes/a").await.expect(200);
    let empty = until_slice(&api, |slice| slice["endpoints"][0].is_null()).await;
    assert_eq!(empty["metadata"]["uid"], full["metadata"]["uid"], "the slice is reused");
    api.get(&format!("{CORE}/pods/p")).await.expect(200);
    shutdown.trigger();
}

#[tokio::test(flavor = "multi_thread")]
async fn manual_endpoints_are_mirrored_and_go_with_their_service() {
    let (api, shutdown) = start().await;
    add_service(&api, Value::Null).await;
    let subsets = json!([{ "addresses": [{ "ip": "2001:db8:0::1" }], "ports": [{ "port": 80 }] }]);
    let endpoints = json!({ "metadata": { "name": "web", "annotations": { "a": "b" } }, "subsets": subsets });
    api.post(&format!("{CORE}/endpoints"), &endpoints).await.expect(201);
    let mirror = until_slice(&api, |slice| slice["metadata"]["annotations"]["a"] == "b").await;
    assert_eq!(mirror["endpoints"][0]["addresses"][0], "2001:db8::1");

    let path = format!("{CORE}/endpoints/web");
    api.merge(&path, &json!({ "metadata": { "annotations": null } })).await.expect(200);
    until_slice(&api, |slice| slice["metadata"]["annotations"]["a"].is_null()).await;

    // The controller of Endpoints must have started, or it would miss the deletion.
    let other = json!({ "metadata": { "name": "other" }, "spec": { "selector": { "a": "b" }, "clusterIP": "None" } });
    api.post(&format!("{CORE}/services"), &other).await.expect(201);
    until(&api, &format!("{CORE}/endpoints/other"), |code, _| (code == 200).then_some(())).await;
    api.delete(&format!("{CORE}/services/web")).await.expect(200);
    until(&api, &path, |code, _| (code == 404).then_some(())).await;
    shutdown.trigger();
}
