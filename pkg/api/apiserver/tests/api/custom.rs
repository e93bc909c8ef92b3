//! Custom kinds, from creation to deletion of their definition, through the same endpoints as built-in ones.

use api_fixture::{Answer, Api, until};
use serde_json::{Value, json};

const DEFINITIONS: &str = "/apis/apiextensions.k8s.io/v1/customresourcedefinitions";
const WIDGETS: &str = "/apis/example.com/v1/namespaces/default/widgets";

fn schema() -> Value {
    json!({ "openAPIV3Schema": { "type": "object", "properties": {
        "spec": { "type": "object", "properties": {
            "size": { "type": "integer", "minimum": 1 },
            "colour": { "type": "string", "default": "red" },
            "replicas": { "type": "integer" },
            "parts": {
                "type": "array", "x-kubernetes-list-type": "map", "x-kubernetes-list-map-keys": ["name"],
                "items": { "type": "object", "required": ["name"], "properties": {
                    "name": { "type": "string" }, "count": { "type": "integer" },
                } },
            },
        } },
        "status": { "type": "object", "default": {}, "properties": {
            "replicas": { "type": "integer" }, "selector": { "type": "string" },
            "phase": { "type": "string", "default": "New" },
        } },
    } } })
}

/// Two versions with one schema, all subresources and a column.
pub fn definition() -> Value {
    let version = |name: &str, storage: bool| {
        json!({
            "name": name, "served": true, "storage": storage, "schema": schema(),
            "subresources": { "status": {}, "scale": {
                "specReplicasPath": ".spec.replicas", "statusReplicasPath": ".status.replicas",
                "labelSelectorPath": ".status.selector",
            } },
            "additionalPrinterColumns": [{ "name": "Colour", "type": "string", "jsonPath": ".spec.colour" }],
            "selectableFields": [{ "jsonPath": ".spec.colour" }],
        })
    };
    json!({
        "apiVersion": "apiextensions.k8s.io/v1", "kind": "CustomResourceDefinition",
        "metadata": { "name": "widgets.example.com" },
        "spec": {
            "group": "example.com", "scope": "Namespaced",
            "names": { "plural": "widgets", "singular": "widget", "kind": "Widget", "shortNames": ["wd"] },
            "versions": [version("v1", true), version("v1beta1", false)],
        },
    })
}

fn widget(name: &str, spec: Value) -> Value {
    json!({ "apiVersion": "example.com/v1", "kind": "Widget", "metadata": { "name": name }, "spec": spec })
}

/// Waits until `condition` of a definition is `True`.
pub async fn wait_for(api: &Api, name: &str, condition: &str) {
    let is_true = |_, definition: &Value| apiextensions::is_true(definition, condition).then_some(());
    until(api, &format!("{DEFINITIONS}/{name}"), is_true).await;
}

async fn defined() -> Api {
    let api = Api::start().await;
    api.post(DEFINITIONS, &definition()).await.expect(201);
    wait_for(&api, "widgets.example.com", "Established").await;
    api
}

async fn apply(api: &Api, manager: &str, object: &Value) -> Answer {
    let path = format!("{WIDGETS}/{}?fieldManager={manager}", object["metadata"]["name"].as_str().unwrap());
    api.send_bytes("PATCH", &path, "application/apply-patch+yaml", object.to_string()).await
}

