//! The part of a plan that may run after a reset when nobody is there to accept a loss.

use volume_api::record::NodeLoss;
use volume_api::standby::PromotionObstacle;
use volume_api::volume_operation::DataSource;
use volume_plan::ClusterFacts;

use super::data::DataPlan;
use super::promise::PromisedData;

/// The claims that [`keep_allowed`] has taken out of a plan, each with the reason.
pub type HeldBack = Vec<(String, PromotionObstacle)>;

/// Keeps the operations whose losses the classes of all their claims allow. The claims of a pod share an operation.
pub fn keep_allowed(plan: &mut DataPlan, facts: &ClusterFacts) -> HeldBack {
    let mut held_back = Vec::new();
    plan.operations.retain(|planned| {
        let before = held_back.len();
        held_back.extend(planned.promised.iter().filter_map(|data| Some((data.claim.clone(), obstacle(facts, data)?))));
        held_back.len() == before
    });
    held_back
}

/// Pods go on writing without a quorum, so the loss reaches up to now.
fn obstacle(facts: &ClusterFacts, data: &PromisedData) -> Option<PromotionObstacle> {
    if data.source == DataSource::Unchanged {
        return None;
    }
    let settings = data.key().and_then(|claim| facts.volume_of(&claim)?.standby_settings()?.ok());
    let (Some(settings), Some(time)) = (settings, data.source.time()) else { return Some(PromotionObstacle::Manual) };

    // The reset declares the machine lost for good, so no pod runs there, and no delay would bring it back.
    let loss = NodeLoss { since: facts.now, permits: Vec::new(), was_unused: true };
    let obstacle = settings.may_promote(time, &loss, true, facts.now).err();
    obstacle.filter(|obstacle| !matches!(obstacle, PromotionObstacle::Delay(_)))
}

#[cfg(test)]
mod tests {
    use jiff::Timestamp;
    use serde_json::{from_value, json};
    use volume_api::volume::{LocalVolume, NODE};
    use volume_api::volume_operation::{OperationSpec, VolumeOperation};

    use super::*;
    use crate::plan::data::PlannedOperation;

    const AUTOMATIC: &str = r#"{"standbyInterval": "10s", "promoteAfter": "5m", "maxLoss": "1m"}"#;
    const MANUAL: &str = r#"{"standbyInterval": "10s"}"#;

    fn at(second: i64) -> Timestamp {
        Timestamp::from_second(second).unwrap()
    }

    /// The claim `shop/data` is on the node `a`.
    fn facts(settings: &str, now: i64) -> ClusterFacts {
        let annotations = json!({NODE: "a", "coracle.io/standby": settings, "pv.kubernetes.io/provisioned-by": "rancher.io/local-path"});
        let claim = json!({"namespace": "shop", "name": "data", "uid": "1"});
        let spec = json!({"claimRef": claim, "local": {"path": "/storage/pvc-1_shop_data"}});
        let object = json!({"metadata": {"name": "pvc-1", "annotations": annotations}, "spec": spec, "status": {"phase": "Bound"}});
        ClusterFacts {
            now: at(now),
            volumes: vec![LocalVolume::of(from_value(object).unwrap()).unwrap()],
            claims: vec![from_value(json!({"metadata": claim, "spec": {"volumeName": "pvc-1"}})).unwrap()],
            ..ClusterFacts::default()
        }
    }

    #[test]
    fn only_a_loss_that_the_class_allows_needs_no_person() {
        let copy = DataSource::Standby { time: at(1000) };
        let backup = DataSource::Backup { repository: String::new(), time: at(1050) };
        for (settings, source, now, expected) in [
            (AUTOMATIC, &copy, 1060, None),
            (AUTOMATIC, &backup, 1100, None),
            (AUTOMATIC, &copy, 1061, Some(PromotionObstacle::TooOld)),
            (AUTOMATIC, &copy, 100, Some(PromotionObstacle::UnknownAge)),
            (AUTOMATIC, &DataSource::Empty, 1001, Some(PromotionObstacle::Manual)),
            (MANUAL, &copy, 1001, Some(PromotionObstacle::Manual)),
        ] {
            let facts = facts(settings, now);
            let promised = vec![PromisedData::without_node(&facts.volumes[0].claim, source.clone())];
            let operation = VolumeOperation::new("shop", OperationSpec::default());
            let operations = vec![PlannedOperation { operation, promised, target: None }];
            let mut plan = DataPlan { operations, ..DataPlan::default() };

            let obstacle = keep_allowed(&mut plan, &facts).pop().map(|(_, obstacle)| obstacle);
            assert_eq!((plan.has_work(), obstacle), (expected.is_none(), expected), "{source:?} at {now}");
        }
    }
}
