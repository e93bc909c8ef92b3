//! Keeps pods away from restored data until the objects are back too.
//!
//! A workload is scaled down or suspended. That is not enough, because an operator or a tool such as Flux starts it again,
//! and anybody can create a pod. So the volumes are held too: the kubelets give them to no new pod.

use std::collections::BTreeSet;

use apimachinery::meta::ObjectExt as _;
use apimachinery::tree::text;
use backup_coverage::RunningWorkload;
use client::ObjectKey;
use export::{built_in_kind, controller_of};
use import::switch;
use serde_json::Value;
use volume_api::volume::LocalVolume;

use super::goal::{UndoGoal, ready_pods};
use super::helm;
use super::needs::configuration_of;
use super::objects::{
    NAMESPACE, ObjectName, ObjectSet, RELEASE, STOPPED, VOLUME, annotation, has_same_pods, kind_of, operator_of,
    substance, uses_claim,
};
use super::writes::ObjectAction::{Delete, Hold, Keep, Leave, SetBack, Stop};
use super::writes::{WritePlan, prepare};
use crate::error::RecoveryError;

/// The labels and annotations of the tools that apply objects again by themselves.
const TOOLS: [(&str, &str); 4] = [
    ("kustomize.toolkit.fluxcd.io/name", "Flux"),
    ("helm.toolkit.fluxcd.io/name", "Flux"),
    ("argocd.argoproj.io/instance", "Argo CD"),
    ("argocd.argoproj.io/tracking-id", "Argo CD"),
];

/// The local volumes of a namespace's claims.
pub fn volumes_in(live: &ObjectSet, namespace: &str) -> Vec<LocalVolume> {
    let all =
        live.within("").filter(|(name, it)| name.kind == VOLUME && it.str_at("spec/claimRef/namespace") == namespace);
    let local = all.filter_map(|(_, it)| LocalVolume::of(apimachinery::json::from_value(it).ok()?).ok());
    local.filter(|volume| !volume.is_released()).collect()
}

/// Whether it decides by itself which pods run. The ReplicaSet of a Deployment does not.
fn is_source_of_pods(name: &ObjectName, workload: &Value) -> bool {
    let is_free = controller_of(workload).is_none_or(|owner| ["", "CronJob"].contains(&built_in_kind(owner)));
    name.is_workload() && is_free && !export::is_finished(workload) && !workload.is_deleting()
}

/// An operator would scale its workload up again, and may take the attempt for a fault.
pub fn is_switched(workload: &Value) -> bool {
    operator_of(workload).is_none() || workload.kind() == "Job"
}

fn wants_pods(workload: &Value) -> bool {
    workload.i64_at("spec/replicas") != Some(0) && switch::stop_patch_with(workload, STOPPED).is_some()
}

/// A Job or a pod is never set back, so a namesake with other pods is another one.
fn is_member(goal: &UndoGoal, name: &ObjectName, workload: &Value) -> bool {
    let is_same =
        |saved| name.can_be_set_back() || workload.uid() == Value::uid(saved) || has_same_pods(saved, workload);
    goal.application.objects.get(name).is_some_and(is_same)
}

/// Whether the workload could reach restored data over the network, as the client of a database does. That holds for the
/// application's own workloads, and for the hooks of its later revisions.
fn is_client(goal: &UndoGoal, live: &ObjectSet, name: &ObjectName) -> bool {
    let releases =
        goal.application.names().filter(|release| release.kind == RELEASE && release.namespace == name.namespace);
    let is_hook = releases.flat_map(|release| helm::records(live, release)).any(|record| helm::has_hook(record, name));
    is_hook || goal.application.own.contains(name) && !name.is_short_lived() && goal.application.name.kind != NAMESPACE
}

/// Whether it is a ConfigMap or a Secret whose values differ from those of the goal.
fn has_other_configuration(goal: &UndoGoal, live: &ObjectSet, name: &ObjectName) -> bool {
    let Some((saved, current)) = goal.application.objects.saved(name).zip(live.saved(name)) else { return false };
    ["configmap", "secret"].contains(&name.kind.as_str())
        && !helm::is_record(&current.object)
        && substance(&saved.whole()) != substance(&current.whole())
}

