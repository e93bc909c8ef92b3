//! Schemas in compact form: a table of nodes without descriptions, in which equal parts are stored once.
//!
//! All versions of a kind share one table. Operators embed the same types many times (containers, volumes, affinities),
//! so a definition of a megabyte shrinks to some tens of kilobytes; a thousand definitions of 483 KB take 56 MB. Using
//! the definition's own tree instead would take its whole size and more. `read` builds a table from the JSON form.

use std::fmt;
use std::num::NonZeroU32;

use apimachinery::patch::{ListType, TypeId};
use apimachinery::tree::JsonFields;
use cel::pattern::Pattern;
use serde_json::Value;

/// The number of a schema in its table.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct SchemaId(NonZeroU32);

impl SchemaId {
    /// Tables come from a single request, so they have far fewer than 2³² nodes.
    pub(crate) fn of_index(index: usize) -> Self {
        Self(u32::try_from(index + 1).ok().and_then(NonZeroU32::new).unwrap_or(NonZeroU32::MAX))
    }

    pub(crate) fn number(self) -> u32 {
        self.0.get()
    }

    pub(crate) fn of_number(number: u32) -> Option<Self> {
        NonZeroU32::new(number).map(Self)
    }

    pub(crate) fn index(self) -> usize {
        self.0.get() as usize - 1
    }
}

/// The number of a name in its table.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct NameId(pub(crate) u32);

/// `type` of a schema.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum SchemaType {
    /// No type is given: unknown fields are kept, or it is an int-or-string, or it is inside an alternative.
    Any,
    Object,
    Array,
    String,
    Integer,
    Number,
    Boolean,
}

impl SchemaType {
    pub const fn name(self) -> &'static str {
        match self {
            Self::Any => "",
            Self::Object => "object",
            Self::Array => "array",
            Self::String => "string",
            Self::Integer => "integer",
            Self::Number => "number",
            Self::Boolean => "boolean",
        }
    }
}

/// Boolean properties of a schema.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub struct SchemaFlags(u8);

impl SchemaFlags {
    pub const NULLABLE: Self = Self(1);
    /// Unknown fields are kept here.
    pub const PRESERVE: Self = Self(2);
    /// Unknown fields are kept here or around it, which server-side apply needs to know.
    pub const OPEN: Self = Self(4);
    pub const INT_OR_STRING: Self = Self(8);
    /// An embedded object.
    pub const EMBEDDED: Self = Self(16);
    /// The object itself.
    pub const ROOT: Self = Self(32);
    /// `x-kubernetes-map-type: atomic`.
    pub const ATOMIC: Self = Self(64);
    /// There are rules here or below.
    pub const RULES: Self = Self(128);

    pub const fn has(self, other: Self) -> bool {
        self.0 & other.0 != 0
    }

    pub fn set(&mut self, other: Self, on: bool) {
        if on {
            self.0 |= other.0;
        }
    }
}

/// `additionalProperties`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub enum AdditionalProperties {
    #[default]
    Unsaid,
    Forbidden,
    Any,
    Of(SchemaId),
}

impl AdditionalProperties {
    /// The schema of values, if there is one.
    pub const fn schema(self) -> Option<SchemaId> {
        match self {
            Self::Of(id) => Some(id),
            _ => None,
        }
    }

    /// Whether fields that are not properties are specified too.
    pub const fn are_specified(self) -> bool {
        !matches!(self, Self::Unsaid)
    }
}

/// A number in a schema, compared by its bits.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
pub struct HashableFloat(u64);

impl HashableFloat {
    pub fn new(number: f64) -> Self {
        Self(number.to_bits())
    }

    pub fn get(self) -> f64 {
        f64::from_bits(self.0)
    }
}

impl fmt::Debug for HashableFloat {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.get().fmt(f)
    }
}

/// Constraints that only some schemas have.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum ValueConstraint {
    Default(Box<Value>),
    MaxLength(i64),
    MinLength(i64),
    /// Index in the table of patterns.
    Pattern(u32),
    /// A format that is checked.
    Format(NameId),
    MultipleOf(HashableFloat),
    Minimum(HashableFloat, bool),
    Maximum(HashableFloat, bool),
    MinItems(i64),
    MaxItems(i64),
    Enum(Box<[Value]>),
    MinProperties(i64),
    MaxProperties(i64),
    Required(Box<[NameId]>),
    AnyOf(Box<[SchemaId]>),
    OneOf(Box<[SchemaId]>),
    AllOf(Box<[SchemaId]>),
    Not(SchemaId),
    /// `x-kubernetes-list-map-keys`, joined by commas.
    MapKeys(NameId),
    /// `x-kubernetes-validations`.
    Rules(Box<[CelRule]>),
}

