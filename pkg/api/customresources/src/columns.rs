//! The columns of `kubectl get` for custom kinds.

use apimachinery::duration::human_duration;
use apimachinery::jsonpath::JsonPath;
use apimachinery::meta::ObjectExt as _;
use apimachinery::time::parse_seconds;
use model::TableColumn;
use serde_json::Value;

/// The path and type of a cell.
pub(crate) struct PrinterColumnCell {
    path: Option<JsonPath>,
    kind: String,
}

/// The columns of a version after the name. Without any, there is only the age.
pub(crate) fn columns(version: &Value) -> (Vec<TableColumn>, Vec<PrinterColumnCell>) {
    let name = TableColumn {
        name: "Name".into(),
        type_: "string".into(),
        format: "name".into(),
        description: "Unique within its namespace.".into(),
        priority: 0,
    };
    let named = version.array_at("additionalPrinterColumns");
    let age = serde_json::json!([{
        "name": "Age", "type": "date", "jsonPath": ".metadata.creationTimestamp",
        "description": "Time since the object was created.",
    }]);
    let wanted = if named.is_empty() { age.as_array().map_or(&[][..], Vec::as_slice) } else { named };
    let columns = std::iter::once(name).chain(wanted.iter().map(column)).collect();
    let cells = wanted.iter().map(|column| PrinterColumnCell {
        path: JsonPath::parse(column.str_at("jsonPath")).ok(),
        kind: column.str_at("type").to_owned(),
    });
    (columns, cells.collect())
}

fn column(column: &Value) -> TableColumn {
    let text = |field: &str| column.str_at(field).to_owned();
    let description = match column.str_at("description") {
        "" => format!("Custom resource definition column (in JSONPath format): {}", column.str_at("jsonPath")),
        given => given.to_owned(),
    };
    TableColumn {
        name: text("name").into(),
        type_: text("type").into(),
        format: text("format").into(),
        description: description.into(),
        priority: column.i64_at("priority").and_then(|priority| i32::try_from(priority).ok()).unwrap_or(0),
    }
}

impl PrinterColumnCell {
    /// Formats the first value at the path; `null` if it is missing or of another type.
    pub fn of(&self, object: &Value, now: i64) -> Value {
        let found = self.path.as_ref().and_then(|path| path.find(object));
        let Some(value) = found.filter(|value| !value.is_null()) else { return Value::Null };
        match self.kind.as_str() {
            "string" => value.as_str().map_or_else(|| value.to_string(), str::to_owned).into(),
            "integer" => value.as_i64().or(value.as_f64().map(|number| number as i64)).into(),
            "number" => value.as_f64().into(),
            "boolean" => value.as_bool().into(),
            "date" => match (value.as_str(), value.as_str().and_then(parse_seconds)) {
                (Some(_), Some(then)) => human_duration(now - then).into(),
                (Some(_), None) => "<invalid>".into(),
                (None, _) => Value::Null,
            },
            _ => Value::Null,
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn cells_are_formatted_by_type() {
        let object =
            json!({ "spec": { "n": 3.7, "s": "x", "list": [1, "a"], "on": true, "at": "1970-01-01T00:00:00Z" } });
        for (kind, path, want) in [
            ("string", ".spec.s", json!("x")),
            ("string", ".spec.n", json!("3.7")),
            ("string", ".spec.list", json!("[1,\"a\"]")),
            ("string", ".spec.none", json!(null)),
            ("integer", ".spec.n", json!(3)),
            ("integer", ".spec.s", json!(null)),
            ("number", ".spec.n", json!(3.7)),
            ("boolean", ".spec.on", json!(true)),
            ("date", ".spec.at", json!("90s")),
            ("date", ".spec.s", json!("<invalid>")),
            ("date", ".spec.n", json!(null)),
        ] {
            let version = json!({ "additionalPrinterColumns": [{ "name": "x", "type": kind, "jsonPath": path }] });
            let (_, cells) = columns(&version);
            assert_eq!(cells[0].of(&object, 90), want, "{kind} {path}");
        }
    }

    #[test]
    fn a_version_without_columns_shows_the_age() {
        let (columns, cells) = columns(&json!({}));
        assert_eq!(columns.iter().map(|column| &*column.name).collect::<Vec<_>>(), ["Name", "Age"]);
        assert_eq!(cells.len(), 1);
    }
}
