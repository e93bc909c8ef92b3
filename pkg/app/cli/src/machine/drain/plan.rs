//! Decides which pods a drain evicts, and which it waits for.

use std::collections::HashSet;

use apimachinery::meta::ObjectExt as _;
use serde_json::Value;

pub struct PodFacts {
    pub namespace: String,
    pub name: String,
    pub uid: String,
    belongs_to_node: bool,
    is_terminating: bool,
}

impl PodFacts {
    fn of(pod: &Value) -> Self {
        let mut owners = pod.array_at("metadata/ownerReferences").iter();
        Self {
            namespace: pod.namespace().to_owned(),
            name: pod.name().to_owned(),
            uid: pod.uid().to_owned(),
            // The owner of a static pod is its Node.
            belongs_to_node: owners.any(|owner| ["DaemonSet", "Node"].contains(&owner.kind())),
            is_terminating: !pod["metadata"]["deletionTimestamp"].is_null(),
        }
    }
}

pub struct NodeFacts {
    is_ready: bool,
    pods: Vec<PodFacts>,
}

impl NodeFacts {
    /// `node` is null if it has been deleted.
    pub fn of(node: &Value, pods: &[Value]) -> Self {
        let mut conditions = node.array_at("status/conditions").iter();
        Self {
            is_ready: conditions.any(|condition| condition["type"] == "Ready" && condition["status"] == "True"),
            pods: pods.iter().map(PodFacts::of).collect(),
        }
    }
}

#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum PodStep {
    Evict,
    Wait,
}

/// The pods that a drain has found at first. A controller may keep putting others on the node.
pub struct DrainPlan {
    uids: HashSet<String>,
}

impl DrainPlan {
    pub fn new(first: &NodeFacts) -> Self {
        Self { uids: first.pods.iter().filter(|pod| !pod.belongs_to_node).map(|pod| pod.uid.clone()).collect() }
    }

    /// The drain is over when no step is left.
    pub fn steps<'f>(&self, facts: &'f NodeFacts) -> Vec<(PodStep, &'f PodFacts)> {
        let step = |pod: &'f PodFacts| match (pod.is_terminating, facts.is_ready) {
            (false, _) => Some((PodStep::Evict, pod)),
            (true, true) => Some((PodStep::Wait, pod)),
            // A dead node never confirms the end of its pods.
            (true, false) => None,
        };
        facts.pods.iter().filter(|pod| self.uids.contains(&pod.uid)).filter_map(step).collect()
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn pod(uid: &str, owner: &str, deleted: Option<&str>) -> Value {
        json!({"metadata": {"name": "p", "uid": uid, "ownerReferences": [{"kind": owner}], "deletionTimestamp": deleted}})
    }

    fn facts(ready: &str, pods: &[Value]) -> NodeFacts {
        NodeFacts::of(&json!({"status": {"conditions": [{"type": "Ready", "status": ready}]}}), pods)
    }

    fn steps<'f>(plan: &DrainPlan, facts: &'f NodeFacts) -> Vec<(PodStep, &'f str)> {
        plan.steps(facts).into_iter().map(|(step, pod)| (step, pod.uid.as_str())).collect()
    }

    #[test]
    fn daemon_pods_and_static_pods_stay() {
        let bare = json!({"metadata": {"uid": "bare"}});
        let first = facts("True", &[pod("a", "DaemonSet", None), pod("b", "Node", None), pod("c", "Job", None), bare]);
        assert_eq!(steps(&DrainPlan::new(&first), &first), [(PodStep::Evict, "c"), (PodStep::Evict, "bare")]);
    }

    #[test]
    fn a_replacement_on_the_same_node_does_not_prolong_the_drain() {
        let plan = DrainPlan::new(&facts("True", &[pod("old", "ReplicaSet", None)]));
        let both = [pod("old", "ReplicaSet", Some("now")), pod("new", "ReplicaSet", None)];
        assert_eq!(steps(&plan, &facts("True", &both)), [(PodStep::Wait, "old")]);
        assert!(steps(&plan, &facts("True", &both[1..])).is_empty());
    }

    #[test]
    fn the_pods_of_a_dead_node_are_evicted_but_not_awaited() {
        let pods = [pod("a", "Job", Some("now")), pod("b", "Job", None)];
        for dead in [facts("Unknown", &pods), NodeFacts::of(&Value::Null, &pods)] {
            assert_eq!(steps(&DrainPlan::new(&dead), &dead), [(PodStep::Evict, "b")]);
        }
    }
}
