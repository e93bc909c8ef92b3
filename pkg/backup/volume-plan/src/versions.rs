//! The one list of a claim's versions: its backups, and all its data on the nodes that have reported.

use client::ObjectKey;
use component_base::hash::fnv32a;
use jiff::{SignedDuration, Timestamp};
use volume_api::catalogue::{BackupEntry, BackupOrigin};
use volume_api::inventory::{DataRole, HeldData};
use volume_api::volume::LocalVolume;

use crate::disks::{self, DataVerdict, UNDONE, claim_of, common_standby};
use crate::facts::ClusterFacts;
use crate::recency::Recency;

/// The upkeep sets the directories of a node that has returned aside one by one, within this time.
const SET_ASIDE_TOGETHER: SignedDuration = SignedDuration::from_mins(1);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum VersionKind {
    Backup,
    Standby,
    SetAside,
    /// The other one of two versions, or the directory of another volume that the claim has had.
    Directory,
    /// The directory that the claim's pods get.
    Current,
}

#[derive(Clone, Copy, Debug)]
pub enum VersionData<'a> {
    Backup(&'a BackupEntry),
    Disk(&'a HeldData),
}

#[derive(Clone, Debug)]
pub struct ClaimVersion<'a> {
    /// A directory keeps its ID when it is set aside, and the standby copy when it is renewed.
    pub id: String,
    pub kind: VersionKind,
    pub volume: &'a str,
    /// For a backup, the node that made it.
    pub node: &'a str,
    /// The instant of a copy, or the moment at which a directory was set aside.
    pub time: Option<Timestamp>,
    pub data: VersionData<'a>,
}

impl VersionKind {
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Backup => "backup",
            Self::Standby => "standby",
            Self::SetAside => "set-aside",
            Self::Directory => "directory",
            Self::Current => "current",
        }
    }
}

impl<'a> ClaimVersion<'a> {
    fn of_backup(entry: &'a BackupEntry) -> Self {
        Self {
            id: entry.id.clone(),
            kind: VersionKind::Backup,
            volume: &entry.repository.volume,
            node: &entry.description.node,
            time: Some(entry.time),
            data: VersionData::Backup(entry),
        }
    }

    fn of_held(facts: &ClusterFacts, node: &'a str, held: &'a HeldData) -> Self {
        let volume = facts.volume(&held.location.volume);
        let is_current = |volume: &LocalVolume| {
            volume.node == node && facts.claim_of(volume).is_some() && !disks::is_outdated(facts, volume, node, held)
        };
        let (kind, time) = match held.role {
            DataRole::Live if volume.is_some_and(is_current) => (VersionKind::Current, None),
            DataRole::Live => (VersionKind::Directory, None),
            DataRole::SetAside { time, .. } => (VersionKind::SetAside, Some(time)),
            DataRole::Copy { time } => {
                let common = volume.and_then(|volume| common_standby(facts, volume)).filter(|copy| copy.node == node);
                (VersionKind::Standby, Some(common.map_or(time, |copy| copy.time)))
            }
        };
        let id = id_of(facts, node, held);
        Self { id, kind, volume: &held.location.volume, node, time, data: VersionData::Disk(held) }
    }

    fn recency(&self) -> Recency<'a> {
        match self.data {
            VersionData::Backup(entry) => Recency::of_backup(entry),
            VersionData::Disk(held) => Recency::of_held(held),
        }
    }

    /// The ID under which the directory was set aside.
    pub fn set_aside_as(&self) -> Option<&'a str> {
        match self.data {
            VersionData::Disk(HeldData { role: DataRole::SetAside { id, .. }, .. }) => Some(id),
            _ => None,
        }
    }
}

/// Names a directory by its stamp. One that is set aside also needs its place, unless no other directory has that stamp.
pub fn id_of(facts: &ClusterFacts, node: &str, held: &HeldData) -> String {
    let volume = &held.location.volume;
    let version = disks::version_of(held);
    let goes_by_stamp = |held: &HeldData| match &held.role {
        DataRole::Live => true,
        DataRole::SetAside { id, .. } => held.stamp.is_some() && !id.ends_with(UNDONE),
        DataRole::Copy { .. } => false,
    };
    let is_twin = |(holder, other): (&str, &HeldData)| {
        holder == node && other.role != held.role && goes_by_stamp(other) && disks::version_of(other) == version
    };

    let detail = match &held.role {
        DataRole::Copy { .. } => "standby".to_owned(),
        DataRole::SetAside { id, .. } if !goes_by_stamp(held) || facts.held(volume).any(is_twin) => id.clone(),
        _ => version.map(|version| format!("{}/{}", version.epoch, version.cluster)).unwrap_or_default(),
    };
    format!("{:08x}", fnv32a(format!("{detail}/{node}/{volume}").as_bytes()))
}

