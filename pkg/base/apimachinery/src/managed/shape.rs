//! How a value splits into fields according to the schema; shared by all walks over objects.

use compact_str::CompactString;
use serde_json::{Map, Value};

use super::element::PathElement;
use super::error::ListElementError;
use crate::patch::{ElementType, ListType, MapType, MergeField, MergeSchema, TypeId, UnsetFieldForm, ValueType};

/// How server-side apply treats a value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum MergeShape<'a> {
    /// Owned as a whole: scalars, atomic lists, maps and structs.
    Leaf(ValueType),
    /// A struct: its fields are known by name.
    Struct(TypeId),
    /// A map: its keys are fields.
    Map(Items),
    /// A list whose items are identified by these fields (comma-separated).
    Keyed(&'a str, Items),
    /// A list of distinct scalars.
    Set,
    /// Deduced from the value: entries of maps are fields, everything else is a leaf.
    Deduced,
}

/// The type of a list's items or a map's values, if known.
type Items = Option<TypeId>;

pub(super) static NULL: Value = Value::Null;

/// Functions that walk over values, given the types of a schema.
#[derive(Clone, Copy)]
pub(super) struct TypedWalker<'a> {
    pub schema: &'a dyn MergeSchema,
}

impl<'a> TypedWalker<'a> {
    /// The shape of a whole object; without a type everything is deduced.
    pub fn root(self, root: Option<TypeId>) -> MergeShape<'a> {
        root.map_or(MergeShape::Deduced, MergeShape::Struct)
    }

    /// `None` if the struct has no such field.
    pub fn field(self, shape: MergeShape<'_>, name: &str) -> Option<MergeShape<'a>> {
        match shape {
            MergeShape::Struct(id) => self.schema.field(id, name).map(|field| self.of_field(&field)),
            MergeShape::Map(items) => Some(self.of_items(items)),
            _ => Some(MergeShape::Deduced),
        }
    }

    /// Like [`Self::field`], but unknown fields are deduced.
    pub fn field_or_deduced(self, shape: MergeShape<'_>, name: &str) -> MergeShape<'a> {
        self.field(shape, name).unwrap_or(MergeShape::Deduced)
    }

    pub fn item(self, shape: MergeShape<'_>) -> MergeShape<'a> {
        match shape {
            MergeShape::Keyed(_, items) => self.of_items(items),
            MergeShape::Set => MergeShape::Leaf(ValueType::Scalar),
            _ => MergeShape::Deduced,
        }
    }

    fn of_field(self, field: &MergeField<'a>) -> MergeShape<'a> {
        match field.value {
            ValueType::Scalar => MergeShape::Leaf(field.value),
            ValueType::Any => MergeShape::Deduced,
            ValueType::Struct(_) | ValueType::Map(_) if field.map_type == MapType::Atomic => {
                MergeShape::Leaf(field.value)
            }
            ValueType::Struct(id) => self.of_items(Some(id)),
            ValueType::Map(items) => MergeShape::Map(items),
            ValueType::List(items) => match field.list_type {
                ListType::Atomic => MergeShape::Leaf(field.value),
                ListType::Set => MergeShape::Set,
                ListType::Map => MergeShape::Keyed(field.list_map_keys, items),
            },
        }
    }

    /// The shape of items or values.
    pub fn of_items(self, items: Items) -> MergeShape<'a> {
        let Some(id) = items else { return MergeShape::Deduced };
        match self.schema.element(id) {
            ElementType::Struct => MergeShape::Struct(id),
            ElementType::AtomicStruct => MergeShape::Leaf(ValueType::Struct(id)),
            ElementType::Field(field) => self.of_field(&field),
        }
    }

    /// Fields that upstream's typed form always contains for a value of this shape.
    pub fn always_present(self, shape: MergeShape<'_>) -> &'a [(&'a str, UnsetFieldForm)] {
        match shape {
            MergeShape::Struct(id) => self.schema.always_present(id),
            _ => &[],
        }
    }

    /// The element that identifies an item of a keyed list or set.
    pub fn element(self, shape: MergeShape<'_>, item: &Value) -> Result<PathElement, ListElementError> {
        match shape {
            MergeShape::Keyed(keys, items) => self.key_of(keys, items, item),
            _ => match item {
                Value::Object(_) => Err(ListElementError::MapInSet),
                Value::Array(_) => Err(ListElementError::ListInSet),
                Value::Null => Err(ListElementError::NullInSet),
                scalar => Ok(PathElement::Value(Box::new(scalar.clone()))),
            },
        }
    }

    /// Missing keys have their declared defaults, or are omitted if there are others.
    fn key_of(self, keys: &str, items: Items, item: &Value) -> Result<PathElement, ListElementError> {
        let Value::Object(map) = item else {
            return Err(if item.is_null() { ListElementError::Null } else { ListElementError::NoMap });
        };
        let mut fields = Vec::with_capacity(1 + usize::from(keys.contains(',')));
        for name in keys.split(',') {
            let value = map.get(name).cloned().or_else(|| self.schema.default_value(items?, name));
            fields.extend(value.map(|value| (CompactString::new(name), value)));
        }
        if fields.is_empty() {
            let names: Vec<String> = keys.split(',').map(|name| format!("{name:?}")).collect();
            return Err(ListElementError::NoKey(names.join(" ")));
        }
        Ok(PathElement::key(fields))
    }
}

/// A value as seen through a shape.
pub(super) enum TypedValue<'v> {
    Leaf,
    Fields(&'v Map<String, Value>),
    Items(&'v [Value]),
}

/// A value as expected by its shape; any other value is a leaf.
pub(super) fn node<'v>(shape: MergeShape<'_>, value: &'v Value) -> TypedValue<'v> {
    match (shape, value) {
        (MergeShape::Struct(_) | MergeShape::Map(_) | MergeShape::Deduced, Value::Object(map)) => {
            TypedValue::Fields(map)
        }
        (MergeShape::Keyed(..) | MergeShape::Set, Value::Array(items)) => TypedValue::Items(items),
        _ => TypedValue::Leaf,
    }
}

/// Whether the value is null, `{}` or `[]`. These are leaves if the other side is empty too.
pub(super) fn is_void(value: &Value) -> bool {
    match value {
        Value::Null => true,
        Value::Object(map) => map.is_empty(),
        Value::Array(items) => items.is_empty(),
        _ => false,
    }
}
