//! Removes pods that nobody else does: those of deleted nodes, those being deleted that were never scheduled or whose
//! node is out of service, and the oldest finished ones when there are too many.
//! Follows `k8s.io/kubernetes/pkg/controller/podgc`.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use client::{Api, ObjectChange, ObjectKey, Store, WatchScope, WorkQueue};
use k8s_openapi::api::core::v1::Node;
use parking_lot::Mutex;
use serde_json::json;
use tokio::time::Instant;

use crate::pod::{SlimPod, disruption_target};
use crate::pod_deletion::mark_and_delete;
use crate::skeleton::{ControllerContext, ControllerTasks, Error, SyncResult};

const NAME: &str = "pod_gc";
const WORKERS: usize = 2;
/// How long a node must be gone before its pods count as lost; it may just be registering again.
const QUARANTINE: Duration = Duration::from_secs(40);
/// The API server removes an unscheduled pod right after it has marked it, unless the request breaks off.
const REMOVAL: Duration = Duration::from_secs(1);
/// With this taint an administrator declares that a node is off, so that none of its pods still run.
const OUT_OF_SERVICE: &str = "node.kubernetes.io/out-of-service";

struct PodGcController {
    pods: Store<SlimPod>,
    nodes: Store<Node>,
    /// When the node of a pod was first found missing.
    missing: Mutex<HashMap<ObjectKey, Instant>>,
    context: ControllerContext,
}

/// Whether the node is certainly off: it has the taint and is silent.
fn is_out_of_service(node: &Node) -> bool {
    let mut taints = node.spec.iter().flat_map(|spec| spec.taints.iter().flatten());
    !crate::node::is_ready(node) && taints.any(|taint| taint.key == OUT_OF_SERVICE)
}

/// Keeps `ended_max` finished pods.
pub async fn run(context: ControllerContext, ended_max: usize) -> Result<(), Error> {
    let pods = context.informers.get::<SlimPod>(WatchScope::all());
    let nodes = context.informers.get::<Node>(WatchScope::all());
    pods.synced().await;
    nodes.synced().await;
    let queue: WorkQueue<ObjectKey> = WorkQueue::new(NAME);
    let by_node = crate::node::lifecycle::pods_by_node(&pods.store());
    let ended = pods.store().index("ended", |pod| if pod.is_finished() { vec!["".into()] } else { Vec::new() });
    let mut tasks = ControllerTasks::new();
    tasks.feed(&nodes, {
        let queue = queue.clone();
        move |change: &ObjectChange<Node>| {
            if change.new.as_deref().is_none_or(is_out_of_service) {
                for pod in by_node.get(&change.key.name) {
                    queue.add(ObjectKey::of(&*pod));
                }
            }
        }
    });
    tasks.feed(&pods, {
        let queue = queue.clone();
        let nodes = nodes.store();
        let ended = ended.clone();
        move |change: &ObjectChange<SlimPod>| {
            let Some(pod) = &change.new else { return };
            let node = nodes.get("", &pod.node_name);
            let lost = !pod.node_name.is_empty() && node.is_none();
            if pod.is_deleting() && pod.node_name.is_empty() && pod.finalizers.is_empty() {
                queue.add_after(change.key.clone(), REMOVAL);
            } else if lost || pod.is_deleting() && node.as_deref().is_none_or(is_out_of_service) {
                queue.add(change.key.clone());
            }
            if pod.is_finished() && ended.count("") > ended_max {
                queue.add(too_many());
            }
        }
    });
    let controller = Arc::new(PodGcController {
        pods: pods.store(),
        nodes: nodes.store(),
        missing: Mutex::default(),
        context: context.clone(),
    });
    let more = queue.clone();
    tasks.work(NAME, &queue, WORKERS, move |key| {
        let controller = controller.clone();
        let ended = ended.clone();
        if key == too_many() {
            oldest_beyond(ended_max, ended.get("")).for_each(|key| more.add(key));
        }
        async move { controller.sync(key, ended.count("") > ended_max).await }
    });
    tasks.run(&context).await
}

