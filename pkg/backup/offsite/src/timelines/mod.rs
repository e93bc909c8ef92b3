//! Decides whose backups a restore takes.
//!
//! Each restore or reset gives the cluster a new ID, and so begins a new [`BackupTimeline`] in the bucket. The new timeline records the
//! last revision that each related timeline had there. A timeline that stays at that revision has ended. One that goes beyond
//! it still had running servers, as production has during a drill. Then two timelines are current, and only the
//! administrator knows which one counts.

mod timeline;

use std::collections::{BTreeMap, BTreeSet};

pub use ::timeline::{NotAnId, TimelineId};
use ::timeline::{Relation, Timeline};
use backup::timeline::ReplacedCluster;
use jiff::Timestamp;

pub(crate) use self::timeline::BackupEntry;
pub use self::timeline::BackupTimeline;
use crate::Error;

pub struct BackupTimelines {
    /// The bucket's folder, for messages.
    location: String,
    /// Oldest first.
    all: Vec<BackupTimeline>,
}

impl BackupTimelines {
    pub(crate) fn new(
        location: String,
        traces: BTreeMap<u64, Vec<BackupEntry<'_>>>,
        dropped: &BTreeSet<TimelineId>,
    ) -> Self {
        let timeline = |(id, traces): (&u64, &Vec<BackupEntry<'_>>)| {
            BackupTimeline::new(*id, traces, dropped.contains(&TimelineId(*id)))
        };
        let mut all: Vec<BackupTimeline> = traces.iter().map(timeline).collect();
        all.sort_by_key(|timeline| (timeline.begun, timeline.revision));
        // A restore from the snapshot of a server that joined under version 0.2.0 knows only its parent.
        let known: BTreeMap<u64, Vec<u64>> =
            all.iter().map(|timeline| (timeline.id.0, timeline.earlier.clone())).collect();
        for timeline in &mut all {
            let mut at = 0;
            while let Some(ancestor) = timeline.earlier.get(at) {
                let more = known.get(ancestor).into_iter().flatten();
                let more: Vec<u64> =
                    more.copied().filter(|id| *id != timeline.id.0 && !timeline.earlier.contains(id)).collect();
                timeline.earlier.extend(more);
                at += 1;
            }
        }
        Self { location, all }
    }

    pub fn all(&self) -> &[BackupTimeline] {
        &self.all
    }

    pub(crate) fn get(&self, cluster: u64) -> Option<&BackupTimeline> {
        self.all.iter().find(|timeline| timeline.id.0 == cluster)
    }

    pub(crate) fn named(&self, id: TimelineId) -> Result<&BackupTimeline, Error> {
        let unknown =
            || Error::NoTimeline { location: self.location.clone(), timeline: id, others: self.describe_others(id) };
        self.get(id.0).ok_or_else(unknown)
    }

    pub(crate) fn describe_others(&self, id: TimelineId) -> Vec<String> {
        self.all.iter().filter(|timeline| timeline.id != id).map(BackupTimeline::to_string).collect()
    }

    /// The timelines that no other has ended, and that the administrator has not dropped.
    pub fn current(&self) -> Vec<&BackupTimeline> {
        self.current_among(|timeline| !timeline.is_dropped)
    }

    fn current_among(&self, counts: impl Fn(&BackupTimeline) -> bool) -> Vec<&BackupTimeline> {
        let counted = || self.all.iter().filter(|timeline| counts(timeline));
        let can_be_restored = |timeline: &&BackupTimeline| timeline.first_snapshot.is_some();
        let is_ended = |timeline: &BackupTimeline| counted().filter(can_be_restored).any(|next| next.ends(timeline));
        let mut current: Vec<&BackupTimeline> = counted().filter(|timeline| !is_ended(timeline)).collect();
        // A log without snapshots matters only if it has the newest writes, which a restore would then lack.
        let newest = current.iter().copied().filter(can_be_restored).map(|timeline| timeline.last).max();
        current.retain(|timeline| can_be_restored(timeline) || Some(timeline.last) > newest);
        current
    }

