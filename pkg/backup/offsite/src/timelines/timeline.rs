//! One timeline, as its objects in the bucket show it.

use std::collections::BTreeSet;
use std::fmt;

use apimachinery::stored_time::credible;
use backup::SnapshotHeader;
use backup::timeline::TimelineStart;
use jiff::{SignedDuration, Timestamp};
use timeline::{Relation, Timeline, TimelineId};

/// Two machines whose clocks seem closer than this count as agreeing: an upload can take as long.
const SKEW_MIN: i64 = 30;
/// A timeline must be this many seconds long to show whether the bucket's times are those of the uploads.
const SPAN_MIN: i64 = 10;

/// A snapshot or a segment.
pub(crate) struct BackupEntry<'a> {
    pub revision: u64,
    /// Unix time in seconds, by the server's clock.
    pub time: i64,
    /// When the bucket got it, by its own clock.
    pub stored: Option<i64>,
    /// `None` for a segment.
    pub header: Option<&'a SnapshotHeader>,
    /// Whether servers see it, which have no recovery key.
    pub is_listed: bool,
}

/// The backups of a cluster between two restores.
#[derive(Debug)]
pub struct BackupTimeline {
    pub id: TimelineId,
    /// Its ancestors, newest first.
    pub earlier: Vec<u64>,
    pub nodes: BTreeSet<String>,
    /// The last revision in the bucket.
    pub revision: u64,
    /// The administrator has chosen another timeline.
    pub is_dropped: bool,
    pub(super) start: Option<TimelineStart>,
    /// Like `revision`, without the snapshots that have no description.
    listed_revision: u64,
    first_revision: u64,
    /// Unix times in seconds: of the restore or else the first backup, of the first snapshot, and of `revision`.
    pub(crate) begun: i64,
    pub(super) first_snapshot: Option<i64>,
    pub(super) last: i64,
    /// How far the bucket's clock is ahead of the servers'.
    clock_offset: Option<i64>,
    /// False for a copy of a bucket, where all objects have the time of the copying.
    has_upload_times: bool,
}

impl BackupTimeline {
    pub(super) fn new(id: u64, traces: &[BackupEntry<'_>], is_dropped: bool) -> Self {
        let headers = || traces.iter().filter_map(|trace| trace.header);
        let starts = headers().filter_map(|header| header.start.as_ref());
        let start = starts.max_by_key(|start| start.replaces.is_some()).cloned();
        let head = traces.iter().map(|trace| (trace.revision, -trace.time)).max().unwrap_or_default();
        let first_revision = traces.iter().map(|trace| trace.revision).min().unwrap_or(0);
        let first = traces.iter().map(|trace| trace.time).min().unwrap_or(0);
        let restored = start.as_ref().map(|start| start.time).or(backup::revision::time_of(first_revision));
        let mut offsets: Vec<i64> =
            traces.iter().filter_map(|one| Some(one.stored?.saturating_sub(one.time))).collect();
        offsets.sort();
        let stored = || traces.iter().filter_map(|trace| trace.stored);
        let span = (-head.1).saturating_sub(first);
        let stored_span = stored().max().unwrap_or(0) - stored().min().unwrap_or(0);
        Self {
            id: TimelineId(id),
            // Servers that joined under version 0.2.0 name no earlier IDs.
            earlier: headers().map(|header| &header.earlier).max_by_key(|ids| ids.len()).cloned().unwrap_or_default(),
            nodes: headers().map(|header| header.node.clone()).collect(),
            revision: head.0,
            is_dropped,
            start,
            listed_revision: traces.iter().filter(|one| one.is_listed).map(|one| one.revision).max().unwrap_or(0),
            first_revision,
            begun: restored.map_or(first, |time| time.cast_signed().min(first)),
            first_snapshot: headers().map(|header| header.created.cast_signed()).min(),
            last: -head.1,
            clock_offset: offsets.get(offsets.len() / 2).copied(),
            has_upload_times: span >= SPAN_MIN && stored_span >= span / 2,
        }
    }

    fn is_restored(&self) -> bool {
        !self.earlier.is_empty() || backup::revision::time_of(self.first_revision).is_some()
    }

    /// Its ID and its ancestors, without positions.
    pub(crate) fn descent(&self) -> Timeline {
        Timeline::new(self.id.0, &self.earlier)
    }

    /// Whether this timeline took over from `other`, and `other` has not gone on since.
    pub(crate) fn ends(&self, other: &Self) -> bool {
        let are_related = match self.descent().compare(&other.descent()) {
            Relation::Same | Relation::Behind => return false,
            relation => relation != Relation::Unrelated,
        };
        let Some(start) = &self.start else { return self.began_after(other, are_related) };
        if self.earlier.first() == Some(&other.id.0) && other.revision <= start.revision {
            return true;
        }
        let Some(replaces) = &start.replaces else { return self.began_after(other, are_related) };
        replaces.iter().filter(|one| one.cluster == other.id.0).any(|one| {
            other.revision <= one.revision || (other.listed_revision <= one.revision && other.last <= self.begun)
        })
    }

    /// Version 0.2.0 did not record what a restore had seen. Revisions give the order of two timelines, but a restore to an
    /// earlier moment and a drill differ only in their times.
    fn began_after(&self, other: &Self, are_related: bool) -> bool {
        let may_be_related = are_related || self.earlier.is_empty();
        let skew = self.clock_offset.zip(other.clock_offset).map(|(own, others)| own.saturating_sub(others));
        let skew = skew.filter(|skew| other.has_upload_times && skew.saturating_abs() > SKEW_MIN).unwrap_or(0);
        self.is_restored()
            && may_be_related
            && self.first_revision > other.revision
            && other.last <= self.begun.saturating_add(skew)
    }

    pub fn began_at(&self) -> Timestamp {
        Timestamp::from_second(self.begun).unwrap_or_default()
    }

    /// The time since its restore. Retention deletes the first backups, so after a restore under a fast clock, `begun` would
    /// keep moving with the oldest one that is left.
    pub(crate) fn age(&self, now: Timestamp) -> SignedDuration {
        let restored = self.start.as_ref().and_then(|start| Timestamp::from_second(start.time.cast_signed()).ok());
        let times = [self.began_at()].into_iter().chain(restored);
        times.map(|time| now.duration_since(credible(time, now))).max().unwrap_or_default()
    }

    pub fn last_write(&self) -> Timestamp {
        Timestamp::from_second(self.last).unwrap_or_default()
    }
}

impl fmt::Display for BackupTimeline {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.nodes.iter().map(String::as_str).collect::<Vec<_>>().join(", ").as_str() {
            "" => write!(f, "{} (no snapshot left", self.id)?,
            nodes => write!(f, "{} (on {nodes}", self.id)?,
        }
        match self.earlier.first() {
            Some(parent) => write!(f, ", restored from {} at {}", TimelineId(*parent), self.began_at())?,
            None => write!(f, ", backups since {}", self.began_at())?,
        }
        write!(f, ", last write at {})", self.last_write())
    }
}
