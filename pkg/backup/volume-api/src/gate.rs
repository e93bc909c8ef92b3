//! The rules by which a kubelet gives a directory to a pod.

use crate::inventory::HeldData;
use crate::record::{Beginning, DataFault};
use crate::stamp::timeline::NewerData;
use crate::volume::LocalVolume;

#[derive(Debug, thiserror::Error)]
pub enum MountRefusal {
    #[error("the volume waits for the data of its backup")]
    AwaitsRestore,
    #[error(
        "the volume waits for the end of a recovery; repeat its command, or give it up with `coracle recover -n {0} --version current`"
    )]
    AwaitsObjects(String),
    #[error("the volume waits until its directory is put back after a failed operation")]
    AwaitsPutBack,
    #[error("path {0:?} does not exist, or is no directory; see `coracle status`")]
    NoDirectory(String),
    #[error("the directory {0} was created anew and is empty; see `coracle status`")]
    Blank(String),
    #[error("the cluster has found the volume's data missing on this node; see `coracle status`")]
    FoundMissing,
    #[error("the cluster was restored, and has not yet compared this directory with those of the other nodes")]
    Unconfirmed,
    #[error("the cluster was restored, and has not found the volume's data in {0}; `coracle recover` brings it back")]
    NotFoundAgain(String),
    #[error("the directory has another version of the data than the volume; see `coracle status`")]
    OtherEpoch,
    #[error("the directory has gone back to older data than its copies have; see `coracle status`")]
    WentBack,
    #[error("the node has just started, and the cluster is still comparing the directory with its copies")]
    Uncompared,
}

/// Even the next container of a running pod needs this.
pub fn check_presence<'a>(volume: &LocalVolume, held: Option<&'a HeldData>) -> Result<&'a HeldData, MountRefusal> {
    let held = held.ok_or_else(|| MountRefusal::NoDirectory(volume.path.clone()))?;
    if held.stamp.is_none() && held.is_empty && volume.record.version.is_some() {
        return Err(MountRefusal::Blank(volume.path.clone()));
    }
    Ok(held)
}

/// A running pod must stop if this fails. It may have started before the verdict, as after a boot without a server.
pub fn check_running(volume: &LocalVolume, held: Option<&HeldData>) -> Result<(), MountRefusal> {
    let record = &volume.record;
    if record.newer_data.as_ref().is_some_and(|newer| *newer != NewerData::default()) {
        return Err(MountRefusal::WentBack);
    }

    let versions = record.version.as_ref().zip(held.and_then(|held| held.stamp.as_ref()));
    let is_replaced = versions.is_some_and(|(version, stamp)| version.has_replaced(&stamp.version));
    if is_replaced && record.fault == Some(DataFault::Missing) { Err(MountRefusal::OtherEpoch) } else { Ok(()) }
}

/// Holds new pods in the first seconds of a kubelet's `run`. If the store was restored together with the node's disk, only
/// the copies can tell that the directory has gone back.
pub fn check_compared(volume: &LocalVolume, held: Option<&HeldData>, run: &str) -> Result<(), MountRefusal> {
    let has_given_copies = held.and_then(|held| held.stamp.as_ref()).is_some_and(|stamp| stamp.timeline.has_copies());
    if has_given_copies && volume.awaits_comparison(run) { Err(MountRefusal::Uncompared) } else { Ok(()) }
}

/// Pods wait for a hand-written volume only during a restore of it, and after one of the cluster.
pub fn check_hand_written(volume: &LocalVolume, cluster: Option<&str>) -> Result<(), MountRefusal> {
    let record = &volume.record;
    if volume.operation().is_some() && (volume.is_closed() || record.fault.is_some()) {
        Err(MountRefusal::AwaitsRestore)
    } else if record.awaits_objects {
        Err(MountRefusal::AwaitsObjects(volume.claim.namespace.to_string()))
    } else if record.put_back.is_some() {
        Err(MountRefusal::AwaitsPutBack)
    } else if !record.is_excluded && cluster.is_some_and(|cluster| !volume.is_confirmed_by(cluster)) {
        Err(MountRefusal::NotFoundAgain(volume.path.clone()))
    } else {
        Ok(())
    }
}

/// `held` is the directory on `node`. `cluster` is `None` after a boot without a server.
pub fn check_new_mount(
    volume: &LocalVolume,
    held: Option<&HeldData>,
    node: &str,
    cluster: Option<&str>,
) -> Result<(), MountRefusal> {
    let record = &volume.record;
    if record.beginning == Beginning::AwaitsRestore {
        return Err(MountRefusal::AwaitsRestore);
    }
    if record.awaits_objects {
        return Err(MountRefusal::AwaitsObjects(volume.claim.namespace.to_string()));
    }
    if record.put_back.is_some() {
        return Err(MountRefusal::AwaitsPutBack);
    }

    if let Some(stamp) = &check_presence(volume, held)?.stamp {
        let found = stamp.version.epoch;
        let wanted = record.version.as_ref().map_or(found, |version| version.epoch);
        let belongs_here = volume.node == node && !volume.is_closed();
        if found < wanted || found > wanted && !belongs_here {
            return Err(MountRefusal::OtherEpoch);
        }
        if stamp.missed_point(record.reached.as_ref()).is_some() {
            return Err(MountRefusal::WentBack);
        }
        if cluster.is_some_and(|cluster| cluster != stamp.version.cluster) {
            return Err(MountRefusal::Unconfirmed);
        }
    }
    if record.fault == Some(DataFault::Missing) { Err(MountRefusal::FoundMissing) } else { Ok(()) }
}

