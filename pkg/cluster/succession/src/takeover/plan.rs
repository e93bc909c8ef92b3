//! The decisions of a takeover. Without I/O.

use client::Cached as _;
use failover::suspicion::is_server;
use jiff::Timestamp;
use k8s_openapi::api::core::v1::Node;
use serde::{Deserialize, Serialize};
use volume_api::standby::StandbySettings;
use volume_api::volume_operation::{ClaimPlan, OperationAction, OperationSpec, VolumeOperation};
use volume_plan::{ClusterFacts, resolve, with_partners};

#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct DroppedServer {
    pub name: String,
    /// When its node last renewed its Lease.
    pub last_seen: Option<Timestamp>,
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

/// One promotion for each group of claims on the dropped servers. The facts have only the running operations.
pub fn promotions(facts: &ClusterFacts, dropped: &[DroppedServer]) -> PromotionPlan {
    let mut plan = PromotionPlan::default();
    for volume in facts.volumes.iter().filter(|it| it.standby_settings().is_some() && facts.claim_of(it).is_some()) {
        let server = dropped.iter().find(|it| it.name == volume.node && !facts.nodes.contains_key(&it.name));
        let Some(server) = server else { continue };

        let namespace = &*volume.claim.namespace;
        let claims = vec![volume.claim.name.to_string()];
        let spec = OperationSpec {
            action: OperationAction::Promote,
            machine_is_off: true,
            claims,
            ..OperationSpec::default()
        };
        let group = with_partners(facts, namespace, &spec).concat();
        let covers = |it: &VolumeOperation| {
            it.namespace() == namespace && it.spec.claims.iter().any(|claim| group.contains(claim))
        };
        let is_begun = facts.operations.iter().chain(&plan.operations).any(covers);

        let is_too_old = |claim: &ClaimPlan| {
            let settings = facts.volume(&claim.volume).and_then(|it| it.standby_settings()?.ok());
            let loss = server.last_seen.unwrap_or(facts.now);
            settings.zip(claim.source.time()).is_some_and(|(settings, copy)| loses_too_much(settings, copy, loss))
        };
        match resolve(facts, namespace, &spec) {
            Ok(claims) if claims.iter().any(is_too_old) => continue,
            Ok(_) if !is_begun => plan.operations.push(VolumeOperation::new(namespace, spec)),
            // The node with the copy may not have reported yet.
            _ => {}
        }
        plan.is_unfinished = true;
    }
    plan
}

/// A copy beyond its class's `maxLoss` waits for a person.
fn loses_too_much(settings: StandbySettings, copy: Timestamp, loss: Timestamp) -> bool {
    settings.automatic.is_some_and(|limits| loss > copy && loss.duration_since(copy).unsigned_abs() > limits.max_loss)
}

#[cfg(test)]
mod tests {
    use serde_json::{from_value, json};
    use volume_api::inventory::{DataRole, HeldData};
    use volume_api::volume::{LocalVolume, NODE};
    use volume_plan::{NodeFacts, NodeReport};

    use super::*;

    /// The claim `shop/data` is on `a`, and `b` has a copy from the second 1000.
    fn facts() -> ClusterFacts {
        let time = Timestamp::from_second(1000).unwrap();
        let settings = json!({"standbyInterval": "10s", "promoteAfter": "1m", "maxLoss": "1m"}).to_string();
        let annotations = json!({NODE: "a", "coracle.io/standby": settings, "pv.kubernetes.io/provisioned-by": "rancher.io/local-path"});
        let claim = json!({"namespace": "shop", "name": "data", "uid": "1"});
        let spec = json!({"claimRef": claim, "local": {"path": "/storage/pvc-1_shop_data"}});
        let object = json!({"metadata": {"name": "pvc-1", "annotations": annotations}, "spec": spec, "status": {"phase": "Bound"}});
        let mut volume = LocalVolume::of(from_value(object).unwrap()).unwrap();
        volume.record.standby.last = Some(from_value(json!({"time": time, "node": "b"})).unwrap());

        let copy = HeldData {
            location: volume.location(),
            role: DataRole::Copy { time },
            stamp: None,
            is_empty: false,
            born: None,
        };
        ClusterFacts {
            nodes: [("b".to_owned(), NodeFacts { report: NodeReport::Held(vec![copy]), ..NodeFacts::default() })]
                .into(),
            claims: vec![from_value(json!({"metadata": claim, "spec": {"volumeName": "pvc-1"}})).unwrap()],
            volumes: vec![volume],
            ..ClusterFacts::default()
        }
    }

    #[test]
    fn a_fresh_copy_of_a_dropped_servers_volume_is_promoted_once() {
        let plan = |facts: &ClusterFacts, name: &str, second| {
            promotions(
                facts,
                &[DroppedServer { name: name.to_owned(), last_seen: Timestamp::from_second(second).ok() }],
            )
        };
        let outline = |plan: PromotionPlan| (plan.operations.len(), plan.is_unfinished);
        let mut facts = facts();
        assert_eq!(outline(plan(&facts, "a", 1060)), (1, true));
        assert_eq!(outline(plan(&facts, "a", 1061)), (0, false), "the copy is too old");
        assert_eq!(outline(plan(&facts, "c", 1000)), (0, false), "the reset says nothing about that machine");

        facts.operations = plan(&facts, "a", 1000).operations;
        assert_eq!(outline(plan(&facts, "a", 1000)), (0, true), "the promotion runs");
        facts.operations.clear();
        facts.nodes.get_mut("b").unwrap().is_lost = true;
        assert_eq!(outline(plan(&facts, "a", 1000)), (0, true), "the copy is out of reach");
        facts.nodes.insert("a".to_owned(), NodeFacts::default());
        assert_eq!(outline(plan(&facts, "a", 1000)), (0, false), "the machine has joined again");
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
