//! The built-in PriorityClasses, and the pods that a node protects.

/// The name and the value of each built-in class.
pub const SYSTEM_CLUSTER_CRITICAL: (&str, i32) = ("system-cluster-critical", 2_000_000_000);
pub const SYSTEM_NODE_CRITICAL: (&str, i32) = ("system-node-critical", 2_000_001_000);

/// Pods of such a priority stop last when their machine shuts down.
pub fn is_critical_priority(priority: Option<i32>) -> bool {
    priority.is_some_and(|priority| priority >= SYSTEM_CLUSTER_CRITICAL.1)
}

/// The kubelet neither evicts a critical pod nor gives it swap.
pub fn is_critical(priority: Option<i32>, is_static: bool) -> bool {
    is_static || is_critical_priority(priority)
}

/// Only these pods are the last that the kernel kills, whatever they request.
pub fn is_node_critical(class_name: Option<&str>, priority: Option<i32>, is_static: bool) -> bool {
    class_name == Some(SYSTEM_NODE_CRITICAL.0) && is_critical(priority, is_static)
}
