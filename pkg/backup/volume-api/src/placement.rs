//! The scheduler's verdict on the nodes to which a volume's data may go.

use std::collections::BTreeMap;

use async_trait::async_trait;

/// The reason why a node does not suit a claim.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Misfit {
    /// The class's `allowedTopologies` exclude the node, so it may not hold the data. Otherwise a pod cannot run there.
    pub is_forbidden: bool,
    pub reason: String,
}

/// By the name of the node. Nodes that are not listed suit the claim.
pub type Misfits = BTreeMap<String, Misfit>;

#[async_trait]
pub trait VolumePlacement: Send + Sync {
    /// Judges all nodes for a claim and its pods, as if their local volumes could follow them. The claim need not exist.
    async fn misfits(&self, namespace: &str, claim: &str, class: &str) -> Result<Misfits, kube::Error>;
}
