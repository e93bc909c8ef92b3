//! Tables, which `kubectl get` prints.

use apimachinery::meta::ObjectExt as _;
use apimachinery::{ApiError, ApiResult, field};
use model::Column;
use registry::Found;
use serde_json::{Map, Value, json};

use super::render::partial;
use crate::http::negotiate::MetaVersion;
use crate::state::Context;

/// What a row contains besides its cells.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Rows {
    None,
    Metadata,
    Object,
}

/// Options of a table.
#[derive(Clone, Copy, Debug)]
pub struct Options {
    rows: Rows,
    /// Without column definitions, because the client already has them.
    pub no_headers: bool,
    version: MetaVersion,
}

impl Options {
    pub fn from_query(context: &Context<'_>, version: MetaVersion) -> ApiResult<Self> {
        let rows = match context.query.get("includeObject") {
            "" | "Metadata" => Rows::Metadata,
            "None" => Rows::None,
            "Object" => Rows::Object,
            other => {
                let path = field::Path::new("includeObject");
                let known = ["Metadata", "None", "Object", ""];
                let error = field::Error::not_supported(&path, other, &known);
                return Err(ApiError::bad_request(format!("Unable to convert to Table as requested: {error}")));
            }
        };
        Ok(Self { rows, no_headers: false, version })
    }
}

/// A table of `objects`. Its metadata is that of `list`, which is a list or the single object.
pub fn of(found: Found<'_>, options: Options, objects: &[Value], list: &Value) -> Value {
    let now = jiff::Timestamp::now().as_second();
    let lines: Vec<Value> = objects.iter().map(|object| row(found, options, object, now)).collect();
    let mut metadata = Map::new();
    for field in ["resourceVersion", "continue", "remainingItemCount"] {
        if let Some(value) = list.at("metadata").and_then(|m| m.get(field)) {
            metadata.insert(field.to_owned(), value.clone());
        }
    }
    let definitions: Option<Vec<Value>> =
        (!options.no_headers).then(|| found.version.columns.iter().map(definition).collect());
    json!({
        "kind": "Table", "apiVersion": options.version.api_version(), "metadata": metadata,
        "columnDefinitions": definitions, "rows": lines,
    })
}

fn row(found: Found<'_>, options: Options, object: &Value, now: i64) -> Value {
    let strategy = &found.resource.strategy;
    // The cells of built-in kinds are computed from the stored form.
    let cells = if found.is_stored_form() || found.resource.form.is_some() {
        strategy.cells(found.version, object, now)
    } else {
        let mut stored = object.clone();
        // The conversion of built-in kinds cannot fail.
        let _ = found.resource.to_storage(&mut stored);
        strategy.cells(found.version, &stored, now)
    };
    match options.rows {
        Rows::None => json!({ "cells": cells }),
        Rows::Metadata => json!({ "cells": cells, "object": partial(object, options.version) }),
        Rows::Object => json!({ "cells": cells, "object": object }),
    }
}

fn definition(column: &Column) -> Value {
    json!({
        "name": column.name, "type": column.type_, "format": column.format, "description": column.description,
        "priority": column.priority,
    })
}
