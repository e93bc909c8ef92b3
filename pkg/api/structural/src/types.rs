//! Types and maximum sizes of the data that a schema describes, for CEL. Data without a type of its own is invisible to
//! expressions.

use std::borrow::Cow;
use std::collections::HashMap;
use std::sync::LazyLock;

use apimachinery::patch::ListType;
use cel::{Environment, Shape, Type, escape};
use serde_json::{Value, json};

use crate::table::{Flags, Id, Kind, Limit, Node, Table, Values};

/// The largest request in bytes, which limits the size of all data.
pub const REQUEST_MAX: u64 = 3 * 1024 * 1024;
/// The part of it that remains between quotes or brackets.
const INNER_MAX: u64 = REQUEST_MAX - 2;

/// The data of a schema.
pub struct Declared {
    pub of: Type,
    pub shape: Shape,
    /// Its minimum size in bytes of JSON.
    pub least: u64,
}

impl Declared {
    /// Data without parts. As upstream counts, `most` is 0 for scalars other than texts.
    fn simple(of: Type, most: u64, least: u64) -> Self {
        Self { of, shape: Shape::simple(most), least }
    }
}

/// The data that a schema describes. Types of objects are added with names below `name`.
pub fn declare(environment: &mut Environment, name: &str, table: &Table, id: Id) -> Option<Declared> {
    let node = table.node(id);
    let limits = || node.limits.iter();
    if node.is(Flags::INT_OR_STRING) {
        return Some(Declared::simple(Type::Dyn, text_max(node).unwrap_or(INNER_MAX), 1));
    }
    match (node.kind, node.values) {
        (Kind::Array, _) => {
            let item = declare(environment, &format!("{name}.@idx"), table, node.items?)?;
            let max = limits().find_map(|limit| if let Limit::MaxItems(max) = limit { Some(*max) } else { None });
            // Each item also needs a comma.
            let most = max.map_or(INNER_MAX / (item.least + 1), bound);
            let of = match node.list_type {
                ListType::Atomic => Type::list(item.of),
                ListType::Set => Type::set(item.of),
                ListType::Map => {
                    Type::keyed_list(item.of, table.map_keys(node).split(',').map(str::to_owned).collect())
                }
            };
            Some(Declared { of, shape: Shape::list(item.shape, most), least: 2 })
        }
        (Kind::Object, Values::Of(values)) => {
            let value = declare(environment, &format!("{name}.@elem"), table, values)?;
            let max = limits().find_map(|limit| if let Limit::MaxProperties(max) = limit { Some(*max) } else { None });
            // Each value also needs quotes, a colon, a comma and a key of two characters.
            let most = max.map_or(INNER_MAX / (value.least + 6), bound);
            let shape = Shape::map(Shape::simple(0), value.shape, most);
            Some(Declared { of: Type::map(Type::String, value.of), shape, least: 2 })
        }
        (Kind::Object, _) => Some(object(environment, name, table, node)),
        (Kind::String, _) => Some(text(table, node)),
        (Kind::Boolean, _) => Some(Declared::simple(Type::Bool, 0, 4)),
        (Kind::Number, _) => Some(Declared::simple(Type::Double, 0, 1)),
        (Kind::Integer, _) => Some(Declared::simple(Type::Int, 0, 1)),
        (Kind::Any, _) => None,
    }
}

/// A limit as a count.
fn bound(limit: i64) -> u64 {
    u64::try_from(limit).unwrap_or(0)
}

fn max_length(node: &Node) -> Option<u64> {
    node.limit(|limit| if let Limit::MaxLength(max) = limit { Some(bound(*max)) } else { None })
}

/// The maximum size in bytes of a text whose characters are limited.
fn text_max(node: &Node) -> Option<u64> {
    max_length(node).map(|characters| characters.saturating_mul(4))
}

/// Durations and times are as long as the longest of them, whatever the schema says.
fn text(table: &Table, node: &Node) -> Declared {
    let format = node.limit(|limit| if let Limit::Format(name) = limit { Some(table.name(*name)) } else { None });
    match format {
        Some("byte") => Declared::simple(Type::Bytes, max_length(node).unwrap_or(INNER_MAX), 2),
        Some("duration") => Declared::simple(Type::Duration, 32, 3),
        Some("date") => Declared::simple(Type::Timestamp, 12, 12),
        Some("date-time") => Declared::simple(Type::Timestamp, 32, 21),
        _ => {
            let values = node.limit(|limit| if let Limit::Enum(values) = limit { Some(values) } else { None });
            let lengths = |values: &[Value]| values.iter().filter_map(Value::as_str).map(str::len).max();
            let longest = values.map(|values| lengths(values).unwrap_or(0) as u64);
            Declared::simple(Type::String, text_max(node).or(longest).unwrap_or(INNER_MAX), 2)
        }
    }
}

/// The standard fields of whole objects, as far as expressions can name them.
static IDENTITY: LazyLock<(Table, Id)> = LazyLock::new(|| {
    let name = json!({ "type": "string" });
    let metadata = json!({ "type": "object", "properties": { "name": name, "generateName": name } });
    Table::of(&json!({ "type": "object", "properties": { "kind": name, "apiVersion": name, "metadata": metadata } }))
});

/// Whether the schema itself specifies all of these fields.
fn has_identity(table: &Table, node: &Node) -> bool {
    let property = |of: &Node, name: &str| table.property(of, name).map(|id| table.node(id));
    let is = |of: &Node, name: &str, kind: Kind| property(of, name).is_some_and(|found| found.kind == kind);
    is(node, "kind", Kind::String)
        && is(node, "apiVersion", Kind::String)
        && is(node, "metadata", Kind::Object)
        && property(node, "metadata")
            .is_some_and(|names| is(names, "name", Kind::String) && is(names, "generateName", Kind::String))
}

fn object(environment: &mut Environment, name: &str, table: &Table, node: &Node) -> Declared {
    let known = &IDENTITY.0;
    let identity = IDENTITY.0.node(IDENTITY.1);
    let adds = node.is_resource() && !has_identity(table, node);
    let own = table.properties(node).filter(|(name, _)| !adds || known.property(identity, name).is_none());
    let added = known.properties(identity).filter(|_| adds);
    let all = own.map(|(name, id)| (name, table, id)).chain(added.map(|(name, id)| (name, known, id)));
    let required = node.limit(|limit| if let Limit::Required(names) = limit { Some(names) } else { None });
    let is_required = |name: &str| required.is_some_and(|names| names.iter().any(|known| table.name(*known) == name));
    let mut fields = HashMap::new();
    let mut shapes = Vec::new();
    let mut least = 2;
    for (property, table, id) in all {
        let field = escape(property).map(Cow::into_owned);
        let path = format!("{name}.{}", field.as_deref().unwrap_or(property));
        let Some(found) = declare(environment, &path, table, id) else { continue };
        if is_required(property) && table.node(id).default().is_none() {
            least += property.len() as u64 + found.least + 4;
        }
        if let Some(field) = field {
            fields.insert(field.clone(), found.of);
            shapes.push((field, found.shape));
        }
    }
    Declared { of: environment.add_object(name, fields), shape: Shape::object(shapes), least }
}
