//! Writes the objects of a plan, some before the data returns and the rest after it.
//!
//! A stopped workload stays so until the write that gives it its old form, and a missing one is created last. The pods of
//! all others wait for their [held](super::hold) volumes. So an interruption at any point starts no pod with the wrong
//! objects or the wrong data.

use std::collections::HashSet;
use std::time::Duration;

use apimachinery::meta::ObjectExt as _;
use export::{apply_order, built_in_kind, is_applied_last};
use import::managers::{self, CREATOR};
use import::{
    Awaited, ClusterApi, ImportError, ImportedObject, ObjectWriter, ResourceType, describe, switch, wait_for, workloads,
};
use jiff::Timestamp;
use serde_json::{Value, json};

use crate::error::RecoveryError;
use crate::plan::data::DataPlan;
use crate::plan::hold::is_switched;
use crate::plan::objects::{CLAIM, ObjectName, STOPPED, kind_of, remove_annotation};
use crate::plan::writes::ObjectAction::{Create, Delete, Hold, Keep, Leave, SetBack, Stop};
use crate::plan::writes::{WritePlan, is_kept_for, with_saved_contents};

const VOLUMES: &str = "/api/v1/persistentvolumes";
/// Controllers write the status meanwhile.
const CONFLICTS_MAX: usize = 20;
/// A StatefulSet ends its pods one after the other, and databases take their time.
const STOP_LIMIT: Duration = Duration::from_secs(600);
/// The time for the finalizers of an object that is created again.
const DELETION_LIMIT: Duration = Duration::from_secs(120);

/// When a missing object is created.
#[derive(Clone, Copy, PartialEq, Eq)]
enum CreationStage {
    /// Definitions, the namespace, classes, volumes, and the policy of a copy.
    BeforeData,
    /// Pods would fail without these, or make up their own.
    NeededByPods,
    /// Permissions, policies, Services and the like.
    BeforePods,
    /// Workloads, and the custom resources from which operators make them.
    WithPods,
    /// Webhooks and quotas, which could refuse the others.
    Last,
}

fn stage(object: &ImportedObject) -> CreationStage {
    let kind = built_in_kind(&object.body);
    match apply_order(kind) {
        // The nodes must know it well before the first pod, and its failure must end the recovery.
        _ if kind == "NetworkPolicy" && object.body.name() == network_policy::COPY_POLICY => CreationStage::BeforeData,
        order if order <= apply_order("PersistentVolume") => CreationStage::BeforeData,
        order if order <= apply_order("PersistentVolumeClaim") => CreationStage::NeededByPods,
        _ if kind.is_empty() || ObjectName::of(&object.body).is_workload() => CreationStage::WithPods,
        _ if is_applied_last(kind) => CreationStage::Last,
        _ => CreationStage::BeforePods,
    }
}

pub struct PlanWriter<'a> {
    cluster: &'a ClusterApi,
    plan: &'a WritePlan,
    writer: ObjectWriter<'a>,
    /// They still lack their owners and managers.
    unfinished: Vec<&'a ImportedObject>,
}

impl<'a> PlanWriter<'a> {
    pub fn new(cluster: &'a ClusterApi, plan: &'a WritePlan) -> Self {
        let uids = plan.uids.clone();
        let writer =
            ObjectWriter { cluster, report: &drop, uids, created: 0, failures: Vec::new(), postponed: HashSet::new() };
        Self { cluster, plan, writer, unfinished: Vec::new() }
    }

    /// Stops the workloads, and returns when their pods have ended. It changes nothing that a backup could not show.
    pub async fn stop(&mut self) -> Result<(), RecoveryError> {
        let plan = self.plan;
        let held = Vec::from_iter(plan.objects(Hold).chain(plan.objects(Stop)).filter(|it| is_switched(&it.original)));
        for workload in &held {
            self.switch(workload, &|current| switch::stop_patch_with(current, STOPPED)).await?;
        }
        for workload in held {
            self.wait_until_stopped(workload).await?;
        }
        Ok(())
    }

