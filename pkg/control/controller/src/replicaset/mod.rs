//! ReplicaSets and ReplicationControllers maintain a number of pods. One controller serves both kinds (see [`kind`]).
//! Follows `k8s.io/kubernetes/pkg/controller/replicaset`.

mod kind;
mod overlap;
mod plan;
mod rank;
mod refused;
mod slow_start;
mod spare;

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use client::{Api, EventType, Index, ObjectChange, ObjectKey, Store, WorkQueue};
use compact_str::CompactString;
use failover::boot::ACCEPTS_OVERLAP;
use failover::permit::INHERITED_FROM;
use failover::spare::SPARE_FOR;
use k8s_openapi::api::core::v1::{Node, Pod};
use kube::api::{Patch, PatchParams, PostParams};
use serde_json::json;
use tokio::time::Instant;

pub use kind::{ReplicaKind, ReplicaStatus};
pub(crate) use slow_start::slow_start;
pub use spare::SparePods;

use self::overlap::OverlapPolicy;
use self::refused::RefusedPodPlan;
use self::spare::SparePodPolicy;
use self::spare::handover::Handovers;
use self::spare::plan::{SparePodPlan, StrandedPods};
use crate::expectations::Expectations;
use crate::failed_pods::{self, FailedPodBackoffs, PodPlace};
use crate::owner;
use crate::packed::Packed;
use crate::permit;
use crate::pod::SlimPod;
use crate::skeleton::{self, ControllerContext, ControllerTasks, Error, SyncResult};
use crate::spare_pairs;
use crate::template;

const WORKERS: usize = 5;
/// Maximum number of pods created or deleted in one sync.
const BURST: usize = 500;
/// After a refused spare or mark. The queue's backoff would grow until the eviction, and then delay the pod's replacement by minutes.
const SPARE_RETRY: Duration = Duration::from_secs(10);

pub async fn run<K: ReplicaKind>(context: ControllerContext, spare_pods: Option<SparePods>) -> Result<(), Error> {
    let sets = context.informers.get::<Packed<K>>(client::WatchScope::all());
    let pods = context.informers.get::<SlimPod>(client::WatchScope::all());
    let nodes = context.informers.get::<Node>(client::WatchScope::all());
    nodes.synced().await;
    sets.synced().await;
    pods.synced().await;
    let queue = WorkQueue::new(K::QUEUE);
    let mut tasks = ControllerTasks::new();
    let overlap =
        if K::KIND == "ReplicaSet" { Some(OverlapPolicy::follow(&context, &queue, &mut tasks).await) } else { None };
    let spares = match spare_pods.zip(overlap.clone()) {
        Some((settings, overlap)) => {
            Some(SparePodPolicy::follow(settings, overlap, &context, &queue, &mut tasks).await)
        }
        None => None,
    };
    let controller = Arc::new(ReplicaSetController::<K> {
        queue: queue.clone(),
        expectations: Expectations::new(&queue),
        pods_by_owner: owner::pods_by_owner(&pods.store()),
        orphans: owner::orphan_pods(&pods.store()),
        by_uid: owner::by_uid(&sets.store()),
        by_owner: owner::by_owner(&sets.store()),
        sets: sets.store(),
        nodes: nodes.store(),
        overlap,
        spares,
        handovers: Handovers::default(),
        backoffs: FailedPodBackoffs::default(),
        context: context.clone(),
    });
    tasks.feed_with(&sets, &controller, |c, change| c.on_set(change));
    tasks.feed_with(&pods, &controller, |c, change| c.on_pod(change));
    tasks.work_with(K::QUEUE, &controller.queue, WORKERS, &controller, |c, key| async move { c.sync(key).await });
    tasks.run(&context).await
}

struct ReplicaSetController<K: ReplicaKind> {
    queue: WorkQueue<ObjectKey>,
    expectations: Expectations<ObjectKey>,
    pods_by_owner: Index<SlimPod>,
    orphans: Index<SlimPod>,
    by_uid: Index<Packed<K>>,
    by_owner: Index<Packed<K>>,
    sets: Store<Packed<K>>,
    nodes: Store<Node>,
    overlap: Option<Arc<OverlapPolicy>>,
    spares: Option<Arc<SparePodPolicy>>,
    handovers: Handovers,
    backoffs: FailedPodBackoffs,
    context: ControllerContext,
}

impl<K: ReplicaKind> ReplicaSetController<K> {
    fn on_set(&self, change: &ObjectChange<Packed<K>>) {
        if let (Some(old), Some(new)) = (&change.old, &change.new)
            && old.metadata().uid != new.metadata().uid
        {
            self.expectations.forget(&change.key);
        }
        self.queue.add(change.key.clone());
    }

