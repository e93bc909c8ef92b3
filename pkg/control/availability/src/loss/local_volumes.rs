//! What backups and standby copies do for a pod whose volumes are on a lost node.

use std::time::Duration;

use jiff::Timestamp;
use k8s_openapi::api::core::v1::PersistentVolume;
use volume_api::record::{CompleteCopy, NodeLoss};
use volume_api::standby::PromotionObstacle;
use volume_api::volume::LocalVolume;

use crate::fate::{ClaimCopy, FailoverObstacle};

/// A copy from which the pod starts by itself, with the delay of its class.
type Promotion = Result<(ClaimCopy, Duration), FailoverObstacle>;

/// The worst case among the volumes, each with the name of its claim. `None` without volumes.
pub fn promotion<'a>(
    volumes: impl Iterator<Item = (&'a PersistentVolume, String)>,
    has_permit: bool,
    was_unused: bool,
) -> Option<Promotion> {
    let rank = |promotion: &Promotion| match promotion {
        Ok((_, delay)) => (0, *delay),
        Err(FailoverObstacle::StandbyVolume(..)) => (1, Duration::ZERO),
        Err(FailoverObstacle::BackedUpVolume(_)) => (2, Duration::ZERO),
        Err(_) => (3, Duration::ZERO),
    };
    let all: Vec<Promotion> =
        volumes.map(|(volume, claim)| promotion_of(volume, claim, has_permit, was_unused, Timestamp::now())).collect();
    all.into_iter().rev().max_by_key(rank)
}

fn promotion_of(
    object: &PersistentVolume,
    claim: String,
    has_permit: bool,
    was_unused: bool,
    now: Timestamp,
) -> Promotion {
    let Ok(volume) = LocalVolume::of(object.clone()) else { return Err(FailoverObstacle::LocalVolume(claim)) };
    let describe = |copy: &CompleteCopy| ClaimCopy {
        namespace: volume.claim.namespace.to_string(),
        claim: claim.clone(),
        node: copy.node.clone(),
        time: apimachinery::time::format(copy.time),
    };
    let (Some(Ok(settings)), Some(copy)) = (volume.standby_settings(), &volume.record.standby.last) else {
        let backup = volume.record.backup.last.as_ref().map(describe);
        return Err(backup.map_or(FailoverObstacle::LocalVolume(claim), FailoverObstacle::BackedUpVolume));
    };
    let if_lost_now = NodeLoss { since: now, permits: has_permit.then(String::new).into_iter().collect(), was_unused };
    match settings.may_promote(copy.time, volume.record.loss.as_ref().unwrap_or(&if_lost_now), true, now) {
        Ok(()) | Err(PromotionObstacle::Delay(_)) => {
            Ok((describe(copy), settings.automatic.map(|automatic| automatic.after).unwrap_or_default()))
        }
        Err(why) => Err(FailoverObstacle::StandbyVolume(describe(copy), why)),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;
    use crate::fate::PodForecast;

    #[test]
    fn each_kind_of_copy_has_its_own_remedy() {
        let told = |standby: Option<Value>, record: Value, has_permit| {
            let mut annotations = json!({
                "pv.kubernetes.io/provisioned-by": "rancher.io/local-path",
                "local.path.provisioner/selected-node": "a",
                "coracle.io/copies": record.to_string(),
            });
            standby.into_iter().for_each(|settings| annotations["coracle.io/standby"] = settings.to_string().into());
            let spec = json!({"local": {"path": "/a"}, "claimRef": {"namespace": "shop", "name": "db"}});
            let volume =
                serde_json::from_value(json!({"metadata": {"annotations": annotations}, "spec": spec})).unwrap();
            match promotion_of(&volume, "db".into(), has_permit, false, Timestamp::UNIX_EPOCH) {
                Ok((_, delay)) => format!("returns after {delay:?}"),
                Err(obstacle) => PodForecast::StaysDown(obstacle).explain("a").remedy.unwrap(),
            }
        };
        let manual = json!({"standbyInterval": "1m"});
        let automatic = json!({"standbyInterval": "1m", "promoteAfter": "2m", "maxLoss": "5m"});
        let copied = json!({"standby": {"last": {"node": "b"}}});
        assert!(told(None, json!({}), true).contains("coracle backup setup"));
        assert!(
            told(Some(manual.clone()), json!({"backup": {"last": {}}}), true)
                .contains("coracle recover --machine-is-off")
        );
        assert!(told(Some(manual), copied.clone(), true).contains("coracle recover --machine-is-off"));
        assert!(told(Some(automatic.clone()), copied.clone(), false).contains("coracle recover --machine-is-off"));
        assert_eq!(told(Some(automatic), copied, true), "returns after 120s");
    }
}
