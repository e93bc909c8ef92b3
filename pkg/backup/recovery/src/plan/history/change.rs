//! One change of an application: what it was before, and what happened to it.

use std::collections::BTreeSet;

use apimachinery::meta::ObjectExt as _;
use export::controller_of;
use jiff::Timestamp;
use serde_json::Value;

use crate::plan::application::{Application, anchor};
use crate::plan::helm;
use crate::plan::objects::{ObjectName, ObjectSet, StatePoint, created, has_same_pods};

/// The gravest kind is the greatest.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum ChangeKind {
    Edited,
    /// Its pods were replaced or Helm's hooks ran, which may have migrated the data.
    Upgraded,
    Deleted,
}

#[derive(Clone, Debug)]
pub struct ApplicationChange {
    pub before: Application,
    /// The last state without the change. Its revision is the change's ID.
    pub state: StatePoint,
    /// The revision of the first state with a part of the change.
    pub first_seen: u64,
    /// The revision of the first state with all of it.
    pub last_seen: u64,
    /// The change is not older than this.
    pub time: Timestamp,
    pub kind: ChangeKind,
    pub touched: BTreeSet<ObjectName>,
    /// It has only deleted objects.
    pub is_removal: bool,
    /// If `coracle recover` has made the change, this is that run's annotation on the namespace.
    pub recovery: Option<String>,
}

pub(super) fn is_removed(old: &Value, new: Option<&Value>) -> bool {
    new.is_none_or(|new| new.is_deleting() || new.uid() != old.uid())
}

impl ApplicationChange {
    /// Compares the application `before` with the objects `after`. The `span` has the points of both.
    pub(super) fn between(
        before: Application,
        after: &ObjectSet,
        touched: BTreeSet<ObjectName>,
        (state, next): (StatePoint, StatePoint),
    ) -> Self {
        let is_deleted = before.names().any(|name| is_deleted(&before.objects, after, name));
        let kind = if is_deleted {
            ChangeKind::Deleted
        } else if touched.iter().any(|name| is_upgraded(&before.objects, after, name)) {
            ChangeKind::Upgraded
        } else {
            ChangeKind::Edited
        };

        let is_gone = |name| before.objects.get(name).is_some_and(|old| is_removed(old, after.get(name)));
        let is_removal = is_deleted || touched.iter().all(is_gone);
        let writes = touched.iter().filter(|_| !is_removal).flat_map(|name| write_times(&before.objects, after, name));
        // The time of a state is rounded up, and that of an object down.
        let first_write = writes.filter(|time| time.as_second() >= state.time.as_second() - 1).min();
        let time = first_write.unwrap_or(state.time).min(next.time);

        let seen = next.revision;
        Self { before, state, first_seen: seen, last_seen: seen, time, kind, touched, is_removal, recovery: None }
    }

    /// Such as `deleted`, or `service/wiki changed`.
    pub fn summary(&self) -> String {
        let revisions = self.before.revisions();
        let verb = match self.kind {
            _ if self.recovery.is_some() => return "recovered".to_owned(),
            ChangeKind::Deleted => return "deleted".to_owned(),
            ChangeKind::Upgraded if revisions.is_empty() => return "upgraded".to_owned(),
            ChangeKind::Upgraded => return format!("upgraded from revision {revisions}"),
            ChangeKind::Edited if self.is_removal => "deleted",
            ChangeKind::Edited => "changed",
        };
        match Vec::from_iter(&self.touched)[..] {
            [only] if *only == self.before.name => verb.to_owned(),
            [only] => format!("{only} {verb}"),
            _ => format!("{} objects {verb}", self.touched.len()),
        }
    }
}

fn is_deleted(before: &ObjectSet, after: &ObjectSet, name: &ObjectName) -> bool {
    match anchor(before, name).zip(anchor(after, name)) {
        Some((old, new)) if helm::is_record(old) && helm::revision(new) > helm::revision(old) => false,
        Some((old, new)) => old.uid() != new.uid(),
        None => true,
    }
}

fn is_upgraded(before: &ObjectSet, after: &ObjectSet, name: &ObjectName) -> bool {
    match (before.get(name), after.get(name)) {
        (Some(old), Some(new)) => name.is_workload() && !has_same_pods(old, new),
        (None, new) => new.is_some_and(helm::is_record),
        (_, None) => false,
    }
}

/// The times at which an object was written. Hours may lie between two snapshots, but the object records its last writes,
/// and the ReplicaSets or ControllerRevisions of a workload record the earlier ones.
fn write_times(before: &ObjectSet, after: &ObjectSet, name: &ObjectName) -> Vec<Timestamp> {
    let Some(new) = after.get(name) else { return Vec::new() };
    let Some(old) = before.get(name) else { return Vec::from_iter(created(new)) };

    let known = old.array_at("metadata/managedFields");
    let entries = new.array_at("metadata/managedFields").iter();
    let writes = entries.filter(|entry| entry["subresource"].is_null() && !known.contains(entry));
    let mut times = Vec::from_iter(writes.filter_map(|entry| entry.str_at("time").parse().ok()));

    let others = after.within(&name.namespace).map(|(_, other)| other);
    let revisions = others.filter(|other| controller_of(other).is_some_and(|owner| owner["uid"] == new.uid()));
    let last_write = known.iter().filter_map(|entry| entry.str_at("time").parse::<Timestamp>().ok()).max();
    times.extend(revisions.filter_map(created).filter(|time| Some(*time) > last_write));
    times
}