#[tokio::test]
async fn a_format_is_refused_before_the_write() {
    const PROTOBUF: &str = "application/vnd.kubernetes.protobuf";
    let api = defined().await;
    let own = format!("{WIDGETS}/a");
    let send = async |method: &str, path: &str, accept: &str, body: &Value| {
        let media_type = if method == "PATCH" { "application/merge-patch+json" } else { "Application/JSON" };
        let request = api.request(method, path).header("accept", accept).header("content-type", media_type);
        api.ask(request.body(body.to_string().into()).unwrap()).await
    };
    let version = async || api.get(&own).await.json()["metadata"]["resourceVersion"].take();

    for (method, path, body, wrong_form, code) in [
        ("POST", WIDGETS, widget("a", json!({})), "PartialObjectMetadataList", 201),
        ("PATCH", &own, json!({"spec": {"size": 2}}), "PartialObjectMetadataList", 200),
        ("DELETE", WIDGETS, json!({}), "PartialObjectMetadata", 200),
    ] {
        let before = version().await;
        for accept in [PROTOBUF.to_owned(), format!("application/json;as={wrong_form};g=meta.k8s.io;v=v1")] {
            assert_eq!(send(method, path, &accept, &body).await.code, 406, "{method} {accept}");
            assert_eq!(version().await, before, "{method} {accept}");
        }
        // Calico sends this header.
        send(method, path, &format!("{PROTOBUF},application/json"), &body).await.expect(code);
        assert_ne!(version().await, before, "{method}");
    }

    let pods = "/api/v1/namespaces/default/pods";
    api.post(pods, &json!({"metadata": {"name": "p"}, "spec": {"containers": [{"name": "a", "image": "a"}]}}))
        .await
        .expect(201);
    send("POST", &format!("{pods}/p/eviction"), "text/html", &json!({"metadata": {"name": "p"}})).await.expect(406);
    api.get(&format!("{pods}/p")).await.expect(200);
}

#[tokio::test]
async fn a_scale_has_a_table() {
    let api = defined().await;
    api.post(WIDGETS, &widget("a", json!({"replicas": 3}))).await.expect(201);
    let table =
        api.get_as(&format!("{WIDGETS}/a/scale"), "application/json;as=Table;g=meta.k8s.io;v=v1").await.expect(200);
    assert_eq!(table["rows"][0]["cells"].as_array().unwrap()[..3], [json!("a"), json!(3), json!(0)]);
}

#[tokio::test]
async fn a_definition_is_served_once_it_is_established() {
    let api = Api::start().await;
    assert_eq!(api.get(WIDGETS).await.code, 404);
    api.post(DEFINITIONS, &definition()).await.expect(201);
    wait_for(&api, "widgets.example.com", "Established").await;
    assert_eq!(api.get(WIDGETS).await.expect(200)["kind"], "WidgetList");
    let groups = api.get("/apis").await.expect(200);
    let ours = groups["groups"].as_array().unwrap().iter().find(|group| group["name"] == "example.com").unwrap();
    assert_eq!(ours["preferredVersion"]["version"], "v1");
    let list = api.get("/apis/example.com/v1").await.expect(200);
    let names: Vec<&str> = list["resources"].as_array().unwrap().iter().map(|r| r["name"].as_str().unwrap()).collect();
    assert_eq!(names, ["widgets", "widgets/scale", "widgets/status"]);
    assert_eq!(list["resources"][0]["shortNames"], json!(["wd"]));
}

#[tokio::test]
async fn objects_are_created_read_changed_and_deleted_in_every_version() {
    let api = defined().await;
    let created = api.post(WIDGETS, &widget("a", json!({ "size": 3 }))).await.expect(201);
    assert_eq!(created["spec"], json!({ "size": 3, "colour": "red" }));
    assert_eq!(created["metadata"]["generation"], 1);
    let beta = WIDGETS.replace("/v1/", "/v1beta1/");
    let read = api.get(&format!("{beta}/a")).await.expect(200);
    assert_eq!((&read["apiVersion"], &read["spec"]["size"]), (&json!("example.com/v1beta1"), &json!(3)));
    let merged = api.merge(&format!("{beta}/a"), &json!({ "spec": { "size": 4 } })).await.expect(200);
    assert_eq!((&merged["apiVersion"], &merged["metadata"]["generation"]), (&json!("example.com/v1beta1"), &json!(2)));
    let list = api.get(WIDGETS).await.expect(200);
    assert_eq!(
        (&list["items"][0]["apiVersion"], &list["items"][0]["spec"]["size"]),
        (&json!("example.com/v1"), &json!(4))
    );
    let mut wrong = merged.clone();
    wrong["metadata"].as_object_mut().unwrap().remove("resourceVersion");
    assert!(api.put(&format!("{beta}/a"), &wrong).await.refused(422).contains("must be specified for an update"));
    let strategic = "application/strategic-merge-patch+json";
    assert_eq!(api.send_bytes("PATCH", &format!("{WIDGETS}/a"), strategic, "{}").await.code, 415);
    assert_eq!(api.delete(&format!("{WIDGETS}/a")).await.expect(200)["status"], "Success");
    assert_eq!(api.get(&format!("{WIDGETS}/a")).await.code, 404);
}

