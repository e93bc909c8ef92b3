//! What an undo wants: an application as it was, and data for its claims.

use std::collections::BTreeSet;

use apimachinery::meta::ObjectExt as _;
use backup_coverage::{ClusterObjects, Coverage, CoverageGap, GapKind, RunningWorkload};
use client::ObjectKey;
use import::describe;
use jiff::Timestamp;
use serde_json::Value;

use super::application::{Application, anchor};
use super::data::DataTarget;
use super::objects::{
    CLAIM, NAMESPACE, ObjectName, ObjectSet, STOPPED, annotation, as_written, command_for, listed, uses_claim,
};
use crate::error::RecoveryError;

pub struct UndoGoal {
    pub application: Application,
    /// The time of its state.
    pub time: Timestamp,
    /// Otherwise only the missing objects return.
    pub sets_back: bool,
    /// For the application's own claims.
    pub data: DataTarget,
    /// The original's namespace, if the application is a copy.
    pub copied_from: Option<String>,
}

impl UndoGoal {
    pub fn new(application: Application, time: Timestamp, data: DataTarget) -> Self {
        Self { application, time, sets_back: true, data, copied_from: None }
    }

    /// Turns it into a copy, which replaces nothing. Returns notes about the parts that stay with the original.
    pub fn copy_into(
        &mut self,
        namespace: &str,
        live: &ObjectSet,
        is_resumed: bool,
    ) -> Result<Vec<String>, RecoveryError> {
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
        matches!(self.data, DataTarget::Before(_)) && !self.application.is_only_data()
    }

    /// Names the applications with PVCs in the same namespace that do not go back. One of them may be the database.
    /// `flags` are those with which the user has chosen this goal.
    pub fn note_on_neighbours(&self, live: &ObjectSet, flags: &str) -> Option<String> {
        let application = &self.application;
        let mut neighbours = Application::all_in(live, &application.name.namespace);
        neighbours
            .retain(|other| other.objects.all().any(|(name, _)| name.kind == CLAIM && !application.objects.has(name)));
        neighbours.retain(|other| !application.has_name(&other.name));
        if neighbours.is_empty() || !self.rewinds() || self.copied_from.is_some() {
            return None;
        }

        let used = Vec::from_iter(neighbours.iter().filter(|other| application.mentions_service_of(other)));
        let offered = if used.is_empty() { neighbours.iter().collect() } else { used };
        let offered = Vec::from_iter(offered.into_iter().map(|other| &other.name));
        Some(format!(
            "these workloads beside it keep their later data: {}. To take {} back too, run `{}{flags}`",
            listed(neighbours.iter().map(|other| &other.name)),
            listed(offered.iter().copied()),
            command_for(application.names().chain(offered.iter().copied()))
        ))
    }
}

/// The workloads that should run once these PVCs have their data: their users, and the rest of each application that owns
/// one, such as the clients of a database.
pub fn running_with(live: &ObjectSet, claims: &[ObjectKey]) -> Vec<RunningWorkload> {
    let claims = BTreeSet::from_iter(claims.iter().map(|claim| ObjectName::new(&claim.namespace, CLAIM, &claim.name)));
    let mut workloads = BTreeSet::new();
    for namespace in BTreeSet::from_iter(claims.iter().map(|claim| &claim.namespace)) {
        let uses_one =
            |it: &Value| claims.iter().any(|claim| claim.namespace == *namespace && uses_claim(it, &claim.name));
        let users =
            live.within(namespace).filter(|(name, it)| name.is_workload() && live.returns(name) && uses_one(it));
        workloads.extend(users.map(|(name, _)| name.clone()));

        let owners = Application::all_in(live, namespace).into_iter().filter(|it| !it.own.is_disjoint(&claims));
        for application in owners {
            workloads.extend(application.workloads().map(|(name, _)| name.clone()));
        }
    }
    workloads.iter().filter_map(|name| name.running(live.get(name)?.i64_at("spec/replicas")?)).collect()
}

fn ready_pods(workload: &Value) -> Option<i64> {
    match annotation(workload, STOPPED) {
        "" => workload.i64_at("status/readyReplicas").or(workload.i64_at("status/numberReady")),
        _ => as_written(workload).i64_at("spec/replicas"),
    }
}
