//! Warnings around custom kinds. The texts are those of kube-apiserver 1.34.3 for the same requests.

use api_fixture::{Answer, Api};
use apimachinery::meta::ObjectExt as _;
use serde_json::{Value, json};

use crate::custom::wait_for;

const DEFINITIONS: &str = "/apis/apiextensions.k8s.io/v1/customresourcedefinitions";
const THINGS: &str = "/apis/warn.example.com/v1/namespaces/default/things";
const MERGE: &str = "application/merge-patch+json";

/// The texts of the Warning headers.
fn warnings(answer: &Answer) -> Vec<String> {
    let all = answer.headers.get_all("warning").iter().map(|header| header.to_str().unwrap());
    let text = |header: &str| serde_json::from_str(header.strip_prefix("299 - ").unwrap()).unwrap();
    all.map(text).collect()
}

fn definition() -> Value {
    let schema = json!({"openAPIV3Schema": {"type": "object", "properties": {
        "spec": {"type": "object", "properties": {
            "n": {"type": "integer"}, "set": {"type": "array", "items": {"type": "string"}},
            "embedded": {
                "type": "object", "x-kubernetes-embedded-resource": true, "x-kubernetes-preserve-unknown-fields": true,
            },
        }},
        "status": {"type": "object", "properties": {"n": {"type": "integer"}}},
    }}});
    let version = |name: &str, more: Value| {
        let mut version = json!({"name": name, "served": true, "storage": name == "v1", "schema": schema, "subresources": {"status": {}}});
        version.as_object_mut().unwrap().extend(more.as_object().unwrap().clone());
        version
    };
    json!({
        "apiVersion": "apiextensions.k8s.io/v1", "kind": "CustomResourceDefinition",
        "metadata": {"name": "things.warn.example.com"},
        "spec": {
            "group": "warn.example.com", "scope": "Namespaced",
            "names": {"plural": "things", "singular": "thing", "kind": "Thing"},
            "versions": [
                version("v1", json!({})), version("v1beta1", json!({"deprecated": true})),
                version("v1alpha1", json!({"deprecated": true, "deprecationWarning": "go \"away\""})),
            ],
        },
    })
}

fn thing(metadata: Value, spec: Value) -> Value {
    json!({"apiVersion": "warn.example.com/v1", "kind": "Thing", "metadata": metadata, "spec": spec})
}

#[tokio::test]
async fn accepted_objects_can_cause_warnings() {
    let api = Api::start().await;
    api.post(DEFINITIONS, &definition()).await.expect(201);
    wait_for(&api, "things.warn.example.com", "Established").await;
    let pod =
        |metadata: Value| json!({"embedded": {"apiVersion": "v1", "kind": "Pod", "metadata": metadata, "zip": 1}});
    let finalizer = "metadata.finalizers: \"foo\": prefer a domain-qualified finalizer name to avoid accidental conflicts \
                     with other finalizer writers";
    let twice = r#"{"apiVersion":"warn.example.com/v1","kind":"Thing","metadata":{"name":"b"},"spec":{"n":1,"n":2,
        "embedded":{"apiVersion":"v1","kind":"Pod","metadata":{"name":"p","name":"q"}}}}"#;
    let cases: [(String, &[&str]); 5] = [
        (thing(json!({"name": "b", "finalizers": ["foo", "x.io/y"]}), json!({})).to_string(), &[finalizer]),
        (
            thing(json!({"name": "b"}), pod(json!({"name": "p", "foo": 1}))).to_string(),
            &["unknown field \"spec.embedded.metadata.foo\""],
        ),
        (thing(json!({"name": "b"}), json!({"x": 1})).to_string(), &["unknown field \"spec.x\""]),
        (thing(json!({"name": "b", "foo": 1}), json!({})).to_string(), &["unknown field \"metadata.foo\""]),
        (twice.to_owned(), &["duplicate field \"spec.n\"", "duplicate field \"spec.embedded.metadata.name\""]),
    ];
    for (body, wanted) in cases {
        let answer = api.send_bytes("POST", &format!("{THINGS}?dryRun=All"), "application/json", body.clone()).await;
        assert_eq!(
            (answer.code, warnings(&answer)),
            (201, wanted.iter().map(|text| (*text).to_owned()).collect()),
            "{body}"
        );
    }

    let beta = "warn.example.com/v1beta1 Thing is deprecated; use warn.example.com/v1 Thing";
    for (version, path, code, wanted) in [
        ("v1", "", 200, None),
        ("v1beta1", "", 200, Some(beta)),
        ("v1beta1", "/none", 404, Some(beta)),
        ("v1alpha1", "?limit=x", 400, Some("go \"away\"")),
    ] {
        let answer = api.get(&format!("{}{path}", THINGS.replace("v1", version))).await;
        assert_eq!((answer.code, warnings(&answer).first().map(String::as_str)), (code, wanted), "{version}{path}");
    }

    let metrics = String::from_utf8(api.get("/metrics").await.bytes.to_vec()).unwrap();
    let start = r#"apiserver_requested_deprecated_apis{group="warn.example.com",removed_release="",resource="things","#;
    let mut noted = Vec::from_iter(metrics.lines().filter_map(|line| line.strip_prefix(start)));
    noted.sort_unstable();
    assert_eq!(noted, [r#"subresource="",version="v1alpha1"} 1"#, r#"subresource="",version="v1beta1"} 1"#]);
}

#[tokio::test]
async fn violations_in_unchanged_fields_cause_warnings() {
    let api = Api::start().await;
    api.post(DEFINITIONS, &definition()).await.expect(201);
    wait_for(&api, "things.warn.example.com", "Established").await;
    api.post(THINGS, &thing(json!({"name": "a"}), json!({"n": 1, "set": ["a"]}))).await.expect(201);
    let path = format!("{DEFINITIONS}/things.warn.example.com");
    let mut stricter = api.get(&path).await.expect(200);
    let spec = &mut stricter["spec"]["versions"][0]["schema"]["openAPIV3Schema"]["properties"]["spec"];
    spec["properties"]["n"]["minimum"] = 5.into();
    spec["x-kubernetes-validations"] = json!([{"rule": "self.n > 4", "message": "too small"}]);
    assert_eq!(warnings(&api.put(&path, &stricter).await), Vec::<String>::new());
    let told = "spec: Invalid value: \"object\": too small";
    let object = format!("{THINGS}/a");
    for (path, patch, code) in [
        (object.clone(), json!({"metadata": {"labels": {"a": "b"}}}), 200),
        (format!("{object}/status"), json!({"status": {"n": 3}}), 200),
        (object.clone(), json!({"spec": {"set": ["b"]}}), 422),
    ] {
        let answer = api.send_bytes("PATCH", &path, MERGE, patch.to_string()).await;
        let warned = if code == 200 { vec![told.to_owned()] } else { Vec::new() };
        assert_eq!((answer.code, warnings(&answer)), (code, warned), "{patch}");
        assert!(code == 200 || answer.json().str_at("message").ends_with(told));
    }
}
