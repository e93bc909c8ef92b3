//! DaemonSets run one pod on every suitable node. Follows `k8s.io/kubernetes/pkg/controller/daemon`.

mod place;
mod plan;

use std::sync::Arc;
use std::time::Duration;

use client::{Api, EventType, Index, ObjectChange, ObjectKey, Store, WatchScope, WorkQueue};
use jiff::Timestamp;
use k8s_openapi::api::apps::v1::{ControllerRevision, DaemonSet};
use k8s_openapi::api::core::v1::{Node, Pod, PodTemplateSpec};
use kube::api::PostParams;
use tokio::time::Instant;

use crate::expectations::Expectations;
use crate::failed_pods::{FailedPodBackoffs, PodPlace};
use crate::history::{self, RevisionHistory};
use crate::owner;
use crate::packed::Packed;
use crate::pod::SlimPod;
use crate::skeleton::{self, ControllerContext, ControllerTasks, Error, SyncResult, each, is_not_found};
use crate::status::{count, write_status};
use crate::template;

const NAME: &str = "daemonset";
const WORKERS: usize = 2;
/// Maximum number of pods created in one sync.
const BURST: usize = 250;

struct DaemonSetController {
    queue: WorkQueue<ObjectKey>,
    expectations: Expectations<ObjectKey>,
    sets: Store<Packed<DaemonSet>>,
    nodes: Store<Node>,
    by_uid: Index<Packed<DaemonSet>>,
    pods_by_owner: Index<SlimPod>,
    orphans: Index<SlimPod>,
    revisions: owner::Dependents<Packed<ControllerRevision>>,
    /// Without these, a pod that fails at startup would be recreated endlessly.
    backoffs: FailedPodBackoffs,
    context: ControllerContext,
}

pub async fn run(context: ControllerContext) -> Result<(), Error> {
    let sets = context.informers.get::<Packed<DaemonSet>>(WatchScope::all());
    let pods = context.informers.get::<SlimPod>(WatchScope::all());
    let nodes = context.informers.get::<Node>(WatchScope::all());
    let revisions = context.informers.get::<Packed<ControllerRevision>>(WatchScope::all());
    sets.synced().await;
    pods.synced().await;
    nodes.synced().await;
    revisions.synced().await;
    let queue = WorkQueue::new(NAME);
    let controller = Arc::new(DaemonSetController {
        queue: queue.clone(),
        expectations: Expectations::new(&queue),
        by_uid: owner::by_uid(&sets.store()),
        sets: sets.store(),
        nodes: nodes.store(),
        pods_by_owner: owner::pods_by_owner(&pods.store()),
        orphans: owner::orphan_pods(&pods.store()),
        revisions: owner::Dependents::new(&revisions.store()),
        backoffs: FailedPodBackoffs::default(),
        context: context.clone(),
    });
    let mut tasks = ControllerTasks::new();
    tasks.feed(&sets, skeleton::enqueue(&controller.queue));
    tasks.feed_with(&pods, &controller, |c, change| c.on_pod(change));
    tasks.feed_with(&nodes, &controller, |c, change| c.on_node(change));
    tasks.feed_with(&revisions, &controller, |c, change| {
        for key in owner::affected_by_dependent(change, &c.sets, |set| &set.spec.selector) {
            c.queue.add(key);
        }
    });
    tasks.work_with(NAME, &controller.queue, WORKERS, &controller, |c, key| async move { c.sync(key).await });
    tasks.run(&context).await
}

impl DaemonSetController {
    fn on_pod(&self, change: &ObjectChange<SlimPod>) {
        let affected = owner::affected(change, "DaemonSet", &self.by_uid, &self.sets, |set, pod| {
            template::selector(Some(&set.spec.selector)).is_ok_and(|selector| pod.matches(&selector))
        });
        owner::settle(&self.expectations, change).into_iter().chain(affected).for_each(|key| self.queue.add(key));
    }

