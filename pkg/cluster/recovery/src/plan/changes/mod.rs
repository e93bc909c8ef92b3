//! Turns a series of states into the deletions and changes of applications.
//!
//! One command changes several objects, and the log may have a state between any two of them. So the writes that follow
//! each other closely make one change, which keeps the application as it was before the first.

mod change;

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

use apimachinery::meta::ObjectExt as _;
use export::{SavedObject, controller_of};
use jiff::{SignedDuration, Timestamp};
use serde_json::Value;

use self::change::REMOVAL_GAP;
pub use self::change::{ApplicationChange, ChangeKind, StatePoint};
use super::application::{Application, anchor};
use super::data::DataWish;
use super::goal::UndoGoal;
use super::helm;
use super::objects::{
    CLAIM, NAMESPACE, ObjectName, ObjectSet, RECOVERED, RELEASE, annotation, created, has_same_pods, operator_of,
    substance,
};

/// The time in which an operator answers the change of a custom resource.
const OPERATOR_GAP: SignedDuration = SignedDuration::from_mins(10);
/// An older deletion may have been meant, so it returns only by its name.
const MISTAKE_AGE_MAX: SignedDuration = SignedDuration::from_mins(15);
/// The log has a state at least this often.
const LOG_STEP_MAX: SignedDuration = SignedDuration::from_secs(30);
const CHANGES_OF_ONE_MAX: usize = 5;
const CHANGES_MAX: usize = 1000;

/// An object with its new value, or `None` after its deletion.
pub type ObjectUpdate = (ObjectName, Option<Rc<SavedObject>>);

pub enum ChangeScope {
    Cluster,
    Namespace(String),
    Application(ObjectName),
}

pub struct ChangeHistory {
    scope: ChangeScope,
    objects: ObjectSet,
    /// By namespace. Only the names of their objects are up to date.
    applications: BTreeMap<String, Vec<Application>>,
    pub since: Option<Timestamp>,
    pub reached: StatePoint,
    /// The oldest first.
    pub changes: Vec<ApplicationChange>,
}

fn is_removed(old: &Value, new: Option<&Value>) -> bool {
    new.is_none_or(|new| new.is_deleting() || new.uid() != old.uid())
}

impl ChangeHistory {
    pub fn new(scope: ChangeScope) -> Self {
        let (objects, applications, reached) = Default::default();
        Self { scope, objects, applications, since: None, reached, changes: Vec::new() }
    }

    /// The objects of the last state.
    pub fn objects(&self) -> &ObjectSet {
        &self.objects
    }

    pub fn add_state(&mut self, point: StatePoint, objects: &ObjectSet) {
        let gone = self.objects.all().filter(|(name, _)| !objects.has(name)).map(|(name, _)| (name.clone(), None));
        let other = objects.all().filter(|(name, saved)| self.objects.saved(name) != Some(saved));
        let updates = gone.chain(other.map(|(name, saved)| (name.clone(), Some(saved.clone())))).collect();
        self.add_updates(point, updates);
    }

    pub fn add_updates(&mut self, point: StatePoint, updates: Vec<ObjectUpdate>) {
        let mut touched = BTreeMap::<ObjectName, BTreeSet<ObjectName>>::new();
        let mut is_reshaped = false;
        for (name, new) in &updates {
            let new = new.as_ref().map(|saved| &saved.object);
            let is_replaced = self.objects.get(name).is_none_or(|old| is_removed(old, new));
            is_reshaped |= is_replaced;
            if self.since.is_some() && self.counts(name, new) {
                is_reshaped |= name.is_workload() || ["service", "ingress"].contains(&name.kind.as_str());
                for application in self.applications_with(name, new, point.time) {
                    touched.entry(application).or_default().insert(name.clone());
                }
            }
        }

        let is_rolled = |(name, new): &&ObjectUpdate| {
            let forms = self.objects.get(name).zip(new.as_ref()).filter(|_| name.is_workload());
            forms.is_some_and(|(old, new)| operator_of(old).is_some() && !has_same_pods(old, &new.object))
        };
        let rolled = Vec::from_iter(updates.iter().filter(is_rolled).map(|(name, _)| name.clone()));
        let find = |(name, touched)| Some((Application::find(&self.objects, &name)?, touched));
        let mut before: Vec<_> = touched.into_iter().filter_map(find).collect();
        before.retain(|(application, _)| !self.is_work_of_recovery(application, point));
        for (name, new) in updates {
            self.objects.set(name, new);
        }
        if is_reshaped {
            self.applications.clear();
        }

        before.retain(|(application, _)| !self.is_work_of_recovery(application, point));
        for (application, touched) in before {
            self.record(self.describe(application, touched, point.time));
        }
        for workload in rolled {
            self.note_operators_upgrade(&workload, point.time);
        }
        self.since.get_or_insert(point.time);
        self.reached = point;
    }

