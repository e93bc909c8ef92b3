//! The fields of Nodes that the proxy reads.

use component_helpers::meta::DetailedMeta;
use component_helpers::nodes::NodeStatus;
use failover::suspicion;
use serde::Deserialize;

/// A second view, of the proxy's own Node. The shared view of all Nodes has neither labels nor taints.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
pub struct Node {
    pub metadata: DetailedMeta,
    pub spec: NodeSpec,
    pub status: NodeStatus,
}

impl Node {
    /// Whether the node is being deleted, the cluster autoscaler is about to remove it, or its pod network is cut off.
    pub fn repels_load_balancers(&self) -> bool {
        let is_cut_off = |taint: &Taint| taint.key == suspicion::TAINT && taint.value == suspicion::CUT_OFF;
        self.metadata.deletion_timestamp.is_some()
            || self.spec.taints.iter().any(|taint| taint.key == "ToBeDeletedByClusterAutoscaler" || is_cut_off(taint))
    }
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
pub struct NodeSpec {
    pub taints: Vec<Taint>,
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
pub struct Taint {
    pub key: String,
    pub value: String,
}

client::cached!(Node, "", "v1", "nodes", at metadata);
