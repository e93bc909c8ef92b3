//! Decides whether and where a standby copy goes.

use client::ObjectKey;
use volume_api::volume::LocalVolume;

use crate::disks::{self, DataVerdict};
use crate::facts::ClusterFacts;
use crate::resolve::{Refusal, nodes};

/// On a claim: the node for its standby copy.
pub const CHOSEN_NODE: &str = "coracle.io/standby-node";
/// After this many failures in a row, another node takes the place of a lost one. That is a few minutes.
const FAILURES_BEFORE_CHANGE: u32 = 5;

/// Fails unless the directory is the volume's newest. A copy of any other would replace better data.
pub fn may_copy(facts: &ClusterFacts, volume: &LocalVolume) -> Result<(), Refusal> {
    nodes::require_reachable(facts, &volume.node)?;

    // A stranded copy that cannot be rescued must not end all further copies.
    let is_patient = volume.record.standby.failure.as_ref().is_none_or(|it| it.count < FAILURES_BEFORE_CHANGE);
    if is_patient && facts.nodes.keys().any(|node| disks::stranded_copy(facts, volume, node).is_some()) {
        return Err(Refusal::Unsettled(volume.claim.clone()));
    }

    match disks::verdict(facts, volume) {
        DataVerdict::Present | DataVerdict::Unknown => Ok(()),
        DataVerdict::WentBack => Err(Refusal::WentBack(volume.claim.clone())),
        DataVerdict::Doubled(_) => Err(Refusal::Doubled(volume.claim.clone())),
        DataVerdict::Missing | DataVerdict::Elsewhere(_) => {
            Err(Refusal::Missing(volume.claim.clone(), volume.node.clone()))
        }
    }
}

/// One node for all volumes of a pod. It stays the same while it works. `taken` has the standby node of each volume in the cluster.
pub fn standby_node(facts: &ClusterFacts, volumes: &[LocalVolume], taken: &[String]) -> Result<String, Refusal> {
    let claims: Vec<ObjectKey> = volumes.iter().map(|volume| volume.claim.clone()).collect();
    // After a promotion, the volume itself is on the chosen node.
    let is_other = |node: &&String| volumes.iter().all(|volume| volume.node != **node);
    let chosen = |volume| facts.claim_of(volume)?.metadata.annotations.as_ref()?.get(CHOSEN_NODE);
    if let Some(node) = volumes.iter().filter_map(chosen).find(is_other) {
        // Any editor writes this value, and the result goes into the records.
        if !facts.nodes.contains_key(node) {
            return Err(Refusal::NoChosenNode(format!("{node:.253}")));
        }
        if nodes::is_forbidden(facts, &claims, node) {
            nodes::require_fit(facts, &claims, node)?;
        }
        return Ok(node.clone());
    }

    let is_present = |node: &String| volumes.iter().any(|volume| volume.record.standby_node.as_ref() == Some(node));
    let failures = volumes.iter().filter_map(|volume| volume.record.standby.failure.as_ref()).map(|it| it.count).max();
    let is_awaited = |node: &String| is_present(node) && failures.unwrap_or(0) < FAILURES_BEFORE_CHANGE;
    let is_possible = |node: &&String| {
        (facts.is_reachable(node) && facts.has_reported(node) || is_awaited(node))
            && !nodes::is_forbidden(facts, &claims, node)
    };

    // A copy on a node where the pod cannot run is better than none.
    let rank = |node: &&String| {
        let strands_pod = matches!(nodes::require_fit(facts, &claims, node), Err(Refusal::Misfit(..)));
        (strands_pod, !is_present(node), facts.nodes[*node].repels_pods, taken.iter().filter(|it| it == node).count())
    };
    facts.nodes.keys().filter(is_other).filter(is_possible).min_by_key(rank).cloned().ok_or(Refusal::NoStandbyNode)
}
