//! Tables of objects: the cases are in `*.yaml`, and [`run`] describes their format.

mod merging;
mod properties;

use apimachinery::decode::TypeError;
use apimachinery::decode::decode_yaml_documents;
use apimachinery::tree::JsonFields;
use serde_json::{Map, Value, json};

use crate::{CrdSchemas, VersionSchema};

/// Tables of cases. The expected results are those of upstream's server.
const TABLES: [(&str, &str); 4] = [
    ("values", include_str!("values.yaml")),
    ("objects", include_str!("objects.yaml")),
    ("updates", include_str!("updates.yaml")),
    ("rules", include_str!("rules.yaml")),
];

#[test]
fn cases_of_the_tables() {
    let mut count = 0;
    let mut failures = Vec::new();
    for (table, text) in TABLES {
        for document in decode_yaml_documents(text).unwrap_or_else(|e| panic!("{table}: {e}")) {
            let schemas = schemas(document.field("schema"), document.field("subresources"));
            let version = schemas.version("v1").expect("a version");
            for (at, case) in document.list("cases").iter().enumerate() {
                let name = document.text("name");
                failures
                    .extend(run(version, &document, (at, case)).map(|why| format!("{table}: {name}: {case}:\n{why}")));
                count += 1;
            }
        }
    }
    assert!(failures.is_empty(), "{}", failures.join("\n"));
    assert!(count >= 100, "only {count} cases");
}

#[test]
fn no_text_matches_a_pattern_that_is_none() {
    let schema = json!({ "type": "object", "properties": { "a": { "type": "string", "pattern": "(" } } });
    let schemas = schemas(&schema, &Value::Null);
    let errors = schemas.version("v1").expect("a version").validate(&json!({ "a": "x" }), None);
    let why = "a in body should match '(, but pattern is invalid: error parsing regexp: missing closing ): `(`'";
    assert_eq!(errors.iter().map(ToString::to_string).collect::<Vec<_>>(), [format!("a: Invalid value: \"x\": {why}")]);
}

/// Schemas of a kind with one version.
pub fn schemas(schema: &Value, subresources: &Value) -> CrdSchemas {
    let version = json!({ "name": "v1", "schema": { "openAPIV3Schema": schema }, "subresources": subresources });
    CrdSchemas::new(&json!({ "versions": [version] }))
}

/// A simplified conversion for metadata of embedded objects.
pub fn metadata(value: &mut Value) -> Result<Vec<String>, TypeError> {
    const KNOWN: [&str; 7] =
        ["annotations", "creationTimestamp", "finalizers", "generateName", "labels", "name", "namespace"];
    let wrong = |field: &str| {
        TypeError(format!("json: cannot unmarshal number into Go struct field ObjectMeta.{field} of type string"))
    };
    let Some(fields) = value.as_object_mut() else {
        return Err(TypeError("json: cannot unmarshal number into Go value of type v1.ObjectMeta".to_owned()));
    };
    if fields.get("name").is_some_and(Value::is_number) {
        return Err(wrong("name"));
    }
    if fields.entries("labels").any(|(_, value)| value.is_number()) {
        return Err(wrong("labels"));
    }
    let unknown = fields.keys().filter(|name| !KNOWN.contains(&name.as_str())).cloned().collect();
    fields.retain(|name, _| KNOWN.contains(&name.as_str()));
    Ok(unknown)
}

/// Runs a case: `new` is sent to the endpoint `part`, as an update of `old` if there is one. It may become another
/// object (called `cn` for the n-th), lead to `warnings`, or be refused with `errors` (both in any order).
fn run(version: &VersionSchema, document: &Value, (at, case): (usize, &Value)) -> Option<String> {
    let name = format!("c{at}");
    let whole = |part: &Value| {
        let mut object = json!({ "apiVersion": "example.com/v1", "kind": "Foo", "metadata": { "name": name } });
        object.as_object_mut().expect("an object").extend(part.as_object().cloned().unwrap_or_default());
        object
    };
    let mut new = whole(case.field("new"));
    let outcome = version.prune(&mut new, &metadata);
    version.default(&mut new);
    let has_status = document.field("subresources").has("status");
    let found = if case.has("old") {
        let mut old = whole(case.field("old"));
        version.prune(&mut old, &metadata).expect("an old object");
        version.default(&mut old);
        let (mut merged, other) = if case.text("part") == "status" { (old.clone(), &new) } else { (new.clone(), &old) };
        if has_status {
            copy_status(&mut merged, other);
        }
        new = merged;
        if case.text("part") == "status" { version.check_status(&new, &old) } else { version.check(&new, Some(&old)) }
    } else {
        version.check(&new, None)
    };
    let (unknown, mut errors) = match outcome {
        Ok(unknown) => (unknown, found.errors.iter().map(ToString::to_string).collect()),
        Err(why) => (Vec::new(), vec![format!("400: {why}")]),
    };
    errors.sort();
    let mut warnings: Vec<String> = unknown.iter().map(|path| format!("unknown field \"{path}\"")).collect();
    warnings.extend(found.warnings.iter().map(ToString::to_string));
    warnings.sort();
    let mut got = Map::new();
    let unchanged = without_identity(new);
    if errors.is_empty() && unchanged != *case.field("new") {
        got.insert("becomes".to_owned(), unchanged);
    }
    for (name, texts) in [("warnings", warnings), ("errors", errors)] {
        if !texts.is_empty() {
            got.insert(name.to_owned(), texts.into());
        }
    }
    let expected = |name: &str| got.get(name).unwrap_or(&Value::Null) == case.field(name);
    let wrong: Vec<&str> = ["becomes", "warnings", "errors"].into_iter().filter(|name| !expected(name)).collect();
    let shown = |value: &Value| serde_json::to_string_pretty(value).unwrap_or_default();
    (!wrong.is_empty()).then(|| format!("differs in {wrong:?}, got {}", shown(&Value::Object(got))))
}

fn copy_status(object: &mut Value, from: &Value) {
    let fields = object.as_object_mut().expect("an object");
    match from.get("status") {
        Some(status) => drop(fields.insert("status".to_owned(), status.clone())),
        None => drop(fields.remove("status")),
    }
}

fn without_identity(mut object: Value) -> Value {
    object.as_object_mut().expect("an object").retain(|name, _| !crate::META.contains(&name.as_str()));
    object
}
