//! Reads schemas into a table, from definitions or from OpenAPI documents, whose schemas refer to each other.

use std::collections::HashMap;
use std::hash::{BuildHasher as _, RandomState};

use apimachinery::patch::ListType;
use apimachinery::tree::JsonFields;
use cel::pattern::Pattern;
use serde_json::{Value, json};

use crate::table::{
    AdditionalProperties, CelRule, HashableFloat, NameId, SchemaFlags, SchemaId, SchemaNode, SchemaTable, SchemaType,
    ValueConstraint,
};
use crate::{EMBEDDED, INT_OR_STRING, PRESERVE, format};

/// Nesting limit for components; deeper ones are treated as recursive.
const COMPONENTS_MAX: usize = 50;

/// Fills a table.
#[derive(Default)]
pub struct SchemaReader<'a> {
    table: SchemaTable,
    /// Nodes by their hashes.
    nodes: HashMap<u64, Vec<SchemaId>>,
    names: HashMap<Box<str>, NameId>,
    patterns: HashMap<Box<str>, u32>,
    hasher: RandomState,
    /// The targets of references in a document.
    components: Option<&'a Value>,
    /// Components already read; those being read have no number yet.
    read: HashMap<Box<str>, Option<SchemaId>>,
    depth: usize,
}

/// Keywords that only some schemas have, in upstream's order of checks.
const ORDER: [&str; 20] = [
    "default",
    "format",
    "anyOf",
    "oneOf",
    "allOf",
    "not",
    "maxLength",
    "minLength",
    "pattern",
    "multipleOf",
    "minimum",
    "maximum",
    "minItems",
    "maxItems",
    "enum",
    "minProperties",
    "maxProperties",
    "required",
    "x-kubernetes-list-map-keys",
    "x-kubernetes-validations",
];

/// The position of a schema.
#[derive(Clone, Copy, Default)]
pub struct SchemaPosition {
    pub is_root: bool,
    /// Unknown fields are kept around it.
    pub is_open: bool,
}

impl SchemaTable {
    /// The table of a single schema at some position in an object.
    pub fn of(schema: &Value) -> (Self, SchemaId) {
        Self::of_place(schema, SchemaPosition::default())
    }

    pub fn of_place(schema: &Value, place: SchemaPosition) -> (Self, SchemaId) {
        let mut reader = SchemaReader::default();
        let id = reader.read(schema, place);
        (reader.finish(), id)
    }
}

impl<'a> SchemaReader<'a> {
    /// Reads schemas of a document with these components.
    pub fn of_components(components: &'a Value) -> Self {
        Self { components: Some(components), ..Self::default() }
    }

    /// Adds a component once. Within itself it counts as an object without fields, as upstream does it.
    pub fn component(&mut self, components: &Value, name: &str, place: SchemaPosition) -> SchemaId {
        match self.read.get(name) {
            Some(Some(known)) => return *known,
            None if self.depth < COMPONENTS_MAX => {}
            _ => return self.schema(&json!({ "type": "object" }), SchemaPosition::default()),
        }
        self.read.insert(name.into(), None);
        self.depth += 1;
        let id = self.schema(components.field(name), place);
        self.depth -= 1;
        self.read.insert(name.into(), Some(id));
        id
    }

    pub fn finish(mut self) -> SchemaTable {
        self.table.nodes.shrink_to_fit();
        self.table.patterns.shrink_to_fit();
        self.table.names.shrink();
        self.table
    }

    pub fn node(&self, id: SchemaId) -> &SchemaNode {
        self.table.node(id)
    }

    /// Adds a schema, or the component that it refers to.
    pub fn read(&mut self, schema: &Value, place: SchemaPosition) -> SchemaId {
        let component = self.components.and_then(|components| Some((components, reference(schema)?)));
        match component {
            Some((components, name)) => self.component(components, name, SchemaPosition::default()),
            None => self.schema(schema, place),
        }
    }

    /// Adds a schema, unless an equal one exists.
    fn schema(&mut self, schema: &Value, place: SchemaPosition) -> SchemaId {
        let mut flags = flags(schema, place);
        // The notation of built-in kinds.
        flags.set(SchemaFlags::INT_OR_STRING, self.components.is_some() && schema.text("format") == "int-or-string");
        let below = SchemaPosition { is_root: false, is_open: flags.has(SchemaFlags::OPEN) };
        let mut properties: Vec<(NameId, SchemaId)> =
            schema.entries("properties").map(|(name, of)| (self.name(name), self.read(of, below))).collect();
        properties.sort_by(|a, b| self.table.name(a.0).cmp(self.table.name(b.0)));
        let values = match schema.field("additionalProperties") {
            Value::Object(_) => AdditionalProperties::Of(self.read(schema.field("additionalProperties"), below)),
            Value::Bool(true) => AdditionalProperties::Any,
            Value::Bool(false) => AdditionalProperties::Forbidden,
            _ => AdditionalProperties::Unsaid,
        };
        let items = schema.field("items");
        let mut node = SchemaNode {
            kind: kind(schema),
            flags,
            list_type: match schema.text("x-kubernetes-list-type") {
                "set" => ListType::Set,
                "map" => ListType::Map,
                _ => ListType::Atomic,
            },
            items: items.is_object().then(|| self.read(items, below)),
            values,
            properties: properties.into_boxed_slice(),
            limits: self.limits(schema),
        };
        let mut parts = node.properties.iter().map(|(_, id)| *id).chain(node.items).chain(node.values.schema());
        let has_rules = !node.rules().is_empty() || parts.any(|id| self.node(id).is(SchemaFlags::RULES));
        drop(parts);
        node.flags.set(SchemaFlags::RULES, has_rules);
        self.add(node)
    }

