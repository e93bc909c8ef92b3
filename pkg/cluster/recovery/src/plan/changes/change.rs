//! One change of an application, and how it relates to the change before it.

use std::collections::BTreeSet;

use jiff::{SignedDuration, Timestamp};

use crate::plan::application::{Application, anchor};
use crate::plan::helm;
use crate::plan::objects::{ObjectName, ObjectSet, RELEASE, has_same_pods};

const EDIT_GAP: SignedDuration = SignedDuration::from_secs(10);
/// kubectl waits for each object, and pods take half a minute to end.
pub(super) const REMOVAL_GAP: SignedDuration = SignedDuration::from_secs(90);
/// A later return to an old version is an upgrade of its own.
const ROLLBACK_GAP: SignedDuration = SignedDuration::from_hours(24);

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct StatePoint {
    pub revision: u64,
    pub time: Timestamp,
}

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
    /// The change is not older than this.
    pub time: Timestamp,
    pub kind: ChangeKind,
    pub touched: BTreeSet<ObjectName>,
    /// It has only deleted objects.
    pub is_removal: bool,
    /// It has given the application the pods from before the previous upgrade.
    pub is_rollback: bool,
    /// The time of the first state with all of the change.
    pub ended: Timestamp,
}

impl ApplicationChange {
    pub(super) fn continues(&self, last: &Self) -> bool {
        let is_new_revision = self.before.name.kind == RELEASE && self.kind == ChangeKind::Upgraded;
        let gap = if self.is_removal { REMOVAL_GAP } else { EDIT_GAP };
        self.is_removal == last.is_removal
            && !is_new_revision
            && self.touched.is_disjoint(&last.touched)
            && self.ended.duration_since(last.ended) <= gap
    }

    /// Whether this is the rollback of the `earlier` change. A second attempt at an upgrade is no rollback of its undo.
    pub(super) fn takes_back(&self, earlier: &Self, after: &ObjectSet) -> bool {
        [earlier.kind, self.kind] == [ChangeKind::Upgraded; 2]
            && !earlier.is_rollback
            && !self.before.is_as_recovered()
            && self.ended.duration_since(earlier.ended) <= ROLLBACK_GAP
            && earlier.began_with_pods_of(after)
            && !self.began_with_pods_of(after)
    }

    fn began_with_pods_of(&self, objects: &ObjectSet) -> bool {
        let is_same = |name| {
            self.before.objects.get(name).zip(objects.get(name)).is_some_and(|(old, new)| has_same_pods(old, new))
        };
        self.before.own.iter().filter(|name| name.is_workload() && !name.is_short_lived()).all(is_same)
    }

    /// Such as `deleted`, or `service/wiki changed`.
    pub fn summary(&self) -> String {
        let verb = match self.kind {
            ChangeKind::Deleted => return "deleted".to_owned(),
            ChangeKind::Upgraded => {
                let record = anchor(&self.before.objects, &self.before.name).filter(|it| helm::is_record(it));
                return record
                    .map_or("upgraded".to_owned(), |it| format!("upgraded from revision {}", helm::revision(it)));
            }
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
