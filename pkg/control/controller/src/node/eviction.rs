//! Taint eviction: deletes pods that do not tolerate a NoExecute taint of their node, immediately or when their
//! toleration expires. Follows `k8s.io/kubernetes/pkg/controller/tainteviction`.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use apimachinery::stored_time::credible;
use client::{EventType, Index, ObjectChange, ObjectKey, Store, WatchScope, WorkQueue};
use failover::permit;
use jiff::Timestamp;
use k8s_openapi::api::core::v1::{Node, Taint};
use parking_lot::Mutex;
use serde_json::json;
use tokio::time::Instant;

use super::lifecycle::pods_by_node;
use super::plan::{self, TolerationTime};
use crate::pod::SlimPod;
use crate::pod_deletion::mark_and_delete;
use crate::skeleton::{ControllerContext, ControllerTasks, Error, SyncResult};

const NAME: &str = "noexec_taint_pod";
const WORKERS: usize = 8;
/// After an outage of the servers or a restore, a healthy node may have an old taint. It gets this long to report.
const TIME_TO_REPORT: Duration = Duration::from_secs(15);

struct TaintEvictionController {
    nodes: Store<Node>,
    pods: Store<SlimPod>,
    /// Pods that are about to be deleted, and since when: most taints have no time of their own.
    marked: Mutex<HashMap<ObjectKey, Timestamp>>,
    started: Instant,
    context: ControllerContext,
}

fn no_execute(node: &Node) -> Vec<Taint> {
    let taints = node.spec.as_ref().and_then(|spec| spec.taints.as_ref()).into_iter().flatten();
    taints.filter(|taint| taint.effect == plan::NO_EXECUTE).cloned().collect()
}

/// A pod that came after a taint gets its whole time, too.
fn toleration_time(pod: &SlimPod, mut taints: Vec<Taint>, since: Timestamp, now: Timestamp) -> TolerationTime {
    let created = pod.created.unwrap_or(Timestamp::MIN);
    for added in taints.iter_mut().filter_map(|taint| taint.time_added.as_mut()) {
        added.0 = credible(added.0, now).max(credible(created, now));
    }
    plan::stay(&pod.tolerations, &taints, credible(since, now))
}

pub async fn run(context: ControllerContext) -> Result<(), Error> {
    let nodes = context.informers.get::<Node>(WatchScope::all());
    let pods = context.informers.get::<SlimPod>(WatchScope::all());
    nodes.synced().await;
    pods.synced().await;
    let queue: WorkQueue<ObjectKey> = WorkQueue::new(NAME);
    let by_node: Index<SlimPod> = pods_by_node(&pods.store());
    let mut tasks = ControllerTasks::new();
    tasks.feed(&nodes, {
        let queue = queue.clone();
        move |change: &ObjectChange<Node>| {
            let taints = |node: &Option<Arc<Node>>| node.as_deref().map(no_execute).unwrap_or_default();
            let fenced = |node: &Option<Arc<Node>>| node.as_deref().map(permit::to_be_fenced).unwrap_or_default();
            if taints(&change.old) != taints(&change.new) || fenced(&change.old) != fenced(&change.new) {
                for pod in by_node.get(&change.key.name) {
                    queue.add(ObjectKey::of(&*pod));
                }
            }
        }
    });
    tasks.feed(&pods, {
        let queue = queue.clone();
        let nodes = nodes.store();
        move |change: &ObjectChange<SlimPod>| {
            // A deleted pod loses its mark, or a successor of its name would inherit the deadline.
            let Some(pod) = change.latest() else { return };
            if nodes.get("", &pod.node_name).is_some_and(|node| !no_execute(&node).is_empty()) {
                queue.add(change.key.clone());
            }
        }
    });
    let controller = Arc::new(TaintEvictionController {
        nodes: nodes.store(),
        pods: pods.store(),
        marked: Mutex::default(),
        started: Instant::now(),
        context: context.clone(),
    });
    tasks.work_with(NAME, &queue, WORKERS, &controller, |c, key| async move { c.sync(key).await });
    tasks.run(&context).await
}

impl TaintEvictionController {
    async fn sync(&self, key: ObjectKey) -> SyncResult {
        let pod = self.pods.get_key(&key).filter(|pod| !pod.is_deleting());
        let node = pod.as_ref().and_then(|pod| self.nodes.get("", &pod.node_name));
        let (Some(pod), Some(node)) = (pod, node) else {
            self.marked.lock().remove(&key);
            return Ok(None);
        };
        let now = self.context.now();
        let since = self.marked.lock().get(&key).copied().unwrap_or(now);
        let until = match toleration_time(&pod, no_execute(&node), since, now) {
            TolerationTime::Forever => {
                if self.marked.lock().remove(&key).is_some() {
                    self.event(&pod, &format!("Cancelling deletion of Pod {key}"));
                }
                return Ok(None);
            }
            TolerationTime::Until(until) => until,
        };
        if until > now {
            self.marked.lock().insert(key, since);
            return Ok(Some(Duration::try_from(until.duration_since(now)).unwrap_or_default()));
        }
        let left = TIME_TO_REPORT.saturating_sub(self.started.elapsed());
        if !left.is_zero() && no_execute(&node).iter().all(|taint| taint.key == plan::UNREACHABLE) {
            return Ok(Some(left));
        }
        // A Job or an operator would start the successor while the permit still runs.
        let is_only_lost =
            no_execute(&node).iter().all(|taint| [plan::UNREACHABLE, plan::NOT_READY].contains(&&*taint.key));
        if is_only_lost && pod.asks_for_permit() && permit::to_be_fenced(&node).contains_key(&*pod.uid) {
            return Ok(None);
        }
        self.event(&pod, &format!("Marking for deletion Pod {key}"));
        let message = "Taint manager: deleting due to NoExecute taint";
        evict(&self.context, &pod, "DeletionByTaintManager", message).await?;
        self.marked.lock().remove(&key);
        Ok(None)
    }

    fn event(&self, pod: &SlimPod, text: &str) {
        self.context.recorder.event(&pod.reference(), EventType::Normal, "TaintManagerEviction", text);
    }
}

/// Deletes a pod, whose condition says why.
pub async fn evict(context: &ControllerContext, pod: &SlimPod, reason: &str, message: &str) -> Result<(), Error> {
    let status = || json!({ "conditions": [crate::pod::disruption_target(reason, message)] });
    mark_and_delete(context, pod, (!pod.is_condition_true("DisruptionTarget")).then(status), None).await
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_toleration_does_not_begin_before_its_pod() {
        let spec = json!({ "tolerations": [{ "operator": "Exists", "tolerationSeconds": 60 }] });
        let pod = json!({ "metadata": { "creationTimestamp": "2026-01-02T00:00:00Z" }, "spec": spec });
        let pod: SlimPod = serde_json::from_value(pod).unwrap();
        let taints = json!([{ "key": "a", "effect": "NoExecute", "timeAdded": "2026-01-01T00:00:00Z" }]);
        let time = |now| toleration_time(&pod, serde_json::from_value(taints.clone()).unwrap(), now, now);
        assert_eq!(time(pod.created.unwrap()), TolerationTime::Until("2026-01-02T00:01:00Z".parse().unwrap()));

        let set_back = ["2025-12-01T00:00:00Z", "2025-12-01T00:00:30Z"].map(|now| time(now.parse().unwrap()));
        assert_eq!(set_back, [TolerationTime::Until("2025-12-01T00:01:00Z".parse().unwrap()); 2]);
    }
}
