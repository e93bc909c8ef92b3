//! `anyOf`, `oneOf`, `allOf` and `not`.

use apimachinery::field::Error;
use serde_json::Value;

use super::ValidationOutcome;
use crate::place::ValuePath;
use crate::table::{SchemaId, SchemaNode, SchemaTable, ValueConstraint};

/// An error about the value as a whole, which upstream reports without a path.
fn composed(place: &ValuePath<'_>, what: &str) -> Error {
    Error::invalid(&place.base(), "", format!("{:?} must {what}", place.name()))
}

/// Results of trying alternatives in turn.
#[derive(Default)]
struct TriedAlternatives {
    fitting: usize,
    first: Option<ValidationOutcome>,
    nearest: Option<ValidationOutcome>,
}

impl TriedAlternatives {
    fn add(&mut self, outcome: ValidationOutcome) {
        if outcome.fits() {
            self.fitting += 1;
            self.nearest = None;
            self.first.get_or_insert(outcome);
        } else if self.fitting == 0 && self.nearest.as_ref().is_none_or(|known| outcome.matches > known.matches) {
            self.nearest = Some(outcome);
        }
    }
}

impl SchemaTable {
    pub(super) fn check_alternatives(
        &self,
        outcome: &mut ValidationOutcome,
        node: &SchemaNode,
        place: &ValuePath<'_>,
        value: &Value,
    ) {
        outcome.matches += 2;
        // Inside alternatives, unchanged values get no special treatment.
        let check = |id: &SchemaId| self.check(*id, place, value, None);
        for limit in &node.limits {
            match limit {
                ValueConstraint::AnyOf(any) => check_any(outcome, place, any.iter().map(check)),
                ValueConstraint::OneOf(one) => check_one(outcome, place, one.iter().map(check)),
                ValueConstraint::AllOf(all) => check_all(outcome, place, all.iter().map(check).collect()),
                ValueConstraint::Not(id) if check(id).fits() => {
                    outcome.push(composed(place, "not validate the schema (not)"))
                }
                _ => {}
            }
        }
    }
}

fn check_any(outcome: &mut ValidationOutcome, place: &ValuePath<'_>, found: impl Iterator<Item = ValidationOutcome>) {
    let mut tried = TriedAlternatives::default();
    for found in found {
        tried.add(found);
        if tried.fitting > 0 {
            break;
        }
    }
    if tried.fitting == 0 {
        outcome.push(composed(place, "validate at least one schema (anyOf)"));
    }
    tried.nearest.or(tried.first).into_iter().for_each(|found| outcome.merge(found));
}

fn check_one(outcome: &mut ValidationOutcome, place: &ValuePath<'_>, found: impl Iterator<Item = ValidationOutcome>) {
    let mut tried = TriedAlternatives::default();
    found.for_each(|found| tried.add(found));
    let found = match tried.fitting {
        0 => "Found none valid".to_owned(),
        1 => return tried.first.into_iter().for_each(|found| outcome.merge(found)),
        count => format!("Found {count} valid alternatives"),
    };
    outcome.push(composed(place, &format!("validate one and only one schema (oneOf). {found}")));
    tried.nearest.into_iter().for_each(|found| outcome.merge(found));
}

fn check_all(outcome: &mut ValidationOutcome, place: &ValuePath<'_>, found: Vec<ValidationOutcome>) {
    let count = found.len();
    let fitting = found.iter().filter(|found| found.fits()).count();
    found.into_iter().for_each(|found| outcome.merge(found));
    if fitting < count {
        let more = if fitting == 0 { ". None validated" } else { "" };
        outcome.push(composed(place, &format!("validate all the schemas (allOf){more}")));
    }
}