    /// The timeline that was the cluster at `wanted`, or is now.
    pub(crate) fn at(&self, wanted: Option<Timestamp>) -> Result<&BackupTimeline, Error> {
        let now = self.current();
        let Some(wanted) = wanted else {
            // If all timelines are dropped, the chosen one has lost its backups.
            return match now.is_empty() && !self.all.is_empty() {
                true => Err(self.several(&self.all.iter().collect::<Vec<_>>())),
                false => self.only(&now, Error::Empty),
            };
        };
        let has_begun =
            |timeline: &BackupTimeline| timeline.first_snapshot.is_some_and(|first| first < wanted.as_second());
        let ancestors = match now[..] {
            [timeline] if has_begun(timeline) => return Ok(timeline),
            [timeline] => &timeline.earlier[..],
            _ => &[],
        };
        let then = self.current_among(|timeline| {
            has_begun(timeline) && (!timeline.is_dropped || ancestors.contains(&timeline.id.0))
        });
        // The restore that began the present timeline has chosen between those that ran side by side.
        let chosen = ancestors.iter().find_map(|id| then.iter().copied().find(|timeline| timeline.id.0 == *id));
        chosen.map_or_else(|| self.only(&then, Error::NoSnapshot), Ok)
    }

    fn only<'a>(
        &self,
        timelines: &[&'a BackupTimeline],
        none: fn(String) -> Error,
    ) -> Result<&'a BackupTimeline, Error> {
        match timelines {
            [] => Err(none(self.location.clone())),
            [timeline] => Ok(timeline),
            several => Err(self.several(several)),
        }
    }

    fn several(&self, timelines: &[&BackupTimeline]) -> Error {
        Error::SeveralTimelines {
            location: self.location.clone(),
            timelines: timelines.iter().map(|timeline| timeline.to_string()).collect(),
        }
    }

    /// The timelines from which a cluster with these ancestors takes over: its relatives, and timelines that have ended anyway.
    /// A foreign cluster in the same folder remains a second timeline.
    pub(crate) fn replaced_by(&self, earlier: &[u64], own: Option<u64>) -> Vec<ReplacedCluster> {
        let current = self.current();
        let successor = Timeline::new(own.unwrap_or_default(), earlier);
        let is_replaced = |timeline: &&BackupTimeline| {
            let has_ended = timeline.first_snapshot.is_some() && current.iter().all(|one| one.id != timeline.id);
            match timeline.descent().compare(&successor) {
                Relation::Same | Relation::Ahead => false,
                Relation::Behind | Relation::Forked => true,
                Relation::Unrelated => has_ended,
            }
        };
        self.all.iter().filter(is_replaced).map(replaced).collect()
    }

    /// For a restore whose timeline the administrator has named: that settles it against all others.
    pub(crate) fn all_replaced(&self) -> Vec<ReplacedCluster> {
        self.all.iter().map(replaced).collect()
    }

    /// Drops timelines until `kept` is the only current one. Returns all dropped timelines.
    pub(crate) fn keep_only(&mut self, kept: TimelineId) -> Result<BTreeSet<TimelineId>, Error> {
        if self.named(kept)?.first_snapshot.is_none() {
            let others = self.describe_others(kept);
            return Err(Error::NoIntactSnapshot { timeline: kept, why: "it has none".to_owned(), others });
        }
        let mut rivals = Vec::new();
        loop {
            for timeline in &mut self.all {
                timeline.is_dropped = timeline.id != kept && (timeline.is_dropped || rivals.contains(&timeline.id));
            }
            rivals = self.current().iter().map(|timeline| timeline.id).filter(|id| *id != kept).collect();
            if rivals.is_empty() {
                return Ok(self
                    .all
                    .iter()
                    .filter(|timeline| timeline.is_dropped)
                    .map(|timeline| timeline.id)
                    .collect());
            }
        }
    }
}

fn replaced(timeline: &BackupTimeline) -> ReplacedCluster {
    ReplacedCluster { cluster: timeline.id.0, revision: timeline.revision }
}

#[cfg(test)]
mod tests;