    pub async fn before_data(&mut self, data: &DataPlan) -> Result<(), RecoveryError> {
        self.create(CreationStage::BeforeData).await?;
        self.check()?;

        // If the API refuses one of these after all, the data stays as it is.
        self.set_back(&|object| stage(object) == CreationStage::NeededByPods).await?;
        self.check()?;
        self.restart_readers().await?;
        self.create_targets(data).await
    }

    async fn restart_readers(&self) -> Result<(), ImportError> {
        let pods = ResourceType::built_in("v1", "pods");
        for workload in self.plan.restarted.iter().map(|it| &it.original) {
            let all = self.cluster.list(&pods.collection(workload.namespace())).await?;
            for pod in all.iter().filter(|pod| workloads::is_pod_of(pod, workload)) {
                accept(404, self.cluster.send("DELETE", &pods.path(pod), &json!({})).await)?;
            }
        }
        Ok(())
    }

    /// All that must be there before a pod starts. `is_resumed`: an operation of an earlier run may have created the claims.
    pub async fn after_data(&mut self, is_resumed: bool) -> Result<(), RecoveryError> {
        let plan = self.plan;
        let claims = plan.objects(Create).chain(plan.objects(Keep).filter(|_| is_resumed));
        for claim in claims.filter(|object| kind_of(&object.body) == CLAIM) {
            match self.cluster.find(&claim.path()).await? {
                Some(current) if current.uid() != claim.original.uid() => self.adopt(claim).await?,
                Some(_) => {}
                None => self.free_volume(&claim.body).await?,
            }
        }
        self.create(CreationStage::NeededByPods).await?;
        self.check()?;

        // Without the annotation, no later recovery starts it.
        for workload in plan.objects(Stop) {
            self.switch(workload, &|_| Some(json!({"metadata": {"annotations": {STOPPED: null}}}))).await?;
        }
        // The custom resources come first, or their operators would undo the rest.
        self.set_back(&|object| object.resource.is_custom).await?;
        self.set_back(&|object| !object.resource.is_custom && is_of_operator(object)).await?;
        if !plan.held.is_empty() {
            self.check()?;
        }

        for object in plan.objects(Delete) {
            let options = json!({"propagationPolicy": "Background", "preconditions": {"uid": object.original.uid()}});
            accept(404, self.cluster.send("DELETE", &object.path(), &options).await)?;
        }
        let is_passive =
            |it: &ImportedObject| !matches!(stage(it), CreationStage::NeededByPods | CreationStage::WithPods);
        self.set_back(&is_passive).await?;
        Ok(self.create(CreationStage::BeforePods).await?)
    }

    /// The workloads, and the objects that could refuse them.
    pub async fn start(&mut self) -> Result<(), RecoveryError> {
        self.start_workloads().await?;
        self.create(CreationStage::WithPods).await?;
        // A webhook whose pod is just starting would refuse these writes.
        self.writer.finish_all(std::mem::take(&mut self.unfinished)).await?;
        self.create(CreationStage::Last).await?;
        self.writer.finish_all(std::mem::take(&mut self.unfinished)).await?;
        self.check()
    }

    /// An operation has made the claim from its backup, which may know other labels and annotations, or none.
    async fn adopt(&mut self, claim: &'a ImportedObject) -> Result<(), ImportError> {
        let mut saved = json!({"metadata": claim.body["metadata"]});
        saved
            .metadata_mut()
            .retain(|part, value| ["labels", "annotations"].contains(&part.as_str()) && value.is_object());
        remove_annotation(&mut saved, volume_binding::SELECTED_NODE);
        // With it, `kubectl apply --server-side` would take over `volumeName`, and try to remove it.
        remove_annotation(&mut saved, "kubectl.kubernetes.io/last-applied-configuration");

        self.cluster.send("PATCH", &format!("{}?fieldManager={CREATOR}", claim.path()), &saved).await?;
        self.unfinished.push(claim);
        Ok(())
    }

