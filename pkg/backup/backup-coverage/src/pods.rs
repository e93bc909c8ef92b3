//! Whether a pod runs, and what keeps it from that.

use apimachinery::meta::ObjectExt as _;
use serde_json::Value;

pub(crate) struct PodState {
    pub name: String,
    pub is_ready: bool,
    pub obstacle: Option<PodObstacle>,
}

pub(crate) enum PodObstacle {
    /// With the scheduler's message.
    Unschedulable(String),
    NodeAway(String),
    Image(String),
    /// With the node's reason.
    Container(String),
}

impl PodState {
    pub fn of(pod: &Value, is_node_ready: bool) -> Self {
        let node = pod.str_at("spec/nodeName");
        let obstacle = if node.is_empty() {
            let refusal = condition(pod, "PodScheduled").filter(|it| it["reason"] == "Unschedulable");
            refusal.map(|it| PodObstacle::Unschedulable(it.str_at("message").to_owned()))
        } else if is_node_ready {
            container_statuses(pod).find_map(obstacle_of_container)
        } else {
            Some(PodObstacle::NodeAway(node.to_owned()))
        };
        Self { name: pod.name().to_owned(), is_ready: is_node_ready && is_true(pod, "Ready"), obstacle }
    }
}

fn obstacle_of_container(status: &Value) -> Option<PodObstacle> {
    match status.str_at("state/waiting/reason") {
        "" | "ContainerCreating" | "PodInitializing" => None,
        reason if reason.contains("Image") => Some(PodObstacle::Image(status.str_at("image").to_owned())),
        reason => Some(PodObstacle::Container(reason.to_owned())),
    }
}

fn condition<'a>(object: &'a Value, kind: &str) -> Option<&'a Value> {
    object.array_at("status/conditions").iter().find(|condition| condition["type"] == kind)
}

pub(crate) fn is_true(object: &Value, kind: &str) -> bool {
    condition(object, kind).is_some_and(|condition| condition["status"] == "True")
}

pub(crate) fn container_statuses(pod: &Value) -> impl Iterator<Item = &Value> {
    pod.array_at("status/initContainerStatuses").iter().chain(pod.array_at("status/containerStatuses"))
}
