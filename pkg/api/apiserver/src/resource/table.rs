//! Tables, which `kubectl get` prints.

use apimachinery::compact::{FieldProjection, JsonCursor};
use apimachinery::meta::ObjectExt as _;
use apimachinery::{ApiError, ApiResult, field};
use model::TableColumn;
use registry::{StoredObject, VersionedResource};
use serde_json::{Map, Value, json};

use super::partial::{malformed, partial, put_partial};
use super::splice;
use crate::http::negotiate::MetaVersion;
use crate::state::RequestContext;

/// What a row contains besides its cells.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum IncludeObject {
    None,
    Metadata,
    Object,
}

/// Options of a table.
#[derive(Clone, Copy, Debug)]
pub struct TableOptions {
    rows: IncludeObject,
    /// Without column definitions, because the client already has them.
    pub no_headers: bool,
    version: MetaVersion,
}

impl TableOptions {
    pub fn from_query(context: &RequestContext<'_>, version: MetaVersion) -> ApiResult<Self> {
        let rows = match context.query.get("includeObject") {
            "" | "Metadata" => IncludeObject::Metadata,
            "None" => IncludeObject::None,
            "Object" => IncludeObject::Object,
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
pub fn of(found: VersionedResource<'_>, options: TableOptions, objects: &[Value], list: &Value) -> Value {
    let now = jiff::Timestamp::now().as_second();
    let mut table = head(found, options, list);
    table["rows"] = objects.iter().map(|object| row(found, options, object, now)).collect();
    table
}

/// A table without its rows.
pub fn head(found: VersionedResource<'_>, options: TableOptions, list: &Value) -> Value {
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
        "columnDefinitions": definitions,
    })
}

/// The row of an object in its stored version, as JSON. The object's part is copied from the stored bytes.
pub fn stored_row(found: VersionedResource<'_>, options: TableOptions, body: &[u8], now: i64) -> ApiResult<Vec<u8>> {
    let (tree, metadata) = read(body, found.resource.strategy.cell_fields()).ok_or_else(malformed)?;
    let mut row = Vec::with_capacity(metadata.len() + 512);
    row.extend_from_slice(br#"{"cells":"#);
    let cells = found.resource.strategy.cells(found.version, &tree, now);
    serde_json::to_writer(&mut row, &cells).map_err(ApiError::internal)?;
    if options.rows != IncludeObject::None {
        row.extend_from_slice(br#","object":"#);
    }
    match options.rows {
        IncludeObject::None => {}
        IncludeObject::Metadata => put_partial(metadata, options.version, &mut row),
        IncludeObject::Object => row.extend_from_slice(body),
    }
    row.push(b'}');
    Ok(row)
}

/// The needed parts of a stored object as a tree, and the text of its metadata.
fn read(body: &[u8], needed: FieldProjection) -> Option<(Value, &[u8])> {
    let mut fields = Map::new();
    let mut metadata = &b"{}"[..];
    JsonCursor::new(body).fields(|cursor, name| {
        let rest = cursor.rest();
        cursor.project_field(needed, name, &mut fields)?;
        if name == b"metadata" {
            metadata = &rest[..rest.len() - cursor.rest().len()];
        }
        Some(())
    })?;
    Some((fields.into(), metadata))
}

/// The table of one object in its stored version, as JSON.
pub fn of_stored(found: VersionedResource<'_>, options: TableOptions, stored: &StoredObject) -> ApiResult<Vec<u8>> {
    let list = json!({ "metadata": { "resourceVersion": stored.revision().to_string() } });
    let mut table = splice::opened(&head(found, options, &list), "rows");
    table.extend(stored_row(found, options, stored.body(), jiff::Timestamp::now().as_second())?);
    table.extend_from_slice(b"]}");
    Ok(table)
}

/// The row of an object in the requested version.
pub fn row(found: VersionedResource<'_>, options: TableOptions, object: &Value, now: i64) -> Value {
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
    row_of_cells(options, &cells, object)
}

/// The table of a Scale.
pub fn of_scale(found: VersionedResource<'_>, options: TableOptions, scale: &Value) -> Value {
    let replicas = |path: &str| Value::from(scale.i64_at(path).unwrap_or(0));
    let age = apis::cells::age(scale, jiff::Timestamp::now().as_second());
    let columns = [
        ("Name", "string", "name", "The name of the scaled object", scale.name().into()),
        ("Desired", "integer", "", "The wanted number of replicas", replicas("spec/replicas")),
        ("Available", "integer", "", "The observed number of replicas", replicas("status/replicas")),
        ("Age", "date", "", "The time since the object was created", age),
    ];

    let mut definitions = Vec::new();
    let mut cells = Vec::new();
    for (name, type_, format, description, cell) in columns {
        definitions
            .push(json!({ "name": name, "type": type_, "format": format, "description": description, "priority": 0 }));
        cells.push(cell);
    }

    let mut table = head(found, options, scale);
    table["columnDefinitions"] = definitions.into();
    table["rows"] = vec![row_of_cells(options, &cells, scale)].into();
    table
}

fn row_of_cells(options: TableOptions, cells: &[Value], object: &Value) -> Value {
    match options.rows {
        IncludeObject::None => json!({ "cells": cells }),
        IncludeObject::Metadata => json!({ "cells": cells, "object": partial(object, options.version) }),
        IncludeObject::Object => json!({ "cells": cells, "object": object }),
    }
}

fn definition(column: &TableColumn) -> Value {
    json!({
        "name": column.name, "type": column.type_, "format": column.format, "description": column.description,
        "priority": column.priority,
    })
}
