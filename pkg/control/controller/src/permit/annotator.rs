//! Gives pods the annotation that asks for a permit if their workload or namespace has it, and takes it back. Nodes read
//! only the pod. It also reports the wishes that no node answers.

use std::sync::Arc;
use std::time::Duration;

use client::{Api, Cached, EventType, Informer, ObjectChange, ObjectKey, Store, WatchScope, WorkQueue};
use failover::boot::ACCEPTS_OVERLAP;
use failover::choice::{ANNOTATION, FailoverMode};
use failover::permit::{INHERITED_FROM, PermitRecord, PermitRefusal};
use failover::suspicion::is_lost;
use k8s_openapi::Metadata;
use k8s_openapi::api::apps::v1::{Deployment, ReplicaSet, StatefulSet};
use k8s_openapi::api::batch::v1::{CronJob, Job};
use k8s_openapi::api::core::v1::{Namespace, Node, Pod};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use kube::api::{Patch, PatchParams};
use serde_json::json;

use crate::owner::controller_of;
use crate::packed::Packed;
use crate::pod::SlimPod;
use crate::skeleton::{ControllerContext, ControllerTasks, Error, SyncResult, ignore_not_found};

pub const NAME: &str = "permit-annotator";
const WORKERS: usize = 2;
/// A node answers within seconds, unless its version has no permits.
const ANSWER_LIMIT: Duration = Duration::from_secs(30);

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
enum PermitKey {
    Annotation(ObjectKey),
    Answer(ObjectKey),
}

/// The annotation of a workload or a namespace.
struct FailoverAnnotation {
    /// `Kind/name`.
    of: String,
    value: String,
}

struct PermitAnnotator {
    queue: WorkQueue<PermitKey>,
    pods: Store<SlimPod>,
    nodes: Store<Node>,
    namespaces: Store<Namespace>,
    deployments: Store<Packed<Deployment>>,
    replica_sets: Store<Packed<ReplicaSet>>,
    stateful_sets: Store<Packed<StatefulSet>>,
    jobs: Store<Packed<Job>>,
    cron_jobs: Store<Packed<CronJob>>,
    context: ControllerContext,
}

fn wish_of<T: Metadata<Ty = ObjectMeta>>(object: Option<Arc<T>>) -> Option<FailoverAnnotation> {
    let metadata = object.as_deref()?.metadata();
    let value = metadata.annotations.as_ref()?.get(ANNOTATION)?.clone();
    Some(FailoverAnnotation { of: format!("{}/{}", T::KIND, metadata.name.as_deref()?), value })
}

/// The name of the object's controller, if that is of the kind `O`.
fn owner<O: k8s_openapi::Resource>(object: &ObjectMeta) -> Option<&str> {
    controller_of(object).filter(|owner| owner.kind == O::KIND).map(|owner| owner.name.as_str())
}

async fn synced<T: Cached>(context: &ControllerContext) -> Informer<T> {
    let informer = context.informers.get::<T>(WatchScope::all());
    informer.synced().await;
    informer
}

pub async fn run(context: ControllerContext) -> Result<(), Error> {
    let pods = synced::<SlimPod>(&context).await;
    let queue = WorkQueue::new(NAME);
    let mut tasks = ControllerTasks::new();
    let mut workloads = WorkloadWatches { context: &context, tasks: &mut tasks, queue: &queue, pods: pods.store() };
    let annotator = Arc::new(PermitAnnotator {
        queue: queue.clone(),
        pods: pods.store(),
        nodes: synced(&context).await.store(),
        namespaces: workloads.follow().await,
        deployments: workloads.follow().await,
        replica_sets: workloads.follow().await,
        stateful_sets: workloads.follow().await,
        jobs: workloads.follow().await,
        cron_jobs: workloads.follow().await,
        context: context.clone(),
    });
    tasks.feed_with(&pods, &annotator, |annotator, change| annotator.on_pod(change));
    tasks.work_with(NAME, &queue, WORKERS, &annotator, |annotator, key| async move {
        match key {
            PermitKey::Annotation(key) => annotator.sync_annotation(&key).await,
            PermitKey::Answer(key) => annotator.check_answer(&key),
        }
    });
    tasks.run(&context).await
}

struct WorkloadWatches<'a> {
    context: &'a ControllerContext,
    tasks: &'a mut ControllerTasks,
    queue: &'a WorkQueue<PermitKey>,
    pods: Store<SlimPod>,
}