    async fn start_workloads(&mut self) -> Result<(), RecoveryError> {
        self.set_back(&|object| stage(object) == CreationStage::WithPods && !is_of_operator(object)).await?;
        for workload in self.plan.objects(Hold) {
            let name = ObjectName::of(&workload.body);
            if !self.plan.does(SetBack, &name) && !self.plan.does(Delete, &name) {
                self.switch(workload, &|current| switch::start_patch_with(current, STOPPED)).await?;
            }
        }
        Ok(())
    }

    fn check(&mut self) -> Result<(), RecoveryError> {
        let failures = std::mem::take(&mut self.writer.failures);
        if failures.is_empty() { Ok(()) } else { Err(RecoveryError::Incomplete(failures)) }
    }

    async fn create(&mut self, wanted: CreationStage) -> Result<(), ImportError> {
        for (action, object) in self.plan.steps.iter().filter(|(_, object)| stage(object) == wanted) {
            // The cluster has made the ServiceAccount of a new namespace, which the writer completes.
            if matches!(action, Create | Keep) || *action == Leave && self.plan.covers_namespace {
                self.unfinished.extend(self.writer.create_all(std::slice::from_ref(object)).await?);
            }
        }
        Ok(())
    }

    /// The volumes and claims of a copy.
    async fn create_targets(&self, data: &DataPlan) -> Result<(), RecoveryError> {
        for (volume, described) in data.operations.iter().filter_map(|planned| planned.target.as_ref()) {
            let described = serde_json::to_value(described)?;
            let planned = self.plan.objects(Create).find(|it| ObjectName::of(&it.body) == ObjectName::of(&described));
            let mut claim = planned.map_or(described, |planned| planned.body.clone());
            claim["spec"]["volumeName"] = volume.name.clone().into();

            let claims = ResourceType::built_in("v1", "persistentvolumeclaims").collection(claim.namespace());
            accept(409, self.cluster.send("POST", VOLUMES, &serde_json::to_value(volume.to_object()?)?).await)?;
            accept(409, self.cluster.send("POST", &claims, &claim).await)?;
        }
        Ok(())
    }

    async fn set_back(&mut self, is_due: &dyn Fn(&ImportedObject) -> bool) -> Result<(), ImportError> {
        let cluster = self.cluster;
        for object in self.plan.objects(SetBack).filter(|object| is_due(object)) {
            if self.plan.recreated.contains(&ObjectName::of(&object.body)) {
                self.recreate(object).await?;
                continue;
            }

            let path = object.path();
            let replaced = despite_conflicts(async || {
                let wanted = with_saved_contents(&object.body, &cluster.get(&path).await?);
                let written = cluster.send("PUT", &format!("{path}?fieldManager={CREATOR}"), &wanted).await?;
                managers::restore(cluster, &path, &object.original, written).await
            });
            if let Err(error) = replaced.await {
                self.writer.note(object, error)?;
            }
        }
        Ok(())
    }

    /// Sets back an object with immutable fields. A workload has no pods by now, and the PVCs of a StatefulSet must outlive it.
    async fn recreate(&mut self, object: &'a ImportedObject) -> Result<(), ImportError> {
        let path = object.path();
        let policy = if ["Deployment", "DaemonSet"].contains(&object.body.kind()) { "Background" } else { "Orphan" };
        accept(404, self.cluster.send("DELETE", &path, &json!({"propagationPolicy": policy})).await)?;
        wait_for(DELETION_LIMIT, async || {
            Ok(match self.cluster.find(&path).await? {
                Some(left) if left.is_deleting() => Awaited::Pending(format!("the {} is not deleted", describe(&left))),
                _ => Awaited::Ready(()),
            })
        })
        .await?;
        self.unfinished.extend(self.writer.create_all(std::slice::from_ref(object)).await?);
        Ok(())
    }

    async fn switch(
        &self,
        workload: &ImportedObject,
        patch: &dyn Fn(&Value) -> Option<Value>,
    ) -> Result<(), ImportError> {
        despite_conflicts(async || {
            let Some(current) = self.cluster.find(&workload.path()).await? else { return Ok(()) };
            let Some(patch) = patch(&current) else { return Ok(()) };
            workloads::switch(self.cluster, &workload.resource, &current, patch).await
        })
        .await
    }

