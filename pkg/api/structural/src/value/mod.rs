//! Checks whether a value matches a schema, with the messages of upstream's validator (kube-openapi): each error names
//! the field relative to the value's root (`a.b[0]`), and what it should be.

mod alternatives;
mod scalars;

use apimachinery::field::{Error, ErrorList, Path};
use scalars::{check_enum, check_number};
use serde_json::{Map, Value};

use crate::place::ValuePath;
use crate::table::{AdditionalProperties, SchemaId, SchemaNode, SchemaTable, ValueConstraint};

/// Maximum number of reported errors.
const ERRORS_MAX: usize = 1_000;

/// The result for a value.
#[derive(Default)]
struct ValidationOutcome {
    errors: ErrorList,
    /// How much of the value matches. If several alternatives all fail, the one with the best match provides the
    /// errors.
    matches: usize,
}

impl ValidationOutcome {
    fn fits(&self) -> bool {
        self.errors.is_empty()
    }

    fn push(&mut self, error: Error) {
        if self.errors.len() < ERRORS_MAX && !self.errors.contains(&error) {
            self.errors.push(error);
        }
    }

    fn merge(&mut self, other: Self) {
        self.matches += other.matches;
        if self.errors.is_empty() {
            self.errors = other.errors;
        } else {
            other.errors.into_iter().for_each(|error| self.push(error));
        }
    }
}

impl ValuePath<'_> {
    /// An error for a value.
    fn fault(&self, value: impl Into<Value>, what: &str) -> Error {
        Error::invalid(&self.named_path(), value, format!("{} in body {what}", self.name()))
    }

    /// The error for a value of type `got` where another is required.
    fn wrong_type(&self, wanted: &str, got: &str) -> Error {
        let detail = format!("{} in body must be of type {wanted}: {got:?}", self.name());
        Error::type_invalid(&self.named_path(), got, detail)
    }
}

/// A value before an update.
type Old<'a> = Option<&'a Value>;

impl SchemaTable {
    /// All errors of a value whose path is `base`. `old` is the value before an update; errors in unchanged parts are
    /// ignored.
    pub fn faults(&self, id: SchemaId, base: &Path, value: &Value, old: Old<'_>) -> ErrorList {
        let place = ValuePath::root(base);
        let errors = self.check(id, &place, value, None).errors;
        match old {
            // Counterparts are needed only if there are errors that could be ignored.
            Some(old) if !errors.is_empty() => self.ratchet(id, &place, value, Some(old)).errors,
            _ => errors,
        }
    }

    /// Like [`Self::check`], but unchanged values are accepted.
    fn ratchet(&self, id: SchemaId, place: &ValuePath<'_>, value: &Value, old: Old<'_>) -> ValidationOutcome {
        let mut outcome = self.check(id, place, value, old);
        if !outcome.fits() && old.is_some_and(|old| self.is_same(id, old, value)) {
            outcome.errors.clear();
        }
        outcome
    }

    fn check(&self, id: SchemaId, place: &ValuePath<'_>, value: &Value, old: Old<'_>) -> ValidationOutcome {
        let node = self.node(id);
        let mut outcome = ValidationOutcome::default();
        self.check_type(&mut outcome, node, place, value);
        if !value.is_null() {
            self.check_alternatives(&mut outcome, node, place, value);
            match value {
                Value::String(text) => self.check_text(&mut outcome, node, place, text),
                Value::Number(number) => check_number(&mut outcome, node, place, number),
                Value::Array(items) => self.check_items(&mut outcome, node, place, items, old),
                _ => {}
            }
        }
        check_enum(&mut outcome, node, place, value);
        if let Value::Object(fields) = value {
            self.check_fields(&mut outcome, node, place, fields, old);
        }
        outcome.matches += 1;
        outcome
    }

    fn check_items(
        &self,
        outcome: &mut ValidationOutcome,
        node: &SchemaNode,
        place: &ValuePath<'_>,
        items: &[Value],
        old: Old<'_>,
    ) {
        if let Some(of) = node.items {
            let keyed = self.keyed(node, old);
            for (i, item) in items.iter().enumerate() {
                let before = keyed.as_ref().and_then(|keyed| keyed.get(item));
                outcome.merge(self.ratchet(of, &place.index(i), item, before));
            }
        }
        let count = count(items.len());
        for limit in &node.limits {
            match limit {
                ValueConstraint::MinItems(min) if count < *min => {
                    outcome.push(place.fault(count, &format!("should have at least {min} items")));
                }
                ValueConstraint::MaxItems(max) if count > *max => outcome.push(too_many(place, items.len(), *max)),
                _ => {}
            }
        }
        outcome.matches += 2;
    }

    fn check_fields(
        &self,
        outcome: &mut ValidationOutcome,
        node: &SchemaNode,
        place: &ValuePath<'_>,
        fields: &Map<String, Value>,
        old: Old<'_>,
    ) {
        outcome.matches += 1;
        let count = count(fields.len());
        for limit in &node.limits {
            match limit {
                ValueConstraint::MinProperties(min) if count < *min => {
                    outcome.push(place.fault(count, &format!("should have at least {min} properties")));
                }
                ValueConstraint::MaxProperties(max) if count > *max => {
                    outcome.push(too_many(place, fields.len(), *max))
                }
                _ => {}
            }
        }
        for (name, value) in fields {
            let before = || old.and_then(|old| old.get(name));
            match (self.property(node, name), node.values) {
                (Some(of), _) => outcome.merge(self.ratchet(of, &place.field(name), value, before())),
                (None, AdditionalProperties::Of(of)) => {
                    outcome.merge(self.ratchet(of, &place.key(name), value, before()))
                }
                (None, AdditionalProperties::Forbidden) => {
                    let what = format!("{}.{name} in body is a forbidden property", place.name());
                    outcome.push(Error::invalid(&place.named_path(), name.as_str(), what));
                }
                (None, AdditionalProperties::Any | AdditionalProperties::Unsaid) => {}
            }
        }
        let required =
            node.limit(|limit| if let ValueConstraint::Required(names) = limit { Some(names) } else { None });
        for name in required.into_iter().flatten().map(|name| self.name(*name)) {
            if !fields.contains_key(name) {
                outcome.push(Error::required(&place.key(name).named_path(), ""));
            }
        }
    }
}

fn count(length: usize) -> i64 {
    i64::try_from(length).unwrap_or(i64::MAX)
}

fn too_many(place: &ValuePath<'_>, count: usize, max: i64) -> Error {
    Error::too_many(&place.named_path(), count, usize::try_from(max).unwrap_or(0))
}
