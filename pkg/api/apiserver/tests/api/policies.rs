//! Admission policies with the real store. Expected errors were compared with upstream (1.34).

use api_fixture::{Api, MAPS, config_map};
use serde_json::{Value, json};

const GROUP: &str = "/apis/admissionregistration.k8s.io/v1";

/// Creates a policy for a resource of the core group, and a binding with the same name.
async fn bind(api: &Api, kind: &str, name: &str, resource: &str, spec: Value, binding: Value) {
    let rule = json!({ "apiGroups": [""], "apiVersions": ["v1"], "operations": ["CREATE", "UPDATE"], "resources": [resource] });
    let with = |mut fields: Value, more: Value| {
        let own = fields.as_object_mut().unwrap();
        own.extend(more.as_object().unwrap().clone());
        fields
    };
    let spec = with(json!({ "matchConstraints": { "resourceRules": [rule] } }), spec);
    let binding = with(json!({ "policyName": name }), binding);
    for (kind, plural, spec) in [
        (kind.to_owned(), format!("{}policies", kind.trim_end_matches("Policy").to_lowercase()), spec),
        (format!("{kind}Binding"), format!("{}bindings", kind.to_lowercase()), binding),
    ] {
        let object = json!({
            "apiVersion": "admissionregistration.k8s.io/v1", "kind": kind, "metadata": { "name": name }, "spec": spec
        });
        api.post(&format!("{GROUP}/{plural}"), &object).await.expect(201);
    }
}

#[tokio::test]
async fn policies_check_requests_with_their_parameters() {
    let api = Api::start().await;
    let limit = |size: &str| json!({ "apiVersion": "v1", "kind": "ConfigMap", "metadata": { "name": "limit" }, "data": { "max": size } });
    api.post(MAPS, &limit("1")).await.expect(201);
    let spec = json!({
        "paramKind": { "apiVersion": "v1", "kind": "ConfigMap" },
        "matchConditions": [{ "name": "others", "expression": "object.metadata.name != 'limit'" }],
        "variables": [{ "name": "size", "expression": "has(object.data) ? object.data.size() : 0" }],
        "validations": [{
            "expression": "variables.size <= int(params.data.max)",
            "messageExpression": "'%d is more than %s'.format([variables.size, params.data.max])"
        }]
    });
    let params = json!({ "name": "limit", "parameterNotFoundAction": "Deny" });
    let binding = json!({ "validationActions": ["Deny"], "paramRef": params });
    bind(&api, "ValidatingAdmissionPolicy", "small", "configmaps", spec, binding).await;
    let with_two =
        json!({ "apiVersion": "v1", "kind": "ConfigMap", "metadata": { "name": "a" }, "data": { "x": "1", "y": "2" } });
    let refused = api.post(MAPS, &with_two).await.expect(422);
    let why = "ValidatingAdmissionPolicy 'small' with binding 'small' denied request: 2 is more than 1";
    assert_eq!(refused["message"], format!("configmaps \"a\" is forbidden: {why}"));
    assert_eq!((&refused["reason"], &refused["details"]["causes"][0]["message"]), (&json!("Invalid"), &json!(why)));
    // Changes of parameters and policies apply from the next request on.
    api.put(&format!("{MAPS}/limit"), &limit("2")).await.expect(200);
    api.post(MAPS, &with_two).await.expect(201);
    api.delete(&format!("{MAPS}/limit")).await.expect(200);
    api.post(MAPS, &config_map("b", "x")).await.expect(422);
    api.delete(&format!("{GROUP}/validatingadmissionpolicybindings/small")).await.expect(200);
    api.post(MAPS, &config_map("b", "x")).await.expect(201);
}

