//! Taints a node that most servers cannot reach, long before it is NotReady. The taint evicts nothing: it keeps new pods
//! away, and tells other controllers that the node's pods may be dead. If the node still sends heartbeats, it also gets the
//! condition `PodNetworkUnreachable`.

mod plan;
mod pod_network;

use std::collections::HashMap;
use std::sync::Arc;

use client::{Cached as _, EventType, Index, ObjectChange, ObjectKey, Store, WatchScope, WorkQueue};
use compact_str::CompactString;
use failover::node_faults::POD_NETWORK_UNREACHABLE;
use failover::suspicion::{NodeVerdict, is_server, report, reported_by};
use k8s_openapi::api::coordination::v1::Lease;
use k8s_openapi::api::core::v1::Node;
use node_conditions::{CheckResult, ConditionUpdate};
use parking_lot::Mutex;
use tokio::time::Instant;

use self::plan::{SuspicionHistory, SuspicionTaint};
use self::pod_network::PodNetworkVerdict;
use super::lifecycle::{LEASES, is_renewal, write_taints};
use crate::skeleton::{ControllerContext, ControllerTasks, Error, SyncResult};

pub const NAME: &str = "node-suspicion-controller";
const WORKERS: usize = 4;
const SERVER: &str = "server";

struct NodeSuspicionController {
    queue: WorkQueue<ObjectKey>,
    nodes: Store<Node>,
    by_role: Index<Node>,
    histories: Mutex<HashMap<CompactString, SuspicionHistory>>,
    context: ControllerContext,
}

pub async fn run(context: ControllerContext) -> Result<(), Error> {
    let nodes = context.informers.get::<Node>(WatchScope::all());
    let leases = context.informers.get::<Lease>(WatchScope::namespace(LEASES));
    nodes.synced().await;
    leases.synced().await;
    let controller = Arc::new(NodeSuspicionController {
        queue: WorkQueue::new(NAME),
        nodes: nodes.store(),
        by_role: nodes.store().index("role", |node| is_server(node).then(|| SERVER.into()).into_iter().collect()),
        histories: Mutex::default(),
        context: context.clone(),
    });
    let mut tasks = ControllerTasks::new();
    tasks.feed_with(&nodes, &controller, |c, change| c.on_node(change));
    tasks.feed_with(&leases, &controller, |c, change| c.on_lease(change));
    tasks.work_with(NAME, &controller.queue, WORKERS, &controller, |c, key: ObjectKey| async move {
        c.sync(&key.name).await
    });
    tasks.run(&context).await
}

impl NodeSuspicionController {
    fn on_node(&self, change: &ObjectChange<Node>) {
        self.queue.add(change.key.clone());
        let old = change.old.as_deref().filter(|node| is_server(node));
        let new = change.new.as_deref().filter(|node| is_server(node));
        match (old, new) {
            (None, None) => {}
            (Some(old), Some(new)) if report(old) == report(new) => {}
            (Some(old), Some(new)) => {
                reported_by(old).chain(reported_by(new)).for_each(|name| self.queue.add(ObjectKey::new("", name)));
            }
            // The size of a quorum has changed.
            _ => self.nodes.list().iter().for_each(|node| self.queue.add(ObjectKey::of(&**node))),
        }
    }

    fn on_lease(&self, change: &ObjectChange<Lease>) {
        let name = change.key.name.as_str();
        // A Lease that is seen for the first time may be of any age.
        if change.old.is_some()
            && is_renewal(change)
            && self.histories.lock().get_mut(name).is_some_and(|history| history.heartbeat(Instant::now()))
        {
            self.queue.add(ObjectKey::new("", name));
        }
    }

    async fn sync(&self, name: &str) -> SyncResult {
        let Some(node) = self.nodes.get("", name) else {
            self.histories.lock().remove(name);
            return Ok(None);
        };
        let verdict = NodeVerdict::on(name, &self.by_role.get(SERVER));
        let plan = {
            let now = Instant::now();
            let mut histories = self.histories.lock();
            let history = histories.entry(name.into()).or_insert_with(|| SuspicionHistory::resume(&node, now));
            history.next(&node, verdict, || PodNetworkVerdict::on(&node, &self.nodes.list()), now)
        };

        if plan.taint == SuspicionTaint::of(&node) {
            self.write_condition(&node, plan.has_condition).await?;
        } else {
            // The Node's change leads here again.
            write_taints(&self.context.client, &node, &plan.taint.taints(&node, self.context.now())).await?;
            self.announce(&node, plan.taint, verdict);
        }
        Ok(plan.again)
    }

    /// The condition exists only while it is true: the servers report silence, and nothing else.
    async fn write_condition(&self, node: &Node, is_wanted: bool) -> Result<(), Error> {
        let message = is_wanted.then(|| pod_network::message(node, &self.nodes.list()));
        let update = ConditionUpdate {
            node,
            kind: POD_NETWORK_UNREACHABLE,
            result: message.clone().map(CheckResult::Failed),
            now: self.context.now(),
            needs_same_version: true,
        };

        if update.write(&self.context.client, &self.context.recorder).await?
            && let Some(message) = message
        {
            tracing::warn!(node = node.name(), "{message}");
        }
        Ok(())
    }

    fn announce(&self, node: &Node, taint: SuspicionTaint, verdict: NodeVerdict) {
        let name = node.name();
        match taint {
            SuspicionTaint::Suspected => {
                tracing::warn!(node = name, "node is suspected: most servers get no answer to their pings");
                let text = format!("Most servers get no answer from node {name}");
                self.event(node, EventType::Warning, "NodeSuspected", &text);
            }
            SuspicionTaint::Away => {
                tracing::info!(node = name, "node is away after a cordon or a shutdown");
                let text = format!("Node {name} was cordoned or shut down, and no longer answers");
                self.event(node, EventType::Normal, "NodeAway", &text);
            }
            SuspicionTaint::Returned => {
                tracing::info!(node = name, "node is no longer suspected");
                let sign = if verdict == NodeVerdict::NotSilent { "is no longer silent" } else { "sends heartbeats" };
                let text = format!("Node {name} {sign}; new pods prefer other nodes for a while");
                self.event(node, EventType::Normal, "NodeReturned", &text);
            }
            // A node is cut off for a moment on most returns. The condition has the Event.
            SuspicionTaint::CutOff | SuspicionTaint::Clear => {}
        }
    }

    fn event(&self, node: &Node, kind: EventType, reason: &str, text: &str) {
        self.context.recorder.event(&client::recorder::reference(node), kind, reason, text);
    }
}