#[cfg(test)]
mod tests {
    use serde_json::{from_value, json};

    use super::*;
    use crate::inventory::DataRole;
    use crate::stamp::{DataStamp, DataVersion};
    use crate::volume::example;

    #[test]
    fn a_pod_gets_only_the_data_that_the_cluster_expects() {
        let directory = |version: Option<DataVersion>, is_empty| {
            let stamp = version.map(|version| DataStamp { version, ..DataStamp::default() });
            Some(HeldData { location: Default::default(), role: DataRole::Live, stamp, is_empty, born: None })
        };
        let stamped = |cluster, epoch| directory(Some(DataVersion::after([], cluster, epoch)), true);
        let second = || json!({"version": {"cluster": "c", "epoch": 2}});
        let reached = |epoch| json!({"reached": {"version": {"cluster": "c", "epoch": epoch}, "position": 1}});
        let mut condemned = stamped("c", 2);
        condemned.as_mut().unwrap().stamp.as_mut().unwrap().missed = from_value(reached(2)["reached"].clone()).unwrap();
        for (record, held, node, cluster, expected) in [
            (reached(2), stamped("c", 2), "a", Some("c"), "WentBack"),
            (reached(0), stamped("c", 2), "a", Some("c"), "Ok"),
            (second(), condemned, "a", None, "WentBack"),
            (second(), stamped("c", 2), "a", Some("c"), "Ok"),
            (second(), stamped("c", 4), "a", Some("c"), "Ok"),
            (second(), stamped("c", 4), "b", Some("c"), "OtherEpoch"),
            (second(), stamped("c", 0), "a", Some("c"), "OtherEpoch"),
            (second(), stamped("c", 2), "a", Some("restored"), "Unconfirmed"),
            (json!({}), stamped("c", 2), "a", Some("restored"), "Unconfirmed"),
            (second(), stamped("c", 2), "a", None, "Ok"),
            (json!({}), None, "a", Some("c"), "NoDirectory"),
            (second(), directory(None, true), "a", Some("c"), "Blank"),
            (second(), directory(None, false), "a", Some("c"), "Ok"),
            (json!({}), directory(None, true), "a", Some("c"), "Ok"),
            (json!({"fault": "Missing"}), stamped("c", 2), "a", Some("c"), "FoundMissing"),
            (json!({"awaitsObjects": true}), stamped("c", 2), "a", Some("c"), "AwaitsObjects"),
            (json!({"putBack": "1"}), stamped("c", 2), "a", Some("c"), "AwaitsPutBack"),
            (json!({"beginning": "AwaitsRestore"}), None, "a", Some("c"), "AwaitsRestore"),
        ] {
            let volume = LocalVolume {
                name: "v".into(),
                claim: Default::default(),
                node: "a".into(),
                path: "/data/v".into(),
                record: from_value(record.clone()).unwrap(),
                object: Default::default(),
            };
            let verdict = format!("{:?}", check_new_mount(&volume, held.as_ref(), node, cluster));
            assert!(verdict.contains(expected), "{record} {held:?}: {verdict}");
        }
    }

    #[test]
    fn a_running_pod_stops_only_for_newer_data() {
        let stamp = Some(DataStamp { version: DataVersion::after([], "c", 2), ..DataStamp::default() });
        let held = HeldData { location: Default::default(), role: DataRole::Live, stamp, is_empty: false, born: None };
        let missing = |epoch| json!({"fault": "Missing", "version": {"cluster": "c", "epoch": epoch}});
        for (record, held, expected) in [
            (json!({}), Some(&held), "Ok"),
            (json!({"newerData": {"standbyNode": "b"}}), None, "WentBack"),
            (json!({"newerData": {"isInBackups": true}}), Some(&held), "WentBack"),
            (json!({"newerData": {}}), Some(&held), "Ok"),
            (missing(4), Some(&held), "OtherEpoch"),
            (missing(2), Some(&held), "Ok"),
            (missing(4), None, "Ok"),
        ] {
            let volume = LocalVolume { record: from_value(record.clone()).unwrap(), ..example("v", None) };
            let verdict = format!("{:?}", check_running(&volume, held));
            assert!(verdict.contains(expected), "{record} {held:?}: {verdict}");
        }
    }
}