    /// Heartbeats do not matter here, only whether pods fit on the node.
    fn on_node(&self, change: &ObjectChange<Node>) {
        let place = |node: &Arc<Node>| (node.metadata.labels.clone(), node.spec.clone());
        if change.old.as_ref().map(place) != change.new.as_ref().map(place) {
            for set in self.sets.list() {
                self.queue.add(ObjectKey::of(&*set));
            }
        }
    }

    async fn sync(&self, key: ObjectKey) -> SyncResult {
        let Some(set) = self.sets.get_key(&key) else {
            self.expectations.forget(&key);
            return Ok(None);
        };
        let set = set.whole()?;
        let selector = template::selector(Some(&set.spec.selector))?;
        if selector.is_everything() {
            let text = "This daemon set is selecting all pods. A non-empty selector is required.";
            self.event(&set, EventType::Warning, "SelectingAll", text);
            return Ok(None);
        }
        if set.metadata.deletion_timestamp.is_some() {
            return Ok(None);
        }
        let settled = self.expectations.satisfied(&key);
        let now = self.context.now();
        let uid = set.metadata.uid.as_deref().unwrap_or("");
        let candidates = self.pods_by_owner.get(uid).into_iter().chain(self.orphans.get(&key.namespace));
        let pods =
            owner::claim_pods(&self.context.client, &*set, candidates, |pod| pod.matches(&selector), None).await?;
        let history = RevisionHistory {
            client: &self.context.client,
            owner: &*set,
            selector: &selector,
            hash_label: history::HASH_LABEL,
            is_live: &|revision| pods.iter().any(|pod| plan::is_of(pod, history::hash(revision))),
            template: &set.spec.template,
            collisions: set.status.as_ref().and_then(|status| status.collision_count),
        };
        let revisions = match history.sync(&self.revisions).await {
            Err(Error::Collision) => return self.note_collision(&set).await,
            outcome => outcome?,
        };
        let hash = history::hash(&revisions.current).to_owned();
        let pod_template = place::daemon_template(&set, &hash);
        let nodes = self.nodes.list();
        let by_node = plan::by_node(&pods);
        let mut managed = Ok(None);
        if settled {
            managed = self.manage(&key, &set, &pod_template, &nodes, &by_node, &hash, now).await;
            // Unlike a StatefulSet's limit, this one includes the old revisions that have pods.
            let live = count(revisions.old.iter().filter(|revision| (history.is_live)(revision)).count());
            history.truncate(&revisions.old, (set.spec.revision_history_limit.unwrap_or(10) - live).max(0)).await?;
        }
        write_status(&self.context.client, &*set, plan::status(&set, &pod_template, &nodes, &by_node, &hash, now))
            .await?;
        let min_ready = set.spec.min_ready_seconds.unwrap_or(0);
        let available = pods.iter().map(|pod| pod.available_in(min_ready, now)).filter(|wait| !wait.is_zero()).min();
        Ok(managed?.into_iter().chain(available).min())
    }