impl WritePlan {
    /// Starts all that unfinished recoveries have stopped in a namespace.
    pub fn for_giving_up(live: &ObjectSet, namespace: &str) -> Self {
        let mut plan = Self { held: volumes_in(live, namespace), ..Self::default() };
        plan.held.retain(|volume| volume.record.awaits_objects);
        for (name, saved) in live.all().filter(|(name, _)| name.namespace == namespace) {
            if is_source_of_pods(name, &saved.object) && !annotation(&saved.object, STOPPED).is_empty() {
                plan.steps.push((Hold, prepare(&saved.plural, &saved.object, live)));
            }
        }
        plan
    }

    /// Adds the workloads that must not start on the new data of the `refilled` claims, their volumes, and what an
    /// interrupted run has stopped. If only missing data returns, the operations keep the pods away by themselves.
    pub fn hold_workloads(&mut self, goal: &UndoGoal, live: &ObjectSet, refilled: &[ObjectKey]) {
        let mut volumes = volumes_in(live, goal.application.namespace());
        volumes.retain(|volume| {
            let is_held = volume.record.awaits_objects && self.claims.iter().any(|it| it.key == volume.claim);
            is_held || refilled.contains(&volume.claim)
        });
        let guarded = Vec::from_iter(refilled.iter().chain(volumes.iter().map(|it| &it.claim)));

        let needs_order = self.has_work() || goal.rewinds();
        let set_back = self.configuration_set_back(goal, live);
        let namespace = goal.application.namespace();
        for (name, saved) in live.all().filter(|(name, it)| name.kind != "pod" && is_source_of_pods(name, &it.object)) {
            let workload = &saved.object;
            let uses = |claim: &ObjectKey| claim.namespace == name.namespace && uses_claim(workload, &claim.name);
            let was_stopped = !annotation(workload, STOPPED).is_empty()
                && (goal.application.objects.has(name)
                    || self.claims.iter().any(|it| uses(&it.key))
                    || configuration_of(workload).any(|it| goal.with_data.contains(&it)));
            let is_replaced = self.does(SetBack, name) || self.does(Delete, name);
            let reaches_data = guarded.iter().any(|claim| uses(claim))
                || goal.rewinds() && !guarded.is_empty() && (is_replaced || is_client(goal, live, name));
            let reads_set_back =
                name.namespace == namespace && configuration_of(workload).any(|it| set_back.contains(&it));
            if reads_set_back && !is_switched(workload) {
                self.restarted.push(prepare(&saved.plural, workload, live));
            }
            let must_restart = reads_set_back && is_switched(workload) && name.kind != "job";
            let would_start = (reaches_data || must_restart || self.recreated.contains(name))
                && switch::stop_patch_with(workload, STOPPED).is_some();

            if was_stopped || would_start && needs_order {
                // A neighbour that only reads a shared Secret starts again.
                let is_concerned = reaches_data || self.claims.iter().any(|it| uses(&it.key));
                let is_later = is_concerned && self.is_later(goal, name, workload);
                let stays_stopped = is_later && is_switched(workload) && !self.does(Delete, name);
                self.steps.push((if stays_stopped { Stop } else { Hold }, prepare(&saved.plural, workload, live)));
            }
        }

        let is_needed =
            goal.rewinds() || self.steps.iter().any(|(action, _)| matches!(action, SetBack | Delete | Hold));
        volumes.retain(|volume| is_needed || volume.record.awaits_objects);
        self.held = volumes;
        self.note_tools(live);
    }

    /// The ConfigMaps and Secrets that get other values. A running pod would keep the later ones.
    fn configuration_set_back(&self, goal: &UndoGoal, live: &ObjectSet) -> BTreeSet<ObjectName> {
        let names = self.objects(SetBack).map(|object| ObjectName::of(&object.body));
        names.filter(|name| has_other_configuration(goal, live, name)).collect()
    }

    /// Whether it is younger than the goal, and not the work of an object that is as it was.
    fn is_later(&self, goal: &UndoGoal, name: &ObjectName, workload: &Value) -> bool {
        let full = |owner: &Value| ObjectName::new(&name.namespace, &kind_of(owner), text(&owner["name"]));
        goal.rewinds()
            && !is_member(goal, name, workload)
            && !controller_of(workload).map(full).is_some_and(|it| self.untouched.contains(&it) || self.does(Keep, &it))
    }

