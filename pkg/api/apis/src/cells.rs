//! Table cells used by many kinds: ages, joined lists, keys and values.

use apimachinery::{Object, duration::human_duration, meta::ObjectExt};
use serde_json::Value;

/// The columns of kinds without more useful ones.
pub const NAME_AGE: &[TableColumn] = &[TableColumn::NAME, TableColumn::AGE];

pub fn name_age(object: &Object, now: i64) -> Vec<Value> {
    vec![object.name().into(), age(object, now)]
}

/// Time since creation as shown by `kubectl`; `<unknown>` without a creation time.
pub fn age(object: &Object, now: i64) -> Value {
    since(object.meta_str("creationTimestamp"), now).into()
}

/// The time from `timestamp` (RFC 3339) to `now` in readable form.
pub fn since(timestamp: &str, now: i64) -> String {
    match timestamp.parse::<jiff::Timestamp>() {
        Ok(then) => human_duration(now - then.as_second()),
        Err(_) => "<unknown>".to_owned(),
    }
}

/// The text, or `<none>`.
pub fn or_none(text: &str) -> Value {
    if text.is_empty() { "<none>".into() } else { text.into() }
}

/// A map of labels as `a=b,c=d`, or `<none>`.
pub fn labels_cell(labels: &Value) -> Value {
    let pairs = labels.as_object().into_iter().flatten();
    let pairs: Vec<String> = pairs.map(|(key, value)| format!("{key}={}", value.as_str().unwrap_or(""))).collect();
    or_none(&pairs.join(","))
}

/// The first three items of a list and the number of others; `empty` if there are none.
pub fn first_three<T: std::fmt::Display>(items: impl Iterator<Item = T>, empty: &str) -> Value {
    let mut shown = Vec::new();
    let mut total = 0;
    for item in items {
        if total < 3 {
            shown.push(item.to_string());
        }
        total += 1;
    }
    let text = shown.join(",");
    match total {
        0 => empty.into(),
        1..=3 => text.into(),
        _ => format!("{text} + {} more...", total - 3).into(),
    }
}

/// Columns of kinds for which upstream defines none.
pub const NAME_CREATED: &[TableColumn] =
    &[TableColumn::NAME, TableColumn { type_: "date", ..TableColumn::text("Created At", "Time of creation in UTC.") }];

pub fn name_created(object: &Object, _now: i64) -> Vec<Value> {
    vec![object.name().into(), object.meta_str("creationTimestamp").into()]
}

/// A column of `kubectl get`, as in `meta/v1` `TableColumnDefinition`.
#[derive(Clone, Copy, Debug)]
pub struct TableColumn {
    pub name: &'static str,
    pub type_: &'static str,
    pub format: &'static str,
    pub description: &'static str,
    /// 0 is always shown, larger numbers with `-o wide`.
    pub priority: i32,
}

impl TableColumn {
    /// A text column that is always shown.
    pub const fn text(name: &'static str, description: &'static str) -> Self {
        Self { name, type_: "string", format: "", description, priority: 0 }
    }

    pub const fn integer(name: &'static str, description: &'static str) -> Self {
        Self { type_: "integer", ..Self::text(name, description) }
    }

    /// Shown with `-o wide` only.
    #[must_use]
    pub const fn wide(self) -> Self {
        Self { priority: 1, ..self }
    }

    pub const NAME: Self = Self { format: "name", ..Self::text("Name", "Unique within its namespace.") };
    pub const AGE: Self = Self::text("Age", "Time since the object was created.");
}
