//! Properties that hold for any schema and object.

use apimachinery::tree::JsonFields;
use proptest::prelude::*;
use serde_json::{Map, Value, json};

use super::{metadata, schemas};

const NAMES: [&str; 5] = ["a", "b", "c", "kind", "metadata"];

fn scalar() -> impl Strategy<Value = Value> {
    prop_oneof![
        Just(Value::Null),
        any::<bool>().prop_map(Value::from),
        (0..4i64).prop_map(Value::from),
        (0..4i64).prop_map(|n| Value::from(n as f64 / 2.0)),
        prop::sample::select(&["", "a", "b", "10.0.0.1"][..]).prop_map(Value::from),
    ]
}

fn value() -> impl Strategy<Value = Value> {
    scalar().prop_recursive(4, 24, 4, |inner| {
        prop_oneof![
            prop::collection::vec(inner.clone(), 0..4).prop_map(Value::Array),
            prop::collection::btree_map(prop::sample::select(&NAMES[..]), inner, 0..4)
                .prop_map(|map| map.into_iter().map(|(name, value)| (name.to_owned(), value)).collect()),
        ]
    })
}

/// A random structural schema with flags and constraints of all kinds.
fn schema() -> impl Strategy<Value = Value> {
    let kind = prop::sample::select(&["string", "integer", "number", "boolean"][..]);
    let leaf = (kind, any::<bool>(), prop::option::of(1..4i64)).prop_map(|(kind, nullable, limit)| {
        let mut schema = json!({ "type": kind, "nullable": nullable });
        let name = if kind == "string" { "maxLength" } else { "maximum" };
        if let Some(limit) = limit.filter(|_| kind != "boolean") {
            schema[name] = limit.into();
        }
        schema
    });
    let open = Just(json!({ "x-kubernetes-preserve-unknown-fields": true }));
    let either = Just(json!({ "x-kubernetes-int-or-string": true }));
    prop_oneof![6 => leaf, 1 => open, 1 => either].prop_recursive(4, 24, 4, |inner| {
        let properties = prop::collection::btree_map(prop::sample::select(&NAMES[..3]), inner.clone(), 0..4);
        let required = prop::option::of(prop::sample::select(&NAMES[..3]));
        prop_oneof![
            (inner.clone(), any::<bool>())
                .prop_map(|(items, nullable)| { json!({ "type": "array", "items": items, "nullable": nullable }) }),
            inner.prop_map(|values| json!({ "type": "object", "additionalProperties": values })),
            (properties, required, any::<bool>()).prop_map(|(properties, required, open)| {
                let required: Vec<&str> = required.into_iter().collect();
                let mut schema = json!({ "type": "object", "properties": properties, "required": required });
                if open {
                    schema["x-kubernetes-preserve-unknown-fields"] = true.into();
                }
                schema
            }),
        ]
    })
}

/// Adds those of the `defaults` that fit the schema.
fn with_defaults(mut schema: Value, defaults: &Value) -> Value {
    let fits = |schema: &Value, default: &Value| {
        let schemas = schemas(&json!({ "type": "object", "properties": { "x": schema } }), &Value::Null);
        let version = schemas.version("v1").expect("a version");
        let mut object = json!({ "x": default });
        let unknown = version.prune(&mut object, &metadata);
        unknown == Ok(Vec::new()) && object["x"] == *default && version.validate(&object, None).is_empty()
    };
    if let Some(Value::Object(properties)) = schema.get_mut("properties") {
        for (name, property) in properties.iter_mut() {
            let default = defaults.field(name);
            *property = with_defaults(property.take(), default);
            if !default.is_null() && fits(property, default) {
                property["default"] = default.clone();
            }
        }
    }
    schema
}

fn object(spec: &Value) -> Value {
    let mut object = Map::new();
    object.insert("spec".to_owned(), spec.clone());
    Value::Object(object)
}

proptest! {
    #![proptest_config(ProptestConfig { failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn objects_settle(schema in schema(), defaults in value(), spec in value()) {
        let schema = with_defaults(json!({ "type": "object", "properties": { "spec": schema } }), &object(&defaults));
        let schemas = schemas(&schema, &Value::Null);
        let version = schemas.version("v1").expect("a version");
        let mut once = object(&spec);
        version.prune(&mut once, &metadata).expect("nothing is embedded");
        let mut twice = once.clone();
        prop_assert_eq!(version.prune(&mut twice, &metadata), Ok(Vec::new()));
        prop_assert_eq!(&twice, &once);
        version.default(&mut once);
        let mut twice = once.clone();
        version.default(&mut twice);
        prop_assert_eq!(&twice, &once);
        if version.validate(&once, None).is_empty() {
            prop_assert_eq!(version.validate(&once, Some(&once)), Vec::new());
        }
    }
}
