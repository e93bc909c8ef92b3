//! Deletion of a definition: a finalizer keeps it until all objects of its kind are gone. The condition `Terminating`
//! reports each step.

use apimachinery::meta::{ObjectExt, object_mut};
use serde_json::Value;

use crate::conditions::{self, CrdCondition};

pub const FINALIZER: &str = "customresourcecleanup.apiextensions.k8s.io";
pub const TERMINATING: &str = "Terminating";

/// The progress of deleting a definition's objects.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum CrdDeletionStep {
    /// The definition is marked for deletion.
    Pending,
    InProgress,
    /// The objects could not be listed.
    NotListed(String),
    /// Some objects could not be deleted.
    NotDeleted(String),
    /// The objects were deleted, but it is unknown whether they are gone.
    Unconfirmed(String),
    Completed,
    /// There cannot be any objects: the kind was never served.
    NeverEstablished,
    /// Built-in objects are stored under the keys of this definition's objects; they are kept.
    Overlapping,
}

impl CrdDeletionStep {
    /// Returns true if the finalizer may be removed.
    pub fn is_last(&self) -> bool {
        matches!(self, Self::Completed | Self::NeverEstablished | Self::Overlapping)
    }

    fn condition(&self) -> CrdCondition<'static> {
        let (reason, message) = match self {
            Self::Pending => (
                "InstanceDeletionPending",
                "CustomResourceDefinition marked for deletion; CustomResource deletion will begin soon".to_owned(),
            ),
            Self::InProgress => ("InstanceDeletionInProgress", "CustomResource deletion is in progress".to_owned()),
            Self::NotListed(error) => ("InstanceDeletionFailed", format!("could not list instances: {error}")),
            Self::NotDeleted(error) => ("InstanceDeletionFailed", format!("could not issue all deletes: {error}")),
            Self::Unconfirmed(error) => {
                ("InstanceDeletionCheck", format!("could not confirm zero CustomResources remaining: {error}"))
            }
            Self::Completed => ("InstanceDeletionCompleted", "removed all instances".to_owned()),
            Self::NeverEstablished => ("NeverEstablished", "resource was never established".to_owned()),
            Self::Overlapping => {
                ("OverlappingBuiltInResource", "instances overlap with built-in resources in storage".to_owned())
            }
        };
        let status = if self.is_last() { "False" } else { "True" };
        CrdCondition { kind: TERMINATING, status, reason, message }
    }
}

/// Prepares a definition for deletion, in the write that sets its `deletionTimestamp`: the objects of its kind must be
/// deleted first.
pub fn begin(definition: &mut Value, now: &str) {
    if !definition.finalizers().contains(&FINALIZER) {
        let metadata = definition.metadata_mut();
        match metadata.get_mut("finalizers") {
            Some(Value::Array(list)) => list.push(FINALIZER.into()),
            _ => drop(metadata.insert("finalizers".to_owned(), vec![FINALIZER].into())),
        }
    }
    tell(definition, &CrdDeletionStep::Pending, now);
}

/// Writes the step into the definition's status and removes the finalizer after the last one. Returns whether anything
/// changed.
pub fn tell(definition: &mut Value, step: &CrdDeletionStep, now: &str) -> bool {
    let status = object_mut(definition).entry("status").or_insert(Value::Null);
    let list = object_mut(status).entry("conditions").or_insert(Value::Null);
    if !list.is_array() {
        *list = Value::Array(Vec::new());
    }
    let mut changed = list.as_array_mut().is_some_and(|list| conditions::set(list, &step.condition(), now));
    if step.is_last() {
        changed |= release(definition);
    }
    changed
}

fn release(definition: &mut Value) -> bool {
    let metadata = definition.metadata_mut();
    let Some(Value::Array(list)) = metadata.get_mut("finalizers") else { return false };
    let before = list.len();
    list.retain(|finalizer| finalizer != FINALIZER);
    let changed = list.len() != before;
    if list.is_empty() {
        metadata.remove("finalizers");
    }
    changed
}

/// Returns true if the definition is waiting for the deletion of its objects.
pub fn is_awaited(definition: &Value) -> bool {
    definition.is_deleting() && definition.finalizers().contains(&FINALIZER)
}

/// The first step of a deletion. It is also the last one if objects of this kind cannot exist.
pub fn first_step(definition: &Value) -> CrdDeletionStep {
    let names = (definition.str_at("spec/group"), definition.str_at("spec/names/plural"));
    match names {
        ("apiregistration.k8s.io", "apiservices") | ("apiextensions.k8s.io", "customresourcedefinitions") => {
            CrdDeletionStep::Overlapping
        }
        _ if conditions::is_true(definition, "Established") => CrdDeletionStep::InProgress,
        _ => CrdDeletionStep::NeverEstablished,
    }
}

/// The condition for a definition that was marked for deletion without one.
pub(crate) fn pending() -> CrdCondition<'static> {
    CrdDeletionStep::Pending.condition()
}
