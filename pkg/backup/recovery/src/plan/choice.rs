//! Chooses what an application goes back to, and lists what else the user could choose.
//!
//! The rule without `--version`: the command undoes the application's last change, and if that was an upgrade, it takes the
//! objects and the data of the last backup before it.

use apimachinery::meta::ObjectExt as _;
use export::controller_of;
use jiff::{SignedDuration, Timestamp};

use super::application::{Application, anchor};
use super::backups::{self, ApplicationBackup, ClaimBackups};
use super::data::DataTarget;
use super::goal::UndoGoal;
use super::history::{ApplicationChange, ChangeHistory, ChangeKind};
use super::objects::{CLAIM, NAMESPACE, ObjectName, RECOVERED, RELEASE, StatePoint, annotation, created};
use super::version::HelmRollback;

// These three limit what a command does that names no version, because each costs the user writes or revives a workload.

/// A rollback within this time is a part of its upgrade. After that, the application has gone on with the newer data.
const ROLLBACK_AGE_MAX: SignedDuration = SignedDuration::from_hours(24);
/// Backups reach back for weeks. An upgrade that is older than this and than all snapshots is undone only by its ID.
const UPGRADE_AGE_MAX: SignedDuration = SignedDuration::from_hours(72);
/// An older deletion may have been meant, so the recovery of a namespace does not offer to undo it.
const DELETION_AGE_MAX: SignedDuration = SignedDuration::from_mins(15);

/// Where the objects of a goal come from.
pub enum UndoOrigin {
    /// A snapshot or a point in time, with its description.
    State(String),
    /// The state just before a change, with the change's summary.
    Change(String),
    /// A backup, with its ID, and with the summary of the change that made it the choice.
    Backup(String, Option<String>),
    /// No earlier state is needed, or none differs.
    Present,
    /// Nothing has changed since the last recovery.
    Recovered,
}

pub struct ChosenGoal {
    pub goal: UndoGoal,
    pub origin: UndoOrigin,
    /// The state with the objects. `None` for the present ones.
    pub state: Option<StatePoint>,
    pub notes: Vec<String>,
}

/// A row of the list from which the user chooses.
pub struct VersionRow {
    pub id: String,
    pub time: Timestamp,
    pub revisions: String,
    pub images: String,
    /// The writes after this time would be lost. `None` if the data stays.
    pub data_time: Option<Timestamp>,
    pub note: String,
}

/// All that is known about the past of one application.
pub struct ApplicationPast<'a> {
    history: &'a ChangeHistory,
    /// Those of its names that exist now.
    present: Option<Application>,
    /// The oldest comes first, as among the backups.
    changes: Vec<&'a ApplicationChange>,
    backups: Vec<ApplicationBackup<'a>>,
}

impl<'a> ApplicationPast<'a> {
    /// The last state of the `history` is the present one.
    pub fn of(names: &[ObjectName], history: &'a ChangeHistory, backups: &'a ClaimBackups) -> Self {
        let present = Application::find_existing(history.objects(), names);
        let changes = Vec::from_iter(history.changes.iter().filter(|it| Some(&it.before.name) == names.first()));
        let whole = present.as_ref().filter(|present| present.names().eq(names));
        let backups = backups::of_application(names, backups, &changes, whole);
        Self { history, present, changes, backups }
    }

    /// The goal with this ID, or else the one that undoes the last change.
    pub fn choose(&self, id: Option<&str>) -> Option<ChosenGoal> {
        let Some(id) = id else { return Some(self.undo(self.last_change()?)) };
        match self.backups.iter().find(|backup| backup.entries().any(|entry| entry.id == id)) {
            Some(backup) => Some(self.restore(backup, None)),
            None => Some(self.undo(self.changes.iter().rposition(|it| it.state.revision.to_string() == id)?)),
        }
    }

    /// The application as the change at this index has left it.
    fn after(&self, index: usize) -> Option<&Application> {
        self.changes.get(index + 1).map(|next| &next.before).or(self.present.as_ref())
    }

    /// Whether the change may have migrated the data. A deletion has, if another version was installed afterwards.
    fn is_upgrade(&self, index: usize) -> bool {
        let change = self.changes[index];
        let is_replaced = self.after(index).is_some_and(|after| !after.has_pods_of(&change.before));
        change.kind == ChangeKind::Upgraded || change.kind == ChangeKind::Deleted && is_replaced
    }

