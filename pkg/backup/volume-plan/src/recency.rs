//! Tells which of two copies of a claim is the later one. A time decides only where neither stamps nor counters do.

use std::cmp::Ordering;

use jiff::Timestamp;
use volume_api::catalogue::BackupEntry;
use volume_api::counter::CopyCounter;
use volume_api::inventory::{DataRole, HeldData};
use volume_api::stamp::timeline::TimelinePoint;
use volume_api::stamp::{DataStamp, DataVersion};

#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Recency<'a> {
    pub volume: &'a str,
    pub version: Option<&'a DataVersion>,
    /// The stamp of a directory that the pods used. That has all writes of its version, unless it has gone back.
    pub original: Option<&'a DataStamp>,
    pub point: Option<&'a TimelinePoint>,
    pub counter: CopyCounter,
}

impl<'a> Recency<'a> {
    pub fn of_backup(entry: &'a BackupEntry) -> Self {
        let version = entry.description.version.as_ref();
        let point = entry.description.point.as_ref();
        Self { volume: &entry.repository.volume, version, original: None, point, counter: entry.counter() }
    }

    pub fn of_held(held: &'a HeldData) -> Self {
        let counter = held.stamp.as_ref().and_then(|stamp| stamp.counter);
        let time = match held.role {
            DataRole::Live => Timestamp::MAX,
            DataRole::Copy { time } | DataRole::SetAside { time, .. } => time,
        };
        Self {
            volume: &held.location.volume,
            version: held.stamp.as_ref().map(|stamp| &stamp.version),
            original: held.stamp.as_ref().filter(|_| counter.is_none() && !matches!(held.role, DataRole::Copy { .. })),
            point: held.stamp.as_ref().and_then(|stamp| stamp.point.as_ref()),
            counter: counter.unwrap_or(CopyCounter::at(time)),
        }
    }

    /// Among the data of one version, an original ranks above the copies that it has given, and below the others.
    fn rank_against(&self, other: &Self) -> i8 {
        self.original.map_or(0, |own| if other.point.is_some_and(|point| own.lacks(point)) { -1 } else { 1 })
    }

    /// This is no total order, because unrelated versions fall back on their counters.
    pub fn compare(&self, other: &Self) -> Ordering {
        let versions = self.version.zip(other.version).filter(|_| self.volume == other.volume);
        let by_version = match versions.map(|(own, theirs)| (own.covers(theirs), theirs.covers(own))) {
            Some((true, true)) => self.rank_against(other).cmp(&other.rank_against(self)),
            Some((covers, is_covered)) => covers.cmp(&is_covered),
            None => Ordering::Equal,
        };
        by_version.then(self.counter.cmp(&other.counter))
    }
}
