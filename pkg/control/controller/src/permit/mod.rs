//! The cluster's side of permits (see [`failover::permit`]). [`annotator`] passes the wish for a permit from workloads and
//! namespaces to their pods, and [`fencing`] moves those pods when their node is lost.

pub mod annotator;
pub mod fencing;

use client::Store;
use failover::permit::PermitRecord;
use k8s_openapi::api::core::v1::Node;

use crate::pod::SlimPod;

/// Whether the pod is being deleted, but may still run with its permit. Its node or [`fencing`] will end it.
pub fn is_ending(pod: &SlimPod, nodes: &Store<Node>) -> bool {
    let record = || PermitRecord::of_this_boot(&*nodes.get("", &pod.node_name)?);
    pod.is_deleting()
        && !pod.is_finished()
        && pod.asks_for_permit()
        && record().is_some_and(|record| record.pods.contains_key(&*pod.uid))
}
