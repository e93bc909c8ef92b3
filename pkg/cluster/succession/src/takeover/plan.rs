//! The decisions of the start after a reset. Without I/O.

use std::collections::BTreeMap;

use client::{Cached as _, ObjectKey};
use failover::suspicion::is_server;
use k8s_openapi::api::core::v1::Node;
use serde::{Deserialize, Serialize};
use volume_api::volume_operation::{ClaimPlan, DataSource, OperationAction, OperationSpec, VolumeOperation};
use volume_plan::{ClusterFacts, resolve, with_partners};

/// A server that a reset has dropped, and whose machine was silent.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct DroppedServer {
    pub name: String,
    /// Where it listened for the other servers.
    pub address: String,
    /// The data from which its claims may start, by `NAMESPACE/NAME`. All others wait for a person.
    pub agreed: BTreeMap<String, DataSource>,
}

#[derive(Debug, Default)]
pub struct PromotionPlan {
    pub operations: Vec<VolumeOperation>,
    /// Some volume may yet start from its copy.
    pub is_unfinished: bool,
}

/// Whether a dropped server has not joined again, as a server or as an agent.
pub fn is_gone(name: &str, node: Option<&Node>, members: &[String]) -> bool {
    node.is_none_or(is_server) && !members.iter().any(|member| member == name)
}

/// An operation for a claim whose machine is off.
pub(super) fn spec_for(claim: &ObjectKey, action: OperationAction) -> OperationSpec {
    OperationSpec { action, machine_is_off: true, claims: vec![claim.name.to_string()], ..OperationSpec::default() }
}

/// One operation for each group of agreed claims. The facts have only the running operations.
pub fn promotions(facts: &ClusterFacts, dropped: &[DroppedServer]) -> PromotionPlan {
    let mut plan = PromotionPlan::default();
    for volume in facts.volumes.iter().filter(|it| facts.claim_of(it).is_some() && !facts.nodes.contains_key(&it.node))
    {
        let has_claim =
            |it: &&DroppedServer| it.name == volume.node && it.agreed.contains_key(&volume.claim.to_string());
        let Some(server) = dropped.iter().find(has_claim) else { continue };

        let namespace = &*volume.claim.namespace;
        let spec = spec_for(&volume.claim, OperationAction::Promote);
        let group = with_partners(facts, namespace, &spec).concat();
        let covers = |it: &VolumeOperation| {
            it.namespace() == namespace && it.spec.claims.iter().any(|claim| group.contains(claim))
        };
        let is_begun = facts.operations.iter().chain(&plan.operations).any(covers);

        match resolve(facts, namespace, &spec).map(|copies| agreed_action(server, namespace, &copies)) {
            Ok(None) => continue,
            Ok(Some(action)) if !is_begun => {
                plan.operations.push(VolumeOperation::new(namespace, OperationSpec { action, ..spec }));
            }
            // The node with the copy may not have reported yet.
            _ => {}
        }
        plan.is_unfinished = true;
    }
    plan
}

/// The action that gives a group its agreed data. `None` if it would lose more than that with these standby `copies`.
/// A promotion needs no bucket, so only a group that gets a backup is recovered.
fn agreed_action(server: &DroppedServer, namespace: &str, copies: &[ClaimPlan]) -> Option<OperationAction> {
    let mut action = OperationAction::Promote;
    for copy in copies.iter().filter(|copy| copy.has_work()) {
        match server.agreed.get(&ObjectKey::new(namespace, &copy.claim).to_string())? {
            DataSource::Backup { .. } => action = OperationAction::Recover,
            agreed if copy.source.time() < agreed.time() => return None,
            _ => {}
        }
    }
    Some(action)
}

#[cfg(test)]
mod tests {
    use serde_json::{from_value, json};
    use volume_plan::NodeFacts;

    use super::*;
    use crate::takeover::forecast::tests::{AUTOMATIC, at, facts};

    fn dropped(name: &str, source: Option<DataSource>) -> [DroppedServer; 1] {
        let agreed = source.into_iter().map(|source| ("shop/data".to_owned(), source)).collect();
        [DroppedServer { name: name.to_owned(), agreed, ..DroppedServer::default() }]
    }

    fn outline(facts: &ClusterFacts, dropped: &[DroppedServer]) -> (Vec<OperationAction>, bool) {
        let plan = promotions(facts, dropped);
        (plan.operations.iter().map(|it| it.spec.action).collect(), plan.is_unfinished)
    }

    #[test]
    fn a_claim_gets_only_the_agreed_data() {
        let facts = facts(AUTOMATIC, None, 1010);
        let standby = |second| Some(DataSource::Standby { time: at(second) });
        let backup = Some(DataSource::Backup { repository: String::new(), time: at(1005) });
        assert_eq!(outline(&facts, &dropped("a", standby(1000))), (vec![OperationAction::Promote], true));
        assert_eq!(outline(&facts, &dropped("a", backup)), (vec![OperationAction::Recover], true));
        assert_eq!(outline(&facts, &dropped("a", standby(1001))), (vec![], false), "the copy is older than promised");
        assert_eq!(outline(&facts, &dropped("a", None)), (vec![], false), "nobody has agreed");
        assert_eq!(outline(&facts, &dropped("c", standby(1000))), (vec![], false), "it is on another machine");
    }

    #[test]
    fn a_copy_is_promoted_once() {
        let mut facts = facts(AUTOMATIC, None, 1010);
        let dropped = dropped("a", Some(DataSource::Standby { time: at(1000) }));
        facts.operations = promotions(&facts, &dropped).operations;
        assert_eq!(outline(&facts, &dropped), (vec![], true), "the promotion runs");
        facts.operations.clear();
        facts.nodes.get_mut("b").unwrap().is_lost = true;
        assert_eq!(outline(&facts, &dropped), (vec![], true), "the copy is out of reach");
        facts.nodes.insert("a".to_owned(), NodeFacts::default());
        assert_eq!(outline(&facts, &dropped), (vec![], false), "the machine has joined again");
    }

    #[test]
    fn a_machine_that_has_joined_again_keeps_its_node() {
        let server: Node =
            from_value(json!({"metadata": {"labels": {failover::suspicion::SERVER_LABEL: "true"}}})).unwrap();
        let members = ["b".to_owned()];
        assert!(is_gone("a", Some(&server), &members) && is_gone("a", None, &members));
        assert!(!is_gone("b", Some(&server), &members) && !is_gone("a", Some(&Node::default()), &members));
    }
}
