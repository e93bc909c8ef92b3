//! Compares a volume's record with the nodes' reports. A restore of the store rewinds the record, so the disks decide.

pub mod timelines;

use std::collections::BTreeSet;
use std::path::PathBuf;

use client::ObjectKey;
use jiff::Timestamp;
use volume_api::inventory::{DataRole, HeldData};
use volume_api::record::{DataFault, VolumeRecord};
use volume_api::stamp::{DataStamp, DataVersion};
use volume_api::volume::LocalVolume;

use crate::facts::ClusterFacts;
use crate::recency::Recency;

/// The ID of a directory that is set aside begins with the time.
pub(crate) const ID_FORMAT: &str = "%Y%m%dT%H%M%SZ";
/// Ends the ID of a directory that a rollback has set aside. No pod has used it.
pub(crate) const UNDONE: &str = "-undone";
/// Part of the ID of an outdated directory that no operation has set aside.
pub(crate) const RETURNED: &str = "-returned-";
const OTHER_IMAGE: &str =
    "The PVC goes on with other data than the cluster knew of, because a disk was restored from an image";

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum DataVerdict {
    /// The volume's node has the newest directory.
    Present,
    /// The volume's node has not reported.
    Unknown,
    /// The volume's node has the newest directory, but that has gone back behind one of its copies.
    WentBack,
    /// No node that has reported has the newest directory.
    Missing,
    /// This other node has the newest directory.
    Elsewhere(String),
    /// These nodes have directories that may have writes of their own.
    Doubled(BTreeSet<String>),
}

pub(crate) fn version_of(held: &HeldData) -> Option<&DataVersion> {
    held.stamp.as_ref().map(|stamp| &stamp.version)
}

/// The directory that has the volume's path on a node.
pub fn directory_on<'a>(facts: &'a ClusterFacts, volume: &'a LocalVolume, node: &str) -> Option<&'a HeldData> {
    directories(facts, volume).find(|(holder, _)| *holder == node).map(|(_, held)| held)
}

pub(crate) fn directories<'a>(
    facts: &'a ClusterFacts,
    volume: &'a LocalVolume,
) -> impl Iterator<Item = (&'a str, &'a HeldData)> {
    facts.held(&volume.name).filter(|(_, held)| held.role == DataRole::Live)
}

/// Whether an operation made the directory, and was then rolled back.
pub(crate) fn is_undone(volume: &LocalVolume, held: &HeldData) -> bool {
    matches!(&held.role, DataRole::SetAside { id, .. } if id.ends_with(UNDONE))
        || version_of(held).is_some_and(|version| volume.record.undone.contains(version))
}

/// The newest stamp that continues the record's version. A copy or an old directory counts too, because it proves that its
/// version was in use.
pub(crate) fn newest_stamp<'a>(facts: &'a ClusterFacts, volume: &'a LocalVolume) -> Option<&'a DataStamp> {
    let own = directory_on(facts, volume, &volume.node);
    let recorded = volume.record.version.as_ref();
    // A volume that was never stamped may have moved without a trace, so the stamps on other disks prove nothing.
    if recorded.is_none() && own.is_some_and(|own| own.stamp.is_none()) {
        return None;
    }

    // Of two rivals, the one that pods use comes first and stays.
    let all = own.into_iter().chain(facts.held(&volume.name).map(|(_, held)| held));
    let mut newest: Option<&DataStamp> = None;
    for stamp in all.filter(|held| !is_undone(volume, held)).filter_map(|held| held.stamp.as_ref()) {
        let known = newest.map(|newest| &newest.version).or(recorded);
        if known.is_none_or(|known| stamp.version.covers(known) && stamp.version != *known) {
            newest = Some(stamp);
        }
    }
    newest
}

/// The version that the volume's directory should have.
pub fn known_version<'a>(facts: &'a ClusterFacts, volume: &'a LocalVolume) -> Option<&'a DataVersion> {
    newest_stamp(facts, volume).map(|stamp| &stamp.version).or(volume.record.version.as_ref())
}

/// Whether a decision has replaced the directory.
pub(crate) fn is_outdated(facts: &ClusterFacts, volume: &LocalVolume, node: &str, held: &HeldData) -> bool {
    let known = known_version(facts, volume);
    match (version_of(held), known) {
        (Some(version), Some(known)) => is_undone(volume, held) || known.has_replaced(version),
        _ if node == volume.node => is_undone(volume, held) || held.is_empty && known.is_some(),
        _ => {
            let is_listed = volume.record.old_directories.iter().any(|old| old.node == node && !old.is_set_aside);
            is_listed || is_undone(volume, held) || held.is_empty && held.stamp.is_none()
        }
    }
}

