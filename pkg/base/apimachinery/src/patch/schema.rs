//! The facts about types that patches need, independent of any kind.

use serde_json::Value;

/// A type of some schema table; opaque here.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct TypeId(pub u32);

/// The type of a field's value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ValueType {
    /// A string, number, boolean or a type with its own notation (time, quantity, …).
    Scalar,
    Struct(TypeId),
    /// The items have the given type, or are scalars.
    List(Option<TypeId>),
    /// The values have the given type, or another one.
    Map(Option<TypeId>),
    /// Anything: embedded objects, raw JSON.
    Any,
}

/// `patchStrategy` of a field.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Default)]
pub struct MergeStrategy {
    /// Lists are merged instead of replaced.
    pub merge: bool,
    /// Maps and structs are replaced instead of merged.
    pub replace: bool,
    /// `$retainKeys` is allowed.
    pub retain_keys: bool,
}

/// `x-kubernetes-list-type`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Default)]
pub enum ListType {
    #[default]
    Atomic,
    Set,
    Map,
}

/// `x-kubernetes-map-type`, for maps and structs.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Default)]
pub enum MapType {
    #[default]
    Granular,
    Atomic,
}

/// How one field merges.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct MergeField<'a> {
    pub value: ValueType,
    pub strategy: MergeStrategy,
    /// `patchMergeKey`; empty if there is none.
    pub merge_key: &'a str,
    pub list_type: ListType,
    /// Comma-separated `x-kubernetes-list-map-keys`; empty if there are none.
    pub list_map_keys: &'a str,
    pub map_type: MapType,
}

impl<'a> MergeField<'a> {
    /// A field without type information: scalars and lists are replaced, maps merged.
    pub const UNTYPED: Self = Self {
        value: ValueType::Any,
        strategy: MergeStrategy { merge: false, replace: false, retain_keys: false },
        merge_key: "",
        list_type: ListType::Atomic,
        list_map_keys: "",
        map_type: MapType::Granular,
    };

    pub fn map_keys(&self) -> impl Iterator<Item = &'a str> {
        self.list_map_keys.split(',').filter(|k| !k.is_empty())
    }
}

/// The type of a list's items or a map's values.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ElementType<'a> {
    /// A struct whose fields merge.
    Struct,
    /// A struct that server-side apply always treats as a unit.
    AtomicStruct,
    /// Another value, which merges like a field of this type.
    Field(MergeField<'a>),
}

/// A table of types. `schema` implements it for the built-in kinds, `structural` for custom resources.
pub trait MergeSchema {
    /// `None` if the type has no such field.
    fn field(&self, of: TypeId, name: &str) -> Option<MergeField<'_>>;
    /// The type's name, for error messages.
    fn type_name(&self, id: TypeId) -> &str;
    /// How values of this type merge inside lists and maps, where no field determines it.
    fn element(&self, _of: TypeId) -> ElementType<'_> {
        ElementType::Struct
    }
    /// Whether unknown fields are kept, and merged as deduced from their values.
    fn keeps_unknown(&self, _of: TypeId) -> bool {
        false
    }
    /// The declared default of a field, used for missing keys of list items.
    fn default_value(&self, _of: TypeId, _field: &str) -> Option<Value> {
        None
    }
    /// The type of the scalars in a field, in its items or in its values.
    fn scalar(&self, _of: TypeId, _field: &str) -> ScalarKind {
        ScalarKind::Any
    }
    /// Fields that upstream's typed form always contains, ordered by name: see [`UnsetFieldForm`].
    fn always_present(&self, _of: TypeId) -> &[(&str, UnsetFieldForm)] {
        &[]
    }
}

/// The type of a scalar, as far as it is checked in applied configurations.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ScalarKind {
    Text,
    Number,
    Bool,
    /// Any scalar: quantities, times, numbers or texts.
    Any,
}

/// How upstream's typed form shows a field that nobody set. Whoever fills it first does not own the field itself.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum UnsetFieldForm {
    /// A struct held by value: `{}`.
    Empty,
    /// A time, or a list, map or pointer without `omitempty`: `null`.
    Null,
    /// A scalar without `omitempty`: this zero value.
    Zero(&'static Value),
}
