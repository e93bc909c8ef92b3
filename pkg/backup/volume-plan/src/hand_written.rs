//! Decides which hand-written volumes get backups, and which directories are theirs. They have no stamps, so the time at
//! which a directory was created stands in.

use std::path::Path;

use client::Cached as _;
use k8s_openapi::api::core::v1::{PersistentVolume, PersistentVolumeClaim, Pod};
use volume_api::catalogue::{BackupEntry, BackupOrigin};
use volume_api::copy_rules::{backup_choice, wants_backups};
use volume_api::hand_written::{BackupObstacle, OBSTACLE, path_of};
use volume_api::inventory::{DataRole, HeldData};
use volume_api::location::is_for_data;
use volume_api::record::CompleteCopy;
use volume_api::volume::LocalVolume;
use volume_api::volume_operation::{ClaimPlan, DataSource};
use volume_binding::DATA_NODE;

use crate::facts::ClusterFacts;
use crate::refusal::Refusal;

/// Whether the pod can write to the claim. `None` if it does not have it.
fn writes_to(pod: &Pod, claim: &str) -> Option<bool> {
    let spec = pod.spec.as_ref()?;
    let is_mounted_writable = |name: &str| {
        let containers = spec.containers.iter().chain(spec.init_containers.iter().flatten());
        let mut mounts = containers.flat_map(|container| container.volume_mounts.iter().flatten());
        mounts.any(|mount| mount.name == name && mount.read_only != Some(true))
    };
    let uses = spec.volumes.iter().flatten().filter_map(|volume| {
        let source = volume.persistent_volume_claim.as_ref().filter(|source| source.claim_name == claim)?;
        Some(source.read_only != Some(true) && is_mounted_writable(&volume.name))
    });
    uses.max()
}

/// The node from which a volume gets its backups. `pods` are those of the claim's namespace, and `pinned` is the only
/// node that the volume's affinity allows.
pub fn backup_node<'a>(
    volume: &PersistentVolume,
    claim: &PersistentVolumeClaim,
    pods: &'a [Pod],
    pinned: Option<&'a str>,
) -> Result<&'a str, BackupObstacle> {
    if !wants_backups(claim) {
        return Err(BackupObstacle::OptedOut);
    }
    let path = Path::new(path_of(volume).unwrap_or_default());
    if !is_for_data(path) {
        return Err(if path.starts_with("/dev") {
            BackupObstacle::NoDirectory
        } else {
            BackupObstacle::SystemDirectory
        });
    }

    let user = |pod: &'a Pod| Some((pod.spec.as_ref()?.node_name.as_deref()?, writes_to(pod, claim.name())?));
    let users: Vec<(&str, bool)> = pods.iter().filter_map(user).collect();
    let is_asked_for = backup_choice(claim).is_some();
    match users.first() {
        None => pinned.filter(|_| is_asked_for).ok_or(BackupObstacle::Unused),
        Some(_) if !is_asked_for && users.iter().all(|(_, writes)| !writes) => Err(BackupObstacle::ReadOnly),
        Some((node, _)) if users.iter().all(|(other, _)| other == node) => Ok(node),
        Some(_) => Err(BackupObstacle::SeveralNodes),
    }
}

/// A hand-written volume that Coracle has not noted yet, as it would be without a node and a record.
pub fn candidate(object: &PersistentVolume) -> Option<LocalVolume> {
    path_of(object)?;
    let mut object = object.clone();
    let annotations = object.metadata.annotations.get_or_insert_default();
    annotations.remove(OBSTACLE);
    let is_noted = annotations.insert(DATA_NODE.to_owned(), String::new()).is_some();
    LocalVolume::of(object).ok().filter(|_| !is_noted)
}

/// The newest backup of this directory. An earlier object of the same name may have got it.
pub fn newest_backup<'a>(volume: &LocalVolume, backups: &'a [BackupEntry]) -> Option<&'a BackupEntry> {
    let is_own = |entry: &&BackupEntry| {
        entry.description.location == volume.location()
            && entry.origin != BackupOrigin::Dropped
            && (volume.claim.name.is_empty() || entry.repository.claim == volume.claim)
    };
    backups.iter().filter(is_own).max_by_key(|entry| entry.counter())
}

