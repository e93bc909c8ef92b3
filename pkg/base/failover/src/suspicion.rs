//! The taint of a node that most servers cannot reach.

use k8s_openapi::api::core::v1::Node;

pub const TAINT: &str = "coracle.io/suspected";

pub fn is_suspected(node: &Node) -> bool {
    let mut taints = node.spec.iter().flat_map(|spec| spec.taints.iter().flatten());
    taints.any(|taint| taint.key == TAINT && taint.effect == "NoSchedule")
}
