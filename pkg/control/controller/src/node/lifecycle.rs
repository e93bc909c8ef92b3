//! Node health: a silent node becomes Unknown, and taints keep pods off unhealthy nodes.
//! Follows `k8s.io/kubernetes/pkg/controller/nodelifecycle`.
//!
//! A node counts as silent by the time since this process last saw its status or Lease change, never by the node's
//! clock. Each node has a timer that fires when its silence becomes too long.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use client::{Api, Cached as _, Client, EventType, Index, ObjectChange, ObjectKey, Store, WatchScope, WorkQueue};
use component_base::clock::until_beat;
use failover::node_faults::{self, NewPods};
use k8s_openapi::api::coordination::v1::Lease;
use k8s_openapi::api::core::v1::{Node, NodeCondition, Pod, Taint};
use kube::api::{ListParams, Patch, PatchParams};
use parking_lot::Mutex;
use serde_json::json;
use tokio::time::Instant;

use super::plan::{self, EvictionTaintAction, ZoneEvictionPace};
use super::silence::HeartbeatTracker;
use crate::pod::SlimPod;
use crate::skeleton::{ControllerContext, ControllerTasks, Error, SyncResult, each, ignore_not_found};

const NAME: &str = "node_lifecycle_controller";
const WORKERS: usize = 8;
pub(super) const LEASES: &str = "kube-node-lease";

struct NodeLifecycleController {
    queue: WorkQueue<ObjectKey>,
    nodes: Store<Node>,
    pods_by_node: Index<SlimPod>,
    leases: Store<Lease>,
    /// How long a node may be silent.
    grace: Duration,
    silence: Mutex<HeartbeatTracker>,
    /// When pods may be evicted from the next node of each zone.
    next_eviction: Mutex<HashMap<String, Instant>>,
    context: ControllerContext,
}

/// Pods by node.
pub(crate) fn pods_by_node(pods: &Store<SlimPod>) -> Index<SlimPod> {
    pods.index("node", |pod| if pod.node_name.is_empty() { Vec::new() } else { vec![pod.node_name.clone()] })
}

pub async fn run(context: ControllerContext, grace: Duration) -> Result<(), Error> {
    let nodes = context.informers.get::<Node>(WatchScope::all());
    let leases = context.informers.get::<Lease>(WatchScope::namespace(LEASES));
    let pods = context.informers.get::<SlimPod>(WatchScope::all());
    nodes.synced().await;
    leases.synced().await;
    pods.synced().await;
    let controller = Arc::new(NodeLifecycleController {
        queue: WorkQueue::new(NAME),
        nodes: nodes.store(),
        pods_by_node: pods_by_node(&pods.store()),
        leases: leases.store(),
        grace,
        silence: Mutex::new(HeartbeatTracker::new(grace)),
        next_eviction: Mutex::default(),
        context: context.clone(),
    });
    let mut tasks = ControllerTasks::new();
    tasks.spawn(controller.clone().pulse());
    tasks.feed_with(&nodes, &controller, |c, change| {
        c.on_node(change);
        c.on_loss(change);
        c.on_fault(change);
    });
    tasks.feed_with(&leases, &controller, |c, change| {
        if is_renewal(change) {
            c.heard_of(&change.key.name);
        }
    });
    tasks.work_with(NAME, &controller.queue, WORKERS, &controller, |c, key: ObjectKey| async move {
        c.sync(&key.name).await
    });
    tasks.run(&context).await
}

pub(super) fn is_renewal(change: &ObjectChange<Lease>) -> bool {
    let renewed = |lease: &Arc<Lease>| lease.spec.as_ref().and_then(|spec| spec.renew_time.clone());
    change.new.is_some() && change.new.as_ref().and_then(renewed) != change.old.as_ref().and_then(renewed)
}

/// The list is replaced as a whole, so only if nobody else has changed the node meanwhile.
pub(super) async fn write_taints(client: &Client, node: &Node, taints: &[Taint]) -> Result<(), kube::Error> {
    let patch = json!({
        "metadata": { "resourceVersion": node.metadata.resource_version }, "spec": { "taints": taints }
    });
    Api::<Node>::all(client.clone()).patch(node.name(), &PatchParams::default(), &Patch::Merge(&patch)).unread().await
}