/// Gives a [`candidate`] from a state before its first backup the node and the record that its backups describe. Its pods
/// then wait for the data, as if the state were later. `None` if it has no backup.
pub fn with_later_backups(mut volume: LocalVolume, backups: &[BackupEntry]) -> Option<LocalVolume> {
    let newest = newest_backup(&volume, backups)?;
    let counter = Some(newest.counter());
    volume.node.clone_from(&newest.description.node);

    let record = &mut volume.record;
    record.version.clone_from(&newest.description.version);
    record.directory_born = newest.description.born;
    record.counter = counter;
    record.backup.is_expected = true;
    let last = CompleteCopy { time: newest.time, counter, bytes: newest.bytes, ..CompleteCopy::default() };
    record.backup.succeed(newest.time, last);
    Some(volume)
}

/// Gives a hand-written volume's own directory the stamp that it would have, and drops all others with that path.
pub(crate) fn recognize(facts: &ClusterFacts, node: &str, held: HeldData) -> Option<HeldData> {
    if !held.location.is_hand_written() || held.role != DataRole::Live {
        return Some(held);
    }

    let volume = facts.volume(&held.location.volume)?;
    let record = &volume.record;
    let is_original = held.born.is_some() && held.born == record.directory_born;
    let may_be_empty = if volume.is_confirmed_by(&facts.cluster) {
        is_original || record.directory_born.is_none()
    } else {
        is_original && record.backup.last.as_ref().is_none_or(|backup| backup.bytes == 0)
    };

    // A machine of another name may have got the disk.
    let is_in_place = node == volume.node || is_original && !facts.nodes.contains_key(&volume.node);
    let stamp = record.version.clone().map(|version| volume.stamp(version));
    (is_in_place && (!held.is_empty || may_be_empty || record.is_excluded)).then_some(HeldData { stamp, ..held })
}

