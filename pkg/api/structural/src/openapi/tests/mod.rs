//! Compares the documents of two kinds with those of upstream's server.

use apimachinery::tree::JsonFields;
use serde_json::{Map, Value};

use super::{SharedOpenApiParts, v2, v3};

/// Definitions, and upstream's documents for them. Descriptions of parameters and of standard fields are omitted.
const GADGETS: &str = include_str!("gadgets.json");
const APPS: &str = include_str!("../../../../../../api/openapi-spec/v3/apis__apps__v1_openapi.json");

fn read(text: &str) -> Value {
    serde_json::from_str(text).expect("a JSON document")
}

/// Removes the descriptions that are not compared.
fn plain(value: &Value) -> Value {
    fn without_words(value: &Value) -> Value {
        let mut value = plain(value);
        value.as_object_mut().into_iter().for_each(|fields| drop(fields.remove("description")));
        value
    }
    match value {
        Value::Object(fields) => {
            let field = |(name, value): (&String, &Value)| {
                let value = match (name.as_str(), value) {
                    ("parameters", Value::Array(all)) => all.iter().map(without_words).collect(),
                    ("properties", Value::Object(all)) => {
                        let property = |(name, value): (&String, &Value)| {
                            let is_known = crate::META.contains(&name.as_str());
                            (name.clone(), if is_known { without_words(value) } else { plain(value) })
                        };
                        Value::Object(all.iter().map(property).collect())
                    }
                    _ => plain(value),
                };
                (name.clone(), value)
            };
            Value::Object(fields.iter().map(field).collect())
        }
        Value::Array(items) => items.iter().map(plain).collect(),
        other => other.clone(),
    }
}

fn assert_same(got: &Value, want: &Value) {
    let got = plain(got);
    for (name, want) in want.as_object().into_iter().flatten() {
        assert_eq!(got.field(name), want, "{name}:\n{}\n{want}", got.field(name));
    }
    let names = |value: &Value| value.as_object().map(|all| all.keys().cloned().collect::<Vec<_>>());
    assert_eq!(names(&got), names(want));
}

#[test]
fn documents_say_what_those_of_upstream_say() {
    let gadgets = read(GADGETS);
    let shared = SharedOpenApiParts::new(&read(APPS));
    let specs: Vec<&Value> = gadgets.list("specs").iter().collect();
    for version in ["v1", "v1beta1"] {
        let document = v3(&shared, &specs, version);
        let want = gadgets.field(version);
        assert_same(document.field("paths"), want.field("paths"));
        let schemas = document.field("components").field("schemas");
        let own = schemas.as_object().into_iter().flatten().filter(|(name, _)| name.starts_with("dev."));
        let own: Map<String, Value> = own.map(|(name, schema)| (name.clone(), schema.clone())).collect();
        assert_same(&Value::Object(own), want.field("schemas"));
        for name in want.texts("names") {
            assert!(schemas.has(name), "{name} is referred to");
        }
    }
}

#[test]
fn what_v2_cannot_say_is_left_out() {
    let gadgets = read(GADGETS);
    let shared = SharedOpenApiParts::new(&read(APPS));
    let specs: Vec<&Value> = gadgets.list("specs").iter().collect();
    let added = v2(&shared, &specs);
    let want = gadgets.field("v2");
    assert_same(added.field("definitions"), want.field("definitions"));
    let paths: Vec<&str> = added.entries("paths").map(|(path, _)| path).collect();
    assert_eq!(paths, want.texts("paths").collect::<Vec<_>>());
    let create = added.field("paths").field("/apis/openapi-test.dev/v1/orders").field("post");
    let body = serde_json::json!({
        "in": "body", "name": "body", "required": true, "schema": { "$ref": "#/definitions/dev.openapi-test.v1.Order" },
    });
    assert_eq!(create.list("parameters").first(), Some(&body));
    assert!(!added.to_string().contains("#/components/"));
}
