//! Compares the [`volume_api::stamp::timeline`] of a volume's directory with the record, the standby copies and the backups.

use jiff::Timestamp;
use volume_api::catalogue::{BackupEntry, BackupOrigin};
use volume_api::inventory::{DataRole, HeldData};
use volume_api::record::{DataFault, VolumeRecord};
use volume_api::stamp::DataStamp;
use volume_api::stamp::timeline::{NewerData, TimelinePoint};
use volume_api::volume::LocalVolume;

use crate::disks::{self, DataVerdict, StandbyCopy};
use crate::facts::ClusterFacts;
use crate::recency::Recency;

/// The stamp of the directory on the volume's node. A hand-written volume has no timeline.
fn own_stamp<'a>(facts: &'a ClusterFacts, volume: &'a LocalVolume) -> Option<&'a DataStamp> {
    disks::directory_on(facts, volume, &volume.node).filter(|_| !volume.is_hand_written())?.stamp.as_ref()
}

/// The standby copies on the other nodes that have reported, each with its node and its instant.
fn copies<'a>(
    facts: &'a ClusterFacts,
    volume: &'a LocalVolume,
) -> impl Iterator<Item = (&'a str, Timestamp, &'a HeldData)> {
    facts.held(&volume.name).filter_map(|(node, held)| match held.role {
        DataRole::Copy { time } if node != volume.node => Some((node, time, held)),
        _ => None,
    })
}

/// The point of a copy that the volume's directory lacks. That copy may be gone. Backups count once the record has them.
pub(crate) fn missed_point<'a>(facts: &'a ClusterFacts, volume: &'a LocalVolume) -> Option<&'a TimelinePoint> {
    let own = own_stamp(facts, volume)?;
    let copied = copies(facts, volume).filter_map(|(_, _, held)| held.stamp.as_ref()?.point.as_ref());
    // The versions alone deal with the copy of a rival.
    let known = disks::known_version(facts, volume)?;
    let copied = copied.filter(|point| known.covers(&point.version));
    own.missed_point(volume.record.reached.iter().chain(copied))
}

/// The newest standby copy that a directory which has gone back may lack. A copy from a failing disk has no point.
pub(crate) fn missed_standby<'a>(facts: &'a ClusterFacts, volume: &'a LocalVolume) -> Option<StandbyCopy<'a>> {
    let own = own_stamp(facts, volume)?;
    let may_lack = |copy: &DataStamp| match &copy.point {
        Some(point) => own.lacks(point),
        None => own.version.is_same_data(&copy.version),
    };
    let missed = copies(facts, volume).filter(|(_, _, held)| held.stamp.as_ref().is_some_and(may_lack));
    let missed = missed.map(|(node, time, held)| StandbyCopy { node, time, recency: Recency::of_held(held) });
    missed.max_by_key(|copy| copy.recency.counter)
}

/// The intact backups of this volume that have a point. Those of all clusters that this one has replaced count, because its
/// retention will delete them.
pub(crate) fn backup_points<'a>(
    facts: &'a ClusterFacts,
    volume: &'a LocalVolume,
) -> impl Iterator<Item = (&'a BackupEntry, &'a TimelinePoint)> {
    let repository = volume.repository();
    let intact =
        facts.backups.entries.iter().filter(move |entry| {
            entry.repository == repository && entry.origin == BackupOrigin::Own && !entry.is_damaged
        });
    intact.filter_map(|entry| Some((entry, entry.description.point.as_ref()?)))
}

/// The newest backup that the volume's directory lacks.
pub(crate) fn missed_backup<'a>(facts: &'a ClusterFacts, volume: &'a LocalVolume) -> Option<&'a BackupEntry> {
    let own = own_stamp(facts, volume)?;
    let missed = backup_points(facts, volume).filter(|(_, point)| own.lacks(point));
    missed.map(|(entry, _)| entry).max_by_key(|entry| entry.counter())
}

/// A node that may have a standby copy, and does not tell.
pub(crate) fn silent_holder<'a>(facts: &ClusterFacts, volume: &'a LocalVolume) -> Option<&'a str> {
    volume.record.copies_on.iter().map(String::as_str).find(|node| *node != volume.node && facts.is_silent(node))
}

/// Tells the record whether the directory has gone back, and where newer data is.
pub(crate) fn observe(facts: &ClusterFacts, volume: &LocalVolume, verdict: &DataVerdict, record: &mut VolumeRecord) {
    match verdict {
        DataVerdict::Unknown if record.fault.is_some() => {}
        DataVerdict::WentBack => {
            let standby = missed_standby(facts, volume).map(|copy| copy.node).or(silent_holder(facts, volume));
            let is_in_backups = record.newer_data.as_ref().is_none_or(|newer| newer.is_in_backups);
            record.reached = missed_point(facts, volume).cloned();
            record.newer_data = Some(NewerData {
                standby_node: standby.map(str::to_owned),
                is_in_backups: is_in_backups && record.backup.is_expected,
            });
        }
        _ => record.newer_data = None,
    }
}

/// Whether the controller has to call [`compare`]. The facts need no reports.
pub fn needs_comparison(facts: &ClusterFacts, volume: &LocalVolume) -> bool {
    let Some(node) = facts.nodes.get(&volume.node).filter(|node| !node.is_lost) else { return false };
    let is_in_backups = volume.record.newer_data.as_ref().is_some_and(|newer| newer.is_in_backups);
    volume.is_bound() && volume.operation().is_none() && (volume.awaits_comparison(&node.run) || is_in_backups)
}

/// The volume after a comparison with all its copies, or `None` if a node or the backups have yet to answer. The facts need
/// the nodes' reports and the backups of the claim.
pub fn compare(facts: &ClusterFacts, volume: &LocalVolume) -> Option<LocalVolume> {
    let node = facts.nodes.get(&volume.node).filter(|_| !facts.is_silent(&volume.node))?;
    let missed = missed_backup(facts, volume).and_then(|entry| entry.description.point.as_ref());
    let mut compared = volume.clone();
    // A person's decision passes over the version of the record's point, so that has to be the latest.
    let known = missed_point(facts, volume);
    if missed.is_some_and(|missed| known.is_none_or(|known| !known.version.covers(&missed.version))) {
        compared.record.reached = missed.cloned();
    }

    let verdict = disks::verdict(facts, &compared);
    let mut record = compared.record.clone();
    if verdict == DataVerdict::WentBack {
        record.fault = Some(DataFault::Missing);
        observe(facts, &compared, &verdict, &mut record);
    }
    let is_unreadable = facts.backups.unreadable.iter().any(|(name, _)| *name == volume.repository());
    let is_awaited = facts.is_starting && silent_holder(facts, volume).is_some_and(|node| facts.is_reachable(node));
    match &mut record.newer_data {
        Some(newer) => newer.is_in_backups = record.backup.is_expected && (missed.is_some() || is_unreadable),
        None if is_unreadable || is_awaited => return None,
        None => {}
    }

    record.compared_in.clone_from(&node.run);
    Some(LocalVolume { record, ..compared })
}
