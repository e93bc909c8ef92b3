//! Turns a series of states into the deletions and changes of applications. It only records them: [`super::choice`] decides
//! which one a command undoes.

mod change;

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

use apimachinery::meta::ObjectExt as _;
use backup_coverage::unfinished::{NAMESPACE_MARK, command_of};
use component_base::programs::shell_word;
use export::{SavedObject, controller_of};
use jiff::Timestamp;
use serde_json::Value;

use self::change::is_removed;
pub use self::change::{ApplicationChange, ChangeKind};
use super::application::Application;
use super::helm;
use super::objects::{NAMESPACE, ObjectName, ObjectSet, StatePoint, operator_of, substance};

const CHANGES_OF_ONE_MAX: usize = 20;
const CHANGES_MAX: usize = 1000;

/// An object with its new value, or `None` after its deletion.
pub type ObjectUpdate = (ObjectName, Option<Rc<SavedObject>>);

pub enum ChangeScope {
    Cluster,
    Namespace(String),
    /// The names count as one application, whose changes go by the first name.
    Application(Vec<ObjectName>),
}

impl ChangeScope {
    pub fn namespace(&self) -> Option<&str> {
        match self {
            Self::Cluster => None,
            Self::Namespace(namespace) => Some(namespace),
            Self::Application(names) => names.first().map(|name| name.namespace.as_str()),
        }
    }
}

pub struct ChangeHistory {
    scope: ChangeScope,
    objects: ObjectSet,
    /// The applications of each namespace. Only the names of their objects are up to date.
    applications: BTreeMap<String, Vec<Application>>,
    /// The time of the first state that has the whole cluster.
    pub since: Option<Timestamp>,
    pub reached: StatePoint,
    /// The oldest comes first.
    pub changes: Vec<ApplicationChange>,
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

    /// Adds the objects of a snapshot, or the present ones.
    pub fn add_state(&mut self, point: StatePoint, objects: &ObjectSet) {
        self.since.get_or_insert(point.time);
        self.add_backup(point, objects);
    }

    /// Adds the objects of a backup, which has only the namespace of the scope.
    pub fn add_backup(&mut self, point: StatePoint, objects: &ObjectSet) {
        let gone = self.objects.all().filter(|(name, _)| !objects.has(name)).map(|(name, _)| (name.clone(), None));
        let other = objects.all().filter(|(name, saved)| self.objects.saved(name) != Some(saved));
        let updates = gone.chain(other.map(|(name, saved)| (name.clone(), Some(saved.clone())))).collect();
        self.apply(point, updates, false);
    }

    /// Adds the next step of the log, which has the writes of about one second.
    pub fn add_log_step(&mut self, point: StatePoint, updates: Vec<ObjectUpdate>) {
        self.apply(point, updates, true);
    }

    fn apply(&mut self, point: StatePoint, updates: Vec<ObjectUpdate>, is_from_log: bool) {
        let mut touched = BTreeMap::<ObjectName, BTreeSet<ObjectName>>::new();
        let mut is_reshaped = false;
        for (name, new) in &updates {
            let new = new.as_ref().map(|saved| &saved.object);
            is_reshaped |= self.objects.get(name).is_none_or(|old| is_removed(old, new));
            if self.reached.revision > 0 && self.counts(name, new) {
                is_reshaped |= name.is_workload() || ["service", "ingress"].contains(&name.kind.as_str());
                for application in self.applications_with(name, new) {
                    touched.entry(application).or_default().insert(name.clone());
                }
            }
        }

        let before = touched.into_iter().filter_map(|(name, touched)| Some((self.find(&name)?, touched)));
        let before = Vec::from_iter(before.map(|(it, touched)| (self.running_recovery(&it), it, touched)));
        for (name, new) in updates {
            self.objects.set(name, new);
        }
        if is_reshaped {
            self.applications.clear();
        }

        let span = (std::mem::replace(&mut self.reached, point), point);
        for (earlier_mark, application, touched) in before {
            let recovery = earlier_mark.or_else(|| self.running_recovery(&application).filter(|_| is_from_log));
            let change = ApplicationChange::between(application, &self.objects, touched, span);
            self.record(ApplicationChange { recovery, ..change }, is_from_log);
        }
    }

    fn find(&self, name: &ObjectName) -> Option<Application> {
        match &self.scope {
            ChangeScope::Application(names) => Application::find_all(&self.objects, names),
            _ => Application::find(&self.objects, name),
        }
    }

    /// The annotation of an unfinished recovery that concerns this application.
    fn running_recovery(&self, application: &Application) -> Option<String> {
        let namespace = application.namespace();
        let annotations = self.objects.get(&ObjectName::new("", NAMESPACE, namespace))?.annotations()?;
        let is_named = |word: &str| {
            application.own.iter().any(|name| word == shell_word(&name.to_string()))
                || application.names().any(|name| word == shell_word(&name.to_string()))
        };
        annotations.iter().find_map(|(key, value)| {
            let value = value.as_str()?;
            let command = command_of(namespace, key, value)?;
            (key == NAMESPACE_MARK || command.split(' ').any(is_named)).then(|| value.to_owned())
        })
    }

