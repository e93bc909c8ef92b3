//! PodDisruptionBudgets: how many pods may be evicted now. Follows `k8s.io/kubernetes/pkg/controller/disruption`.

mod plan;
mod scale;
mod stale;

use std::collections::{BTreeMap, HashSet};
use std::sync::Arc;
use std::time::Duration;

use apimachinery::stored_time::credible;
use client::{Cached, EventType, Index, Informers, ObjectChange, ObjectKey, Store, WatchScope, WorkQueue};
use failover::suspicion::is_silent;
use jiff::Timestamp;
use k8s_openapi::api::apps::v1::{Deployment, ReplicaSet, StatefulSet};
use k8s_openapi::api::core::v1::{Node, ReplicationController};
use k8s_openapi::api::policy::v1::{PodDisruptionBudget, PodDisruptionBudgetStatus};

use self::scale::{ExpectedScale, ScaleFinder};
use crate::owner;
use crate::packed::{Packable, Packed};
use crate::pod::SlimPod;
use crate::selecting::{ByLabel, BySelector};
use crate::skeleton::{ControllerContext, ControllerTasks, Error, SyncResult, enqueue};
use crate::status::write_status;
use crate::template;

const NAME: &str = "disruption";

struct DisruptionController {
    budgets: Store<PodDisruptionBudget>,
    pods: ByLabel,
    nodes: Store<Node>,
    scales: ScaleFinder,
    context: ControllerContext,
}

pub async fn run(context: ControllerContext) -> Result<(), Error> {
    let informers = &context.informers;
    let budgets = informers.get::<PodDisruptionBudget>(WatchScope::all());
    let pods = informers.get::<SlimPod>(WatchScope::all());
    let nodes = informers.get::<Node>(WatchScope::all());
    nodes.synced().await;
    budgets.synced().await;
    pods.synced().await;
    let queue: WorkQueue<ObjectKey> = WorkQueue::new(NAME);
    let mut tasks = ControllerTasks::new();
    tasks.feed(&budgets, enqueue(&queue));
    let finder = Arc::new(BudgetFinder {
        queue: queue.clone(),
        budgets: BySelector::new(&budgets.store(), demanded_labels),
        pods_by_owner: owner::pods_by_owner(&pods.store()),
        sets_by_owner: owner::by_owner(&informers.get(WatchScope::all()).store()),
        context: context.clone(),
    });
    tasks.feed_with(&pods, &finder, BudgetFinder::on_pod);
    tasks.feed(&nodes, {
        let queue = queue.clone();
        let budgets = budgets.store();
        move |change: &ObjectChange<Node>| on_node(&queue, &budgets, change)
    });
    finder.follow(&mut tasks, informers, |object: &Deployment| object.spec.replicas).await;
    finder.follow(&mut tasks, informers, |object: &StatefulSet| object.spec.replicas).await;
    finder.follow(&mut tasks, informers, |object: &ReplicationController| object.spec.as_ref()?.replicas).await;
    finder.follow(&mut tasks, informers, own_size).await;
    let controller = Arc::new(DisruptionController {
        budgets: budgets.store(),
        pods: ByLabel::new(pods.store()),
        nodes: nodes.store(),
        scales: ScaleFinder::new(informers, context.client.clone()),
        context: context.clone(),
    });
    tasks.work_with(NAME, &queue, 1, &controller, |c, key| async move { c.sync(key).await });
    stale::start(&mut tasks, &context, &pods);
    tasks.run(&context).await
}

/// Enqueues all budgets when a node becomes suspected or returns, which is rare.
fn on_node(queue: &WorkQueue<ObjectKey>, budgets: &Store<PodDisruptionBudget>, change: &ObjectChange<Node>) {
    if change.old.as_deref().is_some_and(is_silent) != change.new.as_deref().is_some_and(is_silent) {
        budgets.list().iter().for_each(|budget| queue.add(ObjectKey::of(&**budget)));
    }
}

/// A ReplicaSet that belongs to a Deployment does not count by itself.
fn own_size(set: &ReplicaSet) -> Option<i32> {
    let parent = owner::controller_of(&set.metadata);
    set.spec.replicas.filter(|_| parent.is_none_or(|parent| parent.kind != "Deployment"))
}

/// Enqueues the budgets that a change of a pod or of a workload concerns.
struct BudgetFinder {
    queue: WorkQueue<ObjectKey>,
    budgets: BySelector<PodDisruptionBudget>,
    pods_by_owner: Index<SlimPod>,
    sets_by_owner: Index<Packed<ReplicaSet>>,
    context: ControllerContext,
}

impl BudgetFinder {
    /// Enqueues and returns the budgets that select the pod.
    fn enqueue(&self, pod: &SlimPod) -> Vec<Arc<PodDisruptionBudget>> {
        let mut budgets = self.budgets.candidates(pod);
        budgets.retain(|budget| selector(budget).is_ok_and(|selector| pod.matches(&selector)));
        budgets.iter().for_each(|budget| self.queue.add(ObjectKey::of(&**budget)));
        budgets
    }