impl WorkloadWatches<'_> {
    /// Looks at the pods of a namespace whenever the annotation of an object of this kind changes there.
    async fn follow<T: Cached + Metadata<Ty = ObjectMeta>>(&mut self) -> Store<T> {
        let informer = synced::<T>(self.context).await;
        let queue = self.queue.clone();
        let pods = self.pods.clone();
        self.tasks.feed(&informer, move |change: &ObjectChange<T>| {
            let value = |object: &Option<Arc<T>>| wish_of(object.clone()).map(|wish| wish.value);
            if value(&change.old) != value(&change.new) {
                let ObjectKey { namespace, name } = &change.key;
                let there = pods.list_namespace(if namespace.is_empty() { name } else { namespace });
                there.iter().for_each(|pod| queue.add(PermitKey::Annotation(ObjectKey::of(&**pod))));
            }
        });
        informer.store()
    }
}

impl PermitAnnotator {
    fn on_pod(&self, change: &ObjectChange<SlimPod>) {
        let Some(pod) = change.new.as_deref() else { return };
        let old = change.old.as_deref().filter(|old| old.uid == pod.uid);
        let is_involved = || pod.annotation(ANNOTATION).is_some() || self.wish(pod).is_some();
        if old.is_none_or(|old| old.annotations != pod.annotations || old.owners != pod.owners) && is_involved() {
            self.queue.add(PermitKey::Annotation(change.key.clone()));
        }
        let expects_answer = |pod: &SlimPod| pod.asks_for_permit() && pod.phase == "Running";
        if expects_answer(pod) && !old.is_some_and(expects_answer) {
            self.queue.add_after(PermitKey::Answer(change.key.clone()), ANSWER_LIMIT);
        }
    }

    /// The nearest annotation above the pod. Pods that nobody would start elsewhere inherit none.
    fn wish(&self, pod: &SlimPod) -> Option<FailoverAnnotation> {
        let controller = pod.controller()?;
        let namespace = &pod.namespace;
        let of_workload = match &*controller.kind {
            "DaemonSet" | "Node" => return None,
            "StatefulSet" => wish_of(self.stateful_sets.get(namespace, &controller.name)),
            "ReplicaSet" => {
                let set = self.replica_sets.get(namespace, &controller.name);
                // The set of a Deployment has a copy of its annotations, and keeps those that were removed.
                match set.as_ref().and_then(|set| owner::<Deployment>(&set.metadata)) {
                    Some(deployment) => wish_of(self.deployments.get(namespace, deployment)),
                    None => wish_of(set),
                }
            }
            "Job" => {
                let job = self.jobs.get(namespace, &controller.name);
                let cron_job =
                    job.as_ref().and_then(|job| self.cron_jobs.get(namespace, owner::<CronJob>(&job.metadata)?));
                wish_of(job).or_else(|| wish_of(cron_job))
            }
            _ => None,
        };
        of_workload.or_else(|| wish_of(self.namespaces.get("", namespace)))
    }

    async fn sync_annotation(&self, key: &ObjectKey) -> SyncResult {
        let Some(pod) = self.pods.get_key(key).filter(|pod| pod.is_active()) else { return Ok(None) };
        let inherited =
            pod.annotation(INHERITED_FROM).filter(|source| *source != ACCEPTS_OVERLAP && pod.asks_for_permit());
        let own = pod.annotation(ANNOTATION).filter(|_| inherited.is_none());
        let wish = self.wish(&pod).filter(|_| own.is_none());
        let choice = FailoverMode::of(own.or(wish.as_ref().map(|wish| wish.value.as_str())));
        if let Err(unknown) = &choice {
            self.context.recorder.event(
                &pod.reference(),
                EventType::Warning,
                "UnknownFailover",
                &format!("The pod gets neither a spare nor a permit: {unknown}"),
            );
        }
        let source = wish.map(|wish| wish.of).filter(|_| choice == Ok(FailoverMode::Permit));
        if source.as_deref() == inherited {
            return Ok(None);
        }
        let annotations = json!({ ANNOTATION: source.as_ref().map(|_| "permit"), INHERITED_FROM: source });
        let patch = json!({ "metadata": { "resourceVersion": pod.resource_version, "annotations": annotations } });
        let pods: Api<Pod> = Api::namespaced(self.context.client.clone(), &pod.namespace);
        ignore_not_found(pods.patch(&pod.name, &PatchParams::default(), &Patch::Merge(&patch)).unread().await)?;
        Ok(None)
    }

    fn check_answer(&self, key: &ObjectKey) -> SyncResult {
        let Some(pod) = self.pods.get_key(key).filter(|pod| pod.is_active() && pod.asks_for_permit()) else {
            return Ok(None);
        };
        let Some(node) = self.nodes.get("", &pod.node_name).filter(|node| !is_lost(node)) else { return Ok(None) };
        if PermitRecord::of_this_boot(&node).is_none_or(|record| record.entry(&pod.uid).is_none()) {
            let is_static = pod.controller().is_some_and(|owner| owner.kind == "Node");
            let refusal = if is_static { PermitRefusal::StaticPod } else { PermitRefusal::NoAnswer };
            self.context.recorder.event(&pod.reference(), EventType::Warning, PermitRefusal::REASON, &refusal.event());
        }
        Ok(None)
    }
}