    fn on_pod(&self, change: &ObjectChange<SlimPod>) {
        let affected = owner::affected(change, K::KIND, &self.by_uid, &self.sets, |set, pod| {
            !pod.is_deleting()
                && !set.pod_selector_is_empty()
                && set.pod_selector().is_ok_and(|selector| pod.matches(&selector))
        });
        owner::settle(&self.expectations, change).into_iter().chain(affected).for_each(|key| self.queue.add(key));
    }

    async fn sync(&self, key: ObjectKey) -> SyncResult {
        let Some(set) = self.sets.get_key(&key) else {
            self.expectations.forget(&key);
            self.handovers.forget(&key);
            return Ok(None);
        };
        let set = set.whole()?;
        // Checked before the pods are read, which can then only be newer.
        let settled = self.expectations.satisfied(&key);
        let (pods, refused) = self.claim(&set).await?;
        let now = self.context.now();
        let stranded = self.spares.as_ref().map(|spares| spares.stranded(&*set, &pods)).unwrap_or_default();
        let mut plan = SparePodPlan::of(&pods, &stranded, |pod| pod.is_available(set.min_ready_seconds(), now));
        let handover = self.handovers.due(&key, &plan.superfluous, Instant::now());
        plan.obsolete.extend(handover.doomed);
        let lacks = plan::lacks(&*set, &plan.replicas);
        let may_act = settled && set.metadata().deletion_timestamp.is_none();
        let due = if may_act { self.back_off(&set, &pods, refused, &plan) } else { RefusedPodPlan::default() };
        let failure = if may_act { self.manage(&key, &set, &plan, &stranded, &due).await.err() } else { None };
        // No replica is missing if a spare is refused, so that is no condition.
        let spared = if may_act && lacks == 0 { self.create_spares(&key, &set, &due.uncovered).await } else { Ok(()) };
        let refused = match &failure {
            None => None,
            Some(Error::Client(error)) => Some(skeleton::message(error)),
            Some(other) => Some(other.to_string()),
        };
        let serving = plan.replicas.iter().map(|replica| plan.serving(replica));
        let counted: Vec<_> = serving.chain(pods.iter().filter(|pod| pod.is_deleting())).cloned().collect();
        let status = plan::status(&*set, &counted, &stranded, refused.as_deref().map(|m| (m, lacks)), now);
        self.write_status(&set, &status).await?;
        let marked = if may_act { self.mark(&set, &pods, &plan, &handover.handed_back).await } else { Ok(()) };
        let next = plan::next_available(&*set, &pods, now).into_iter().chain(due.again).chain(handover.again).min();
        match (failure, spared.and(marked)) {
            (None, Ok(())) => Ok(next),
            (None, Err(error)) if !error.is_outage() => Ok(Some(next.map_or(SPARE_RETRY, |at| at.min(SPARE_RETRY)))),
            (Some(error), _) | (None, Err(error)) => Err(error),
        }
    }

    /// The set's pods that have not ended, and those that a node has refused.
    async fn claim(&self, set: &Arc<K>) -> Result<(Vec<Arc<SlimPod>>, Vec<Arc<SlimPod>>), Error> {
        let uid = set.metadata().uid.as_deref().unwrap_or("");
        let namespace = set.namespace();
        let selector = set.pod_selector()?;
        let mut owned = self.pods_by_owner.get(uid);
        owned.retain(|pod| pod.namespace == namespace);
        let refused = owned.iter().filter(|pod| pod.is_refused && !pod.is_deleting()).cloned().collect();
        // A pod that has ended is no replica, so it is neither adopted nor released.
        let candidates = owned.into_iter().chain(self.orphans.get(namespace)).filter(|pod| !pod.is_finished());
        let matches = |pod: &SlimPod| !set.pod_selector_is_empty() && pod.matches(&selector);
        Ok((owner::claim_pods(&self.context.client, &**set, candidates, matches, None).await?, refused))
    }

    fn accepts_overlap(&self, set: &K) -> Option<bool> {
        self.overlap.as_ref()?.accepts_overlap(set)
    }

    /// Keeps the annotations right that tell others whether a spare has handed back, and whether a pod accepts overlap.
    async fn mark(
        &self,
        set: &K,
        pods: &[Arc<SlimPod>],
        plan: &SparePodPlan,
        handed_back: &[CompactString],
    ) -> Result<(), Error> {
        for spare in plan.kept_spares() {
            if let Some(value) = spare_pairs::new_annotation(spare, handed_back.contains(&spare.uid)) {
                self.annotate(spare, SPARE_FOR, Some(&value)).await?;
            }
        }
        let Some(accepts) = self.accepts_overlap(set) else { return Ok(()) };
        for pod in pods.iter().filter(|pod| overlap::has_wrong_mark(pod, accepts)) {
            self.annotate(pod, INHERITED_FROM, (!overlap::is_marked(pod)).then_some(ACCEPTS_OVERLAP)).await?;
        }
        Ok(())
    }