/// A hand-written volume leaves its node only if that is lost, and never for the path of another volume.
pub(crate) fn check_plan(facts: &ClusterFacts, plan: &ClaimPlan) -> Result<(), Refusal> {
    let Some(volume) = facts.volume(&plan.volume).filter(|it| it.is_hand_written() && it.node != plan.node) else {
        return Ok(());
    };
    if plan.source == DataSource::Moved || facts.is_reachable(&volume.node) {
        return Err(Refusal::HandWritten(volume.claim.clone(), volume.node.clone()));
    }

    let arrived = LocalVolume { node: plan.node.clone(), ..volume.clone() };
    match facts.volumes.iter().find(|other| other.shares_directory_with(&arrived)) {
        Some(other) => Err(Refusal::PathTaken(volume.name.clone(), other.name.clone(), plan.node.clone())),
        None => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use jiff::Timestamp;
    use serde_json::{Value, from_value, json};

    use super::*;

    fn object(path: &str) -> PersistentVolume {
        let record = json!({"version": {"cluster": "c"}, "directoryBorn": Timestamp::UNIX_EPOCH, "backup": {"last": {"bytes": 1}}});
        let annotations = json!({"coracle.io/data-node": "a", "coracle.io/copies": record.to_string()});
        let metadata = json!({"name": "v", "annotations": annotations});
        from_value(json!({"metadata": metadata, "spec": {"hostPath": {"path": path}}})).unwrap()
    }

    #[test]
    fn only_data_that_pods_write_on_one_node_gets_backups_unasked() {
        let pod = |(node, is_read_only): &(&str, bool)| -> Pod {
            let mounts = json!([{"name": "d", "mountPath": "/d", "readOnly": is_read_only}]);
            let volumes = json!([{"name": "d", "persistentVolumeClaim": {"claimName": "db"}}]);
            let containers = json!([{"name": "c", "volumeMounts": mounts}]);
            from_value(json!({"spec": {"nodeName": node, "volumes": volumes, "containers": containers}})).unwrap()
        };
        for (path, choice, users, expected) in [
            ("/srv/a", None, &[("a", false), ("a", true)][..], Ok("a")),
            ("/srv/a", None, &[("a", true)], Err(BackupObstacle::ReadOnly)),
            ("/srv/a", Some("live"), &[("a", true)], Ok("a")),
            ("/srv/a", Some("none"), &[("a", false)], Err(BackupObstacle::OptedOut)),
            ("/srv/a", None, &[("a", false), ("b", false)], Err(BackupObstacle::SeveralNodes)),
            ("/srv/a", None, &[], Err(BackupObstacle::Unused)),
            ("/srv/a", Some("frozen"), &[], Ok("pinned")),
            ("/var/log", Some("frozen"), &[("a", false)], Err(BackupObstacle::SystemDirectory)),
        ] {
            let annotations = choice.map_or(Value::Null, |choice| json!({"coracle.io/backup": choice}));
            let claim = from_value(json!({"metadata": {"name": "db", "annotations": annotations}})).unwrap();
            let pods: Vec<Pod> = users.iter().map(pod).collect();
            assert_eq!(backup_node(&object(path), &claim, &pods, Some("pinned")), expected, "{choice:?} {users:?}");
        }
    }

    #[test]
    fn a_volume_from_before_its_first_backup_gets_no_blank_directory() {
        let unnoted = |path: &str| {
            let spec = json!({"hostPath": {"path": path}, "claimRef": {"namespace": "shop", "name": "db"}});
            candidate(&from_value(json!({"metadata": {"name": "v"}, "spec": spec})).unwrap()).unwrap()
        };
        let volume = unnoted("/srv/a");
        let description = json!({
            "node": "a", "location": volume.location(), "volume": volume.object, "claim": PersistentVolumeClaim::default(),
            "with": [], "version": {"cluster": "c"}, "born": Timestamp::UNIX_EPOCH,
        });
        let backups = [BackupEntry {
            repository: volume.repository(),
            id: "1".into(),
            time: Timestamp::UNIX_EPOCH,
            bytes: 1,
            timeline: None,
            origin: BackupOrigin::Own,
            is_damaged: false,
            description: from_value(description).unwrap(),
        }];
        assert!(with_later_backups(unnoted("/srv/b"), &backups).is_none());
        assert!(candidate(&object("/srv/a")).is_none());

        let volume = LocalVolume::of(with_later_backups(volume, &backups).unwrap().to_object().unwrap()).unwrap();
        assert!(volume_api::gate::check_hand_written(&volume, Some("restored")).is_err());
        for cluster in ["c", "restored"] {
            let facts = ClusterFacts { cluster: cluster.into(), volumes: vec![volume.clone()], ..Default::default() };
            let born = Some(Timestamp::MAX);
            let blank =
                HeldData { location: volume.location(), role: DataRole::Live, stamp: None, is_empty: true, born };
            assert!(recognize(&facts, "a", blank).is_none());
        }
    }

    #[test]
    fn neither_a_blank_directory_nor_that_of_another_node_is_the_volume() {
        for (cluster, nodes, node, born, is_empty, expected) in [
            ("c", "a b", "a", 0, true, true),
            ("c", "a b", "a", 1, true, false),
            ("c", "a b", "a", 1, false, true),
            ("c", "a b", "b", 0, false, false),
            ("restored", "a b", "a", 0, true, false),
            ("restored", "a b", "a", 0, false, true),
            ("restored", "b", "b", 0, false, true),
            ("restored", "b", "b", 1, false, false),
        ] {
            let volume = LocalVolume::of(object("/srv/a")).unwrap();
            let born = Timestamp::from_second(born).ok();
            let held = HeldData { location: volume.location(), role: DataRole::Live, stamp: None, is_empty, born };
            let mut facts = ClusterFacts { cluster: cluster.into(), volumes: vec![volume], ..ClusterFacts::default() };
            facts.nodes.extend(nodes.split(' ').map(|name| (name.to_owned(), Default::default())));
            assert_eq!(recognize(&facts, node, held).is_some(), expected, "{cluster} {node} {born:?} {is_empty}");
        }
    }
}
