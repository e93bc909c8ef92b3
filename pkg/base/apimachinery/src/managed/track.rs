//! Determines who owns which fields after a create, an update or a patch.

use serde_json::{Map, Value};

use super::compare::FieldComparison;
use super::entry::{FieldManagers, ManagerEntry, ManagerOperation};
use super::set::FieldSet;
use super::updater::{ManagedFieldsUpdater, VersionedObject};

/// Longer names of managers are truncated or refused, as upstream does.
pub const MANAGER_LENGTH_MAX: usize = 128;

/// Maximum number of updaters with their own entries; the fields of older ones go to [`ANCIENT`].
const UPDATERS_MAX: usize = 10;
const ANCIENT: &str = "ancient-changes";

/// The author of a write.
#[derive(Clone, Copy, Debug)]
pub struct WritingManager<'a> {
    pub manager: &'a str,
    /// The API version that the writer uses, and in which objects are passed.
    pub api_version: &'a str,
    /// Empty for the main endpoint.
    pub subresource: &'a str,
    /// RFC 3339, in seconds.
    pub now: &'a str,
}

impl WritingManager<'_> {
    pub(super) fn entry(&self, operation: ManagerOperation, fields: FieldSet) -> ManagerEntry {
        ManagerEntry {
            manager: self.manager.to_owned(),
            operation,
            api_version: self.api_version.to_owned(),
            subresource: self.subresource.to_owned(),
            time: Some(self.now.to_owned()),
            fields,
        }
    }
}

/// The owners of a new object's fields. A list sent with the object is used as far as it is valid.
pub fn track_create(updater: ManagedFieldsUpdater<'_>, new: &Value, writer: WritingManager<'_>) -> FieldManagers {
    let mut managers = updater.managers(list_of(new)).unwrap_or_default();
    if managers.is_empty() {
        let claims = updater.claims(new, writer.api_version).unwrap_or_default();
        add_update(&mut managers, writer, claims);
        return managers;
    }
    let nothing = Value::Object(Map::new());
    match updater.compare(&nothing, new, writer.api_version) {
        Some(comparison) => take_over(updater, &nothing, new, comparison, managers, writer),
        None => FieldManagers::default(),
    }
}

/// The updated list after a change from `old` to `new`. Writers of the main endpoint may set it themselves; an
/// unreadable one is ignored. If an object has no list, its ownership was reset, and only an apply starts a new one.
pub fn track_update(
    updater: ManagedFieldsUpdater<'_>,
    old: &Value,
    new: &Value,
    writer: WritingManager<'_>,
) -> Option<Value> {
    managers_after_update(updater, old, new, writer).map_or_else(|| list_of(old).cloned(), FieldManagers::encode)
}

/// The entries of [`track_update`] before they are encoded; `None` if the list of `old` stays as it is.
pub fn managers_after_update(
    updater: ManagedFieldsUpdater<'_>,
    old: &Value,
    new: &Value,
    writer: WritingManager<'_>,
) -> Option<FieldManagers> {
    let before = list_of(old);
    let sent = list_of(new).filter(|_| writer.subresource.is_empty());
    if FieldManagers::is_reset(sent) {
        return Some(FieldManagers::default());
    }
    let is_new = sent.is_some_and(|sent| Some(sent) != before);
    let comparison = updater.compare(old, new, writer.api_version)?;
    if comparison.is_same() && !is_new {
        return None;
    }
    let given = sent.filter(|_| is_new).and_then(|list| updater.managers(Some(list)).ok());
    let managers = match given.filter(|managers| !managers.is_empty()) {
        Some(managers) => managers,
        None => updater.managers(before).unwrap_or_default(),
    };
    if managers.is_empty() {
        return Some(managers);
    }
    Some(take_over(updater, old, new, comparison, managers, writer))
}

fn list_of(object: &Value) -> Option<&Value> {
    object.get("metadata")?.get("managedFields")
}

fn take_over(
    updater: ManagedFieldsUpdater<'_>,
    old: &Value,
    new: &Value,
    comparison: FieldComparison,
    mut managers: FieldManagers,
    writer: WritingManager<'_>,
) -> FieldManagers {
    let from = VersionedObject { object: old, api_version: writer.api_version };
    // An update always succeeds, so conflicts do not matter.
    let _ = updater.take(from, new, &comparison, &mut managers, None, true);
    add_update(&mut managers, writer, comparison.added.union(comparison.modified));
    cap(&mut managers);
    managers
}

/// Adds `fields` to those that the writer owns.
pub(super) fn add_update(managers: &mut FieldManagers, writer: WritingManager<'_>, fields: FieldSet) {
    if fields.is_empty() {
        return;
    }
    let mut entry = writer.entry(ManagerOperation::Update, fields);
    if let Some(previous) = managers.0.iter_mut().find(|other| other.is_same_manager(&entry)) {
        entry.fields = entry.fields.union(std::mem::take(&mut previous.fields));
    }
    managers.put(entry);
}

/// Merges the entries of the oldest updaters by version, until at most `UPDATERS_MAX` remain.
fn cap(managers: &mut FieldManagers) {
    let updaters = managers.0.iter().filter(|entry| !entry.is_applier()).count();
    if updaters <= UPDATERS_MAX {
        return;
    }
    let entries = std::mem::take(&mut managers.0);
    let (mut updaters, appliers): (Vec<_>, Vec<_>) = entries.into_iter().partition(|entry| !entry.is_applier());
    updaters.sort_by(|a, b| {
        a.seconds().cmp(&b.seconds()).then_with(|| (&a.manager, &a.api_version).cmp(&(&b.manager, &b.api_version)))
    });
    let mut excess = updaters.len() - UPDATERS_MAX;
    let mut kept: Vec<ManagerEntry> = Vec::with_capacity(UPDATERS_MAX);
    for entry in updaters {
        // The first entry of a version collects the fields of the following ones.
        let bucket = kept.iter_mut().find(|first| first.api_version == entry.api_version).filter(|_| excess > 0);
        let Some(bucket) = bucket else {
            kept.push(entry);
            continue;
        };
        excess -= 1;
        bucket.manager = ANCIENT.to_owned();
        bucket.subresource = String::new();
        bucket.fields = std::mem::take(&mut bucket.fields).union(entry.fields);
        bucket.time = entry.time;
    }
    managers.0 = kept.into_iter().chain(appliers).collect();
}