    /// Leaves a newer version of the pod alone, which may have a permit's source under the same key. It brings another sync.
    async fn annotate(&self, pod: &SlimPod, key: &str, value: Option<&str>) -> Result<(), Error> {
        let api: Api<Pod> = Api::namespaced(self.context.client.clone(), &pod.namespace);
        let patch = json!({ "metadata": { "resourceVersion": pod.resource_version, "annotations": { key: value } } });
        match api.patch(&pod.name, &PatchParams::default(), &Patch::Merge(&patch)).unread().await {
            Err(error) if skeleton::is_conflict(&error) => Ok(()),
            outcome => Ok(skeleton::ignore_not_found(outcome)?),
        }
    }

    /// Decides which of the missing pods are due. The successors of refused pods wait, as do those of pods whose permits
    /// are still running.
    fn back_off(
        &self,
        set: &K,
        pods: &[Arc<SlimPod>],
        refused: Vec<Arc<SlimPod>>,
        plan: &SparePodPlan,
    ) -> RefusedPodPlan {
        let ending = pods.iter().filter(|pod| permit::is_ending(pod, &self.nodes)).count();
        let missing = usize::try_from(plan::lacks(set, &plan.replicas)).unwrap_or(0).saturating_sub(ending);
        if refused.is_empty() && plan.uncovered.is_empty() && pods.len() == plan.replicas.len() {
            self.backoffs.forget_if_started(set.metadata(), set.replicas(), pods);
        }

        let peers = if refused.is_empty() { Vec::new() } else { [pods, &refused].concat() };
        let left = |pod: &SlimPod| self.backoffs.left(PodPlace::new(set.metadata(), ""), pod, &peers, Instant::now());
        let due = RefusedPodPlan::of(refused, missing, &plan.uncovered, left);
        if let Some(pod) = due.kept.first() {
            failed_pods::report_refusal(&self.context.recorder, &client::recorder::reference(set), pod);
        }
        due
    }

    /// Creates missing pods or deletes excess ones.
    async fn manage(
        &self,
        key: &ObjectKey,
        set: &Arc<K>,
        plan: &SparePodPlan,
        stranded: &StrandedPods,
        due: &RefusedPodPlan,
    ) -> Result<(), Error> {
        let lacks = plan::lacks(&**set, &plan.replicas);
        let created = slow_start(due.missing.min(BURST), set.template(), || self.create(key, set, None)).await;
        let surplus = usize::try_from(-lacks).unwrap_or(0).min(BURST);
        let mut doomed: Vec<_> = plan.obsolete.iter().chain(&due.doomed).take(BURST - surplus).cloned().collect();
        if surplus > 0 {
            let related = self.related_on_nodes(set);
            let mut ranked = rank::to_delete(plan, stranded, &related, surplus, self.context.now());
            ranked.retain(|pod| plan.obsolete.iter().all(|spare| spare.uid != pod.uid));
            doomed.extend(ranked);
        }
        created.and(self.delete(key, set, doomed).await)
    }

    async fn create_spares(&self, key: &ObjectKey, set: &Arc<K>, originals: &[Arc<SlimPod>]) -> Result<(), Error> {
        if !originals.is_empty() && self.spares.as_ref().is_some_and(|spares| spares.holds_back(key)) {
            let text = "Pods on lost nodes get no spare while more than half of the nodes are lost";
            self.context.recorder.event(&client::recorder::reference(&**set), EventType::Warning, "NoSpare", text);
            return Ok(());
        }
        let next = AtomicUsize::new(0);
        let create = || self.create(key, set, Some(&originals[next.fetch_add(1, Ordering::Relaxed)]));
        slow_start(originals.len().min(BURST), set.template(), create).await
    }