/// An operation passes through all verdicts, so this means nothing while one has the volume.
pub fn verdict(facts: &ClusterFacts, volume: &LocalVolume) -> DataVerdict {
    let known = known_version(facts, volume);
    let is_known = |node: &str, held| match (version_of(held), known) {
        (Some(version), Some(known)) => version.is_same_data(known),
        (None, Some(_)) => node == volume.node,
        (_, None) => true,
    };
    let current: Vec<_> =
        directories(facts, volume).filter(|(node, held)| !is_outdated(facts, volume, node, held)).collect();

    // A rival does not vanish when its node stops answering.
    let mut rivals = BTreeSet::new();
    if let Some(DataFault::Doubled(nodes)) = &volume.record.fault {
        rivals.extend(nodes.iter().filter(|node| facts.is_silent(node)).cloned());
    }

    let may_have_it = facts.nodes.contains_key(&volume.node) && !facts.has_reported(&volume.node);
    let epoch = volume.record.version.as_ref().map_or(volume.epoch(), |version| version.epoch);
    let has_left = volume.record.fault == Some(DataFault::Missing) || known.is_some_and(|it| it.epoch > epoch);
    match current[..] {
        _ if !rivals.is_empty() => {}
        [] if facts.has_reported(&volume.node) => return DataVerdict::Missing,
        [] => return DataVerdict::Unknown,
        [(node, held)] if is_known(node, held) && node == volume.node => {
            return timelines::missed_point(facts, volume).map_or(DataVerdict::Present, |_| DataVerdict::WentBack);
        }
        [(node, held)] if is_known(node, held) && (has_left || !may_have_it) => {
            return DataVerdict::Elsewhere(node.to_owned());
        }
        _ => {}
    }

    let others = current.iter().filter(|(node, held)| *node != volume.node || !is_known(node, held));
    rivals.extend(others.map(|(node, _)| (*node).to_owned()));
    DataVerdict::Doubled(rivals)
}

/// The nodes that may have newer data than a restored cluster knows of.
pub(crate) fn unheard(facts: &ClusterFacts, volume: &LocalVolume) -> BTreeSet<String> {
    let is_restored = known_version(facts, volume).is_some_and(|known| known.cluster != facts.cluster);
    let is_unheard = |node: &&String| facts.is_silent(node) && (is_restored || volume.record.unheard.contains(*node));
    facts.nodes.keys().filter(is_unheard).cloned().collect()
}

#[derive(Clone, Copy, Debug)]
pub struct StandbyCopy<'a> {
    pub node: &'a str,
    pub time: Timestamp,
    pub(crate) recency: Recency<'a>,
}

/// The newest standby copy. The record speaks for a node that has not reported.
pub fn standby_copy<'a>(facts: &'a ClusterFacts, volume: &'a LocalVolume) -> Option<StandbyCopy<'a>> {
    let known = known_version(facts, volume);
    // After a restore of the store, the record may name the standby node as the volume's.
    let has_own =
        directory_on(facts, volume, &volume.node).is_some_and(|own| !is_outdated(facts, volume, &volume.node, own));
    let is_apart = |node: &str| node != volume.node || !has_own;
    let stamped = facts.held(&volume.name).filter_map(|(node, held)| match held.role {
        DataRole::Copy { time } if is_apart(node) && known?.continues(version_of(held)?) => {
            Some(StandbyCopy { node, time, recency: Recency::of_held(held) })
        }
        _ => None,
    });

    // The record also speaks for a copy without a stamp, which may be the only data left.
    let has_repository = |held: &HeldData| matches!(held.role, DataRole::Copy { .. }) && held.stamp.is_none();
    let recorded = volume.record.standby.last.as_ref().filter(|copy| match facts.has_reported(&copy.node) {
        true => facts.held(&volume.name).any(|(node, held)| node == copy.node && has_repository(held)),
        false => facts.nodes.contains_key(&copy.node),
    });
    let recorded = recorded.map(|copy| {
        let recency = Recency { volume: &volume.name, counter: copy.counter(), ..Recency::default() };
        StandbyCopy { node: &copy.node, time: copy.time, recency }
    });
    let is_usable = |copy: &StandbyCopy<'_>| !leaves_partner_behind(facts, volume, copy);
    stamped.chain(recorded).max_by(|a, b| is_usable(a).cmp(&is_usable(b)).then(a.recency.compare(&b.recency)))
}

/// Whether a crash has ended the first copy to a new node between two volumes of a pod. The pod can then start only on the
/// old node.
fn leaves_partner_behind(facts: &ClusterFacts, volume: &LocalVolume, copy: &StandbyCopy<'_>) -> bool {
    let is_same =
        |(node, held): (&str, &HeldData)| node == copy.node && held.role == DataRole::Copy { time: copy.time };
    let mut partners = facts.volumes.iter().filter(|other| other.shares_standby_with(volume));
    volume.record.standby.last.as_ref().is_some_and(|last| last.node != copy.node)
        && partners.any(|partner| !facts.held(&partner.name).any(is_same))
}

