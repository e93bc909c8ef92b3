//! The backups of an application. Each has the data of its PVCs, and its objects as they were at that moment.

use std::collections::BTreeMap;

use jiff::Timestamp;
use volume_api::backup_objects::BackupOccasion;
use volume_api::catalogue::{BackupEntry, BackupOrigin};

use super::application::Application;
use super::history::ApplicationChange;
use super::objects::{CLAIM, ObjectName, ObjectSet, StatePoint};

/// The objects of a namespace that were saved with a backup.
pub struct SavedObjects {
    pub point: StatePoint,
    pub objects: ObjectSet,
    /// An upgrade began while the backup ran, so the data may be of either version.
    pub has_changed_meanwhile: bool,
    /// The resources that could not be saved.
    pub unlisted: Vec<String>,
}

/// The backups of some PVCs, with those of their objects that were read.
#[derive(Default)]
pub struct ClaimBackups {
    pub entries: Vec<BackupEntry>,
    /// The key is the ID by which a backup names its objects.
    pub objects: BTreeMap<String, SavedObjects>,
}

impl ClaimBackups {
    pub fn objects_of(&self, entry: &BackupEntry) -> Option<&SavedObjects> {
        self.objects.get(entry.description.objects.as_ref()?)
    }
}

/// One backup of each of the application's PVCs. PVCs of different pods are saved one after the other, and share a row.
pub struct ApplicationBackup<'a> {
    /// The oldest comes first.
    earlier: Vec<&'a BackupEntry>,
    /// The last backup of the row gives it its ID and its time.
    pub last: &'a BackupEntry,
    pub application: Application,
    /// The state from which the objects come. `None` for the present ones.
    pub state: Option<StatePoint>,
    /// `None` for a backup of version 0.5.0 or earlier, whose objects come from the snapshots or the log.
    pub saved: Option<&'a SavedObjects>,
}

/// The application's backups, the oldest first. `changes` are its own.
pub fn of_application<'a>(
    names: &[ObjectName],
    backups: &'a ClaimBackups,
    changes: &[&ApplicationChange],
    present: Option<&Application>,
) -> Vec<ApplicationBackup<'a>> {
    let mut entries = Vec::from_iter(backups.entries.iter().filter(|entry| entry.origin != BackupOrigin::Dropped));
    entries.sort_by_key(|entry| entry.counter());

    let mut rows = Vec::<ApplicationBackup<'a>>::new();
    for entry in entries {
        let saved = backups.objects_of(entry);
        let found = match saved {
            Some(saved) => Application::find_all(&saved.objects, names).map(|it| (it, Some(saved.point))),
            None => as_of(entry, changes, present),
        };
        let claim = ObjectName::new(&entry.repository.claim.namespace, CLAIM, &entry.repository.claim.name);
        let Some((application, state)) = found.filter(|(it, _)| it.own.contains(&claim)) else { continue };

        let mut row = ApplicationBackup { earlier: Vec::new(), last: entry, application, state, saved };
        if let Some(previous) = rows.pop_if(|previous| row.continues(previous)) {
            row.earlier = previous.entries().collect();
        }
        rows.push(row);
    }
    rows
}

/// The application at the time of a backup that has no objects.
fn as_of(
    entry: &BackupEntry,
    changes: &[&ApplicationChange],
    present: Option<&Application>,
) -> Option<(Application, Option<StatePoint>)> {
    let next = changes.iter().find(|change| entry.time.as_second() <= change.time.as_second());
    // The last backup of a deleted PVC is later than the deletion.
    let change = next.or(changes.last().filter(|_| present.is_none() || entry.description.is_last));
    change.map(|change| (change.before.clone(), Some(change.state))).or_else(|| Some((present?.clone(), None)))
}

impl<'a> ApplicationBackup<'a> {
    pub fn entries(&self) -> impl Iterator<Item = &'a BackupEntry> + '_ {
        self.earlier.iter().copied().chain([self.last])
    }

    fn continues(&self, previous: &Self) -> bool {
        previous.entries().all(|entry| entry.repository.claim != self.last.repository.claim)
            && previous.last.description.occasion == self.last.description.occasion
            && previous.defect(None) == self.defect(None)
            && previous.application.has_version_of(&self.application)
    }

    /// The time of its oldest data.
    pub fn oldest_time(&self) -> Timestamp {
        self.earlier.first().unwrap_or(&self.last).time
    }

    pub fn is_from_before_restore(&self) -> bool {
        self.last.description.occasion == Some(BackupOccasion::BeforeRestore)
    }

    /// Whether it shows the application before this change.
    pub fn precedes(&self, change: &ApplicationChange) -> bool {
        let Some(SavedObjects { point, .. }) = self.saved else {
            let is_of_deleted = self.last.description.is_last && self.state == Some(change.state);
            return is_of_deleted || self.last.time.as_second() <= change.time.as_second();
        };
        // The backup and the change may be in the same step of the log.
        let is_just_before = point.revision < change.first_seen
            && self.application.revisions() == change.before.revisions()
            && self.application.has_version_of(&change.before);
        point.revision <= change.state.revision || is_just_before
    }

    /// The reason why a command takes this backup only by its ID.
    pub fn defect(&self, present: Option<&Application>) -> Option<&'static str> {
        let is_incomplete = present.is_some_and(|present| self.application.lacks_workload_of(present));
        if self.entries().any(|entry| entry.is_damaged) {
            Some("damaged")
        } else if self.application.has_failed_upgrade() {
            Some("failed upgrade")
        } else if self.application.is_being_upgraded() || self.saved.is_some_and(|it| it.has_changed_meanwhile) {
            Some("during an upgrade")
        } else {
            is_incomplete.then_some("a workload was missing")
        }
    }

    /// The remarks for its row in the list.
    pub fn notes(&self, present: Option<&Application>) -> Vec<&'static str> {
        let deleted = self.last.description.is_last.then_some("after the deletion");
        let occasion = deleted.or(self.last.description.occasion.map(BackupOccasion::describe));
        let origin = self.saved.is_none().then_some("has no objects of its own");
        [self.defect(present), occasion, origin].into_iter().flatten().collect()
    }
}
