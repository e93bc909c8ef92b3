//! Schemas in published form.

use apimachinery::tree::JsonFields;
use serde_json::{Map, Value, json};

use super::{SharedOpenApiParts, v2_form};
use crate::prune::make_whole;
use crate::{EMBEDDED, INT_OR_STRING, PRESERVE};

/// The OpenAPI version of a schema. v2 has no alternatives, defaults and nulls, so keywords that depend on them are
/// omitted.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum OpenApiVersion {
    V2,
    V3,
}

impl OpenApiVersion {
    /// Prefix of references to schemas.
    pub const fn prefix(self) -> &'static str {
        match self {
            Self::V2 => "#/definitions/",
            Self::V3 => "#/components/schemas/",
        }
    }

    /// Properties of a built-in kind.
    pub fn of_shared(self, properties: &Map<String, Value>) -> Map<String, Value> {
        let form = |value: &Value| if self == Self::V2 { v2_form::of_schema(value.clone()) } else { value.clone() };
        properties.iter().map(|(name, value)| (name.clone(), form(value))).collect()
    }
}

/// The schema of a whole object.
pub fn of_object(schema: &Value, shared: &SharedOpenApiParts, form: OpenApiVersion) -> Map<String, Value> {
    // If some fields were named, kubectl would report all others as errors.
    if form == OpenApiVersion::V2 && schema.flag(PRESERVE) {
        return [("type".to_owned(), "object".into())].into_iter().collect();
    }
    let mut published = of_part(schema, shared, form);
    let own = published.entry("properties").or_insert_with(|| json!({}));
    own.as_object_mut().into_iter().for_each(|own| own.extend(form.of_shared(&shared.object)));
    published
}

/// Whether a field has a meaning and is therefore published.
fn says_something(name: &str, value: &Value) -> bool {
    match name {
        "default" => !value.is_null(),
        "maximum" | "minimum" | "maxLength" | "minLength" | "maxItems" | "minItems" | "maxProperties"
        | "minProperties" | "multipleOf" => value.is_number(),
        "type"
        | "format"
        | "title"
        | "description"
        | "pattern"
        | "x-kubernetes-list-type"
        | "x-kubernetes-map-type" => value != "",
        "nullable" | "exclusiveMaximum" | "exclusiveMinimum" | "uniqueItems" | PRESERVE | EMBEDDED | INT_OR_STRING => {
            *value == true
        }
        "enum" | "required" | "x-kubernetes-list-map-keys" | "x-kubernetes-validations" => {
            value.as_array().is_some_and(|list| !list.is_empty())
        }
        _ => false,
    }
}

fn of_part(schema: &Value, shared: &SharedOpenApiParts, form: OpenApiVersion) -> Map<String, Value> {
    let is_v2 = form == OpenApiVersion::V2;
    // v2 cannot express that a value may be null or have unknown fields, and kubectl would report those as errors.
    let is_open = is_v2 && (schema.flag("nullable") || schema.flag(PRESERVE));
    let mut published = Map::new();
    for (name, value) in schema.as_object().into_iter().flatten() {
        let part = |value: &Value| Value::Object(of_part(value, shared, form));
        let value = match name.as_str() {
            "type" | "items" | "properties" if is_open => continue,
            "default" | "nullable" | "allOf" | "anyOf" | "oneOf" | "not" if is_v2 => continue,
            "properties" if value.as_object().is_some_and(|all| !all.is_empty()) => {
                let all = value.as_object().into_iter().flatten();
                Value::Object(all.map(|(name, value)| (name.clone(), part(value))).collect())
            }
            "items" | "not" if value.is_object() => part(value),
            "additionalProperties" if value.is_object() => part(value),
            "additionalProperties" if value.is_boolean() => value.clone(),
            "allOf" | "anyOf" | "oneOf" if !schema.list(name).is_empty() => {
                schema.list(name).iter().map(part).collect()
            }
            _ if says_something(name, value) => {
                let mut value = value.clone();
                make_whole(&mut value);
                value
            }
            _ => continue,
        };
        published.insert(name.clone(), value);
    }
    if !is_v2 && schema.flag(INT_OR_STRING) {
        say_both_types(&mut published);
    }
    if schema.flag(EMBEDDED) && !is_open {
        add_identity(&mut published, shared, form);
    }
    published
}

/// Declares by alternatives that a value is a number or a text, unless the schema does.
fn say_both_types(published: &mut Map<String, Value>) {
    let both = json!([{ "type": "integer" }, { "type": "string" }]);
    let says = published.get("anyOf") == Some(&both)
        || published.list("allOf").first().is_some_and(|first| *first == json!({ "anyOf": both }));
    if says {
        return;
    }
    if !published.contains_key("anyOf") {
        published.insert("anyOf".to_owned(), both);
        return;
    }
    let mut all = vec![json!({ "anyOf": both })];
    all.extend(published.list("allOf").iter().cloned());
    published.insert("allOf".to_owned(), all.into());
}

/// Adds the fields that every object has to an embedded one.
fn add_identity(published: &mut Map<String, Value>, shared: &SharedOpenApiParts, form: OpenApiVersion) {
    let properties = published.entry("properties").or_insert_with(|| json!({}));
    properties.as_object_mut().into_iter().for_each(|own| own.extend(form.of_shared(&shared.object)));
    let required = published.entry("required").or_insert_with(|| json!([]));
    for name in ["kind", "apiVersion"] {
        required
            .as_array_mut()
            .filter(|all| !all.contains(&name.into()))
            .into_iter()
            .for_each(|all| all.push(name.into()));
    }
}
