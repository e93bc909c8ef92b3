//! Tells which of two copies of a claim is the later one. A time decides only where neither stamps nor counters do.

use std::cmp::Ordering;

use jiff::Timestamp;
use volume_api::catalogue::BackupEntry;
use volume_api::counter::CopyCounter;
use volume_api::inventory::{DataRole, HeldData};
use volume_api::stamp::DataVersion;

#[derive(Clone, Copy, Debug)]
pub(crate) struct Recency<'a> {
    pub volume: &'a str,
    pub version: Option<&'a DataVersion>,
    /// The directory that the pods used has all writes of its version.
    pub is_original: bool,
    pub counter: CopyCounter,
}

impl<'a> Recency<'a> {
    pub fn of_backup(entry: &'a BackupEntry) -> Self {
        let version = entry.description.version.as_ref();
        Self { volume: &entry.repository.volume, version, is_original: false, counter: entry.counter() }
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
            is_original: counter.is_none() && !matches!(held.role, DataRole::Copy { .. }),
            counter: counter.unwrap_or(CopyCounter::at(time)),
        }
    }

    /// This is no total order, because unrelated versions fall back on their counters.
    pub fn compare(&self, other: &Self) -> Ordering {
        let versions = self.version.zip(other.version).filter(|_| self.volume == other.volume);
        let by_version = match versions.map(|(own, theirs)| (own.covers(theirs), theirs.covers(own))) {
            Some((true, true)) => self.is_original.cmp(&other.is_original),
            Some((covers, is_covered)) => covers.cmp(&is_covered),
            None => Ordering::Equal,
        };
        by_version.then(self.counter.cmp(&other.counter))
    }
}