    fn on_pod(&self, change: &ObjectChange<SlimPod>) {
        if let Some(old) = &change.old {
            self.enqueue(old);
        }
        if let Some(pod) = &change.new
            && let [first, _, ..] = self.enqueue(pod).as_slice()
        {
            let namespace = pod.namespace.as_str();
            let name = pod.name.as_str();
            let text = format!(
                "Pod {namespace:?}/{name:?} matches multiple PodDisruptionBudgets.  Chose {:?} arbitrarily.",
                first.name()
            );
            self.context.recorder.event(&pod.reference(), EventType::Warning, "MultiplePodDisruptionBudgets", &text);
        }
    }

    /// Scaling a workload changes the number of pods that the budgets of its pods expect.
    async fn follow<K: Packable>(
        self: &Arc<Self>,
        tasks: &mut ControllerTasks,
        informers: &Informers,
        size: fn(&K) -> Option<i32>,
    ) {
        let workloads = informers.get::<Packed<K>>(WatchScope::all());
        workloads.synced().await;
        let finder = self.clone();
        tasks.feed(&workloads, move |change: &ObjectChange<Packed<K>>| {
            let [old, new] = [&change.old, &change.new].map(|it| it.as_ref().and_then(|workload| size(workload)));
            if old != new {
                let uids = change.old.iter().chain(&change.new).filter_map(|it| K::metadata(it).uid.as_deref());
                uids.for_each(|uid| finder.on_scale(uid));
            }
        });
    }

    fn on_scale(&self, uid: &str) {
        let sets = self.sets_by_owner.get(uid);
        let owners = sets.iter().filter_map(|set| set.metadata.uid.as_deref()).chain([uid]);
        let mut seen = HashSet::new();
        for pod in owners.flat_map(|owner| self.pods_by_owner.get(owner)) {
            if seen.insert((pod.namespace.clone(), pod.labels.clone())) {
                self.enqueue(&pod);
            }
        }
    }
}

fn demanded_labels(budget: &PodDisruptionBudget) -> Option<&BTreeMap<String, String>> {
    budget.spec.as_ref()?.selector.as_ref()?.match_labels.as_ref()
}

fn selector(budget: &PodDisruptionBudget) -> Result<apimachinery::labels::LabelSelector, Error> {
    template::selector(budget.spec.as_ref().and_then(|spec| spec.selector.as_ref()))
}

impl DisruptionController {
    async fn sync(&self, key: ObjectKey) -> SyncResult {
        let Some(budget) = self.budgets.get_key(&key) else { return Ok(None) };
        let now = self.context.now();
        let (status, again) = match self.status(&budget, now).await {
            Ok(status) => {
                let granted = status.disrupted_pods.iter().flatten();
                let end = granted.map(|(_, at)| credible(at.0, now).as_second() + plan::GRANTED_SECONDS).min();
                (status, Ok(end.map(|at| Duration::from_secs(u64::try_from(at - now.as_second()).unwrap_or(0).max(1)))))
            }
            Err(error) => {
                let text = format!("Failed to calculate the number of expected pods: {error}");
                self.event(&budget, EventType::Warning, "CalculateExpectedPodCountFailed", &text);
                let status = plan::failed(&budget, &error.to_string(), now);
                // Errors in the objects themselves are fixed by changing them, so there is no retry.
                (status, if matches!(error, Error::Invalid(_)) { Ok(None) } else { Err(error) })
            }
        };
        write_status(&self.context.client, &*budget, status).await?;
        again
    }

    async fn status(&self, budget: &PodDisruptionBudget, now: Timestamp) -> Result<PodDisruptionBudgetStatus, Error> {
        let selector = selector(budget)?;
        let mut pods = self.pods.candidates(budget.namespace(), demanded_labels(budget));
        pods.retain(|pod| pod.matches(&selector));
        if pods.is_empty() {
            self.event(budget, EventType::Normal, "NoPods", "No matching pods found");
        }
        let expected =
            if plan::counts_workloads(budget) { self.scales.expected(&pods).await? } else { ExpectedScale::default() };
        if expected.unmanaged {
            let text = plan::unmanaged_text(budget.spec.as_ref().and_then(|spec| spec.selector.as_ref()));
            self.event(budget, EventType::Warning, "UnmanagedPods", &text);
        }
        for pod in plan::not_deleted(budget, &pods, now) {
            let text = format!("Pod was expected by PDB {} to be deleted but it wasn't", ObjectKey::of(budget));
            self.context.recorder.event(&pod.reference(), EventType::Warning, "NotDeleted", &text);
        }
        let may_be_dead = |pod: &SlimPod| self.nodes.get("", &pod.node_name).is_some_and(|node| is_silent(&node));
        Ok(plan::status(budget, &pods, may_be_dead, expected.pods, now))
    }

    fn event(&self, budget: &PodDisruptionBudget, kind: EventType, reason: &str, text: &str) {
        self.context.recorder.event(&client::recorder::reference(budget), kind, reason, text);
    }
}
