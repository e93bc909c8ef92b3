//! Chooses the node for a group of claims.

use client::ObjectKey;

use super::Refusal;
use crate::facts::ClusterFacts;

pub fn require_reachable(facts: &ClusterFacts, node: &str) -> Result<(), Refusal> {
    match facts.nodes.get(node) {
        None => Err(Refusal::NoNode(node.to_owned())),
        Some(found) if found.is_lost => Err(Refusal::NodeLost(node.to_owned())),
        Some(_) if facts.is_silent(node) => Err(Refusal::NodeSilent(node.to_owned())),
        Some(_) if !facts.has_reported(node) => Err(Refusal::OtherKubelet(node.to_owned())),
        Some(_) => Ok(()),
    }
}

/// Fails unless the node may hold the data, and can run the pods.
pub fn require_fit(facts: &ClusterFacts, claims: &[ObjectKey], node: &str) -> Result<(), Refusal> {
    require_reachable(facts, node)?;
    for claim in claims {
        if let Some(misfit) = facts.misfits.get(claim).and_then(|all| all.get(node)) {
            return Err(Refusal::Misfit(claim.clone(), node.to_owned(), misfit.reason.clone()));
        }
    }
    Ok(())
}

pub fn is_forbidden(facts: &ClusterFacts, claims: &[ObjectKey], node: &str) -> bool {
    claims.iter().filter_map(|claim| facts.misfits.get(claim)?.get(node)).any(|misfit| misfit.is_forbidden)
}

/// The node that a person has `chosen`, or else the one that the data has `given`, or else the `old` one or its successor.
pub fn for_restore(
    facts: &ClusterFacts,
    claims: &[ObjectKey],
    chosen: Option<&str>,
    given: Option<&str>,
    old: &str,
) -> Result<String, Refusal> {
    let node = match (chosen, given) {
        (Some(node), _) => {
            // A selector may still name the lost machine, so only the class can refuse a person's choice.
            if is_forbidden(facts, claims, node) {
                require_fit(facts, claims, node)?;
            }
            node
        }
        (None, Some(node)) => node,
        (None, None) if facts.is_reachable(old) && !is_forbidden(facts, claims, old) => old,
        (None, None) => successor(facts, claims, old)?,
    };
    require_reachable(facts, node).map(|()| node.to_owned())
}

/// The best node in place of `old`. The choice depends only on that name, so volumes that shared a node share one again.
pub fn successor<'a>(facts: &'a ClusterFacts, claims: &[ObjectKey], old: &str) -> Result<&'a str, Refusal> {
    let rank = |node: &str| {
        (!facts.has_reported(node), require_fit(facts, claims, node).is_err(), facts.nodes[node].repels_pods)
    };
    let is_possible = |node: &&str| *node != old && facts.is_reachable(node) && !is_forbidden(facts, claims, node);
    let mut nodes: Vec<&str> = facts.nodes.keys().map(String::as_str).filter(is_possible).collect();
    let best = nodes.iter().map(|node| rank(node)).min();
    nodes.retain(|node| Some(rank(node)) == best);

    let index = old.bytes().map(usize::from).sum::<usize>().checked_rem(nodes.len());
    index.map(|index| nodes[index]).ok_or_else(|| Refusal::NoFit(claims.first().cloned().unwrap_or_default()))
}
