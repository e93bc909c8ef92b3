//! The OpenAPI v2 document of another server, and how it is merged into the common one.

use std::collections::{BTreeMap, BTreeSet};

use apimachinery::meta::{ObjectExt as _, object_mut};
use serde_json::{Map, Value};

const DEFINITIONS: &str = "#/definitions/";
const PARAMETERS: &str = "#/parameters/";
const KINDS: &str = "x-kubernetes-group-version-kind";

/// The part of a server's document about its group version.
#[derive(Debug, PartialEq)]
pub struct AggregatedOpenApiSpec {
    /// Changes with the document.
    pub tag: String,
    paths: Map<String, Value>,
    definitions: Map<String, Value>,
}

impl AggregatedOpenApiSpec {
    /// Parses a document; `None` if it is invalid.
    pub fn read(text: &[u8], tag: String, group: &str, version: &str) -> Option<Self> {
        let mut document: Value =
            apimachinery::tree::parse(text).ok().filter(|read: &Value| read["swagger"] == "2.0")?;
        let Value::Object(mut paths) = document["paths"].take() else { return None };
        let own = format!("/apis/{group}/{version}/");
        let all = format!("/apis/{group}/");
        paths.retain(|path, _| path.starts_with(&own) || *path == all);
        if let Value::Object(parameters) = &document["parameters"] {
            paths.values_mut().for_each(|path| resolve(path, parameters));
        }
        let Value::Object(mut definitions) = document["definitions"].take() else { return None };
        let used: BTreeSet<String> = reached(paths.values(), &definitions).into_iter().map(str::to_owned).collect();
        definitions.retain(|name, _| used.contains(name));
        Some(Self { tag, paths, definitions })
    }

    /// Whether its paths or definitions could have the name of a custom kind in this group.
    pub fn names_group(&self, group: &str) -> bool {
        let (path, definition) = (format!("/apis/{group}/"), Vec::from_iter(group.rsplit('.')).join("."));
        self.paths.keys().any(|name| name.starts_with(&path))
            || self.definitions.keys().any(|name| name.starts_with(&definition))
    }

    /// Merges this document into the common one. Existing paths are kept. If another definition already has a name, the
    /// new one is renamed.
    pub fn merge_into(&self, all: &mut Value) {
        let taken = object_mut(&mut all["paths"]);
        let added = self.paths.iter().filter(|(path, _)| !taken.contains_key(path.as_str()));
        let mut paths: Map<String, Value> = added.map(|(path, item)| (path.clone(), item.clone())).collect();
        let used = reached(paths.values(), &self.definitions);
        let known = object_mut(&mut all["definitions"]);
        let names = self.new_names(&used, known);
        for name in used {
            let mut definition = self.definitions[name].clone();
            match names.get(name) {
                None if known.contains_key(name) => add_kinds(&mut known[name], &definition),
                renamed => {
                    rename(&mut definition, &names);
                    known.insert(renamed.map_or(name, String::as_str).to_owned(), definition);
                }
            }
        }
        paths.values_mut().for_each(|item| rename(item, &names));
        object_mut(&mut all["paths"]).extend(paths);
    }

    /// New names for definitions that differ from those with the same name in `known`, or refer to such definitions.
    fn new_names(&self, used: &BTreeSet<&str>, known: &Map<String, Value>) -> BTreeMap<String, String> {
        let mut names = BTreeMap::new();
        loop {
            let is_other = |name: &str| {
                let definition = &self.definitions[name];
                let differs = known.get(name).is_some_and(|known| !is_same(known, definition));
                let refers_to_other = || references(definition).into_iter().any(|one| names.contains_key(one));
                differs || known.contains_key(name) && refers_to_other()
            };
            let Some(name) = used.iter().find(|name| !names.contains_key(**name) && is_other(name)) else {
                return names;
            };
            let is_free = |new: &String| !known.contains_key(new) && !self.definitions.contains_key(new);
            let new = (2..).map(|number| format!("{name}_v{number}")).find(is_free);
            names.extend(new.map(|new| ((*name).to_owned(), new)));
        }
    }
}

/// Compares two definitions, ignoring the kinds that they are listed for.
fn is_same(one: &Value, other: &Value) -> bool {
    let (Some(one), Some(other)) = (one.as_object(), other.as_object()) else { return one == other };
    let rest = |map: &Map<String, Value>| map.iter().filter(|(name, _)| *name != KINDS).count();
    rest(one) == rest(other) && one.iter().all(|(name, value)| name == KINDS || other.get(name) == Some(value))
}

/// Adds the kinds of `other`: DeleteOptions, for example, belong to every group.
fn add_kinds(known: &mut Value, other: &Value) {
    let Some(Value::Array(kinds)) = known.get_mut(KINDS) else { return };
    let new: Vec<Value> = other.array_at(KINDS).iter().filter(|kind| !kinds.contains(kind)).cloned().collect();
    kinds.extend(new);
}

