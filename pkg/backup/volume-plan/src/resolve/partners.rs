//! Finds the claims that must stay together: on one node, and at one instant.

use client::ObjectKey;
use volume_api::volume_operation::{OperationAction, OperationSpec};

use super::backups;
use crate::facts::ClusterFacts;

fn comes_along(facts: &ClusterFacts, claim: &ObjectKey, spec: &OperationSpec) -> bool {
    let changes_node = matches!(spec.action, OperationAction::Move | OperationAction::Promote);
    facts
        .volume_of(claim)
        .is_some_and(|volume| !(facts.is_ephemeral(volume) || changes_node && volume.is_hand_written()))
}

/// The claims that share a pod with this one, or did so in the copy that it returns to.
fn beside(facts: &ClusterFacts, claim: &ObjectKey, spec: &OperationSpec) -> Vec<String> {
    let mut names: Vec<String> = facts.users_of(claim).flat_map(|user| user.claims.iter().cloned()).collect();
    if let Some(copy) = facts.volume_of(claim).and_then(|volume| volume.record.standby.last.as_ref()) {
        let others = copy.with.iter().filter_map(|name| facts.volume(name));
        let others = others.filter(|other| other.claim.namespace == claim.namespace && other.is_bound());
        names.extend(others.map(|other| other.claim.name.to_string()));
    }
    if matches!(spec.action, OperationAction::Restore | OperationAction::Recover)
        && let Some(backup) = backups::candidates(facts, claim, spec).last()
    {
        names.extend(backup.description.with.iter().cloned());
    }

    // A deleted claim returns only if it is named.
    let is_wanted = |name: &String| !spec.alone && comes_along(facts, &ObjectKey::new(&claim.namespace, name), spec);
    names.retain(|name| spec.claims.contains(name) || is_wanted(name));
    names
}

/// The claims of the spec with their partners, in groups that have nothing to do with each other.
pub fn with_partners(facts: &ClusterFacts, namespace: &str, spec: &OperationSpec) -> Vec<Vec<String>> {
    let mut groups: Vec<Vec<String>> = Vec::new();
    for first in &spec.claims {
        if groups.iter().flatten().any(|known| known == first) {
            continue;
        }

        let mut group = vec![first.clone()];
        let mut visited = 0;
        while visited < group.len() && spec.new_claim.is_none() {
            for name in beside(facts, &ObjectKey::new(namespace, &group[visited]), spec) {
                if let Some(index) = groups.iter().position(|earlier| earlier.contains(&name)) {
                    group.extend(groups.remove(index));
                } else if !group.contains(&name) {
                    group.push(name);
                }
            }
            visited += 1;
        }
        groups.push(group);
    }
    groups
}

/// Splits the claims of the spec, so that the failure of one operation does not stop the others.
pub fn groups(facts: &ClusterFacts, namespace: &str, spec: &OperationSpec) -> Vec<Vec<String>> {
    let mut groups = with_partners(facts, namespace, spec);
    for group in &mut groups {
        group.retain(|name| spec.claims.contains(name));
    }
    groups
}