#[tokio::test]
async fn schemas_validate_objects() {
    let api = defined().await;
    let refused = api.post(WIDGETS, &widget("a", json!({ "size": 0 }))).await.refused(422);
    assert_eq!(
        refused,
        "Widget.example.com \"a\" is invalid: spec.size: Invalid value: 0: spec.size in body should be greater than or equal to 1"
    );
    let unknown = widget("a", json!({ "size": 1, "sise": 1 }));
    let strict = api.post(&format!("{WIDGETS}?fieldValidation=Strict"), &unknown).await.refused(400);
    assert!(strict.contains("strict decoding error: unknown field \"spec.sise\""), "{strict}");
    let created = api.post(WIDGETS, &unknown).await;
    assert!(created.headers["warning"].to_str().unwrap().contains("unknown field \\\"spec.sise\\\""));
    assert_eq!(created.expect(201)["spec"].get("sise"), None);
    let other = json!({ "apiVersion": "example.com/v2", "kind": "Widget", "metadata": { "name": "b" } });
    assert!(api.post(WIDGETS, &other).await.refused(400).contains("does not match the expected API version"));
}

#[tokio::test]
async fn status_and_scale_are_subresources() {
    let api = defined().await;
    let mut object = widget("a", json!({ "size": 1, "replicas": 2 }));
    object["status"] = json!({ "replicas": 9 });
    let created = api.post(WIDGETS, &object).await.expect(201);
    assert_eq!(created["status"], json!({ "phase": "New" }));
    let status = json!({ "status": { "replicas": 1, "selector": "a=b" }, "spec": { "size": 7 } });
    let written = api.merge(&format!("{WIDGETS}/a/status"), &status).await.expect(200);
    assert_eq!((&written["spec"]["size"], &written["metadata"]["generation"]), (&json!(1), &json!(1)));
    let scale = api.get(&format!("{WIDGETS}/a/scale")).await.expect(200);
    assert_eq!(
        (&scale["spec"], &scale["status"]),
        (&json!({ "replicas": 2 }), &json!({ "replicas": 1, "selector": "a=b" }))
    );
    api.merge(&format!("{WIDGETS}/a/scale"), &json!({ "spec": { "replicas": 5 } })).await.expect(200);
    let read = api.get(&format!("{WIDGETS}/a")).await.expect(200);
    assert_eq!((&read["spec"]["replicas"], &read["status"]["replicas"]), (&json!(5), &json!(1)));
}

#[tokio::test]
async fn apply_merges_lists_by_their_keys() {
    let api = defined().await;
    let part = |name: &str, count: u32| widget("a", json!({ "parts": [{ "name": name, "count": count }] }));
    apply(&api, "one", &part("x", 1)).await.expect(201);
    let both = apply(&api, "two", &part("y", 2)).await.expect(200);
    assert_eq!(both["spec"]["parts"], json!([{ "name": "x", "count": 1 }, { "name": "y", "count": 2 }]));
    let conflict = apply(&api, "two", &part("x", 3)).await.refused(409);
    assert!(conflict.contains(".spec.parts[name=\"x\"].count"), "{conflict}");
}

#[tokio::test]
async fn owners_keep_their_fields_when_their_version_is_no_longer_served() {
    let api = defined().await;
    let mut old = widget("a", json!({ "size": 1, "replicas": 2 }));
    old["apiVersion"] = json!("example.com/v1beta1");
    let old_path = "/apis/example.com/v1beta1/namespaces/default/widgets/a?fieldManager=one";
    api.send_bytes("PATCH", old_path, "application/apply-patch+yaml", old.to_string()).await.expect(201);
    let mut events = api.watch(&format!("{WIDGETS}?watch=1")).await;
    assert_eq!(events.brief().await, "ADDED a");

    let mut changed = definition();
    changed["spec"]["versions"][1]["served"] = json!(false);
    api.merge(&format!("{DEFINITIONS}/widgets.example.com"), &changed).await.expect(200);
    assert_eq!(events.next().await, None, "the changed definition is in use");
    api.merge(&format!("{WIDGETS}/a"), &json!({ "metadata": { "labels": { "a": "b" } } })).await.expect(200);

    apply(&api, "two", &widget("a", json!({ "size": 3 }))).await.expect(409);
    let pruned = apply(&api, "one", &widget("a", json!({ "size": 1 }))).await.expect(200);
    assert_eq!(pruned["spec"], json!({ "colour": "red", "size": 1 }));
}