fn is_version_of(facts: &ClusterFacts, claim: &ObjectKey, node: &str, held: &HeldData) -> bool {
    let standby = || disks::standby_copy(facts, facts.volume(&held.location.volume)?);
    claim_of(facts, held) == *claim
        && match (&held.stamp, &held.role) {
            // A volume that a person has given to another team does not bring its old directories along.
            (Some(stamp), _) => stamp.claim.namespace == claim.namespace,
            // A move or a restore unpacks its data in the same place.
            (None, DataRole::Copy { .. }) => standby().is_some_and(|copy| copy.node == node),
            (None, _) => true,
        }
}

/// The oldest comes first, and the current one last.
pub fn list<'a>(facts: &'a ClusterFacts, claim: &ObjectKey) -> Vec<ClaimVersion<'a>> {
    let volume = facts.volume_of(claim);
    let is_listed = |entry: &&BackupEntry| {
        entry.repository.claim == *claim && entry.origin != BackupOrigin::Dropped
            || volume.is_some_and(|volume| volume.record.is_granted(&entry.repository, entry.time))
    };
    let mut all: Vec<_> = facts.backups.entries.iter().filter(is_listed).map(ClaimVersion::of_backup).collect();
    all.sort_by_key(|version| version.recency().counter);

    for (node, held) in facts.all_held().filter(|(node, held)| is_version_of(facts, claim, node, held)) {
        let version = ClaimVersion::of_held(facts, node, held);
        let earlier = all.iter().rposition(|other| other.recency().compare(&version.recency()).is_le());
        all.insert(earlier.map_or(0, |index| index + 1), version);
    }
    all.sort_by_key(|version| version.kind == VersionKind::Current);
    all
}

pub fn find<'a>(facts: &'a ClusterFacts, claim: &ObjectKey, id: &str) -> Option<ClaimVersion<'a>> {
    list(facts, claim).into_iter().find(|version| version.id == id)
}

/// The version of another claim of the pod that shows the same instant.
pub fn counterpart<'a>(facts: &'a ClusterFacts, claim: &ObjectKey, of: &ClaimVersion<'_>) -> Option<ClaimVersion<'a>> {
    let has_returned =
        |version: &ClaimVersion<'_>| version.set_aside_as().is_some_and(|id| id.contains(disks::RETURNED));
    let is_close = |(own, theirs): (Timestamp, Timestamp)| own.duration_since(theirs).abs() < SET_ASIDE_TOGETHER;
    let is_bound = |version: &ClaimVersion<'_>| facts.volume(version.volume).is_some_and(LocalVolume::is_bound);
    let fits = |other: &ClaimVersion<'_>| match of.kind {
        _ if other.kind != of.kind || other.node != of.node => false,
        VersionKind::SetAside if has_returned(of) => {
            has_returned(other) && of.time.zip(other.time).is_some_and(is_close)
        }
        VersionKind::SetAside => other.set_aside_as() == of.set_aside_as(),
        VersionKind::Directory => is_bound(of) && is_bound(other),
        VersionKind::Backup | VersionKind::Standby | VersionKind::Current => other.time == of.time,
    };
    list(facts, claim).into_iter().rfind(fits)
}

/// The version that a person means by the choice of this node, unless that is the volume's directory there.
pub fn meant_by_choice<'a>(facts: &'a ClusterFacts, volume: &LocalVolume, node: &str) -> Option<ClaimVersion<'a>> {
    match disks::settled_verdict(facts, volume)? {
        DataVerdict::Present => replaced_on(facts, volume, node),
        DataVerdict::WentBack if node != volume.node => {
            let is_copy =
                |it: &ClaimVersion<'_>| (it.kind, it.node, it.volume) == (VersionKind::Standby, node, &volume.name);
            list(facts, &volume.claim).into_iter().rfind(is_copy)
        }
        _ => None,
    }
}

/// The data on this node that a restore or a promotion has replaced. On the volume's own node, only its last operation counts,
/// and no choice: repeating that must not take it back.
fn replaced_on<'a>(facts: &'a ClusterFacts, volume: &LocalVolume, node: &str) -> Option<ClaimVersion<'a>> {
    let known = disks::known_version(facts, volume)?;
    let is_last =
        |id: &str| !volume.record.is_chosen && volume.record.outcome.as_ref().is_some_and(|outcome| outcome.id == id);
    let is_replaced = |version: &ClaimVersion<'_>| {
        (version.node, version.volume) == (node, &volume.name)
            && version.set_aside_as().is_some_and(|id| !id.ends_with(UNDONE) && (node != volume.node || is_last(id)))
            && version.recency().version.is_none_or(|own| !known.continues(own))
    };
    list(facts, &volume.claim).into_iter().rfind(is_replaced)
}
