//! Tells each pod that waits on a lost node why it waits, and what would help.
//!
//! The reasons need the scheduler's rules too, so they are passed in as a [`LostNodeForecast`]. That asks this module for the
//! rules of eviction. While no node is lost, the controller only looks at changes of nodes.

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;
use std::time::Duration;

use client::{Client, EventType, ObjectChange, ObjectReference, Store, WatchScope, WorkQueue};
use failover::suspicion::is_lost;
use futures::future::BoxFuture;
use jiff::Timestamp;
use k8s_openapi::api::core::v1::{Node, Taint, Toleration};
use parking_lot::Mutex;
use tokio::time::Instant;

use super::plan::{self, TolerationTime, ZoneEvictionPace};
use crate::pod::SlimPod;
use crate::skeleton::{ControllerContext, ControllerTasks, Error, SyncResult};

pub(crate) const NAME: &str = "lost-node-controller";
const REASON: &str = "WaitingOnLostNode";
/// A forecast lists much of the cluster. So changes are collected for this long, which also lets spares go first.
const COLLECT: Duration = Duration::from_secs(5);
/// Events expire after an hour, and a pod may wait for days.
const REPEAT: Duration = Duration::from_secs(30 * 60);

pub struct WaitingPod {
    pub pod: ObjectReference,
    pub message: String,
}

pub trait LostNodeForecast: Send + Sync {
    /// The pods that will not leave these lost nodes within seconds.
    fn waiting_pods(
        &self,
        client: Client,
        nodes: BTreeSet<String>,
    ) -> BoxFuture<'static, Result<Vec<WaitingPod>, Error>>;
}

/// How long a pod stays on a node that is marked as unreachable; `None` if it stays for ever.
pub fn tolerated(tolerations: &[Toleration]) -> Option<Duration> {
    let taint = Taint { key: plan::UNREACHABLE.into(), effect: plan::NO_EXECUTE.into(), ..Taint::default() };
    match plan::stay(tolerations, &[taint], Timestamp::UNIX_EPOCH) {
        TolerationTime::Forever => None,
        TolerationTime::Until(until) => until.as_duration().try_into().ok(),
    }
}

/// Whether the pods of a silent node are evicted while the cluster has these nodes.
pub fn evicts(silent: &Node, nodes: &[Arc<Node>]) -> bool {
    matches!(plan::pace_of(&plan::zone(silent), nodes), Some(ZoneEvictionPace::One(_)))
}

/// The last Event of each waiting pod, by its UID.
#[derive(Default)]
struct LastPodEvents(HashMap<Option<String>, (String, Instant)>);

impl LastPodEvents {
    /// Returns the pods that are due for an Event, and forgets those that no longer wait.
    fn due(&mut self, mut waiting: Vec<WaitingPod>, now: Instant) -> Vec<WaitingPod> {
        let mut before = std::mem::take(&mut self.0);
        waiting.retain(|WaitingPod { pod, message }| {
            let fresh = before.remove(&pod.uid).filter(|(said, at)| said == message && now < *at + REPEAT / 2);
            let is_due = fresh.is_none();
            self.0.insert(pod.uid.clone(), fresh.unwrap_or_else(|| (message.clone(), now)));
            is_due
        });
        waiting
    }
}

struct LostNodeController {
    nodes: Store<Node>,
    forecast: Arc<dyn LostNodeForecast>,
    said: Mutex<LastPodEvents>,
    context: ControllerContext,
}

pub(crate) async fn run(context: ControllerContext, forecast: Arc<dyn LostNodeForecast>) -> Result<(), Error> {
    let nodes = context.informers.get::<Node>(WatchScope::all());
    let pods = context.informers.get::<SlimPod>(WatchScope::all());
    nodes.synced().await;
    pods.synced().await;
    // One forecast covers all lost nodes.
    let queue: WorkQueue<()> = WorkQueue::new(NAME);
    let mut tasks = ControllerTasks::new();
    tasks.feed(&nodes, {
        let queue = queue.clone();
        move |change: &ObjectChange<Node>| {
            let state = |node: &Option<Arc<Node>>| node.as_deref().filter(|node| is_lost(node)).map(plan::is_ready);
            if state(&change.old) != state(&change.new) {
                queue.add_after((), COLLECT);
            }
        }
    });
    tasks.feed(&pods, {
        let queue = queue.clone();
        let nodes = nodes.store();
        move |change: &ObjectChange<SlimPod>| {
            let Some(pod) = &change.new else { return };
            let has_arrived = change.old.as_ref().is_none_or(|old| old.node_name != pod.node_name);
            if has_arrived && nodes.get("", &pod.node_name).is_some_and(|node| is_lost(&node)) {
                queue.add_after((), COLLECT);
            }
        }
    });
    let controller = Arc::new(LostNodeController {
        nodes: nodes.store(),
        forecast,
        said: Mutex::default(),
        context: context.clone(),
    });
    tasks.work_with(NAME, &queue, 1, &controller, |c, ()| async move { c.sync().await });
    tasks.run(&context).await
}

impl LostNodeController {
    async fn sync(&self) -> SyncResult {
        let nodes = self.nodes.list();
        let lost: BTreeSet<String> =
            nodes.iter().filter(|node| is_lost(node)).filter_map(|node| node.metadata.name.clone()).collect();
        let waiting = match lost.is_empty() {
            true => Vec::new(),
            false => self.forecast.waiting_pods(self.context.client.clone(), lost).await?,
        };
        let again = (!waiting.is_empty()).then_some(REPEAT);
        for WaitingPod { pod, message } in self.said.lock().due(waiting, Instant::now()) {
            self.context.recorder.event(&pod, EventType::Warning, REASON, &message);
        }
        Ok(again)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_event_is_repeated_only_when_it_has_changed_or_is_old() {
        let mut said = LastPodEvents::default();
        let start = Instant::now();
        let mut due = |messages: &[&str], later: Duration| {
            let pod = ObjectReference { uid: Some("1".into()), ..ObjectReference::default() };
            let waiting = messages.iter().map(|text| WaitingPod { pod: pod.clone(), message: (*text).to_owned() });
            said.due(waiting.collect(), start + later).len()
        };
        assert_eq!(due(&["no room"], Duration::ZERO), 1);
        assert_eq!(due(&["no room"], COLLECT), 0);
        assert_eq!(due(&["no room"], REPEAT), 1);
        assert_eq!(due(&["no image"], REPEAT), 1);
        assert_eq!(due(&[], REPEAT), 0);
        assert_eq!(due(&["no image"], REPEAT), 1, "the node was lost a second time");
    }
}