    fn note_tools(&mut self, live: &ObjectSet) {
        let tool_of = |object: &Value| {
            let has = |key: &str| ["labels", "annotations"].iter().any(|part| !object["metadata"][part][key].is_null());
            let (_, tool) = TOOLS.iter().find(|(key, _)| has(key))?;
            Some(format!(
                "{tool} manages {}, and applies the later version again; suspend it first",
                ObjectName::of(object)
            ))
        };
        let note = self.objects(SetBack).filter_map(|it| live.get(&ObjectName::of(&it.body))).find_map(tool_of);
        self.notes.extend(note);
    }

    /// Whether an earlier recovery has stopped one of the workloads, or holds one of the volumes.
    pub fn is_held_already(&self) -> bool {
        let mut workloads = self.objects(Hold).chain(self.objects(Stop));
        workloads.any(|workload| !annotation(&workload.original, STOPPED).is_empty())
            || self.held.iter().any(|volume| volume.record.awaits_objects)
    }

    /// The workloads that it stops or restarts, and that had ready pods.
    pub fn restarting(&self) -> impl Iterator<Item = RunningWorkload> {
        let all = self.objects(Hold).chain(&self.restarted).map(|workload| &workload.original);
        all.filter_map(|workload| ObjectName::of(workload).running(ready_pods(workload)?))
    }

    /// Whether a workload that exists now should run afterwards.
    pub fn starts(&self, RunningWorkload { workload, .. }: &RunningWorkload) -> bool {
        let name = ObjectName::new(&workload.namespace, &workload.kind, &workload.name);
        !self.does(Stop, &name) && !self.does(Delete, &name)
    }

    pub fn uses_held(&self, workload: &Value) -> bool {
        self.held.iter().any(|it| it.claim.namespace == workload.namespace() && uses_claim(workload, &it.claim.name))
    }

    /// Fails if the end of the hold would start a pod that the goal does not have. All but the stopped workloads must have
    /// been set back.
    pub fn check_start(&self, goal: &UndoGoal, live: &ObjectSet) -> Result<(), RecoveryError> {
        for (name, current) in live.within(goal.application.namespace()) {
            let saved = goal.application.objects.get(name);
            if self.does(SetBack, name) && controller_of(current).is_none() && has_other_configuration(goal, live, name)
            {
                return Err(RecoveryError::AppliedAgain(name.to_string()));
            }

            if !(is_source_of_pods(name, current) && self.uses_held(current) && wants_pods(current)) {
                continue;
            }
            if self.is_later(goal, name, current) {
                return Err(RecoveryError::LaterWorkload(name.to_string()));
            }
            let is_set_back = goal.takes_back(name) && name.can_be_set_back() && !self.does(Leave, name);
            if is_set_back && saved.is_some_and(|saved| !has_same_pods(saved, current)) {
                return Err(RecoveryError::AppliedAgain(name.to_string()));
            }
        }
        Ok(())
    }

    /// A rolling update keeps the ReplicaSet of the later version until new pods are ready, and its pods would start first.
    pub fn outdated_sets<'a>(&self, live: &'a ObjectSet, namespace: &str) -> Vec<&'a Value> {
        let is_outdated = |set: &&Value| {
            let owner = controller_of(set).filter(|owner| built_in_kind(owner) == "Deployment");
            let owner = owner.and_then(|it| live.get(&ObjectName::new(namespace, "deployment", text(&it["name"]))));
            self.uses_held(set) && wants_pods(set) && owner.is_some_and(|owner| !has_same_pods(owner, set))
        };
        let sets = live.within(namespace).filter(|(name, _)| name.kind == "replicaset");
        sets.map(|(_, set)| set).filter(is_outdated).collect()
    }

    /// Whether the pod waits for a held volume, and may come from a later template. Its controller makes another one. A Job
    /// would count that as a failure, and its template cannot change.
    pub fn replaces(&self, pod: &Value) -> bool {
        pod.str_at("status/phase") == "Pending"
            && self.uses_held(pod)
            && controller_of(pod).is_some_and(|owner| built_in_kind(owner) != "Job")
    }
}