    /// The writes of a recovery are no change to undo: that would bring the mistake back. A long step, as between two
    /// snapshots, may have other writes too.
    fn is_work_of_recovery(&self, application: &Application, step: StatePoint) -> bool {
        let namespace = self.objects.get(&ObjectName::new("", NAMESPACE, application.namespace()));
        let is_marked =
            |name: &ObjectName| namespace.is_some_and(|it| !annotation(it, &name.recovery_mark()).is_empty());
        step.time.duration_since(self.reached.time) <= LOG_STEP_MAX
            && (is_marked(&application.name) || application.release().is_some_and(|release| is_marked(&release)))
    }

    /// The edit of a custom resource was an upgrade if its operator then gives a workload other pods.
    fn note_operators_upgrade(&mut self, workload: &ObjectName, now: Timestamp) {
        if let Some(last) = self.changes.iter_mut().rfind(|change| change.before.own.contains(workload))
            && last.touched.iter().any(|name| name.kind.contains('.'))
            && now.duration_since(last.ended) <= OPERATOR_GAP
        {
            last.kind = last.kind.max(ChangeKind::Upgraded);
        }
    }

    /// Whether a person may want to undo this update.
    fn counts(&self, name: &ObjectName, new: Option<&Value>) -> bool {
        let Some(old) = self.objects.get(name) else { return new.is_some_and(helm::is_record) };
        let is_named = matches!(&self.scope, ChangeScope::Application(named) if named == name);
        if old.is_deleting() || !self.objects.returns(name) || name.is_short_lived() && !is_named {
            return false;
        }
        if helm::is_record(old) {
            let last = helm::release_of(old).and_then(|release| helm::last_record(&self.objects, &release));
            return last == Some(old) && (is_removed(old, new) || new.is_some_and(helm::is_uninstalled));
        }

        let is_edited =
            |new: &Value| new.resource_version() != old.resource_version() && substance(new) != substance(old);
        is_removed(old, new) || name.can_be_set_back() && controller_of(old).is_none() && new.is_some_and(is_edited)
    }

    /// The applications in the scope that an update of this object concerns.
    fn applications_with(&mut self, name: &ObjectName, new: Option<&Value>, now: Timestamp) -> Vec<ObjectName> {
        let Self { scope, objects, applications, changes, .. } = self;
        let Some(object) = objects.get(name).or(new) else { return Vec::new() };
        let release = helm::release_of(object).filter(|release| helm::last_record(objects, release).is_some());
        let is_gone = is_removed(object, new);
        let has_it = |it: &&Application| {
            it.own.contains(name) || release.as_ref() == Some(&it.name) || is_gone && it.objects.has(name)
        };

        let namespace = match &release {
            _ if name.kind == NAMESPACE => &name.name,
            Some(release) => &release.namespace,
            None => &name.namespace,
        };
        let known = match scope {
            _ if namespace.is_empty() => return Vec::new(),
            ChangeScope::Namespace(only) | ChangeScope::Application(ObjectName { namespace: only, .. })
                if only != namespace =>
            {
                return Vec::new();
            }
            ChangeScope::Application(named) => {
                let known = applications
                    .entry(namespace.clone())
                    .or_insert_with(|| Vec::from_iter(Application::find(objects, named)));
                return known.iter().filter(has_it).map(|it| it.name.clone()).collect();
            }
            _ if name.kind == NAMESPACE => return vec![name.clone()],
            _ => applications.entry(namespace.clone()).or_insert_with(|| Application::all_in(objects, namespace)),
        };

        let found: Vec<_> = known.iter().filter(has_it).map(|it| it.name.clone()).collect();
        let is_rest_of = |change: &ApplicationChange| {
            change.kind == ChangeKind::Deleted
                && now.duration_since(change.ended) <= REMOVAL_GAP
                && change.before.objects.has(name)
        };
        // The cluster keeps its own notes in kube-system.
        let is_loose = found.is_empty()
            && namespace != "kube-system"
            && !helm::is_record(object)
            && controller_of(object).is_none();
        if is_loose && !changes.iter().any(is_rest_of) { vec![name.clone()] } else { found }
    }

