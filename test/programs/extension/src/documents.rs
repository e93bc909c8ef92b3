//! Discovery and OpenAPI documents of the group.

use serde_json::{Value, json};

pub const GROUP: &str = "wardle.example.com";
pub const API_VERSION: &str = "wardle.example.com/v1";
const DEFINITION: &str = "com.example.wardle.v1.Flunder";

/// Returns the document at a path, if there is one.
pub fn answer(steps: &[&str]) -> Option<Value> {
    Some(match steps {
        ["apis"] => json!({ "kind": "APIGroupList", "apiVersion": "v1", "groups": [group()] }),
        ["apis", GROUP] => {
            let mut group = group();
            group["kind"] = "APIGroup".into();
            group["apiVersion"] = "v1".into();
            group
        }
        ["apis", GROUP, "v1"] => json!({
            "kind": "APIResourceList", "apiVersion": "v1", "groupVersion": API_VERSION,
            "resources": [{
                "name": "flunders", "singularName": "flunder", "namespaced": true, "kind": "Flunder", "shortNames": ["fl"],
                "verbs": ["create", "delete", "deletecollection", "get", "list", "update", "watch"],
            }],
        }),
        ["openapi", "v2"] => json!({
            "swagger": "2.0", "info": { "title": "Wardle", "version": "v1" },
            "paths": { FLUNDERS: { "get": operation("#/definitions/") } },
            "definitions": { DEFINITION: schema() },
        }),
        ["openapi", "v3"] => {
            json!({ "paths": { "apis/wardle.example.com/v1": { "serverRelativeURL": "/openapi/v3/apis/wardle.example.com/v1?hash=1" } } })
        }
        ["openapi", "v3", "apis", GROUP, "v1"] => json!({
            "openapi": "3.0.0", "info": { "title": "Wardle", "version": "v1" },
            "paths": { FLUNDERS: { "get": operation("#/components/schemas/") } },
            "components": { "schemas": { DEFINITION: schema() } },
        }),
        _ => return None,
    })
}

const FLUNDERS: &str = "/apis/wardle.example.com/v1/namespaces/{namespace}/flunders/{name}";

fn group() -> Value {
    let version = json!({ "groupVersion": API_VERSION, "version": "v1" });
    json!({ "name": GROUP, "versions": [version], "preferredVersion": version })
}

fn operation(root: &str) -> Value {
    let schema = json!({ "$ref": format!("{root}{DEFINITION}") });
    let ok = match root.contains("components") {
        true => json!({ "description": "OK", "content": { "application/json": { "schema": schema } } }),
        false => json!({ "description": "OK", "schema": schema }),
    };
    json!({
        "operationId": "readWardleExampleComV1NamespacedFlunder", "responses": { "200": ok },
        "x-kubernetes-action": "get",
        "x-kubernetes-group-version-kind": { "group": GROUP, "version": "v1", "kind": "Flunder" },
    })
}

fn schema() -> Value {
    json!({
        "type": "object", "description": "A Flunder is whatever its reference says.",
        "properties": {
            "apiVersion": { "type": "string" }, "kind": { "type": "string" }, "metadata": { "type": "object" },
            "spec": { "type": "object", "properties": {
                "reference": { "type": "string", "description": "The name of another Flunder." },
            } },
        },
        "x-kubernetes-group-version-kind": [{ "group": GROUP, "version": "v1", "kind": "Flunder" }],
    })
}