    async fn manage(
        &self,
        key: &ObjectKey,
        set: &DaemonSet,
        pod_template: &PodTemplateSpec,
        nodes: &[Arc<Node>],
        by_node: &plan::ByNode,
        hash: &str,
        now: Timestamp,
    ) -> Result<Option<Duration>, Error> {
        let mut plan = plan::manage(set, pod_template, nodes, by_node, hash, now);
        let mut again: Option<Duration> = None;
        for (pod, failed) in &plan.ended {
            let node = plan::node_of(pod);
            let wait = if *failed { self.wait(set, pod) } else { Duration::ZERO };
            if !wait.is_zero() {
                again = Some(again.map_or(wait, |again| again.min(wait)));
                plan.delete.retain(|other| other.uid != pod.uid);
            } else if *failed {
                let text = format!(
                    "Found failed daemon pod {}/{} on node {node}, will try to kill it",
                    pod.namespace, pod.name
                );
                self.event(set, EventType::Warning, "FailedDaemonPod", &text);
            } else {
                let text = format!(
                    "Found succeeded daemon pod {}/{} on node {node}, will try to delete it",
                    pod.namespace, pod.name
                );
                self.event(set, EventType::Normal, "SucceededDaemonPod", &text);
            }
        }
        if plan.create.is_empty() && plan.delete.is_empty() {
            let fits = |node: &&Arc<Node>| place::should_run(pod_template, node).0;
            let wanted: Vec<String> = nodes.iter().filter(fits).filter_map(|node| node.metadata.name.clone()).collect();
            plan = plan::roll(set, &wanted, by_node, hash, now);
        }
        let deleted = each(plan.delete.iter().map(|pod| self.delete(key, set, pod)).collect()).await;
        self.create(key, set, pod_template, plan.create).await?;
        deleted?;
        Ok(again)
    }

    /// How long the node's failed pod has to stay.
    fn wait(&self, set: &DaemonSet, pod: &SlimPod) -> Duration {
        self.backoffs.left(PodPlace::new(&set.metadata, plan::node_of(pod)), pod, &[], Instant::now())
    }

    async fn create(
        &self,
        key: &ObjectKey,
        set: &DaemonSet,
        pod_template: &PodTemplateSpec,
        nodes: Vec<String>,
    ) -> Result<(), Error> {
        let api: Api<Pod> = Api::namespaced(self.context.client.clone(), &key.namespace);
        let count = nodes.len().min(BURST);
        let nodes = parking_lot::Mutex::new(nodes.into_iter());
        crate::replicaset::slow_start(count, Some(pod_template), || async {
            let Some(node) = nodes.lock().next() else { return Ok(()) };
            let mut pod = template::pod(pod_template, &key.namespace, template::controller_ref(set));
            place::pin(pod.spec.get_or_insert_default(), &node);
            let name = ObjectKey::new(&key.namespace, pod.metadata.name.as_deref().unwrap_or(""));
            self.expectations.expect_creation(key, name.clone());
            match api.create(&PostParams::default(), &pod).unread().await {
                Ok(()) => {
                    self.event(set, EventType::Normal, "SuccessfulCreate", &format!("Created pod: {}", name.name));
                    Ok(())
                }
                Err(error) => {
                    self.expectations.created(&name);
                    if skeleton::is_terminating(&error) {
                        return Ok(());
                    }
                    let text = format!("Error creating: {}", skeleton::message(&error));
                    self.event(set, EventType::Warning, "FailedCreate", &text);
                    Err(Error::Client(error))
                }
            }
        })
        .await
    }

    async fn delete(&self, key: &ObjectKey, set: &DaemonSet, pod: &SlimPod) -> Result<(), Error> {
        let api: Api<Pod> = Api::namespaced(self.context.client.clone(), &key.namespace);
        self.expectations.expect_deletion(key, &pod.uid);
        match api.delete(&pod.name, &skeleton::delete_uid(&pod.uid)).await {
            Ok(_) => {
                self.event(set, EventType::Normal, "SuccessfulDelete", &format!("Deleted pod: {}", pod.name));
                Ok(())
            }
            Err(error) => {
                self.expectations.deleted(&pod.uid);
                if is_not_found(&error) { Ok(()) } else { Err(error.into()) }
            }
        }
    }

    async fn note_collision(&self, set: &DaemonSet) -> SyncResult {
        let mut status = set.status.clone().unwrap_or_default();
        status.collision_count = Some(status.collision_count.unwrap_or(0) + 1);
        write_status(&self.context.client, set, status).await?;
        Err(Error::Collision)
    }

    fn event(&self, set: &DaemonSet, kind: EventType, reason: &str, text: &str) {
        self.context.recorder.event(&client::recorder::reference(set), kind, reason, text);
    }
}
