//! Taints a node that most servers cannot reach, long before it is NotReady. The taint evicts nothing: it keeps new pods
//! away, and tells other controllers that the node's pods may be dead.

mod plan;

use std::collections::HashMap;
use std::sync::Arc;

use client::{Cached as _, EventType, Index, ObjectChange, ObjectKey, Store, WatchScope, WorkQueue};
use compact_str::CompactString;
use failover::suspicion::{NodeVerdict, is_server, report, reported_by};
use k8s_openapi::api::coordination::v1::Lease;
use k8s_openapi::api::core::v1::Node;
use parking_lot::Mutex;
use tokio::time::Instant;

use self::plan::{SuspicionHistory, SuspicionTaint};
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
        let (wanted, again) =
            self.histories.lock().entry(name.into()).or_default().next(&node, verdict, Instant::now());
        if wanted != SuspicionTaint::of(&node) {
            write_taints(&self.context.client, &node, &wanted.taints(&node, self.context.now())).await?;
            self.tell(&node, wanted);
        }
        Ok(again)
    }

    fn tell(&self, node: &Node, standing: SuspicionTaint) {
        let name = node.name();
        let reference = client::recorder::reference(node);
        match standing {
            SuspicionTaint::Suspected => {
                tracing::warn!(node = name, "node is suspected: most servers get no answer to their pings");
                let text = format!("Most servers get no answer from node {name}");
                self.context.recorder.event(&reference, EventType::Warning, "NodeSuspected", &text);
            }
            SuspicionTaint::Returned => {
                tracing::info!(node = name, "node is no longer suspected");
                let text = format!("Node {name} answers again; new pods prefer other nodes for a while");
                self.context.recorder.event(&reference, EventType::Normal, "NodeReturned", &text);
            }
            SuspicionTaint::Clear => {}
        }
    }
}