    /// A pod that is ending can still write, also to a database. Those of a lost node never end, and hold up their
    /// StatefulSet, so a pod counts only until its grace period is over.
    async fn wait_until_stopped(&self, stopped: &ImportedObject) -> Result<(), ImportError> {
        let workload = &stopped.original;
        let pods = ResourceType::built_in("v1", "pods").collection(workload.namespace());
        // The operations wait for a pod with a longer grace period.
        let last_deadline = Timestamp::now() + STOP_LIMIT / 2;
        wait_for(STOP_LIMIT, async || {
            // If somebody has started it again, the hold of its volumes has to do.
            let current = self.cluster.find(&stopped.path()).await?;
            if current.is_some_and(|current| switch::stop_patch_with(&current, STOPPED).is_some()) {
                return Ok(Awaited::Ready(()));
            }

            let mut all = self.cluster.list(&pods).await?;
            all.retain(|pod| workloads::is_pod_of(pod, workload) && !export::is_finished(pod));
            // The first deletion shows that the controller has seen the change, and creates no more pods.
            let is_seen = workload.kind() == "StatefulSet" && all.iter().any(Value::is_deleting);
            let is_left = |pod: &&Value| match pod.meta_str("deletionTimestamp").parse::<Timestamp>() {
                Ok(deadline) => Timestamp::now() < deadline.min(last_deadline),
                Err(_) => !(is_seen && pod.str_at("status/phase") == "Running"),
            };
            Ok(match all.iter().find(is_left) {
                Some(pod) => Awaited::Pending(format!("the {} still runs", describe(pod))),
                None => Awaited::Ready(()),
            })
        })
        .await
    }

    /// A released volume binds to the new claim only without the UID of the deleted one.
    async fn free_volume(&self, claim: &Value) -> Result<(), ImportError> {
        let Some(name) = claim["spec"]["volumeName"].as_str() else { return Ok(()) };
        let path = format!("{VOLUMES}/{name}");
        let kept = self.cluster.find(&path).await?.filter(|volume| is_kept_for(volume, claim));
        if let Some(volume) = kept.filter(|volume| volume.at("spec/claimRef/uid").is_some()) {
            let patch = json!({
                "metadata": {"resourceVersion": volume.resource_version()},
                "spec": {"claimRef": {"uid": null, "resourceVersion": null}}
            });
            self.cluster.send("PATCH", &path, &patch).await?;
        }
        Ok(())
    }
}

fn is_of_operator(object: &ImportedObject) -> bool {
    stage(object) == CreationStage::WithPods
        && (object.resource.is_custom || export::controller_of(&object.original).is_some())
}

/// `code` is the answer that an earlier run has done it.
pub(super) fn accept(code: u16, outcome: Result<Value, ImportError>) -> Result<(), ImportError> {
    match outcome {
        Err(error) if error.code() != Some(code) => Err(error),
        _ => Ok(()),
    }
}

async fn despite_conflicts(write: impl AsyncFn() -> Result<(), ImportError>) -> Result<(), ImportError> {
    let mut conflicts = 0;
    loop {
        match write().await {
            Err(error) if error.code() == Some(409) && conflicts < CONFLICTS_MAX => conflicts += 1,
            outcome => return outcome,
        }
    }
}

/// Sets or removes an annotation of a namespace, which it creates if need be.
pub async fn mark_namespace(
    cluster: &ClusterApi,
    name: &str,
    key: &str,
    value: Option<&str>,
) -> Result<(), ImportError> {
    const NAMESPACES: &str = "/api/v1/namespaces";
    let marked = json!({"metadata": {"name": name, "annotations": {key: value}}});
    match cluster.send("PATCH", &format!("{NAMESPACES}/{name}"), &marked).await {
        // With this manager, a second run knows that the namespace still lacks its labels.
        Err(error) if error.code() == Some(404) && value.is_some() => {
            cluster.send("POST", &format!("{NAMESPACES}?fieldManager={CREATOR}"), &marked).await.map(drop)
        }
        outcome => outcome.map(drop),
    }
}
