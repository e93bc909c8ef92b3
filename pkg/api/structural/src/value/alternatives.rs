//! `anyOf`, `oneOf`, `allOf` and `not`.

use apimachinery::field::Error;
use serde_json::Value;

use super::Outcome;
use crate::place::ValuePath;
use crate::table::{Id, Limit, Node, Table};

/// An error about the value as a whole, which upstream reports without a path.
fn composed(place: &ValuePath<'_>, what: &str) -> Error {
    Error::invalid(&place.base(), "", format!("{:?} must {what}", place.name()))
}

/// Results of trying alternatives in turn.
#[derive(Default)]
struct Tried {
    fitting: usize,
    first: Option<Outcome>,
    nearest: Option<Outcome>,
}

impl Tried {
    fn add(&mut self, outcome: Outcome) {
        if outcome.fits() {
            self.fitting += 1;
            self.nearest = None;
            self.first.get_or_insert(outcome);
        } else if self.fitting == 0 && self.nearest.as_ref().is_none_or(|known| outcome.matches > known.matches) {
            self.nearest = Some(outcome);
        }
    }
}

impl Table {
    pub(super) fn check_alternatives(&self, outcome: &mut Outcome, node: &Node, place: &ValuePath<'_>, value: &Value) {
        outcome.matches += 2;
        // Inside alternatives, unchanged values get no special treatment.
        let check = |id: &Id| self.check(*id, place, value, None);
        for limit in &node.limits {
            match limit {
                Limit::AnyOf(any) => check_any(outcome, place, any.iter().map(check)),
                Limit::OneOf(one) => check_one(outcome, place, one.iter().map(check)),
                Limit::AllOf(all) => check_all(outcome, place, all.iter().map(check).collect()),
                Limit::Not(id) if check(id).fits() => outcome.push(composed(place, "not validate the schema (not)")),
                _ => {}
            }
        }
    }
}

fn check_any(outcome: &mut Outcome, place: &ValuePath<'_>, found: impl Iterator<Item = Outcome>) {
    let mut tried = Tried::default();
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

fn check_one(outcome: &mut Outcome, place: &ValuePath<'_>, found: impl Iterator<Item = Outcome>) {
    let mut tried = Tried::default();
    found.for_each(|found| tried.add(found));
    let found = match tried.fitting {
        0 => "Found none valid".to_owned(),
        1 => return tried.first.into_iter().for_each(|found| outcome.merge(found)),
        count => format!("Found {count} valid alternatives"),
    };
    outcome.push(composed(place, &format!("validate one and only one schema (oneOf). {found}")));
    tried.nearest.into_iter().for_each(|found| outcome.merge(found));
}

fn check_all(outcome: &mut Outcome, place: &ValuePath<'_>, found: Vec<Outcome>) {
    let count = found.len();
    let fitting = found.iter().filter(|found| found.fits()).count();
    found.into_iter().for_each(|found| outcome.merge(found));
    if fitting < count {
        let more = if fitting == 0 { ". None validated" } else { "" };
        outcome.push(composed(place, &format!("validate all the schemas (allOf){more}")));
    }
}
