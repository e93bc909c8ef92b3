//! Types and maximum sizes of the data that a schema describes, for CEL. Data without a type of its own is invisible to
//! expressions.

use std::borrow::Cow;
use std::collections::HashMap;
use std::sync::LazyLock;

use apimachinery::patch::ListType;
use cel::{Environment, SizeShape, Type, escape};
use serde_json::{Value, json};

use crate::table::{AdditionalProperties, SchemaFlags, SchemaId, SchemaNode, SchemaTable, SchemaType, ValueConstraint};

/// The largest request in bytes, which limits the size of all data.
pub const REQUEST_MAX: u64 = 3 * 1024 * 1024;
/// The part of it that remains between quotes or brackets.
const INNER_MAX: u64 = REQUEST_MAX - 2;

/// The data of a schema.
pub struct CelDeclaration {
    pub of: Type,
    pub shape: SizeShape,
    /// Its minimum size in bytes of JSON.
    pub least: u64,
}

impl CelDeclaration {
    /// Data without parts. As upstream counts, `most` is 0 for scalars other than texts.
    fn simple(of: Type, most: u64, least: u64) -> Self {
        Self { of, shape: SizeShape::simple(most), least }
    }
}

/// The data that a schema describes. Types of objects are added with names below `name`.
pub fn declare(environment: &mut Environment, name: &str, table: &SchemaTable, id: SchemaId) -> Option<CelDeclaration> {
    let node = table.node(id);
    let limits = || node.limits.iter();
    if node.is(SchemaFlags::INT_OR_STRING) {
        return Some(CelDeclaration::simple(Type::Dyn, text_max(node).unwrap_or(INNER_MAX), 1));
    }
    match (node.kind, node.values) {
        (SchemaType::Array, _) => {
            let item = declare(environment, &format!("{name}.@idx"), table, node.items?)?;
            let max =
                limits().find_map(|limit| if let ValueConstraint::MaxItems(max) = limit { Some(*max) } else { None });
            // Each item also needs a comma.
            let most = max.map_or(INNER_MAX / (item.least + 1), bound);
            let of = match node.list_type {
                ListType::Atomic => Type::list(item.of),
                ListType::Set => Type::set(item.of),
                ListType::Map => {
                    Type::keyed_list(item.of, table.map_keys(node).split(',').map(str::to_owned).collect())
                }
            };
            Some(CelDeclaration { of, shape: SizeShape::list(item.shape, most), least: 2 })
        }
        (SchemaType::Object, AdditionalProperties::Of(values)) => {
            let value = declare(environment, &format!("{name}.@elem"), table, values)?;
            let max = limits()
                .find_map(|limit| if let ValueConstraint::MaxProperties(max) = limit { Some(*max) } else { None });
            // Each value also needs quotes, a colon, a comma and a key of two characters.
            let most = max.map_or(INNER_MAX / (value.least + 6), bound);
            let shape = SizeShape::map(SizeShape::simple(0), value.shape, most);
            Some(CelDeclaration { of: Type::map(Type::String, value.of), shape, least: 2 })
        }
        (SchemaType::Object, _) => Some(object(environment, name, table, node)),
        (SchemaType::String, _) => Some(text(table, node)),
        (SchemaType::Boolean, _) => Some(CelDeclaration::simple(Type::Bool, 0, 4)),
        (SchemaType::Number, _) => Some(CelDeclaration::simple(Type::Double, 0, 1)),
        (SchemaType::Integer, _) => Some(CelDeclaration::simple(Type::Int, 0, 1)),
        (SchemaType::Any, _) => None,
    }
}

/// A limit as a count.
fn bound(limit: i64) -> u64 {
    u64::try_from(limit).unwrap_or(0)
}

fn max_length(node: &SchemaNode) -> Option<u64> {
    node.limit(|limit| if let ValueConstraint::MaxLength(max) = limit { Some(bound(*max)) } else { None })
}

/// The maximum size in bytes of a text whose characters are limited.
fn text_max(node: &SchemaNode) -> Option<u64> {
    max_length(node).map(|characters| characters.saturating_mul(4))
}

/// Durations and times are as long as the longest of them, whatever the schema says.
fn text(table: &SchemaTable, node: &SchemaNode) -> CelDeclaration {
    let format =
        node.limit(|limit| if let ValueConstraint::Format(name) = limit { Some(table.name(*name)) } else { None });
    match format {
        Some("byte") => CelDeclaration::simple(Type::Bytes, max_length(node).unwrap_or(INNER_MAX), 2),
        Some("duration") => CelDeclaration::simple(Type::Duration, 32, 3),
        Some("date") => CelDeclaration::simple(Type::Timestamp, 12, 12),
        Some("date-time") => CelDeclaration::simple(Type::Timestamp, 32, 21),
        _ => {
            let values =
                node.limit(|limit| if let ValueConstraint::Enum(values) = limit { Some(values) } else { None });
            let lengths = |values: &[Value]| values.iter().filter_map(Value::as_str).map(str::len).max();
            let longest = values.map(|values| lengths(values).unwrap_or(0) as u64);
            CelDeclaration::simple(Type::String, text_max(node).or(longest).unwrap_or(INNER_MAX), 2)
        }
    }
}

/// The standard fields of whole objects, as far as expressions can name them.
static IDENTITY: LazyLock<(SchemaTable, SchemaId)> = LazyLock::new(|| {
    let name = json!({ "type": "string" });
    let metadata = json!({ "type": "object", "properties": { "name": name, "generateName": name } });
    SchemaTable::of(
        &json!({ "type": "object", "properties": { "kind": name, "apiVersion": name, "metadata": metadata } }),
    )
});

/// Whether the schema itself specifies all of these fields.
fn has_identity(table: &SchemaTable, node: &SchemaNode) -> bool {
    let property = |of: &SchemaNode, name: &str| table.property(of, name).map(|id| table.node(id));
    let is = |of: &SchemaNode, name: &str, kind: SchemaType| property(of, name).is_some_and(|found| found.kind == kind);
    is(node, "kind", SchemaType::String)
        && is(node, "apiVersion", SchemaType::String)
        && is(node, "metadata", SchemaType::Object)
        && property(node, "metadata")
            .is_some_and(|names| is(names, "name", SchemaType::String) && is(names, "generateName", SchemaType::String))
}

fn object(environment: &mut Environment, name: &str, table: &SchemaTable, node: &SchemaNode) -> CelDeclaration {
    let known = &IDENTITY.0;
    let identity = IDENTITY.0.node(IDENTITY.1);
    let adds = node.is_resource() && !has_identity(table, node);
    let own = table.properties(node).filter(|(name, _)| !adds || known.property(identity, name).is_none());
    let added = known.properties(identity).filter(|_| adds);
    let all = own.map(|(name, id)| (name, table, id)).chain(added.map(|(name, id)| (name, known, id)));
    let required = node.limit(|limit| if let ValueConstraint::Required(names) = limit { Some(names) } else { None });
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
    CelDeclaration { of: environment.add_object(name, fields), shape: SizeShape::object(shapes), least }
}