    /// The index of the change that a command without an ID undoes. After a rollback that is the upgrade, whose damage to
    /// the data is still there. The work of a recovery does not count: undoing it would bring the mistake back.
    fn last_change(&self) -> Option<usize> {
        let mut last = None;
        let mut open_upgrades = Vec::new();
        for (index, change) in self.changes.iter().enumerate() {
            if change.recovery.is_some() || change.before.is_as_recovered() {
                open_upgrades.clear();
            }
            if change.recovery.is_some() {
                continue;
            }

            last = Some(index);
            if self.is_upgrade(index) {
                match open_upgrades.iter().rposition(|upgrade| self.is_rollback(index, *upgrade)) {
                    Some(first) => last = open_upgrades.drain(first..).next(),
                    None => open_upgrades.push(index),
                }
            }
        }

        let now = self.history.reached.time;
        let reach = self.history.since.unwrap_or(now).min(now.checked_sub(UPGRADE_AGE_MAX).unwrap_or(now));
        last.filter(|index| !self.is_upgrade(*index) || self.changes[*index].time >= reach)
    }

    /// Whether the change at `index` returns to the version from before that at `upgrade`.
    fn is_rollback(&self, index: usize, upgrade: usize) -> bool {
        let (change, earlier) = (self.changes[index], self.changes[upgrade]);
        let Some(after) = self.after(index).filter(|after| !after.has_version_of(&change.before)) else { return false };
        let is_recent = change.time.duration_since(earlier.time) <= ROLLBACK_AGE_MAX;
        is_recent && after.has_version_of(&earlier.before)
            || after.helm_rollback(self.history.objects()).is_some_and(|it| self.is_undone_by(upgrade, &it))
    }

    /// Between two backups, several revisions look like one change. Helm's records still say which of them went back.
    fn is_undone_by(&self, upgrade: usize, rollback: &HelmRollback) -> bool {
        let change = self.changes[upgrade];
        let first = change.before.revision_of(&rollback.release);
        let last = self.after(upgrade).and_then(|after| after.revision_of(&rollback.release));
        change.kind == ChangeKind::Upgraded
            && rollback.delay <= ROLLBACK_AGE_MAX
            && first.zip(last).is_some_and(|(first, last)| (first..last).contains(&rollback.target))
    }

    /// The first upgrade from this change on. The data has to go back to before it.
    fn upgrade_since(&self, index: usize) -> Option<&'a ApplicationChange> {
        (index..self.changes.len()).find(|later| self.is_upgrade(*later)).map(|later| self.changes[later])
    }

    /// Undoes the change at this index and all later ones. The data goes back only to before an upgrade: after a deletion,
    /// the newest data is right, and other changes have not harmed it.
    fn undo(&self, index: usize) -> ChosenGoal {
        let change = self.changes[index];
        let Some(upgrade) = self.upgrade_since(index) else {
            return ChosenGoal { notes: self.left_out_of(change), ..before(change, DataTarget::Newest) };
        };

        match self.last_backup_before(upgrade) {
            Some(backup) if backup.precedes(change) => self.restore(backup, Some(change)),
            Some(backup) => {
                let note = format!(
                    "the data goes back too, to the last backup before a later change ({}), which may have migrated it",
                    upgrade.summary()
                );
                ChosenGoal { notes: vec![note], ..before(change, DataTarget::Before(backup.last.time)) }
            }
            None => {
                let whole = self.changes[..=index].iter().rfind(|earlier| self.can_run(&earlier.before));
                let whole = whole.unwrap_or(&change);
                before(whole, DataTarget::Before(whole.time.min(upgrade.time)))
            }
        }
    }

    fn can_run(&self, application: &Application) -> bool {
        let is_incomplete = self.present.as_ref().is_some_and(|present| application.lacks_workload_of(present));
        !is_incomplete && !application.has_failed_upgrade() && !application.is_being_upgraded()
    }

    fn last_backup_before(&self, upgrade: &ApplicationChange) -> Option<&ApplicationBackup<'a>> {
        let earlier = Vec::from_iter(self.backups.iter().rev().filter(|backup| backup.precedes(upgrade)));
        let newest = *earlier.first()?;
        let mut sound = earlier.into_iter().filter(|backup| backup.defect(self.present.as_ref()).is_none());
        match newest.is_from_before_restore() {
            true if upgrade.recovery.is_some() => Some(newest),
            // The user has rejected that data, and the restored data has no backup of its own yet.
            true => sound.find(|it| !it.is_from_before_restore() && it.application.has_version_of(&upgrade.before)),
            false => sound.next(),
        }
    }

    fn restore(&self, backup: &ApplicationBackup<'_>, change: Option<&ApplicationChange>) -> ChosenGoal {
        let mut notes = Vec::new();
        if let Some(defect) = backup.defect(self.present.as_ref()) {
            notes.push(format!("the application may not work with this backup ({defect})"));
        }
        for resource in backup.saved.iter().flat_map(|saved| &saved.unlisted) {
            notes.push(format!("the backup lacks the {resource}, so those do not go back"));
        }

        let time = backup.saved.map_or(backup.last.time, |saved| saved.point.time);
        ChosenGoal {
            goal: UndoGoal::new(backup.application.clone(), time, DataTarget::Before(backup.last.time)),
            origin: UndoOrigin::Backup(backup.last.id.clone(), change.map(ApplicationChange::summary)),
            state: backup.state,
            notes,
        }
    }

    /// Names the objects that were deleted shortly before the application itself, because they do not return with it.
    fn left_out_of(&self, deletion: &ApplicationChange) -> Vec<String> {
        let earlier = self.changes.iter().rev().skip_while(|change| change.state != deletion.state).skip(1);
        let removals = earlier.take_while(|it| deletion.kind == ChangeKind::Deleted && it.kind == ChangeKind::Edited);
        let note = |change: &&ApplicationChange| {
            let id = change.state.revision;
            format!("an earlier change stays ({}); --version {id} undoes that too", change.summary())
        };
        removals.filter(|change| change.is_removal).map(note).collect()
    }

    /// All backups, and the states before those changes whose undo takes no backup. The oldest comes first.
    pub fn rows(&self) -> Vec<VersionRow> {
        let mut rows = Vec::new();
        for backup in &self.backups {
            let note = backup.notes(self.present.as_ref()).join(", ");
            let row = VersionRow::of(backup.last.id.clone(), backup.last.time, &backup.application, note);
            rows.push(VersionRow { data_time: Some(backup.oldest_time()), ..row });
        }
        for (index, change) in self.changes.iter().enumerate() {
            if self.upgrade_since(index).is_none() || change.before.own_claims().next().is_none() {
                let note = format!("objects only, before this change: {}", change.summary());
                rows.push(VersionRow::of(change.state.revision.to_string(), change.time, &change.before, note));
            }
        }
        rows.sort_by_key(|row| row.time);
        rows
    }
}