/// The newest instant of which the volume and its partners have a copy. A crash may have left one of them a copy behind;
/// the others keep that instant until all are newer.
pub(crate) fn common_standby<'a>(facts: &'a ClusterFacts, volume: &'a LocalVolume) -> Option<StandbyCopy<'a>> {
    let own = standby_copy(facts, volume)?;
    let partners = facts.volumes.iter().filter(|other| other.shares_standby_with(volume));
    let theirs = partners.filter_map(|other| standby_copy(facts, other)).filter(|copy| copy.node == own.node);
    let oldest = theirs.chain([own]).min_by_key(|copy| copy.recency.counter)?;
    Some(StandbyCopy { recency: Recency { counter: oldest.recency.counter, ..own.recency }, ..oldest })
}

/// Empty for data without a stamp and a volume.
pub fn claim_of(facts: &ClusterFacts, held: &HeldData) -> ObjectKey {
    let stamped = held.stamp.as_ref().map(|stamp| ObjectKey::new(&stamp.claim.namespace, &stamp.claim.name));
    facts.volume(&held.location.volume).map(|volume| volume.claim.clone()).or(stamped).unwrap_or_default()
}

pub fn path_of(held: &HeldData) -> PathBuf {
    match &held.role {
        DataRole::Live => held.location.path(),
        DataRole::Copy { .. } => held.location.copies(),
        DataRole::SetAside { id, .. } => held.location.set_aside(id),
    }
}

/// The data of volumes that the cluster does not have, each with the name of its node.
pub fn orphans(facts: &ClusterFacts) -> Vec<(&str, &HeldData)> {
    // A person can give a directory to a volume of another name.
    let is_used = |node: &str, held: &HeldData| {
        let has_path = |volume: &LocalVolume| volume.node == node && volume.location().path() == held.location.path();
        held.role == DataRole::Live && facts.volumes.iter().any(has_path)
    };
    facts
        .all_held()
        .filter(|(node, held)| facts.volume(&held.location.volume).is_none() && !is_used(node, held))
        .collect()
}

/// Tells the record of the operations that a restore of the store has made it forget.
pub(crate) fn learn_version(facts: &ClusterFacts, volume: &LocalVolume, record: &mut VolumeRecord) {
    record.unheard = unheard(facts, volume);
    let Some(stamp) = newest_stamp(facts, volume) else { return };

    if record.version.as_ref().map_or(volume.epoch(), |version| version.epoch) < stamp.version.epoch {
        record.writes_lost = stamp.writes_lost.clone().or(record.writes_lost.take());
        record.restored = stamp.restored.clone().or(record.restored.take());
        if !record.version.as_ref().is_some_and(|recorded| stamp.version.continues(recorded)) {
            record.forget_backup();
            // A cluster forgets its own operation only with an image, and that may be from a history which it has left.
            if stamp.version.cluster == facts.cluster && record.writes_lost.is_none() {
                record.restored.get_or_insert_with(|| OTHER_IMAGE.to_owned());
            }
        }
        record.fault.get_or_insert(DataFault::Missing);
        record.forget_directory();
        record.keep_old_directories();
    }
    // A store that has gone back may give an epoch twice, and each of the two stamps then looks like news.
    if stamp.version.cluster == facts.cluster && record.version.as_ref() != Some(&stamp.version) {
        record.version_time = Some(facts.now);
    }
    record.version = Some(stamp.version.clone());
}

/// A standby copy whose writes no directory has, with its instant. The volume got other data while that node was away, or a
/// person has passed the copy over. On the volume's own node, the disk has gone back to the time before a promotion.
pub(crate) fn stranded_copy<'a>(
    facts: &'a ClusterFacts,
    volume: &'a LocalVolume,
    node: &str,
) -> Option<(&'a DataStamp, Timestamp)> {
    let is_apart = node != volume.node || directory_on(facts, volume, node).is_none();
    let (stamp, time) = facts.held(&volume.name).find_map(|(holder, held)| match held.role {
        DataRole::Copy { time } if holder == node && is_apart => Some((held.stamp.as_ref()?, time)),
        _ => None,
    })?;

    let directories = facts.held(&volume.name).filter(|(_, held)| !matches!(held.role, DataRole::Copy { .. }));
    let mut directories = directories.filter_map(|(_, held)| held.stamp.as_ref());
    let has_writes =
        |own: &DataStamp| own.version.continues(&stamp.version) && !stamp.point.iter().any(|it| own.lacks(it));
    (!known_version(facts, volume)?.continues(&stamp.version) && !directories.any(has_writes)).then_some((stamp, time))
}

/// Whether the volume's node has such a copy in the place of the missing directory. Any new directory there would push it out.
pub(crate) fn has_stranded_copy_at_home(facts: &ClusterFacts, volume: &LocalVolume) -> bool {
    stranded_copy(facts, volume, &volume.node).is_some() && verdict(facts, volume) == DataVerdict::Missing
}

/// `None` while the controller changes the volume's directories.
pub fn settled_verdict(facts: &ClusterFacts, volume: &LocalVolume) -> Option<DataVerdict> {
    let is_changing = volume.operation().is_some() || volume.is_ending();
    (!is_changing).then(|| verdict(facts, volume))
}