    /// Compares an application with the new state.
    fn describe(&self, before: Application, touched: BTreeSet<ObjectName>, now: Timestamp) -> ApplicationChange {
        let is_gone =
            |name: &ObjectName| before.objects.get(name).is_some_and(|old| is_removed(old, self.objects.get(name)));
        let is_upgraded = |name: &ObjectName| match (before.objects.get(name), self.objects.get(name)) {
            (Some(old), Some(new)) => name.is_workload() && !has_same_pods(old, new),
            (None, new) => new.is_some_and(helm::is_record),
            (_, None) => false,
        };
        let is_deleted = match anchor(&before.objects, &before.name).zip(anchor(&self.objects, &before.name)) {
            Some((old, new)) if helm::is_record(old) && helm::revision(new) > helm::revision(old) => false,
            Some((old, new)) => old.uid() != new.uid(),
            None => true,
        };

        let kind = if is_deleted {
            ChangeKind::Deleted
        } else if touched.iter().any(is_upgraded) {
            ChangeKind::Upgraded
        } else {
            ChangeKind::Edited
        };
        let is_removal = is_deleted || touched.iter().all(is_gone);
        let time = self.first_trace(&before, &touched).filter(|_| !is_removal).unwrap_or(self.reached.time).min(now);
        ApplicationChange {
            before,
            state: self.reached,
            time,
            kind,
            touched,
            is_removal,
            is_rollback: false,
            ended: now,
        }
    }

    /// Hours may lie between two snapshots, but the objects know when they were written. A workload's revisions also know
    /// of the writes before the last.
    fn first_trace(&self, before: &Application, touched: &BTreeSet<ObjectName>) -> Option<Timestamp> {
        let mut times = Vec::new();
        for (name, new) in touched.iter().filter_map(|name| Some((name, self.objects.get(name)?))) {
            let Some(old) = before.objects.get(name) else {
                times.extend(created(new));
                continue;
            };

            let is_new = |entry: &&Value| {
                entry["subresource"].is_null() && !old.array_at("metadata/managedFields").contains(entry)
            };
            let writes = new.array_at("metadata/managedFields").iter().filter(is_new);
            times.extend(writes.filter_map(|entry| entry.str_at("time").parse::<Timestamp>().ok()));

            let others = self.objects.within(&name.namespace).map(|(_, other)| other);
            let revisions = others.filter(|other| controller_of(other).is_some_and(|owner| owner["uid"] == new.uid()));
            times.extend(revisions.filter_map(created).filter(|time| *time > self.reached.time));
        }
        // The time of a state is rounded up, and that of an object down.
        times.into_iter().filter(|time| time.as_second() >= self.reached.time.as_second() - 1).min()
    }

    fn record(&mut self, change: ApplicationChange) {
        let name = change.before.name.clone();
        let is_under_way =
            change.kind != ChangeKind::Deleted && anchor(&change.before.objects, &name).is_some_and(helm::is_pending);
        let last = self.changes.iter_mut().rfind(|earlier| earlier.before.name == name);
        match last.filter(|last| last.kind != ChangeKind::Deleted) {
            Some(last) if is_under_way || change.continues(last) => {
                last.kind = last.kind.max(change.kind);
                last.ended = change.ended;
                last.touched.extend(change.touched);
            }
            _ if is_under_way => {}
            _ => self.changes.push(change),
        }

        let own = Vec::from_iter((0..self.changes.len()).filter(|at| self.changes[*at].before.name == name));
        if let [.., earlier, last] = own[..] {
            self.changes[last].is_rollback = self.changes[last].takes_back(&self.changes[earlier], &self.objects);
        }
        if own.len() > CHANGES_OF_ONE_MAX {
            // Frequent edits must not push out an upgrade.
            let least = own[..CHANGES_OF_ONE_MAX].iter().min_by_key(|at| self.changes[**at].kind);
            self.changes.remove(*least.unwrap_or(&own[0]));
        } else if self.changes.len() > CHANGES_MAX {
            self.changes.remove(0);
        }
    }

