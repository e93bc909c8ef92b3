//! Removes fields that a schema does not specify, and meaningless nulls. Numbers without a fraction become integers, as
//! Go writes them, because Go clients cannot read `1.0` as an integer.

use apimachinery::decode::STRICT_ERRORS_MAX;
use serde_json::{Map, Value};

use crate::META;
use crate::place::ValuePath;
use crate::table::{SchemaFlags, SchemaId, SchemaNode, SchemaTable};

/// Removes the fields of an object that its schema does not specify, and returns their paths.
pub fn prune(table: &SchemaTable, root: SchemaId, object: &mut Value) -> Vec<String> {
    let base = apimachinery::field::Path::default();
    let mut pruner = Pruner { table, unknown: Vec::new() };
    pruner.value(Some(root), object, &ValuePath::root(&base));
    pruner.unknown.sort();
    pruner.unknown
}

struct Pruner<'a> {
    table: &'a SchemaTable,
    unknown: Vec<String>,
}

impl Pruner<'_> {
    /// Without a schema, nothing is specified.
    fn value(&mut self, schema: Option<SchemaId>, value: &mut Value, place: &ValuePath<'_>) {
        let node = schema.map(|id| self.table.node(id));
        let keeps = node.is_some_and(|node| node.is(SchemaFlags::PRESERVE));
        match value {
            Value::Object(fields) => self.fields(node, keeps, fields, place),
            Value::Array(items) => {
                let of = node.and_then(|node| node.items);
                for (i, item) in items.iter_mut().enumerate() {
                    self.item(of, keeps, item, &place.index(i));
                }
            }
            scalar => make_whole(scalar),
        }
    }

    /// Handles an item of a list. `keeps` means that the list keeps unknown fields, and so do its items.
    fn item(&mut self, of: Option<SchemaId>, keeps: bool, item: &mut Value, place: &ValuePath<'_>) {
        if !keeps {
            return self.value(of, item, place);
        }
        let Some(node) = of.map(|id| self.table.node(id)) else { return make_whole(item) };
        match item {
            Value::Object(fields) => self.fields(Some(node), true, fields, place),
            Value::Array(items) => {
                for (i, item) in items.iter_mut().enumerate() {
                    self.item(node.items, true, item, &place.index(i));
                }
            }
            scalar => make_whole(scalar),
        }
    }

    fn fields(
        &mut self,
        node: Option<&SchemaNode>,
        keeps: bool,
        fields: &mut Map<String, Value>,
        place: &ValuePath<'_>,
    ) {
        // There are usually none, and this is cheaper than a `retain`.
        let mut gone = Vec::new();
        for (name, value) in fields.iter_mut() {
            if node.is_some_and(SchemaNode::is_resource) && META.contains(&name.as_str()) {
                // Left to the caller.
                continue;
            }
            let place = place.field(name);
            let of = node.and_then(|node| self.table.field(node, name));
            if of.is_some() || node.is_some_and(|node| node.values.are_specified()) {
                self.value(of, value, &place);
                if value.is_null() && of.is_some_and(|of| self.is_meaningless(of)) {
                    gone.push(name.clone());
                }
            } else if !keeps {
                if self.unknown.len() < STRICT_ERRORS_MAX {
                    self.unknown.push(place.name());
                }
                gone.push(name.clone());
            } else {
                make_whole(value);
            }
        }
        for name in gone {
            fields.remove(&name);
        }
    }

    /// Whether null is neither a valid value here nor replaced by a default.
    fn is_meaningless(&self, schema: SchemaId) -> bool {
        let node = self.table.node(schema);
        !node.is(SchemaFlags::NULLABLE) && node.default().is_none()
    }
}

/// Converts numbers without a fraction to integers, here and below.
pub fn make_whole(value: &mut Value) {
    // Beyond this, integers do not fit into 64 bits.
    const BOUND: f64 = 9_223_372_036_854_775_808.0;
    match value {
        Value::Number(number) if number.is_f64() => {
            let whole = number.as_f64().filter(|number| number.fract() == 0.0 && number.abs() < BOUND);
            if let Some(whole) = whole {
                *value = Value::from(whole as i64);
            }
        }
        Value::Array(items) => items.iter_mut().for_each(make_whole),
        Value::Object(fields) => fields.values_mut().for_each(make_whole),
        _ => {}
    }
}