/// Logs why a node is not ready, and when it returns.
fn log_readiness(old: &Node, new: &Node) {
    let Some(ready) = plan::condition(new, "Ready").filter(|_| plan::ready(old) != plan::ready(new)) else { return };
    let node = new.name();
    match ready.status.as_str() {
        "True" => tracing::info!(
            node,
            before = plan::condition(old, "Ready").and_then(|c| c.message.as_deref()),
            "node is Ready"
        ),
        "False" => tracing::warn!(node, cause = ready.message, "node is NotReady: its kubelet reports a fault"),
        // Logged where it is set.
        _ => {}
    }
}

impl NodeLifecycleController {
    async fn pulse(self: Arc<Self>) {
        loop {
            let period = self.silence.lock().pulse();
            tokio::time::sleep(until_beat(period)).await;
        }
    }

    fn on_node(&self, change: &ObjectChange<Node>) {
        let name = change.key.name.as_str();
        let Some(new) = &change.new else {
            self.silence.lock().forget(name);
            if let Some(old) = &change.old {
                let text = format!("Node {name} event: Removing Node {name} from Controller");
                self.event(old, "RemovingNode", &text);
            }
            return;
        };
        if let Some(old) = &change.old {
            log_readiness(old, new);
        } else {
            self.event(new, "RegisteredNode", &format!("Node {name} event: Registered Node {name} in Controller"));
        }
        let heartbeat =
            |node: &Node| plan::condition(node, "Ready").map(|c| (c.last_heartbeat_time.clone(), c.status.clone()));
        let by_us = plan::ready(new) == Some("Unknown");
        if change.old.as_deref().is_none_or(|old| heartbeat(old) != heartbeat(new)) && !by_us {
            self.heard_of(name);
        }
        self.queue.add(change.key.clone());
    }

    /// When the last ready node is lost, the evictions from all others end.
    fn on_loss(&self, change: &ObjectChange<Node>) {
        let is_ready = |node: &Option<Arc<Node>>| node.as_deref().is_some_and(plan::is_ready);
        if !is_ready(&change.old) || is_ready(&change.new) {
            return;
        }
        let nodes = self.nodes.list();
        if !nodes.iter().any(|node| plan::is_ready(node)) {
            nodes.iter().for_each(|node| self.queue.add(ObjectKey::of(&**node)));
        }
    }

    /// The taint of a faulty node depends on the share of such nodes.
    fn on_fault(&self, change: &ObjectChange<Node>) {
        if change.old.as_deref().map(NewPods::on) == change.new.as_deref().map(NewPods::on) {
            return;
        }
        for node in self.nodes.list().iter().filter(|node| NewPods::on(node) == NewPods::StayAway) {
            self.queue.add(ObjectKey::of(&**node));
        }
    }

    fn heard_of(&self, name: &str) {
        self.silence.lock().heard_of(name);
    }

    fn event(&self, node: &Node, reason: &str, text: &str) {
        // Like the kubelet, Events about nodes use the node's name as UID.
        let mut reference = client::recorder::reference(node);
        reference.uid = node.metadata.uid.clone();
        self.context.recorder.event(&reference, EventType::Normal, reason, text);
    }

    async fn sync(&self, name: &str) -> SyncResult {
        let Some(node) = self.nodes.get("", name) else { return Ok(None) };
        let left = plan::grace(&node, self.grace).saturating_sub(self.silence.lock().of(name));
        let mut marked = Ok(());
        if left.is_zero() {
            let changed = plan::unknown_conditions(&node, self.context.now());
            if !changed.is_empty() {
                return self.mark_unknown(&node, &changed).await;
            }
            let serving = self.pods_by_node.get(name).into_iter().filter(|pod| pod.is_ready() && !pod.is_deleting());
            marked = each(serving.map(|pod| self.mark_not_ready(pod)).collect()).await;
        }
        let (eviction, wait) = self.eviction(&node);
        let fault_effect = node_faults::taint_effect(&node, || self.nodes.list());
        if let Some(taints) = plan::taints(&node, eviction, fault_effect, self.context.now()) {
            let written = write_taints(&self.context.client, &node, &taints).await;
            if eviction == EvictionTaintAction::Start && written.is_err() {
                // Nobody is evicted, so the next attempt need not wait.
                self.next_eviction.lock().remove(&plan::zone(&node));
            }
            ignore_not_found(written)?;
        }
        let again = (!left.is_zero()).then_some(left).into_iter().chain(wait).min();
        if let Some(delay) = again.filter(|_| marked.is_err()) {
            // The delays after one pod's error must not postpone the eviction of all.
            self.queue.add_after(ObjectKey::new("", name), delay);
        }
        marked.map(|()| again)
    }

