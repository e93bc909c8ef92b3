//! Checks whether a configuration can be applied: every field must be known and have the right type, and no two items
//! may have the same key.

use std::fmt;

use serde_json::{Map, Value};

use super::element::{ElementPath, PathElement};
use super::shape::{MergeShape, TypedWalker};
use crate::decode::STRICT_ERRORS_MAX;
use crate::go_format::{go_text, go_type};
use crate::patch::{ScalarKind, TypeId, ValueType};

/// Errors in a configuration, in upstream's words.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TypeErrors(Vec<(ElementPath, String)>);

impl fmt::Display for TypeErrors {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if let [(path, why)] = self.0.as_slice() {
            return write_error(f, path, why);
        }
        f.write_str("errors:")?;
        for (path, why) in &self.0 {
            f.write_str("\n  ")?;
            write_error(f, path, why)?;
        }
        Ok(())
    }
}

fn write_error(f: &mut fmt::Formatter<'_>, path: &ElementPath, why: &str) -> fmt::Result {
    if path.0.is_empty() { f.write_str(why) } else { write!(f, "{path}: {why}") }
}

impl TypedWalker<'_> {
    /// Checks a whole object.
    pub fn check(self, shape: MergeShape<'_>, value: &Value) -> Result<(), TypeErrors> {
        let mut checker = TypeChecker { types: self, path: ElementPath::default(), errors: TypeErrors::default() };
        checker.value(shape, ScalarKind::Any, value);
        if checker.errors.0.is_empty() { Ok(()) } else { Err(checker.errors) }
    }
}

struct TypeChecker<'a> {
    types: TypedWalker<'a>,
    path: ElementPath,
    errors: TypeErrors,
}

impl TypeChecker<'_> {
    fn refuse(&mut self, why: impl Into<String>) {
        if self.errors.0.len() < STRICT_ERRORS_MAX {
            self.errors.0.push((self.path.clone(), why.into()));
        }
    }

    fn below(&mut self, element: PathElement, visit: impl FnOnce(&mut Self)) {
        self.path.0.push(element);
        visit(self);
        self.path.0.pop();
    }

    /// `scalar` is the type of scalars for which the shape specifies none. Null is valid for every type.
    fn value(&mut self, shape: MergeShape<'_>, scalar: ScalarKind, value: &Value) {
        if value.is_null() {
            return;
        }
        match (shape, value) {
            (MergeShape::Leaf(ValueType::Scalar), _) => self.refuse_if(misfit(scalar, value)),
            (MergeShape::Deduced, Value::Object(_) | Value::Array(_)) => {}
            (MergeShape::Deduced, _) => self.refuse_if(misfit(scalar, value)),
            (MergeShape::Leaf(ValueType::List(items)), Value::Array(values)) => {
                self.atomic_items(items, scalar, values)
            }
            (MergeShape::Leaf(ValueType::Struct(id)), Value::Object(map)) => {
                self.fields(MergeShape::Struct(id), scalar, map)
            }
            (MergeShape::Leaf(ValueType::Map(items)), Value::Object(map)) => {
                self.fields(MergeShape::Map(items), scalar, map)
            }
            (MergeShape::Leaf(ValueType::Any), _) => {}
            (MergeShape::Struct(_) | MergeShape::Map(_), Value::Object(map)) => self.fields(shape, scalar, map),
            (MergeShape::Keyed(..) | MergeShape::Set, Value::Array(items)) => self.items(shape, scalar, items),
            (MergeShape::Leaf(ValueType::List(_)) | MergeShape::Keyed(..) | MergeShape::Set, other) => {
                self.refuse(format!("expected list, got &{{{}}}", go_text(other)));
            }
            (_, other) => self.refuse(format!("expected map, got &{{{}}}", go_text(other))),
        }
    }

    fn refuse_if(&mut self, why: Option<String>) {
        why.into_iter().for_each(|why| self.refuse(why));
    }

    fn fields(&mut self, shape: MergeShape<'_>, scalar: ScalarKind, map: &Map<String, Value>) {
        for (name, value) in map {
            let Some(inner) = self.types.field(shape, name) else {
                if matches!(shape, MergeShape::Struct(id) if self.types.schema.keeps_unknown(id)) {
                    continue;
                }
                self.below(PathElement::field(name), |at| at.refuse("field not declared in schema"));
                // As upstream, nothing after an unknown field is checked.
                return;
            };
            let scalar = match shape {
                MergeShape::Struct(id) => self.types.schema.scalar(id, name),
                _ => scalar,
            };
            self.below(PathElement::field(name), |at| at.value(inner, scalar, value));
        }
    }

    fn items(&mut self, shape: MergeShape<'_>, scalar: ScalarKind, items: &[Value]) {
        let inner = self.types.item(shape);
        let mut seen = std::collections::BTreeSet::new();
        for (i, item) in items.iter().enumerate() {
            match self.types.element(shape, item) {
                // As upstream, nothing after an item without a key is checked.
                Err(why) => return self.refuse(format!("element {i}: {why}")),
                Ok(element) => {
                    if !seen.insert(element.clone()) {
                        self.refuse(format!("duplicate entries for key {element}"));
                    }
                    self.below(element, |at| at.value(inner, scalar, item));
                }
            }
        }
    }

    fn atomic_items(&mut self, items: Option<TypeId>, scalar: ScalarKind, values: &[Value]) {
        let inner = self.types.of_items(items);
        for (i, item) in values.iter().enumerate() {
            let index = PathElement::Index(i64::try_from(i).unwrap_or(i64::MAX));
            self.below(index, |at| at.value(inner, scalar, item));
        }
    }
}

/// Why a value is not a scalar of this kind, in Go's words.
fn misfit(kind: ScalarKind, value: &Value) -> Option<String> {
    match (kind, value) {
        (ScalarKind::Text, Value::String(_))
        | (ScalarKind::Number, Value::Number(_))
        | (ScalarKind::Bool, Value::Bool(_))
        | (ScalarKind::Any, Value::String(_) | Value::Number(_) | Value::Bool(_)) => None,
        (ScalarKind::Text, Value::Object(_) | Value::Array(_)) => {
            Some(format!("expected string, got &value.valueUnstructured{{Value:{}}}", go_syntax(value)))
        }
        (ScalarKind::Text, other) => Some(format!("expected string, got &value.valueUnstructured{{Value:{other}}}")),
        (ScalarKind::Number, other) => Some(format!("expected numeric (int or float), got {}", go_type(other))),
        (ScalarKind::Bool, other) => Some(format!("expected boolean, got &{{{}}}", go_text(other))),
        (ScalarKind::Any, other) => Some(format!("expected any scalar, got &{{{}}}", go_text(other))),
    }
}

/// A decoded value in Go syntax.
fn go_syntax(value: &Value) -> String {
    match value {
        Value::Null => "interface {}(nil)".to_owned(),
        Value::Array(items) => {
            format!("[]interface {{}}{{{}}}", items.iter().map(go_syntax).collect::<Vec<_>>().join(", "))
        }
        Value::Object(map) => {
            let entries: Vec<String> = map.iter().map(|(key, value)| format!("{key:?}:{}", go_syntax(value))).collect();
            format!("map[string]interface {{}}{{{}}}", entries.join(", "))
        }
        scalar => scalar.to_string(),
    }
}