fn before(change: &ApplicationChange, data: DataTarget) -> ChosenGoal {
    ChosenGoal {
        goal: UndoGoal::new(change.before.clone(), change.state.time, data),
        origin: UndoOrigin::Change(change.summary()),
        state: Some(change.state),
        notes: Vec::new(),
    }
}

impl VersionRow {
    fn of(id: String, time: Timestamp, application: &Application, note: String) -> Self {
        let images = application.images().join(",");
        Self { id, time, revisions: application.revisions(), images, data_time: None, note }
    }
}

impl ChangeHistory {
    /// The changes that can be undone, the newest first, each with the command that undoes it.
    pub fn undo_commands(&self) -> Vec<(&ApplicationChange, String)> {
        let exists = |name: &ObjectName| anchor(self.objects(), name).is_some();
        let no_backups = ClaimBackups::default();
        let mut commands = Vec::new();
        for change in self.changes.iter().rev() {
            let name = &change.before.name;
            let past = ApplicationPast::of(std::slice::from_ref(name), self, &no_backups);
            let is_last = past.last_change().is_some_and(|last| past.changes[last].state == change.state);
            let is_listed = match name.kind.as_str() {
                NAMESPACE => is_last && !exists(name),
                _ if !exists(&ObjectName::new("", NAMESPACE, &name.namespace)) => false,
                CLAIM => is_last && !exists(name),
                _ => true,
            };

            if is_listed {
                let needs_id = !is_last || past.present.is_some_and(|present| present.is_as_recovered());
                let id = if needs_id { format!(" --version {}", change.state.revision) } else { String::new() };
                commands.push((change, name.command() + &id));
            }
        }
        commands
    }

    /// The last change among the releases and workloads of a namespace, if it has deleted one that was surely there minutes
    /// ago. A deletion from before the last recovery of the namespace was not the mistake.
    pub fn last_deletion(&self) -> Option<&ApplicationChange> {
        let is_application = |it: &&ApplicationChange| it.before.name.kind == RELEASE || it.before.name.is_workload();
        let mut all = self.changes.iter().rev().filter(is_application);
        let last = all.next().filter(|last| anchor(self.objects(), &last.before.name).is_none())?;
        let namespace = &last.before.name.namespace;
        let marked = self.objects().get(&ObjectName::new("", NAMESPACE, namespace))?;
        let recovered: u64 = annotation(marked, RECOVERED).parse().unwrap_or(0);
        let is_alone = all.next().is_none_or(|other| other.state != last.state);
        let is_recent = self.reached.time.duration_since(last.time).abs() <= DELETION_AGE_MAX;

        let has_successor = self.objects().within(namespace).any(|(name, object)| {
            let is_application = name.is_workload() && !name.is_short_lived() && controller_of(object).is_none();
            is_application && !object.is_deleting() && created(object).is_some_and(|time| time > last.time)
        });
        (is_alone && is_recent && !has_successor && last.state.revision >= recovered).then_some(last)
    }
}
