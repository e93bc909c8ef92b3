//! What an undo wants: an application as it was, and data for its claims.

use std::collections::BTreeSet;

use apimachinery::meta::ObjectExt as _;
use backup_coverage::{ClusterObjects, Coverage, CoverageGap, GapKind, RunningWorkload};
use client::ObjectKey;
use import::describe;
use jiff::Timestamp;
use serde_json::Value;

use super::application::{Application, anchor, claims_by_application};
use super::data::DataTarget;
use super::helm;
use super::needs::{claims_of, configuration_of};
use super::objects::{CLAIM, NAMESPACE, ObjectName, ObjectSet, STOPPED, annotation, as_written};
use crate::error::RecoveryError;

pub struct UndoGoal {
    pub application: Application,
    /// The time of its state.
    pub time: Timestamp,
    /// Otherwise only the missing objects return.
    pub sets_back: bool,
    /// The objects and releases that go back in any case, because data that depends on them does.
    pub with_data: BTreeSet<ObjectName>,
    /// For the application's own claims.
    pub data: DataTarget,
    /// The original's namespace, if the application is a copy.
    pub copied_from: Option<String>,
}

impl UndoGoal {
    pub fn new(application: Application, time: Timestamp, data: DataTarget) -> Self {
        let with_data = if data.is_of_a_time() { passwords_of(&application) } else { BTreeSet::new() };
        Self { application, time, sets_back: true, with_data, data, copied_from: None }
    }

    /// Gives some of its applications the objects that their returning data was `saved` with at that `time`.
    pub fn take_objects_of_data(&mut self, saved: &Application, time: Timestamp) {
        let application = &mut self.application;
        let names = Vec::from_iter(saved.names().cloned());
        let later = Application::find_existing(&application.objects, &names).map(|it| it.own).unwrap_or_default();
        // A PVC that came later may be one that gets its data back.
        for name in later.iter().filter(|name| name.kind != CLAIM) {
            application.objects.set(name.clone(), None);
            application.own.remove(name);
        }

        self.with_data.extend(passwords_of(saved).into_iter().chain(saved.own.iter().cloned()).chain(names.clone()));
        for (name, object) in saved.objects.all() {
            if !application.objects.has(name) || self.with_data.contains(name) && name.kind != CLAIM {
                application.objects.set(name.clone(), Some(object.clone()));
            }
        }
        application.own.extend(saved.own.iter().cloned());
        let unnamed = Vec::from_iter(names.into_iter().filter(|name| !application.has_name(name)));
        application.others.extend(unnamed);
        self.time = self.time.min(time);
    }

    /// Whether an object of its own, or a release, goes back if it has changed.
    pub fn takes_back(&self, name: &ObjectName) -> bool {
        self.sets_back || self.with_data.contains(name)
    }

    /// Turns it into a copy, which replaces nothing. Returns notes about the parts that stay with the original.
    pub fn copy_into(
        &mut self,
        namespace: &str,
        live: &ObjectSet,
        is_resumed: bool,
    ) -> Result<Vec<String>, RecoveryError> {
        self.application.objects = self.application.objects.unpacked();
        let (copy, notes) = self.application.copied_into(namespace, live)?;
        let claims = copy.objects.all().map(|(name, _)| name).filter(|name| name.kind == CLAIM);
        let taken = copy.own.iter().chain(claims).find_map(|name| live.get(name));
        let taken = taken.or_else(|| copy.names().find_map(|name| anchor(live, name)));
        if let (Some(object), false) = (taken, is_resumed) {
            return Err(RecoveryError::Occupied(describe(object)));
        }

        self.copied_from = Some(self.application.namespace().to_owned());
        self.application = copy;
        self.sets_back = false;
        self.with_data.clear();
        Ok(notes)
    }

    /// The host paths of its workloads. The plan for the data names the claims without a backup.
    pub fn gaps(&self) -> Vec<CoverageGap> {
        let objects = ClusterObjects::of(|_, plural| {
            let all =
                self.application.objects.all().filter(|(name, saved)| name.is_workload() && saved.plural == plural);
            all.map(|(_, saved)| saved.object.clone()).collect()
        });
        Coverage::of(&objects).gaps.into_iter().filter(|gap| gap.kind == GapKind::HostPath).collect()
    }