#[tokio::test]
async fn columns_selectors_and_watches_follow_the_definition() {
    let api = defined().await;
    let mut events = api.watch(&format!("{WIDGETS}?watch=1&fieldSelector=spec.colour=blue")).await;
    api.post(WIDGETS, &widget("a", json!({ "colour": "blue" }))).await.expect(201);
    api.post(WIDGETS, &widget("b", json!({}))).await.expect(201);
    api.merge(&format!("{WIDGETS}/b"), &json!({ "spec": { "colour": "blue" } })).await.expect(200);
    assert_eq!([events.brief().await, events.brief().await], ["ADDED a", "ADDED b"]);
    api.merge(&format!("{WIDGETS}/a"), &json!({ "spec": { "colour": "green" } })).await.expect(200);
    let list = api.get(&format!("{WIDGETS}?fieldSelector=spec.colour=green")).await.expect(200);
    assert_eq!(list["items"].as_array().unwrap().len(), 1);
    let table = api.get_as(WIDGETS, "application/json;as=Table;v=v1;g=meta.k8s.io").await.expect(200);
    assert_eq!(
        (&table["columnDefinitions"][1]["name"], &table["rows"][0]["cells"]),
        (&json!("Colour"), &json!(["a", "green"]))
    );
    let unknown = api.get(&format!("{WIDGETS}?fieldSelector=spec.size=1")).await.refused(400);
    assert_eq!(unknown, "field label not supported: spec.size");
}

#[tokio::test]
async fn changed_definitions_apply_to_existing_objects() {
    let api = defined().await;
    api.post(WIDGETS, &widget("a", json!({ "size": 1 }))).await.expect(201);
    let mut events = api.watch(&format!("{WIDGETS}?watch=1")).await;
    assert_eq!(events.brief().await, "ADDED a");
    let path = format!("{DEFINITIONS}/widgets.example.com");
    let mut changed = api.get(&path).await.expect(200);
    for version in changed["spec"]["versions"].as_array_mut().unwrap() {
        let spec = &mut version["schema"]["openAPIV3Schema"]["properties"]["spec"]["properties"];
        spec["weight"] = json!({ "type": "integer", "default": 7 });
        spec.as_object_mut().unwrap().remove("size");
        version["storage"] = (version["name"] == "v1beta1").into();
    }
    api.put(&path, &changed).await.expect(200);
    assert_eq!(events.next().await, None, "watchers must start again");
    let spec = json!({ "colour": "red", "weight": 7 });
    assert_eq!(api.get(&format!("{WIDGETS}/a")).await.expect(200)["spec"], spec);
    let list = api.get(WIDGETS).await.expect(200);
    assert_eq!((&list["items"][0]["apiVersion"], &list["items"][0]["spec"]), (&json!("example.com/v1"), &spec));
    let stored = api.get(&path).await.expect(200);
    assert_eq!(stored["status"]["storedVersions"], json!(["v1", "v1beta1"]));
}

#[tokio::test]
async fn objects_are_deleted_with_their_definition() {
    let api = defined().await;
    let mut held = widget("held", json!({}));
    held["metadata"]["finalizers"] = json!(["hold.example.com"]);
    api.post(WIDGETS, &held).await.expect(201);
    api.post(WIDGETS, &widget("free", json!({}))).await.expect(201);
    let mut events = api.watch(&format!("{DEFINITIONS}?watch=1")).await;
    api.delete(&format!("{DEFINITIONS}/widgets.example.com")).await.expect(200);
    wait_for(&api, "widgets.example.com", "Terminating").await;
    let late = api.post(WIDGETS, &widget("late", json!({}))).await.refused(403);
    let why = "create not allowed while custom resource definition is terminating";
    assert_eq!(late, format!("widgets.example.com \"late\" is forbidden: {why}"));
    until(&api, &format!("{WIDGETS}/held"), |_, held| held["metadata"].get("deletionTimestamp").map(drop)).await;
    api.merge(&format!("{WIDGETS}/held"), &json!({ "metadata": { "finalizers": null } })).await.expect(200);
    while events.brief().await != "DELETED widgets.example.com" {}
    assert_eq!(api.get(WIDGETS).await.code, 404);
    let metrics = String::from_utf8(api.get("/metrics").await.bytes.to_vec()).unwrap();
    assert_eq!(metrics.lines().find(|line| line.starts_with("apiserver_request") && line.contains("widgets")), None);
}

