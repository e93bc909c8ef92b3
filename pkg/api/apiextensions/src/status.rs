//! Computes the status of a definition: its accepted names, then its conditions.

use apimachinery::meta::{ObjectExt, object_mut};
use serde_json::Value;

use crate::conditions::{self, CrdCondition};
use crate::names::{CrdNames, NameConflict, TakenNames, accept};
use crate::{approval, deletion};

const ESTABLISHED: &str = "Established";
const NON_STRUCTURAL: &str = "NonStructuralSchema";

/// Returns the new status of a CustomResourceDefinition, or `None` if the current one is correct.
///
/// `others` may contain definitions of any group, and the definition itself. Names that a definition gains or loses can
/// affect others in its group, so their status must be computed next. `now` is the transition time of changed
/// conditions.
///
/// Upstream needs several writes, one with the reason `Installing`; here watchers only see the final state. Upstream
/// also keeps `NamesAccepted` false after a conflicting name is withdrawn; here it becomes true again.
pub fn status(definition: &Value, others: &[&Value], now: &str) -> Option<Value> {
    let mut taken = TakenNames::default();
    let group = definition.str_at("spec/group");
    for other in others.iter().filter(|o| o.str_at("spec/group") == group && o.name() != definition.name()) {
        taken.add(CrdNames::of(other.at("status/acceptedNames")));
    }
    let had = CrdNames::of(definition.at("status/acceptedNames"));
    let (names, conflict) = accept(&CrdNames::of(definition.at("spec/names")), &had, &taken);

    let mut list = definition.array_at("status/conditions").to_vec();
    let mut changed = names != had || definition.at("status/acceptedNames").is_none();
    for condition in [
        Some(names_accepted(conflict.as_ref())),
        established(definition, conflict.is_none()),
        approval::condition(definition),
        terminating(definition),
    ] {
        changed |= condition.is_some_and(|condition| conditions::set(&mut list, &condition, now));
    }
    changed |= match non_structural(definition) {
        Some(condition) => conditions::set(&mut list, &condition, now),
        None => conditions::remove(&mut list, NON_STRUCTURAL),
    };
    let stored = stored_versions(definition);
    changed |= stored.is_some();
    changed.then(|| {
        let mut status = definition.at("status").cloned().unwrap_or_default();
        let fields = object_mut(&mut status);
        fields.insert("acceptedNames".to_owned(), names.to_value());
        fields.insert("conditions".to_owned(), list.into());
        if let Some(stored) = stored {
            fields.insert("storedVersions".to_owned(), stored);
        }
        status
    })
}

fn names_accepted(conflict: Option<&NameConflict>) -> CrdCondition<'static> {
    let (status, reason, message) = match conflict {
        Some(conflict) => ("False", conflict.reason, conflict.message.clone()),
        None => ("True", "NoConflicts", "no conflicts found".to_owned()),
    };
    CrdCondition { kind: "NamesAccepted", status, reason, message }
}

/// An established definition stays established, even if its names conflict later.
fn established(definition: &Value, accepted: bool) -> Option<CrdCondition<'static>> {
    if conditions::is_true(definition, ESTABLISHED) {
        return None;
    }
    let (status, reason, message) = match accepted {
        true => ("True", "InitialNamesAccepted", "the initial names have been accepted"),
        false => ("False", "NotAccepted", "not all names are accepted"),
    };
    Some(CrdCondition { kind: ESTABLISHED, status, reason, message: message.to_owned() })
}

/// Only if the deletion itself has not set it: the later steps are reported by the task that deletes the objects.
fn terminating(definition: &Value) -> Option<CrdCondition<'static>> {
    let is_told = definition.array_at("status/conditions").iter().any(|c| c.str_at("type") == deletion::TERMINATING);
    (deletion::is_awaited(definition) && !is_told).then(deletion::pending)
}

/// Validation refuses non-structural schemas; only old definitions can have this flag.
fn non_structural(definition: &Value) -> Option<CrdCondition<'static>> {
    (definition.at("spec/preserveUnknownFields") == Some(&Value::Bool(true))).then(|| CrdCondition {
        kind: NON_STRUCTURAL,
        status: "True",
        reason: "Violations",
        message: "spec.preserveUnknownFields: Invalid value: true: must be false".to_owned(),
    })
}

/// Adds the current storage version to the list; `None` if it is already there.
fn stored_versions(definition: &Value) -> Option<Value> {
    let versions = definition.array_at("spec/versions");
    let storing = versions.iter().find(|version| version.at("storage") == Some(&Value::Bool(true)))?.at("name")?;
    let stored = definition.array_at("status/storedVersions");
    (!stored.contains(storing)).then(|| stored.iter().chain([storing]).cloned().collect())
}