    /// Writes the conditions of a silent node, unless only the caches have missed its heartbeat.
    async fn mark_unknown(&self, node: &Node, conditions: &[NodeCondition]) -> SyncResult {
        let name = node.name();
        let cached = self.leases.get(LEASES, name);
        let leases: Api<Lease> = Api::namespaced(self.context.informers.client().clone(), LEASES);
        let live = leases.list(&ListParams::default().fields(&format!("metadata.name={name}"))).await;
        // A server that fails this read takes no heartbeats either.
        let live = live.inspect_err(|_| self.silence.lock().restart())?;
        if live.items.first().map(|lease| &lease.spec) != cached.as_ref().map(|lease| &lease.spec) {
            self.heard_of(name);
        }
        let grace = plan::grace(node, self.grace);
        let silent = self.silence.lock().of(name);
        if silent < grace {
            return Ok(Some(grace - silent));
        }
        let api: Api<Node> = Api::all(self.context.client.clone());
        let metadata = json!({ "resourceVersion": node.metadata.resource_version });
        let patch = json!({ "metadata": metadata, "status": { "conditions": conditions } });
        ignore_not_found(api.patch_status(name, &PatchParams::default(), &Patch::Strategic(&patch)).unread().await)?;
        tracing::warn!(node = name, "node is NotReady: its kubelet has sent no heartbeat for {} s", silent.as_secs());
        self.event(node, "NodeNotReady", &format!("Node {name} status is now: NodeNotReady"));
        // The change triggers another sync through the cache.
        Ok(None)
    }

    /// Whether the node's pods may be evicted now, and when to check again.
    fn eviction(&self, node: &Node) -> (EvictionTaintAction, Option<Duration>) {
        if plan::is_ready(node) {
            return (EvictionTaintAction::Stop, None);
        }
        let zone = plan::zone(node);
        let interval = match plan::pace_of(&zone, &self.nodes.list()) {
            None => return (EvictionTaintAction::Stop, Some(plan::EVICTION_INTERVAL)),
            Some(ZoneEvictionPace::Halt) => return (EvictionTaintAction::Keep, Some(plan::EVICTION_INTERVAL)),
            Some(ZoneEvictionPace::One(interval)) => interval,
        };
        let started = node.spec.as_ref().and_then(|spec| spec.taints.as_ref()).into_iter().flatten();
        if started
            .into_iter()
            .any(|t| t.effect == plan::NO_EXECUTE && (t.key == plan::NOT_READY || t.key == plan::UNREACHABLE))
        {
            return (EvictionTaintAction::Keep, None);
        }
        let mut next = self.next_eviction.lock();
        let now = Instant::now();
        let turn = next.entry(zone).or_insert(now);
        if *turn > now {
            return (EvictionTaintAction::Keep, Some(*turn - now));
        }
        *turn = now + interval;
        (EvictionTaintAction::Start, None)
    }

    /// Nobody knows whether a pod on a silent node still works, so it is removed from its services.
    async fn mark_not_ready(&self, pod: Arc<SlimPod>) -> Result<(), Error> {
        let api: Api<Pod> = Api::namespaced(self.context.client.clone(), &pod.namespace);
        let now = apimachinery::time::now_rfc3339();
        let condition = json!({ "type": "Ready", "status": "False", "lastTransitionTime": now });
        let patch = json!({ "metadata": { "uid": pod.uid }, "status": { "conditions": [condition] } });
        let written = api.patch_status(pod.name(), &PatchParams::default(), &Patch::Strategic(&patch)).await;
        ignore_not_found(written)?;
        self.context.recorder.event(&pod.reference(), EventType::Warning, "NodeNotReady", "Node is not ready");
        Ok(())
    }
}