    /// Creates a replica, or a spare for `original`.
    async fn create(&self, key: &ObjectKey, set: &Arc<K>, original: Option<&SlimPod>) -> Result<(), Error> {
        let api: Api<Pod> = Api::namespaced(self.context.client.clone(), &key.namespace);
        let Some(pod_template) = set.template() else { return Ok(()) };
        let mut pod = template::pod(pod_template, &key.namespace, template::controller_ref(&**set));
        if self.accepts_overlap(set) == Some(true) {
            pod.metadata.annotations.get_or_insert_default().insert(INHERITED_FROM.into(), ACCEPTS_OVERLAP.into());
        }
        if let Some(original) = original {
            pod.metadata.annotations.get_or_insert_default().insert(SPARE_FOR.into(), original.name.to_string());
        }
        let name = ObjectKey::new(&key.namespace, pod.metadata.name.as_deref().unwrap_or(""));
        self.expectations.expect_creation(key, name.clone());
        let outcome = api.create(&PostParams::default(), &pod).await.map(|pod| pod.metadata.name.unwrap_or_default());
        if let Err(error) = &outcome {
            self.expectations.created(&name);
            if skeleton::is_terminating(error) {
                // Nothing can be created any more, and the set will be deleted too.
                return Ok(());
            }
        }
        let (kind, reason, text) = creation_event(&outcome, original);
        self.context.recorder.event(&client::recorder::reference(&**set), kind, reason, &text);
        Ok(outcome.map(drop)?)
    }

    async fn delete(&self, key: &ObjectKey, set: &Arc<K>, doomed: Vec<Arc<SlimPod>>) -> Result<(), Error> {
        let api: Api<Pod> = Api::namespaced(self.context.client.clone(), &key.namespace);
        let reference = client::recorder::reference(&**set);
        for pod in &doomed {
            self.expectations.expect_deletion(key, &pod.uid);
        }
        let deletions = doomed.iter().map(|pod| {
            let api = &api;
            let reference = &reference;
            async move {
                match api.delete(&pod.name, &skeleton::delete_uid(&pod.uid)).await {
                    Ok(_) => {
                        let text = format!("Deleted pod: {}", pod.name);
                        self.context.recorder.event(reference, EventType::Normal, "SuccessfulDelete", &text);
                        Ok(())
                    }
                    Err(error) => {
                        self.expectations.deleted(&pod.uid);
                        if skeleton::is_not_found(&error) {
                            return Ok(());
                        }
                        let text = format!("Error deleting: {}", skeleton::message(&error));
                        self.context.recorder.event(reference, EventType::Warning, "FailedDelete", &text);
                        Err(Error::Client(error))
                    }
                }
            }
        });
        futures::future::join_all(deletions).await.into_iter().collect()
    }

    /// Number of active pods per node that belong to sets with the same controller: the fuller node loses a pod first.
    fn related_on_nodes(&self, set: &Arc<K>) -> std::collections::HashMap<CompactString, usize> {
        let siblings = owner::controller_of(set.metadata()).map(|controller| self.by_owner.get(&controller.uid));
        let siblings = siblings.iter().flatten().filter(|other| other.namespace() == set.namespace());
        let uids = siblings.map(|other| &other.metadata().uid).chain([&set.metadata().uid]).flatten();
        let mut counts = std::collections::HashMap::new();
        for uid in std::collections::HashSet::<&String>::from_iter(uids) {
            for pod in self.pods_by_owner.get(uid).iter().filter(|pod| pod.is_active()) {
                *counts.entry(pod.node_name.clone()).or_insert(0) += 1;
            }
        }
        counts
    }

    async fn write_status(&self, set: &Arc<K>, status: &ReplicaStatus) -> Result<(), Error> {
        if set.status() == *status {
            return Ok(());
        }
        let metadata = set.metadata();
        let namespace = metadata.namespace.as_deref().unwrap_or("");
        let name = metadata.name.as_deref().unwrap_or("");
        let mut wanted = (**set).clone();
        wanted.set_status(status);
        let api = K::api(&self.context.client, namespace);
        match api.replace_status(name, &PostParams::default(), &wanted).await {
            Err(error) if skeleton::is_not_found(&error) => Ok(()),
            outcome => Ok(outcome.map(|_| ())?),
        }
    }
}

/// `outcome` has the name of the new pod.
fn creation_event(outcome: &kube::Result<String>, original: Option<&SlimPod>) -> (EventType, &'static str, String) {
    let spare = original.map(|original| format!("spare for {} on the lost node {}", original.name, original.node_name));
    match (outcome.as_ref().map_err(skeleton::message), spare) {
        (Ok(name), None) => (EventType::Normal, "SuccessfulCreate", format!("Created pod: {name}")),
        (Ok(name), Some(spare)) => (EventType::Normal, "SpareCreated", format!("Created pod {name} as a {spare}")),
        (Err(why), None) => (EventType::Warning, "FailedCreate", format!("Error creating: {why}")),
        (Err(why), Some(spare)) => (EventType::Warning, "NoSpare", format!("Cannot create a {spare}: {why}")),
    }
}