/// Replaces references to parameters with the parameters.
fn resolve(path: &mut Value, parameters: &Map<String, Value>) {
    for part in object_mut(path).values_mut() {
        let list = if part.is_array() { Some(part) } else { part.get_mut("parameters") };
        for parameter in list.and_then(Value::as_array_mut).into_iter().flatten() {
            let name = parameter.str_at("$ref").strip_prefix(PARAMETERS);
            if let Some(found) = name.and_then(|name| parameters.get(name)) {
                *parameter = found.clone();
            }
        }
    }
}

/// All definitions that are referenced directly or indirectly.
fn reached<'d>(roots: impl Iterator<Item = &'d Value>, definitions: &'d Map<String, Value>) -> BTreeSet<&'d str> {
    let mut due: Vec<&str> = roots.flat_map(references).collect();
    let mut found = BTreeSet::new();
    while let Some(name) = due.pop() {
        if let Some(definition) = definitions.get(name)
            && found.insert(name)
        {
            due.extend(references(definition));
        }
    }
    found
}

/// The definitions that `value` references directly.
fn references(value: &Value) -> Vec<&str> {
    match value {
        Value::Object(map) => {
            let own = map.get("$ref").and_then(Value::as_str).and_then(|text| text.strip_prefix(DEFINITIONS));
            own.into_iter().chain(map.values().flat_map(references)).collect()
        }
        Value::Array(items) => items.iter().flat_map(references).collect(),
        _ => Vec::new(),
    }
}

/// Updates references to renamed definitions.
fn rename(value: &mut Value, names: &BTreeMap<String, String>) {
    match value {
        Value::Object(map) => {
            for (key, value) in map {
                let name = value.as_str().and_then(|text| text.strip_prefix(DEFINITIONS)).filter(|_| key == "$ref");
                match name.and_then(|name| names.get(name)) {
                    Some(new) => *value = format!("{DEFINITIONS}{new}").into(),
                    None => rename(value, names),
                }
            }
        }
        Value::Array(items) => items.iter_mut().for_each(|item| rename(item, names)),
        _ => {}
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn to(name: &str) -> Value {
        json!({ "$ref": format!("{DEFINITIONS}{name}") })
    }

    fn get(name: &str) -> Value {
        json!({ "get": { "responses": { "200": { "schema": to(name) } } } })
    }

    #[test]
    fn conflicting_definitions_are_renamed() {
        let document = json!({
            "swagger": "2.0",
            "parameters": { "pretty-x": { "name": "pretty", "in": "query" } },
            "paths": {
                "/apis/x.io/v1/foos": {
                    "parameters": [{ "$ref": "#/parameters/pretty-x" }], "get": get("Foo")["get"],
                },
                "/apis/x.io/v1/taken": get("Lost"), "/apis/x.io/v2/foos": get("Other"), "/version": get("Other"),
            },
            "definitions": {
                "Foo": { "properties": { "meta": to("Meta"), "same": to("Same"), "through": to("Through") } },
                "Meta": { "type": "object", "description": "theirs" },
                "Same": { "type": "object", KINDS: [{ "group": "x.io" }] },
                "Through": { "properties": { "meta": to("Meta") } },
                "Lost": {}, "Other": {},
            },
        });
        let read = |text: &str| AggregatedOpenApiSpec::read(text.as_bytes(), "t".to_owned(), "x.io", "v1");
        let foreign = read(&document.to_string()).unwrap();
        let mut all = json!({
            "paths": { "/apis/x.io/v1/taken": {}, "/api/v1/pods": get("Meta") },
            "definitions": {
                "Meta": { "type": "object", "description": "ours" }, "Meta_v2": {},
                "Same": { "type": "object", KINDS: [{ "group": "" }] },
                "Through": { "properties": { "meta": to("Meta") } },
            },
        });
        foreign.merge_into(&mut all);
        assert_eq!(
            all,
            json!({
                "paths": {
                    "/apis/x.io/v1/taken": {}, "/api/v1/pods": get("Meta"),
                    "/apis/x.io/v1/foos": {
                        "parameters": [{ "name": "pretty", "in": "query" }], "get": get("Foo")["get"],
                    },
                },
                "definitions": {
                    "Meta": { "type": "object", "description": "ours" }, "Meta_v2": {},
                    "Meta_v3": { "type": "object", "description": "theirs" },
                    "Same": { "type": "object", KINDS: [{ "group": "" }, { "group": "x.io" }] },
                    "Through": { "properties": { "meta": to("Meta") } },
                    "Through_v2": { "properties": { "meta": to("Meta_v3") } },
                    "Foo": { "properties": { "meta": to("Meta_v3"), "same": to("Same"), "through": to("Through_v2") } },
                },
            })
        );
        for broken in ["", "[]", "{}", "{\"swagger\":\"2.0\"}", "{\"swagger\":\"2.0\",\"paths\":{},\"definitions\":[]}"]
        {
            assert_eq!(read(broken), None, "{broken}");
        }
    }
}
