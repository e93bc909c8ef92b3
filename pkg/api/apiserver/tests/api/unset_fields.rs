//! Fields that Go writes even if nobody set them. The expected values are those of kube-apiserver.

use std::sync::Arc;

use api_fixture::Api;
use serde_json::{Value, json};
use storage::{NewObject, SelectorAttributes, Storage};

const EVENTS: &str = "/api/v1/namespaces/default/events";
const NEW_EVENTS: &str = "/apis/events.k8s.io/v1/namespaces/default/events";
const SLICES: &str = "/apis/discovery.k8s.io/v1/namespaces/default/endpointslices";
const CLAIMS: &str = "/api/v1/namespaces/default/persistentvolumeclaims";

async fn with_store() -> (Api, Storage) {
    let directory = Arc::new(tempfile::TempDir::new().unwrap());
    let store = Storage::open(storage::Config::new(directory.path().join("db"))).await.unwrap();
    let api = Api::on(store.clone(), directory, &[]);
    api.server.start().await.unwrap();
    (api, store)
}

/// Checks that get, list and watch show the object `a` with a null at `pointer`.
async fn assert_null(api: &Api, collection: &str, pointer: &str) {
    let selected = format!("{collection}?fieldSelector=metadata.name%3Da");
    let got = api.get(&format!("{collection}/a")).await.expect(200);
    let listed = api.get(&selected).await.expect(200);
    let watched = api.watch(&format!("{selected}&watch=1")).await.next().await.unwrap();
    for object in [&got, &listed["items"][0], &watched["object"]] {
        assert_eq!(object.pointer(pointer), Some(&Value::Null), "{pointer} of {object}");
    }
}

#[tokio::test]
async fn events_have_their_unset_fields_in_both_groups() {
    let api = Api::start().await;
    let event = json!({ "metadata": { "name": "a" }, "involvedObject": { "name": "b" }, "type": "Normal" });
    let created = api.post(EVENTS, &event).await.expect(201);
    assert_eq!(created["reportingComponent"], "");
    assert_eq!(created["metadata"]["managedFields"][0]["fieldsV1"], json!({ "f:involvedObject": {}, "f:type": {} }));
    assert_null(&api, EVENTS, "/lastTimestamp").await;
    assert_null(&api, NEW_EVENTS, "/deprecatedLastTimestamp").await;
    assert_eq!(api.get(&format!("{NEW_EVENTS}/a")).await.expect(200).get("reportingController"), None);
}

#[tokio::test]
async fn an_object_of_an_earlier_release_gains_its_nulls_without_a_change() {
    let (api, store) = with_store().await;
    let slice = json!({
        "apiVersion": "discovery.k8s.io/v1", "kind": "EndpointSlice", "addressType": "IPv4", "endpoints": [],
        "metadata": { "name": "a", "namespace": "default", "uid": "u", "generation": 1 },
    });
    let key = "/registry/discovery.k8s.io/endpointslices/default/a";
    store.create(key, NewObject::encode(&slice, SelectorAttributes::default())).await.unwrap();
    assert_null(&api, SLICES, "/endpoints").await;
    let path = format!("{SLICES}/a");
    let read = api.get(&path).await.expect(200);
    assert_eq!(api.put(&path, &slice).await.expect(200), read);
    let annotated = api.merge(&path, &json!({ "metadata": { "annotations": { "b": "c" } } })).await.expect(200);
    assert_eq!((&annotated["metadata"]["generation"], annotated.get("ports")), (&json!(1), Some(&Value::Null)));
}

#[tokio::test]
async fn null_pointers_are_served_and_stored() {
    let (api, store) = with_store().await;
    let spec = json!({
        "accessModes": ["ReadWriteOnce"], "resources": { "requests": { "storage": "1Gi" } },
        "dataSource": { "kind": "PersistentVolumeClaim", "name": "b" },
    });
    api.post(CLAIMS, &json!({ "metadata": { "name": "a" }, "spec": spec })).await.expect(201);
    api.merge(&format!("{CLAIMS}/a"), &json!({ "metadata": { "labels": { "b": "c" } } })).await.expect(200);
    assert_null(&api, CLAIMS, "/spec/dataSourceRef/apiGroup").await;
    let stored = store.get("/registry/core/persistentvolumeclaims/default/a").unwrap().decode();
    assert_eq!(stored.pointer("/spec/dataSource/apiGroup"), Some(&Value::Null));
}