/// One schema.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct SchemaNode {
    pub kind: SchemaType,
    pub flags: SchemaFlags,
    /// `x-kubernetes-list-type`; atomic by default.
    pub list_type: ListType,
    pub items: Option<SchemaId>,
    pub values: AdditionalProperties,
    /// Ordered by name.
    pub properties: Box<[(NameId, SchemaId)]>,
    pub limits: Box<[ValueConstraint]>,
}

impl SchemaNode {
    pub const fn is(&self, flag: SchemaFlags) -> bool {
        self.flags.has(flag)
    }

    /// Whether it describes a whole object, embedded or not.
    pub const fn is_resource(&self) -> bool {
        self.is(SchemaFlags::ROOT) || self.is(SchemaFlags::EMBEDDED)
    }

    /// The first constraint for which `pick` returns a value.
    pub fn limit<'a, T>(&'a self, pick: impl Fn(&'a ValueConstraint) -> Option<T>) -> Option<T> {
        self.limits.iter().find_map(pick)
    }

    /// The declared default. As upstream, null means none.
    pub fn default(&self) -> Option<&Value> {
        self.limit(|limit| if let ValueConstraint::Default(value) = limit { Some(&**value) } else { None })
    }

    pub fn rules(&self) -> &[CelRule] {
        self.limit(|limit| if let ValueConstraint::Rules(rules) = limit { Some(&**rules) } else { None })
            .unwrap_or_default()
    }
}

/// Schemas and everything they refer to.
#[derive(Debug, Default)]
pub struct SchemaTable {
    pub(crate) nodes: Vec<SchemaNode>,
    pub(crate) names: NamePool,
    pub(crate) patterns: Vec<Pattern>,
}

impl SchemaTable {
    pub fn node(&self, id: SchemaId) -> &SchemaNode {
        &self.nodes[id.index()]
    }

    pub fn name(&self, name: NameId) -> &str {
        self.names.get(name)
    }

    /// The schema of a property.
    pub fn property(&self, of: &SchemaNode, name: &str) -> Option<SchemaId> {
        let found = of.properties.binary_search_by(|(known, _)| self.name(*known).cmp(name)).ok()?;
        Some(of.properties[found].1)
    }

    /// The schema of a field: a property, or a value of a map.
    pub fn field(&self, of: &SchemaNode, name: &str) -> Option<SchemaId> {
        self.property(of, name).or(of.values.schema())
    }

    pub fn properties<'a>(&'a self, of: &'a SchemaNode) -> impl Iterator<Item = (&'a str, SchemaId)> {
        of.properties.iter().map(|(name, id)| (self.name(*name), *id))
    }

    pub fn pattern(&self, number: u32) -> &Pattern {
        &self.patterns[number as usize]
    }

    /// The fields that identify items of a list.
    pub fn map_keys(&self, of: &SchemaNode) -> &str {
        let keys = of.limit(|limit| if let ValueConstraint::MapKeys(keys) = limit { Some(*keys) } else { None });
        keys.map_or("", |keys| self.name(keys))
    }
}

/// Concatenated texts without duplicates.
#[derive(Debug, Default)]
pub struct NamePool {
    text: String,
    ends: Vec<u32>,
}

impl NamePool {
    pub fn push(&mut self, name: &str) -> NameId {
        self.text.push_str(name);
        self.ends.push(u32::try_from(self.text.len()).unwrap_or(u32::MAX));
        NameId(u32::try_from(self.ends.len() - 1).unwrap_or(u32::MAX))
    }

    fn get(&self, name: NameId) -> &str {
        let at = name.0 as usize;
        let start = at.checked_sub(1).map_or(0, |before| self.ends[before] as usize);
        &self.text[start..self.ends[at] as usize]
    }

    pub fn shrink(&mut self) {
        self.text.shrink_to_fit();
        self.ends.shrink_to_fit();
    }
}

/// A rule as declared.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct CelRule {
    pub expression: Box<str>,
    pub message: Box<str>,
    pub message_expression: Box<str>,
    pub reason: Box<str>,
    pub field_path: Box<str>,
    /// Whether it is evaluated even if there was no old value.
    pub optional_old: bool,
}

impl CelRule {
    pub fn new(rule: &Value) -> Self {
        Self {
            expression: rule.text("rule").trim().into(),
            message: rule.text("message").trim().into(),
            message_expression: rule.text("messageExpression").trim().into(),
            reason: rule.text("reason").into(),
            field_path: rule.text("fieldPath").into(),
            optional_old: rule.flag("optionalOldSelf"),
        }
    }

    /// The name of the rule in errors.
    pub fn name(&self) -> &str {
        if self.message.is_empty() { &self.expression } else { &self.message }
    }
}

pub fn type_id(id: SchemaId) -> TypeId {
    TypeId(id.number())
}