    /// The change that a command without an ID undoes. After a rollback that is the upgrade, whose damage to the data is left.
    fn last_of(&self, name: &ObjectName) -> Option<&ApplicationChange> {
        let mut own = self.changes.iter().rev().filter(|change| change.before.name == *name);
        let last = own.next()?;
        Some(own.next().filter(|_| last.is_rollback).unwrap_or(last))
    }

    /// The goal that undoes the change with this ID, or the last one. The data goes back only to before an upgrade: after
    /// a deletion, the newest data is right, and other changes have not harmed it.
    pub fn undo(&self, name: &ObjectName, id: Option<&str>) -> Option<(&ApplicationChange, UndoGoal)> {
        let own = Vec::from_iter(self.changes.iter().filter(|change| change.before.name == *name));
        let id = id.map(str::to_owned).or_else(|| Some(self.last_of(name)?.state.revision.to_string()))?;
        let at = own.iter().rposition(|change| change.state.revision.to_string() == id)?;
        let upgrade = own[at..].iter().find(|change| change.kind != ChangeKind::Edited).filter(|change| {
            change.kind == ChangeKind::Upgraded || own[at..].iter().any(|later| later.kind == ChangeKind::Upgraded)
        });

        let data = DataWish::from(upgrade.map(|change| change.time));
        Some((own[at], UndoGoal::new(own[at].before.clone(), own[at].state.time, data)))
    }

    /// The changes that are not undone yet, the newest first, each with the command that undoes it.
    pub fn open_changes(&self) -> Vec<(&ApplicationChange, String)> {
        let exists = |name: &ObjectName| anchor(&self.objects, name).is_some();
        let mut open = Vec::new();
        for change in self.changes.iter().rev() {
            let name = &change.before.name;
            let is_last = self.last_of(name).is_some_and(|last| last.state == change.state);
            let is_open = match name.kind.as_str() {
                NAMESPACE => is_last && !exists(name),
                _ if !exists(&ObjectName::new("", NAMESPACE, &name.namespace)) => false,
                CLAIM => is_last && !exists(name),
                _ => !Application::find(&self.objects, name).is_some_and(|live| live.is_as_recovered()),
            };

            if is_open {
                let id = if is_last { String::new() } else { format!(" --version {}", change.state.revision) };
                open.push((change, name.command() + &id));
            }
        }
        open
    }

    /// The release or workload whose deletion is the last thing that has happened to any of them, if it is still gone, and
    /// was surely there minutes ago. One from before the last recovery of the namespace was not the mistake.
    pub fn last_deletion(&self) -> Option<&ApplicationChange> {
        let is_application = |it: &&ApplicationChange| it.before.name.kind == RELEASE || it.before.name.is_workload();
        let mut all = self.changes.iter().rev().filter(is_application);
        let last = all.next().filter(|last| anchor(&self.objects, &last.before.name).is_none())?;
        let namespace = self.objects.get(&ObjectName::new("", NAMESPACE, &last.before.name.namespace))?;
        let recovered: u64 = annotation(namespace, RECOVERED).parse().unwrap_or(0);
        let is_alone = all.next().is_none_or(|other| other.state != last.state);
        let is_recent = self.reached.time.duration_since(last.time).abs() <= MISTAKE_AGE_MAX;

        let is_successor = |(name, object): (&ObjectName, &Value)| {
            name.is_workload()
                && !name.is_short_lived()
                && controller_of(object).is_none()
                && created(object).is_some_and(|time| time > last.time)
        };
        let has_successor = self.objects.within(&last.before.name.namespace).any(is_successor);
        (is_alone && is_recent && !has_successor && last.state.revision >= recovered).then_some(last)
    }
}
