//! PodDisruptionBudgets: how many pods may be evicted now. Follows `k8s.io/kubernetes/pkg/controller/disruption`.

mod plan;
mod scale;
mod stale;

use std::sync::Arc;
use std::time::Duration;

use apimachinery::stored_time::credible;
use client::{Cached, EventType, Informer, ObjectChange, ObjectKey, Store, WatchScope, WorkQueue};
use failover::suspicion::is_silent;
use jiff::Timestamp;
use k8s_openapi::api::apps::v1::{Deployment, ReplicaSet, StatefulSet};
use k8s_openapi::api::core::v1::{Node, ReplicationController};
use k8s_openapi::api::policy::v1::{PodDisruptionBudget, PodDisruptionBudgetStatus};

use self::scale::{ExpectedScale, ScaleFinder};
use crate::owner;
use crate::pod::SlimPod;
use crate::skeleton::{ControllerContext, ControllerTasks, Error, SyncResult, enqueue};
use crate::status::write_status;
use crate::template;

const NAME: &str = "disruption";

struct DisruptionController {
    budgets: Store<PodDisruptionBudget>,
    pods: Store<SlimPod>,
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
    tasks.feed(&pods, {
        let queue = queue.clone();
        let context = context.clone();
        let budgets = budgets.store();
        move |change: &ObjectChange<SlimPod>| on_pod(&queue, &context, &budgets, change)
    });
    tasks.feed(&nodes, {
        let queue = queue.clone();
        let budgets = budgets.store();
        move |change: &ObjectChange<Node>| on_node(&queue, &budgets, change)
    });
    let resized = ScaleChangeHandler { queue: queue.clone(), budgets: budgets.store() };
    resized.follow(&mut tasks, &informers.get::<Deployment>(WatchScope::all()), |object| object.spec.replicas).await;
    resized.follow(&mut tasks, &informers.get::<StatefulSet>(WatchScope::all()), |object| object.spec.replicas).await;
    resized
        .follow(&mut tasks, &informers.get::<ReplicaSet>(WatchScope::all()), |object| {
            // A ReplicaSet that belongs to a Deployment does not count by itself.
            let parent = owner::controller_of(&object.metadata);
            object.spec.replicas.filter(|_| parent.is_none_or(|parent| parent.kind != "Deployment"))
        })
        .await;
    resized
        .follow(&mut tasks, &informers.get::<ReplicationController>(WatchScope::all()), |object| {
            object.spec.as_ref().and_then(|spec| spec.replicas)
        })
        .await;
    let controller = Arc::new(DisruptionController {
        budgets: budgets.store(),
        pods: pods.store(),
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

/// Enqueues each budget that selects the pod.
fn on_pod(
    queue: &WorkQueue<ObjectKey>,
    context: &ControllerContext,
    budgets: &Store<PodDisruptionBudget>,
    change: &ObjectChange<SlimPod>,
) {
    let mut matching = Vec::new();
    for budget in budgets.list_namespace(&change.key.namespace) {
        let Ok(selector) = selector(&budget) else { continue };
        if change.old.iter().chain(&change.new).any(|pod| pod.matches(&selector)) {
            queue.add(ObjectKey::of(&*budget));
            matching.push(budget);
        }
    }
    if let ([first, _, ..], Some(pod)) = (matching.as_slice(), &change.new) {
        let namespace = pod.namespace.as_str();
        let name = pod.name.as_str();
        let text = format!(
            "Pod {namespace:?}/{name:?} matches multiple PodDisruptionBudgets.  Chose {:?} arbitrarily.",
            first.name()
        );
        context.recorder.event(&pod.reference(), EventType::Warning, "MultiplePodDisruptionBudgets", &text);
    }
}

/// Scaling a workload changes the number of pods that its budget expects.
struct ScaleChangeHandler {
    queue: WorkQueue<ObjectKey>,
    budgets: Store<PodDisruptionBudget>,
}

impl ScaleChangeHandler {
    async fn follow<T: Cached>(
        &self,
        tasks: &mut ControllerTasks,
        workloads: &Informer<T>,
        size: fn(&T) -> Option<i32>,
    ) {
        workloads.synced().await;
        let queue = self.queue.clone();
        let budgets = self.budgets.clone();
        tasks.feed(workloads, move |change: &ObjectChange<T>| {
            let of = |object: &Option<Arc<T>>| object.as_deref().and_then(size);
            if of(&change.old) != of(&change.new) {
                budgets.list_namespace(&change.key.namespace).iter().for_each(|b| queue.add(ObjectKey::of(&**b)));
            }
        });
    }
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
        let mut pods = self.pods.list_namespace(budget.namespace());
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