    /// The workloads that should run afterwards: those that had ready pods in the goal's state, or have some in `live`. A
    /// backup from before a restore has them stopped, so there their replicas count. Those that the user has named need a
    /// ready pod in any case, because the goal may be a broken version too.
    pub fn running(&self, live: &ObjectSet) -> Vec<RunningWorkload> {
        let mut running = Vec::new();
        for (name, saved) in self.application.objects.all().filter(|(name, _)| name.is_workload()) {
            let workload = &saved.object;
            let is_named = self.application.name.kind != NAMESPACE && self.application.own.contains(name);
            let least = workload.i64_at("spec/replicas").filter(|_| is_named).map(|replicas| replicas.min(1));
            let ready = ready_pods(workload).max(live.get(name).and_then(ready_pods)).max(least);
            running.extend(ready.and_then(|ready| name.running(ready)));
        }
        running
    }

    /// Whether data goes back for the sake of workloads, whose later versions would ruin it again.
    pub fn rewinds(&self) -> bool {
        (self.data.is_of_a_time() || !self.with_data.is_empty()) && !self.application.is_only_data()
    }

    /// The applications of the namespace that keep their later data, while this one goes back. One may be its database.
    pub fn neighbours_with_data(&self, live: &ObjectSet) -> Vec<ObjectName> {
        let application = &self.application;
        if !self.sets_back
            || !self.rewinds()
            || application.name.kind == NAMESPACE
            || application.workloads().count() == 0
        {
            return Vec::new();
        }
        let mut all = claims_by_application(live, application.namespace());
        all.retain(|name, claims| !application.has_name(name) && claims.iter().any(|it| !application.objects.has(it)));
        all.into_keys().collect()
    }
}

/// The Secrets that the pods of an application's own PVCs read. A database keeps such a password in its data, so the Secret
/// goes back with the data even if others use it too. Certificates and tokens have types of their own, and open no data.
fn passwords_of(application: &Application) -> BTreeSet<ObjectName> {
    let objects = &application.objects;
    let has_data = |workload: &&Value| claims_of(objects, workload).iter().any(|it| application.own.contains(it));
    let is_password = |name: &ObjectName| {
        let kind = objects.get(name).filter(|_| name.kind == "secret").map(|secret| secret.str_at("type"));
        kind.is_some_and(|kind| ["", "Opaque", "kubernetes.io/basic-auth"].contains(&kind))
    };
    let with_data = application.workloads().map(|(_, workload)| workload).filter(has_data);
    with_data.flat_map(configuration_of).filter(is_password).collect()
}

/// The workloads that should run once these PVCs of one namespace have their data: their users, and the rest of the users'
/// releases, such as the clients of a database.
pub fn running_with(live: &ObjectSet, namespace: &str, claims: &[ObjectKey]) -> Vec<RunningWorkload> {
    let claims = BTreeSet::from_iter(claims.iter().map(|claim| ObjectName::new(&claim.namespace, CLAIM, &claim.name)));
    let workloads = Vec::from_iter(live.within(namespace).filter(|(name, _)| name.is_workload() && live.returns(name)));
    let is_user = |workload: &Value| claims_of(live, workload).iter().any(|claim| claims.contains(claim));
    let releases =
        BTreeSet::from_iter(workloads.iter().filter(|(_, it)| is_user(it)).filter_map(|(_, it)| helm::release_of(it)));

    let is_awaited =
        |workload: &Value| is_user(workload) || helm::release_of(workload).is_some_and(|it| releases.contains(&it));
    let awaited = workloads.into_iter().filter(|(_, workload)| is_awaited(workload));
    awaited.filter_map(|(name, workload)| name.running(workload.i64_at("spec/replicas")?)).collect()
}

pub(super) fn ready_pods(workload: &Value) -> Option<i64> {
    match annotation(workload, STOPPED) {
        "" => workload.i64_at("status/readyReplicas").or(workload.i64_at("status/numberReady")),
        _ => as_written(workload).i64_at("spec/replicas"),
    }
}