    fn add(&mut self, node: SchemaNode) -> SchemaId {
        let same = self.nodes.entry(self.hasher.hash_one(&node)).or_default();
        if let Some(known) = same.iter().find(|known| *self.table.node(**known) == node) {
            return *known;
        }
        let id = SchemaId::of_index(self.table.nodes.len());
        self.table.nodes.push(node);
        same.push(id);
        id
    }

    fn name(&mut self, name: &str) -> NameId {
        if let Some(known) = self.names.get(name) {
            return *known;
        }
        let new = self.table.names.push(name);
        self.names.insert(name.into(), new);
        new
    }

    fn pattern(&mut self, text: &str) -> u32 {
        if let Some(known) = self.patterns.get(text) {
            return *known;
        }
        let new = u32::try_from(self.table.patterns.len()).unwrap_or(u32::MAX);
        self.table.patterns.push(Pattern::new(text));
        self.patterns.insert(text.into(), new);
        new
    }

    fn limits(&mut self, schema: &Value) -> Box<[ValueConstraint]> {
        let known = ORDER.iter().map(|name| (*name, schema.field(name))).filter(|(_, value)| !value.is_null());
        known.filter_map(|(name, value)| self.limit(schema, name, value)).collect()
    }

    fn limit(&mut self, schema: &Value, name: &str, value: &Value) -> Option<ValueConstraint> {
        let number = || value.as_f64().map(HashableFloat::new);
        let texts = || value.as_array().into_iter().flatten().filter_map(Value::as_str);
        let all = || value.as_array().filter(|all| !all.is_empty());
        Some(match name {
            "default" => ValueConstraint::Default(Box::new(value.clone())),
            "maxLength" => ValueConstraint::MaxLength(value.as_i64()?),
            "minLength" => ValueConstraint::MinLength(value.as_i64()?),
            "minItems" => ValueConstraint::MinItems(value.as_i64()?),
            "maxItems" => ValueConstraint::MaxItems(value.as_i64()?),
            "minProperties" => ValueConstraint::MinProperties(value.as_i64()?),
            "maxProperties" => ValueConstraint::MaxProperties(value.as_i64()?),
            "pattern" => ValueConstraint::Pattern(self.pattern(value.as_str().filter(|text| !text.is_empty())?)),
            "format" => ValueConstraint::Format(self.name(value.as_str().filter(|format| format::is_known(format))?)),
            "multipleOf" => ValueConstraint::MultipleOf(number()?),
            "minimum" => ValueConstraint::Minimum(number()?, schema.flag("exclusiveMinimum")),
            "maximum" => ValueConstraint::Maximum(number()?, schema.flag("exclusiveMaximum")),
            "enum" => ValueConstraint::Enum(all()?.clone().into_boxed_slice()),
            "required" => ValueConstraint::Required(texts().map(|name| self.name(name)).collect()),
            "anyOf" => ValueConstraint::AnyOf(self.nested(all()?)),
            "oneOf" => ValueConstraint::OneOf(self.nested(all()?)),
            "allOf" => ValueConstraint::AllOf(self.nested(all()?)),
            "not" => ValueConstraint::Not(self.read(value, SchemaPosition::default())),
            "x-kubernetes-list-map-keys" => {
                let keys: Vec<&str> = texts().collect();
                ValueConstraint::MapKeys(self.name(&keys.join(",")))
            }
            "x-kubernetes-validations" => ValueConstraint::Rules(all()?.iter().map(CelRule::new).collect()),
            _ => return None,
        })
    }

    fn nested(&mut self, schemas: &[Value]) -> Box<[SchemaId]> {
        schemas.iter().map(|schema| self.read(schema, SchemaPosition::default())).collect()
    }
}

/// The component that a schema in a document refers to. The reference may be the only item of `allOf`, which leaves
/// room for a description.
fn reference(schema: &Value) -> Option<&str> {
    let own = schema.text("$ref").strip_prefix("#/components/schemas/");
    own.or_else(|| schema.list("allOf").iter().find_map(reference))
}

fn kind(schema: &Value) -> SchemaType {
    match schema.text("type") {
        "object" => SchemaType::Object,
        "array" => SchemaType::Array,
        "string" => SchemaType::String,
        "integer" => SchemaType::Integer,
        "number" => SchemaType::Number,
        "boolean" => SchemaType::Boolean,
        _ => SchemaType::Any,
    }
}

fn flags(schema: &Value, place: SchemaPosition) -> SchemaFlags {
    let mut flags = SchemaFlags::default();
    flags.set(SchemaFlags::NULLABLE, schema.flag("nullable"));
    flags.set(SchemaFlags::PRESERVE, schema.flag(PRESERVE));
    flags.set(SchemaFlags::OPEN, schema.flag(PRESERVE) || place.is_open);
    flags.set(SchemaFlags::INT_OR_STRING, schema.flag(INT_OR_STRING));
    flags.set(SchemaFlags::EMBEDDED, schema.flag(EMBEDDED));
    flags.set(SchemaFlags::ROOT, place.is_root);
    flags.set(SchemaFlags::ATOMIC, schema.text("x-kubernetes-map-type") == "atomic");
    flags
}