    /// Whether a person may want to undo this update.
    fn counts(&self, name: &ObjectName, new: Option<&Value>) -> bool {
        let last_record = |record| helm::release_of(record).and_then(|it| helm::last_record(&self.objects, &it));
        let Some(old) = self.objects.get(name) else {
            // A backup lacks the earlier records, so those are new in the next snapshot.
            let record = new.filter(|new| helm::is_record(new));
            return record.is_some_and(|new| last_record(new).map(helm::revision) < Some(helm::revision(new)));
        };
        let is_named = matches!(&self.scope, ChangeScope::Application(names) if names.contains(name));
        if old.is_deleting() || !self.objects.returns(name) || name.is_short_lived() && !is_named {
            return false;
        }
        if helm::is_record(old) {
            return last_record(old) == Some(old) && (is_removed(old, new) || new.is_some_and(helm::is_uninstalled));
        }

        // An operator's new pods are an upgrade of its custom resource. Its other writes only follow from that resource.
        let is_editable = name.can_be_set_back() && (controller_of(old).is_none() || name.is_workload());
        let is_edited =
            |new: &Value| new.resource_version() != old.resource_version() && substance(new) != substance(old);
        is_removed(old, new) || is_editable && new.is_some_and(is_edited)
    }

    /// The applications in the scope that an update of this object concerns.
    fn applications_with(&mut self, name: &ObjectName, new: Option<&Value>) -> Vec<ObjectName> {
        let Self { scope, objects, applications, changes, .. } = self;
        let Some(object) = objects.get(name).or(new) else { return Vec::new() };
        let release = helm::release_of(object).filter(|release| helm::last_record(objects, release).is_some());
        let is_gone = is_removed(object, new);
        let has_it = |it: &&Application| {
            it.own.contains(name)
                || release.as_ref().is_some_and(|release| it.has_name(release))
                || is_gone && it.objects.has(name)
        };

        let namespace = match &release {
            _ if name.kind == NAMESPACE => &name.name,
            Some(release) => &release.namespace,
            None => &name.namespace,
        };
        if namespace.is_empty() || scope.namespace().is_some_and(|only| only != namespace) {
            return Vec::new();
        }
        let known = applications.entry(namespace.clone());
        let known = match scope {
            ChangeScope::Application(names) => {
                let known = known.or_insert_with(|| Vec::from_iter(Application::find_all(objects, names)));
                return known.iter().filter(has_it).map(|it| it.name.clone()).collect();
            }
            _ if name.kind == NAMESPACE => return vec![name.clone()],
            _ => known.or_insert_with(|| Application::all_in(objects, namespace)),
        };

        let found: Vec<_> = known.iter().filter(has_it).map(|it| it.name.clone()).collect();
        let is_rest_of = |change: &ApplicationChange| {
            let was_its = change.before.objects.get(name).is_some_and(|old| old.uid() == object.uid());
            change.kind == ChangeKind::Deleted && is_gone && was_its
        };
        // The cluster keeps its own notes in kube-system.
        let is_loose = found.is_empty()
            && namespace != "kube-system"
            && !helm::is_record(object)
            && (controller_of(object).is_none() || name.is_workload());
        match operator_of(object) {
            _ if !is_loose || changes.iter().any(is_rest_of) => found,
            Some(custom_resource) => vec![custom_resource],
            None => vec![name.clone()],
        }
    }

    fn record(&mut self, change: ApplicationChange, is_from_log: bool) {
        let name = change.before.name.clone();
        let is_under_way = change.kind != ChangeKind::Deleted && change.before.is_being_upgraded();
        let last = self.changes.iter_mut().rfind(|earlier| earlier.before.name == name);
        match last.filter(|last| last.kind != ChangeKind::Deleted) {
            Some(last) if is_from_log && is_same_command(last, &change) || is_consequence(last, &change) => {
                last.kind = last.kind.max(change.kind);
                last.last_seen = change.last_seen;
                last.touched.extend(change.touched);
            }
            None if is_under_way => {}
            _ => self.changes.push(change),
        }

        let own = Vec::from_iter((0..self.changes.len()).filter(|at| self.changes[*at].before.name == name));
        if own.len() > CHANGES_OF_ONE_MAX {
            // Frequent edits must not push out an upgrade.
            let least = own[..CHANGES_OF_ONE_MAX].iter().min_by_key(|at| self.changes[**at].kind);
            self.changes.remove(*least.unwrap_or(&own[0]));
        } else if self.changes.len() > CHANGES_MAX {
            self.changes.remove(0);
        }
    }
}

/// One command writes several objects, and a step of the log may end between any two of them. So a change goes on in the
/// very next step, as long as that writes other objects in the same way. Each revision of Helm is a command of its own.
fn is_same_command(last: &ApplicationChange, next: &ApplicationChange) -> bool {
    if next.recovery.is_some() {
        return last.recovery == next.recovery;
    }
    let has_new_revision = next.kind == ChangeKind::Upgraded && next.before.records().next().is_some();
    last.last_seen == next.state.revision
        && last.recovery.is_none()
        && last.is_removal == next.is_removal
        && last.touched.is_disjoint(&next.touched)
        && !has_new_revision
}

/// Whether Helm is still at work on the last change, or an operator has answered the edit of its custom resource.
fn is_consequence(last: &ApplicationChange, next: &ApplicationChange) -> bool {
    let operator = |name| next.before.objects.get(name).and_then(operator_of);
    let is_answer = next.touched.iter().all(|name| operator(name).is_some_and(|it| last.touched.contains(&it)));
    let is_under_way = next.kind != ChangeKind::Deleted && next.before.is_being_upgraded();
    next.recovery.is_none()
        && (is_under_way || is_answer && !next.is_removal && last.touched.is_disjoint(&next.touched))
}