/// A key without a name. It stands for the check for too many finished pods.
fn too_many() -> ObjectKey {
    ObjectKey::default()
}

/// The oldest pods beyond the `keep` newest. Evicted pods go before all others.
fn oldest_beyond(keep: usize, mut ended: Vec<Arc<SlimPod>>) -> impl Iterator<Item = ObjectKey> {
    let excess = ended.len().saturating_sub(keep);
    ended.sort_by(|a, b| (!a.is_evicted, a.created, &a.name).cmp(&(!b.is_evicted, b.created, &b.name)));
    ended.into_iter().take(excess).map(|pod| ObjectKey::of(&*pod))
}

impl PodGcController {
    async fn sync(&self, key: ObjectKey, is_beyond: bool) -> SyncResult {
        let Some(pod) = self.pods.get_key(&key) else {
            self.missing.lock().remove(&key);
            return Ok(None);
        };
        if pod.node_name.is_empty() {
            if pod.is_deleting() || pod.is_finished() && is_beyond {
                // No kubelet will ever confirm this deletion.
                remove(&self.context, &pod, None).await?;
            }
            return Ok(None);
        }
        if let Some(node) = self.nodes.get("", &pod.node_name) {
            self.missing.lock().remove(&key);
            if pod.is_deleting() && is_out_of_service(&node) || pod.is_finished() && is_beyond {
                remove(&self.context, &pod, None).await?;
            }
            return Ok(None);
        }
        let since = *self.missing.lock().entry(key.clone()).or_insert_with(Instant::now);
        let left = QUARANTINE.saturating_sub(since.elapsed());
        if !left.is_zero() {
            return Ok(Some(left));
        }
        let nodes: Api<Node> = Api::all(self.context.client.clone());
        if nodes.get_opt(&pod.node_name).await?.is_some() {
            return Ok(None);
        }
        remove(&self.context, &pod, Some(("DeletionByPodGC", "PodGC: node no longer exists"))).await?;
        self.missing.lock().remove(&key);
        Ok(None)
    }
}

/// Deletes a pod without waiting for its node, and marks it as failed unless it has finished. `disruption` has the reason
/// and the message of its condition `DisruptionTarget`, if it gets one.
pub async fn remove(context: &ControllerContext, pod: &SlimPod, disruption: Option<(&str, &str)>) -> Result<(), Error> {
    let mut status = None;
    if !pod.is_finished() {
        let status = status.insert(json!({ "phase": "Failed" }));
        if let Some((reason, message)) = disruption {
            status["conditions"] = json!([disruption_target(reason, message)]);
        }
    }
    mark_and_delete(context, pod, status, Some(0)).await
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_node_is_out_of_service_when_it_is_said_and_seen() {
        let node = |ready: &str, key: &str| {
            let node = json!({
                "metadata": {}, "spec": { "taints": [{ "key": key, "effect": "NoExecute" }] },
                "status": { "conditions": [{ "type": "Ready", "status": ready }] },
            });
            is_out_of_service(&serde_json::from_value(node).unwrap())
        };
        assert!(node("Unknown", OUT_OF_SERVICE) && node("False", OUT_OF_SERVICE));
        assert!(!node("True", OUT_OF_SERVICE) && !node("Unknown", "node.kubernetes.io/unreachable"));
    }

    #[test]
    fn the_oldest_are_too_many() {
        let pod = |name: &str, second| {
            let created = jiff::Timestamp::from_second(second).ok();
            Arc::new(SlimPod { name: name.into(), created, ..SlimPod::default() })
        };
        let pods = vec![pod("late", 9), pod("b", 3), pod("a", 3), pod("old", 1)];
        let names = |keep| oldest_beyond(keep, pods.clone()).map(|key| key.name.to_string()).collect::<Vec<_>>();
        assert_eq!(names(2), ["old", "a"]);
        assert!(names(4).is_empty() && names(9).is_empty());

        let evicted = Arc::new(SlimPod { is_evicted: true, ..(*pod("evicted", 9)).clone() });
        assert_eq!(oldest_beyond(1, vec![pod("old", 1), evicted]).next().unwrap().name, "evicted");
    }
}
