//! The identity of a directory's data. Nodes keep it on their disks, so a restore of the store does not rewind it.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::counter::CopyCounter;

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
}