#[tokio::test]
async fn clients_can_look_up_custom_kinds() {
    let api = Api::start().await;
    let before = api.get("/openapi/v3").await.expect(200);
    api.post(DEFINITIONS, &definition()).await.expect(201);
    wait_for(&api, "widgets.example.com", "Established").await;
    let index = api.get("/openapi/v3").await.expect(200);
    assert_eq!(index["paths"].as_object().unwrap().len(), before["paths"].as_object().unwrap().len() + 2);
    let url = index["paths"]["apis/example.com/v1"]["serverRelativeURL"].as_str().unwrap();
    let schemas = &api.get(url).await.expect(200)["components"]["schemas"];
    assert_eq!(schemas["com.example.v1.Widget"]["properties"]["spec"]["properties"]["size"]["minimum"], 1);
    assert_eq!(api.get("/openapi/v3/apis/example.com/v1?hash=old").await.code, 301);
    let all = api.get("/openapi/v2").await.expect(200);
    let definitions = &all["definitions"];
    assert!(definitions["com.example.v1.Widget"].is_object() && definitions["io.k8s.api.core.v1.Pod"].is_object());
    let protobuf = "application/com.github.proto-openapi.spec.v2@v1.0+protobuf";
    let message = api.get_as("/openapi/v2", protobuf).await.bytes;
    for name in ["com.example.v1.Widget", "/apis/example.com/v1/widgets", "io.k8s.api.core.v1.Pod", "/api/v1/pods"] {
        assert!(message.windows(name.len()).any(|part| part == name.as_bytes()), "{name}");
    }
}

#[tokio::test]
async fn documents_follow_new_changed_and_deleted_definitions() {
    let api = Api::start().await;
    let mut other = definition();
    other["metadata"]["name"] = "gears.example.com".into();
    other["spec"]["names"] = json!({"plural": "gears", "kind": "Gear"});
    let sizes = async || {
        let [v2, v3] = [api.get("/openapi/v2").await, api.get("/openapi/v3/apis/example.com/v1").await];
        let text = String::from_utf8(v3.bytes.to_vec()).unwrap();
        assert_eq!(text.matches(r#""io.k8s.apimachinery.pkg.apis.meta.v1.ObjectMeta":"#).count(), 1);

        let minimums = |schemas: &Value| {
            let size = |kind| &schemas[format!("com.example.v1.{kind}")]["properties"]["spec"]["properties"]["size"];
            ["Widget", "Gear"].map(|kind| size(kind)["minimum"].as_i64())
        };
        let found = minimums(&v2.expect(200)["definitions"]);
        assert_eq!(minimums(&v3.expect(200)["components"]["schemas"]), found);
        found
    };

    for (definition, expected) in [(definition(), [Some(1), None]), (other.clone(), [Some(1), Some(1)])] {
        api.post(DEFINITIONS, &definition).await.expect(201);
        wait_for(&api, definition["metadata"]["name"].as_str().unwrap(), "Established").await;
        assert_eq!(sizes().await, expected);
    }

    let gears = format!("{DEFINITIONS}/gears.example.com");
    let size = "/spec/versions/0/schema/openAPIV3Schema/properties/spec/properties/size/minimum";
    *other.pointer_mut(size).unwrap() = 2.into();
    api.merge(&gears, &other).await.expect(200);
    assert_eq!(sizes().await, [Some(1), Some(2)]);

    api.delete(&gears).await.expect(200);
    until(&api, &gears, |code, _| (code == 404).then_some(())).await;
    assert_eq!(sizes().await, [Some(1), None]);
}