#[tokio::test]
async fn mutating_policies_change_objects() {
    let api = Api::start().await;
    let apply = |expression: &str| json!({ "patchType": "ApplyConfiguration", "applyConfiguration": { "expression": expression } });
    let sidecar = apply("Object{spec: Object.spec{containers: [Object.spec.containers{name: 'side', image: 'i'}]}}");
    let patch =
        "has(object.metadata.labels) ? [] : [JSONPatch{op: 'add', path: '/metadata/labels', value: {'by': 'policy'}}]";
    let patch = json!({ "patchType": "JSONPatch", "jsonPatch": { "expression": patch } });
    let spec = json!({ "reinvocationPolicy": "Never", "mutations": [sidecar, patch] });
    bind(&api, "MutatingAdmissionPolicy", "sidecars", "pods", spec, json!({})).await;
    let pods = "/api/v1/namespaces/default/pods";
    let pod = |name: &str| {
        json!({
            "apiVersion": "v1", "kind": "Pod", "metadata": { "name": name },
            "spec": { "containers": [{ "name": "main", "image": "i", "args": ["a"] }] }
        })
    };
    let made = api.post(pods, &pod("a")).await.expect(201);
    let names: Vec<&Value> = made["spec"]["containers"].as_array().unwrap().iter().map(|one| &one["name"]).collect();
    assert_eq!(json!([names, made["metadata"]["labels"]]), json!([["main", "side"], { "by": "policy" }]));
    // Added parts get defaults too.
    assert_eq!(made["spec"]["containers"][1]["terminationMessagePath"], "/dev/termination-log");
    let args = apply("Object{spec: Object.spec{containers: [Object.spec.containers{name: 'main', args: ['b']}]}}");
    let spec = json!({ "reinvocationPolicy": "Never", "mutations": [args] });
    bind(&api, "MutatingAdmissionPolicy", "whole", "pods", spec, json!({})).await;
    let refused = api.post(pods, &pod("b")).await.expect(403);
    assert_eq!(
        refused["message"],
        "policy 'whole' with binding 'whole' denied request: error applying patch: invalid ApplyConfiguration: may not mutate \
         atomic arrays, maps or structs: .spec.containers[0].args"
    );
}

#[tokio::test]
async fn a_scale_is_admitted_as_a_scale_and_an_eviction_is_no_deletion() {
    let api = Api::start().await;
    for (name, operation, resource, expression) in [
        ("few", "UPDATE", "deployments/scale", "object.kind == 'Scale' && object.spec.replicas <= 3"),
        ("frozen", "UPDATE", "deployments", "false"),
        ("evict-only", "DELETE", "pods", "false"),
    ] {
        let rule =
            json!({ "apiGroups": ["*"], "apiVersions": ["v1"], "operations": [operation], "resources": [resource] });
        let spec =
            json!({ "matchConstraints": { "resourceRules": [rule] }, "validations": [{ "expression": expression }] });
        bind(&api, "ValidatingAdmissionPolicy", name, resource, spec, json!({ "validationActions": ["Deny"] })).await;
    }
    let deployments = "/apis/apps/v1/namespaces/default/deployments";
    let pods = "/api/v1/namespaces/default/pods";
    let pod = json!({ "metadata": { "name": "web", "labels": { "a": "b" } }, "spec": { "containers": [{ "name": "a", "image": "a" }] } });
    let spec = json!({ "selector": { "matchLabels": { "a": "b" } }, "template": pod });
    api.post(deployments, &json!({ "metadata": { "name": "web" }, "spec": spec })).await.expect(201);
    let scale = format!("{deployments}/web/scale");
    api.merge(&scale, &json!({ "spec": { "replicas": 3 } })).await.expect(200);
    assert!(api.merge(&scale, &json!({ "spec": { "replicas": 9 } })).await.refused(422).contains("'few'"));

    api.post(pods, &pod).await.expect(201);
    assert!(api.delete(&format!("{pods}/web")).await.refused(422).contains("'evict-only'"));
    let eviction = json!({ "apiVersion": "policy/v1", "kind": "Eviction", "metadata": { "name": "web" } });
    api.post(&format!("{pods}/web/eviction"), &eviction).await.expect(201);
}
