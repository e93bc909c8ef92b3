//! Converts v3 documents to v2: references have another prefix, and bodies are parameters.

use serde_json::{Map, Value, json};

/// Adjusts references, and replaces a single `allOf` with the reference itself.
pub fn of_schema(value: Value) -> Value {
    match value {
        Value::Object(mut map) => {
            let single = map.get("allOf").and_then(Value::as_array).filter(|a| a.len() == 1).map(|a| a[0].clone());
            if let Some(Value::Object(inner)) = single {
                map.remove("allOf");
                map.extend(inner);
            }
            let moved = |(key, value): (String, Value)| match value {
                Value::String(text) if key == "$ref" => {
                    (key, text.replace("#/components/schemas/", "#/definitions/").into())
                }
                other => (key, of_schema(other)),
            };
            Value::Object(map.into_iter().map(moved).collect())
        }
        Value::Array(items) => items.into_iter().map(of_schema).collect(),
        other => other,
    }
}

/// The operations of a path.
pub fn of_path(item: &Value) -> Value {
    let mut out = Map::new();
    for (method, operation) in item.as_object().into_iter().flatten() {
        let converted = if method == "parameters" { parameters_of(operation).into() } else { operation_of(operation) };
        out.insert(method.clone(), converted);
    }
    out.into()
}

fn parameters_of(parameters: &Value) -> Vec<Value> {
    let convert = |parameter: &Value| {
        let mut parameter = parameter.clone();
        if let Value::Object(map) = &mut parameter
            && let Some(Value::Object(schema)) = map.remove("schema")
        {
            map.extend(schema);
        }
        parameter
    };
    parameters.as_array().into_iter().flatten().map(convert).collect()
}

fn operation_of(operation: &Value) -> Value {
    let mut out = operation.as_object().cloned().unwrap_or_default();
    let mut parameters = out.remove("parameters").map(|p| parameters_of(&p)).unwrap_or_default();
    let mut consumes = vec![Value::from("*/*")];
    if let Some(body) = out.remove("requestBody") {
        let content = body["content"].as_object().cloned().unwrap_or_default();
        consumes = content.keys().cloned().map(Value::from).collect();
        let schema = content.values().next().map(|c| of_schema(c["schema"].clone())).unwrap_or_default();
        let mut parameter = json!({"name": "body", "in": "body", "schema": schema});
        if body["required"] == true {
            parameter["required"] = true.into();
        }
        parameters.insert(0, parameter);
    }
    if !parameters.is_empty() {
        out.insert("parameters".to_owned(), parameters.into());
    }
    let mut produces = Vec::new();
    for response in out.get_mut("responses").and_then(Value::as_object_mut).into_iter().flatten().map(|(_, r)| r) {
        let Value::Object(response) = response else { continue };
        if let Some(Value::Object(content)) = response.remove("content") {
            produces = content.keys().cloned().map(Value::from).collect();
            let schema = content.values().next().map(|c| of_schema(c["schema"].clone())).unwrap_or_default();
            response.insert("schema".to_owned(), schema);
        }
    }
    out.insert("consumes".to_owned(), consumes.into());
    out.insert("produces".to_owned(), produces.into());
    out.insert("schemes".to_owned(), json!(["https"]));
    out.into()
}
