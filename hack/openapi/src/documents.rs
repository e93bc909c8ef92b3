//! Complete documents: OpenAPI v3 for each group version, and one OpenAPI v2 document for all.

use std::collections::BTreeMap;

use serde_json::{Map, Value, json};
use structural::openapi::v2_form;

use crate::definitions::Definitions;
use crate::facts::Facts;
use crate::paths;
use crate::schemas::{self, Schemas};

/// Documents by file name below `api/openapi-spec`, pretty-printed.
pub fn render(definitions: &Definitions, facts: &Facts) -> BTreeMap<String, String> {
    let group_versions = paths::group_versions();
    let schemas = schemas::complete(definitions, facts, &group_versions);
    let mut files = BTreeMap::new();
    let mut all_paths = Map::new();
    for (group, version) in &group_versions {
        let paths = paths::of_group_version(definitions, group, version);
        let name = if group.is_empty() { format!("api__{version}") } else { format!("apis__{group}__{version}") };
        files.insert(format!("v3/{name}_openapi.json"), pretty(&v3(&paths, &schemas)));
        all_paths.extend(paths);
    }
    files.insert("swagger.json".to_owned(), pretty(&v2(&all_paths, &schemas)));
    files
}

fn pretty(document: &Value) -> String {
    let mut text = format!("{document:#}");
    text.push('\n');
    text
}

fn info() -> Value {
    json!({"title": "Kubernetes", "version": component_base::version::KUBERNETES})
}

fn v3(paths: &Map<String, Value>, schemas: &Schemas) -> Value {
    let paths = Value::Object(paths.clone());
    let components = schemas::referenced(&paths, schemas);
    json!({
        "openapi": "3.0.0", "info": info(), "paths": paths,
        "components": {"schemas": components, "securitySchemes": {"BearerToken": security()}},
    })
}

fn security() -> Value {
    json!({"type": "apiKey", "description": "Bearer Token authentication", "name": "authorization", "in": "header"})
}

fn v2(paths: &Map<String, Value>, schemas: &Schemas) -> Value {
    let all = Value::Object(paths.clone());
    let definitions = schemas::referenced(&all, schemas);
    let definitions: Map<String, Value> = definitions
        .into_iter()
        .map(|(name, schema)| {
            let form = single_form(&name);
            (name, v2_schema(schema, form))
        })
        .collect();
    let paths: Map<String, Value> = paths.iter().map(|(path, item)| (path.clone(), v2_form::of_path(item))).collect();
    json!({
        "swagger": "2.0", "info": info(), "paths": paths, "definitions": definitions,
        "security": [{"BearerToken": []}], "securityDefinitions": {"BearerToken": security()},
    })
}

/// OpenAPI v2 has no `oneOf`, so types with several forms are described like this.
fn single_form(name: &str) -> Option<Value> {
    match name.rsplit('.').next() {
        Some("Quantity") => Some(json!({"type": "string"})),
        Some("IntOrString") => Some(json!({"type": "string", "format": "int-or-string"})),
        _ => None,
    }
}

fn v2_schema(schema: Value, form: Option<Value>) -> Value {
    let mut schema = v2_form::of_schema(schema);
    if let (Some(Value::Object(form)), Value::Object(map)) = (form, &mut schema) {
        map.remove("oneOf");
        map.extend(form);
    }
    schema
}
