//! The backup that a volume gets after its claim is deleted.

use client::ObjectKey;
use k8s_openapi::api::core::v1::PersistentVolumeClaim;
use volume_api::catalogue::BackupEntry;
use volume_api::record::{Beginning, DataFault};
use volume_api::volume::LocalVolume;
use volume_api::volume_operation::{OperationAction, OperationSpec};

use crate::facts::ClusterFacts;
use crate::objects::claim_for;
use crate::refusal::Refusal;

/// Whether a released volume still needs one. `destination` is `None` while backups are off.
pub fn is_needed(volume: &LocalVolume, destination: Option<&str>, has_node: bool) -> bool {
    let record = &volume.record;
    let has_data = has_node && record.fault != Some(DataFault::Missing) && record.beginning != Beginning::AwaitsRestore;
    // Once the provisioner may delete the directory, it is too late.
    let has_time = volume.is_retained() || volume.deletes_its_data() && record.backup.is_expected;
    let is_wanted = !record.is_excluded && !volume.declines_last_backup() && !volume.claim.name.is_empty();
    has_data && has_time && is_wanted && destination.is_some() && record.backup.finished_for.as_deref() != destination
}

/// The volume of a deleted claim that will go when its last backup exists.
pub fn pending<'a>(facts: &'a ClusterFacts, claim: &ObjectKey) -> Option<&'a LocalVolume> {
    facts.volumes.iter().find(|volume| {
        // The binder may not have seen the deletion yet.
        let is_about_to = volume.is_bound() && volume.record.backup.is_expected && facts.claim_of(volume).is_none();
        volume.claim == *claim
            && volume.deletes_its_data()
            && facts.nodes.contains_key(&volume.node)
            && (volume.awaits_last_backup() || is_about_to)
    })
}

/// A restore of the newest data must not pass over the last writes.
pub(crate) fn require_done(facts: &ClusterFacts, claim: &ObjectKey, spec: &OperationSpec) -> Result<(), Refusal> {
    let restores = matches!(spec.action, OperationAction::Restore | OperationAction::Recover);
    let has_gone_on = facts.volume_of(claim).is_some_and(|volume| volume.record.restored.is_some());
    let wants_newest = restores && spec.time.is_none() && spec.version().is_none() && !has_gone_on;
    let is_meant = |volume: &&LocalVolume| wants_newest && spec.from_volume.iter().all(|name| *name == volume.name);
    match pending(facts, claim).filter(is_meant) {
        None => Ok(()),
        Some(volume) if facts.is_lost(&volume.node) && spec.machine_is_off => Ok(()),
        Some(volume) if facts.is_lost(&volume.node) => Err(Refusal::MayReturn(claim.clone(), volume.node.clone())),
        Some(_) => Err(Refusal::LastBackupPending(claim.clone())),
    }
}

fn backups_of<'a>(facts: &'a ClusterFacts, volume: &'a LocalVolume) -> impl Iterator<Item = &'a BackupEntry> {
    facts.backups.entries.iter().filter(|entry| entry.repository.claim == volume.claim)
}

/// The claim as the volume's newest backup describes it, or else as the volume does.
pub fn deleted_claim(facts: &ClusterFacts, volume: &LocalVolume) -> PersistentVolumeClaim {
    let own = backups_of(facts, volume).filter(|entry| entry.repository.volume == volume.name);
    let described = own.max_by_key(|entry| entry.counter()).map(|entry| entry.description.claim.clone());
    described.or_else(|| claim_for(volume)).unwrap_or_default()
}

/// Whether the last backup must not count as the claim's newest. Either the claim has gone on with other data meanwhile,
/// or the volume began blank in the place of another and was deleted before its first backup.
pub fn is_fallback(facts: &ClusterFacts, volume: &LocalVolume) -> bool {
    let is_successor = |other: &LocalVolume| {
        other.claim == volume.claim
            && other.is_bound()
            && !other.record.beginning.is_blank()
            && (other.record.restored.is_some() || other.record.backup.last.is_some())
    };
    let is_real = |entry: &&BackupEntry| {
        let began_blank =
            matches!(&entry.description.beginning, Beginning::Blank { volume: it, .. } if *it == volume.name);
        !entry.description.is_fallback && !began_blank
    };
    let newest = backups_of(facts, volume).filter(is_real).max_by_key(|entry| entry.counter());
    let continues_them = volume.record.beginning == Beginning::Settled && volume.record.backup.last.is_none();
    facts.volumes.iter().any(is_successor)
        || newest.is_some_and(|newest| newest.repository.volume != volume.name) && !continues_them
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, from_value, json};

    use super::*;
    use crate::facts::NodeFacts;

    fn released(policy: &str, record: &Value) -> LocalVolume {
        let annotations = json!({
            "pv.kubernetes.io/provisioned-by": "rancher.io/local-path", "local.path.provisioner/selected-node": "a",
            "coracle.io/copies": record.to_string(),
        });
        let claim = json!({"namespace": "shop", "name": "db", "uid": "1"});
        let spec = json!({"local": {"path": "/data/v"}, "persistentVolumeReclaimPolicy": policy, "claimRef": claim});
        let metadata = json!({"name": "v", "annotations": annotations});
        let object = json!({"metadata": metadata, "spec": spec, "status": {"phase": "Released"}});
        LocalVolume::of(from_value(object).unwrap()).unwrap()
    }

    #[test]
    fn a_released_volume_gets_one_backup_for_each_destination() {
        let expected = json!({"isExpected": true});
        for (policy, record, destination, has_node, is_due) in [
            ("Delete", json!({"backup": expected}), Some("x"), true, true),
            ("Delete", json!({"backup": expected}), None, true, false),
            ("Delete", json!({"backup": expected}), Some("x"), false, false),
            ("Delete", json!({"backup": expected, "fault": "Missing"}), Some("x"), true, false),
            ("Delete", json!({}), Some("x"), true, false),
            ("Recycle", json!({"backup": expected}), Some("x"), true, false),
            ("Retain", json!({}), Some("x"), true, true),
            ("Retain", json!({"isExcluded": true}), Some("x"), true, false),
            ("Retain", json!({"backup": {"finishedFor": "x"}}), Some("x"), true, false),
            ("Retain", json!({"backup": {"finishedFor": "x"}}), Some("y"), true, true),
        ] {
            assert_eq!(is_needed(&released(policy, &record), destination, has_node), is_due, "{policy} {record}");
        }
    }

    #[test]
    fn a_recovery_waits_for_the_last_backup_unless_its_machine_is_off() {
        let volume = released("Delete", &json!({"backup": {"isExpected": true}}));
        assert!(!volume.is_ending());

        let claim = volume.claim.clone();
        let mut facts = ClusterFacts { volumes: vec![volume], ..ClusterFacts::default() };
        for (is_lost, machine_is_off, expected) in [
            (false, true, Err(Refusal::LastBackupPending(claim.clone()))),
            (true, false, Err(Refusal::MayReturn(claim.clone(), "a".into()))),
            (true, true, Ok(())),
        ] {
            facts.nodes.insert("a".into(), NodeFacts { is_lost, ..NodeFacts::default() });
            let spec = OperationSpec { action: OperationAction::Recover, machine_is_off, ..OperationSpec::default() };
            assert_eq!(require_done(&facts, &claim, &spec), expected);
        }
    }
}
