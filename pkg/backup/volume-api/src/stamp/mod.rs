//! The identity of a directory's data. Nodes keep it on their disks, so a restore of the store does not rewind it.

pub mod timeline;

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use self::timeline::{Timeline, TimelinePoint};
use crate::counter::CopyCounter;

pub(crate) fn is_default<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClaimName {
    pub namespace: String,
    pub name: String,
}

/// Orders the directories of one volume. Within a cluster, the higher epoch is newer. A restore of the store rewinds the
/// epoch and changes the cluster's ID, so a version also lists the epochs of earlier clusters that it continues.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct DataVersion {
    /// The cluster that last gave the directory to pods, as `coracle snapshot lines` prints it.
    pub cluster: String,
    pub epoch: u64,
    /// The last epoch at which other data took the place of the volume's. A move keeps it.
    pub since: u64,
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub earlier: BTreeMap<String, u64>,
}

impl DataVersion {
    /// A version that continues or replaces all of `before`. Its epoch is at least theirs.
    pub fn after<'a>(before: impl IntoIterator<Item = &'a Self>, cluster: &str, epoch: u64) -> Self {
        let mut next = Self { cluster: cluster.to_owned(), epoch, ..Self::default() };
        for (id, epoch) in before.into_iter().flat_map(|it| it.earlier.iter().chain([(&it.cluster, &it.epoch)])) {
            next.epoch = next.epoch.max(*epoch);
            if id != cluster {
                let known = next.earlier.entry(id.clone()).or_default();
                *known = (*known).max(*epoch);
            }
        }
        next
    }

    /// Whether this version is `other`, continues it or has replaced it. If neither covers the other, both may have writes
    /// that the other lacks.
    pub fn covers(&self, other: &Self) -> bool {
        let known = if self.cluster == other.cluster { Some(&self.epoch) } else { self.earlier.get(&other.cluster) };
        known.is_some_and(|epoch| *epoch >= other.epoch)
    }

    /// Whether this version has all writes of `other`.
    pub fn continues(&self, other: &Self) -> bool {
        self.covers(other) && other.epoch >= self.since
    }

    /// Whether an operation has led from `other` to this version.
    pub fn has_replaced(&self, other: &Self) -> bool {
        self.covers(other) && self.epoch > other.epoch
    }

    /// Whether both name the same data: at most a restore of the store lies between them.
    pub fn is_same_data(&self, other: &Self) -> bool {
        self.epoch == other.epoch && (self.covers(other) || other.covers(self))
    }
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct DataStamp {
    pub volume: String,
    pub claim: ClaimName,
    pub version: DataVersion,
    /// The text of the claim's condition `WritesLost` when the stamp was written.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub writes_lost: Option<String>,
    /// The same for the condition `Restored`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub restored: Option<String>,
    /// Only a standby copy has one.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub counter: Option<CopyCounter>,
    /// Only a standby copy has one, unless the disk of its original took no more writes.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub point: Option<TimelinePoint>,
    /// The node keeps this itself, also when the directory gets another stamp. A move takes it along.
    #[serde(skip_serializing_if = "is_default")]
    pub timeline: Timeline,
    /// The verdict that the directory has gone back: a copy that it lacks.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub missed: Option<TimelinePoint>,
}

impl DataStamp {
    /// Whether the copy with this point may have writes that this data lacks, although no decision has passed it over.
    pub fn lacks(&self, point: &TimelinePoint) -> bool {
        if let Some(own) = &self.point {
            let is_later = self.version.is_same_data(&point.version) && own.position < point.position;
            return is_later || point.version.has_replaced(&self.version);
        }

        let descends = point.version.covers(self.timeline.first.as_ref().unwrap_or(&self.version));
        let is_passed_over = self.version.covers(&point.version) && !self.version.continues(&point.version);
        descends && !is_passed_over && !self.timeline.contains(point.position)
    }

    /// The timeline for a later stamp of this data.
    pub fn handed_on(&self) -> Timeline {
        let mut timeline = self.timeline.clone();
        // A directory that was made from a standby copy does not know the copies of its original.
        if self.counter.is_none() {
            timeline.first.get_or_insert_with(|| self.version.clone());
        }
        timeline
    }

    /// This stamp for a directory that has had `earlier`. Only a stamp of the same epoch lifts the verdict. After a person's
    /// decision it no longer counts, because the version does not continue the missed copy.
    #[must_use]
    pub fn following(&self, earlier: &Self) -> Self {
        let verdict = earlier.missed.clone().filter(|_| earlier.version.epoch != self.version.epoch);
        Self { timeline: earlier.handed_on(), missed: self.missed.clone().or(verdict), ..self.clone() }
    }

    /// The point which proves that the directory has gone back. `known` are the points of its copies.
    pub fn missed_point<'a>(&'a self, known: impl IntoIterator<Item = &'a TimelinePoint>) -> Option<&'a TimelinePoint> {
        known.into_iter().chain(&self.missed).find(|point| self.lacks(point))
    }

    /// The part of the stamp that follows from the volume's record.
    #[must_use]
    pub fn without_timeline(&self) -> Self {
        Self { point: None, timeline: Timeline::default(), missed: None, ..self.clone() }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_restored_cluster_does_not_outrank_data_that_it_never_saw() {
        let first = DataVersion::after([], "old", 0);
        let promoted = DataVersion::after([&first], "old", 2);
        assert!(promoted.covers(&first) && !first.covers(&promoted));

        let confirmed = DataVersion::after([&first], "new", 0);
        let moved = DataVersion::after([&confirmed], "new", 4);
        assert!(confirmed.is_same_data(&first) && !moved.is_same_data(&first));
        assert!(!moved.covers(&promoted) && !promoted.covers(&moved));

        let chosen = DataVersion::after([&moved, &promoted], "new", 6);
        assert!([first, promoted, confirmed, moved].iter().all(|version| chosen.covers(version)));
    }

    #[test]
    fn a_directory_answers_only_for_the_copies_since_its_timeline_began() {
        let first = DataVersion::after([], "old", 0);
        let point = TimelinePoint { version: first.clone(), position: 1 };
        let restored = DataStamp { version: first.clone(), ..DataStamp::default() };
        assert!(restored.lacks(&point));

        let confirmed = DataStamp { version: DataVersion::after([&first], "new", 0), ..DataStamp::default() };
        assert!(confirmed.following(&restored).lacks(&point));
        assert!(!confirmed.lacks(&point), "its timeline begins with the later version");

        let chosen = DataVersion { since: 2, ..DataVersion::after([&first], "old", 2) };
        assert!(!DataStamp { version: chosen, ..DataStamp::default() }.following(&restored).lacks(&point));
    }
}
