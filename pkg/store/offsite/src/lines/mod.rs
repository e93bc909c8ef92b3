//! Decides whose backups a restore takes.
//!
//! Each restore or reset gives the cluster a new ID, and so begins a new [`BackupLine`] in the bucket. The new line records the
//! last revision that each related line had there. A line that stays at that revision has ended. One that goes beyond
//! it still had running servers, as production has during a drill. Then two lines are current, and only the
//! administrator knows which one counts.

mod line;

use std::collections::{BTreeMap, BTreeSet};

use backup::lineage::ReplacedCluster;
use jiff::Timestamp;

pub(crate) use self::line::BackupEntry;
pub use self::line::BackupLine;
use crate::Error;
pub use crate::line_id::{LineId, NotAnId};

pub struct BackupLines {
    /// The bucket's folder, for messages.
    location: String,
    /// Oldest first.
    all: Vec<BackupLine>,
}

impl BackupLines {
    pub(crate) fn new(
        location: String,
        traces: BTreeMap<u64, Vec<BackupEntry<'_>>>,
        dropped: &BTreeSet<LineId>,
    ) -> Self {
        let line =
            |(id, traces): (&u64, &Vec<BackupEntry<'_>>)| BackupLine::new(*id, traces, dropped.contains(&LineId(*id)));
        let mut all: Vec<BackupLine> = traces.iter().map(line).collect();
        all.sort_by_key(|line| (line.begun, line.revision));
        // A restore from the snapshot of a server that joined under version 0.2.0 knows only its parent.
        let known: BTreeMap<u64, Vec<u64>> = all.iter().map(|line| (line.id.0, line.earlier.clone())).collect();
        for line in &mut all {
            let mut at = 0;
            while let Some(ancestor) = line.earlier.get(at) {
                let more = known.get(ancestor).into_iter().flatten();
                let more: Vec<u64> =
                    more.copied().filter(|id| *id != line.id.0 && !line.earlier.contains(id)).collect();
                line.earlier.extend(more);
                at += 1;
            }
        }
        Self { location, all }
    }

    pub fn all(&self) -> &[BackupLine] {
        &self.all
    }

    pub(crate) fn get(&self, cluster: u64) -> Option<&BackupLine> {
        self.all.iter().find(|line| line.id.0 == cluster)
    }

    pub(crate) fn named(&self, id: LineId) -> Result<&BackupLine, Error> {
        let unknown = || Error::NoLine { location: self.location.clone(), line: id, others: self.describe_others(id) };
        self.get(id.0).ok_or_else(unknown)
    }

    pub(crate) fn describe_others(&self, id: LineId) -> Vec<String> {
        self.all.iter().filter(|line| line.id != id).map(BackupLine::to_string).collect()
    }

    /// The lines that no other has ended, and that the administrator has not dropped.
    pub fn current(&self) -> Vec<&BackupLine> {
        self.current_among(|line| !line.is_dropped)
    }

    fn current_among(&self, counts: impl Fn(&BackupLine) -> bool) -> Vec<&BackupLine> {
        let counted = || self.all.iter().filter(|line| counts(line));
        let can_be_restored = |line: &&BackupLine| line.first_snapshot.is_some();
        let is_ended =
            |line: &BackupLine| counted().filter(can_be_restored).any(|next| next.ends(line, are_related(next, line)));
        let mut current: Vec<&BackupLine> = counted().filter(|line| !is_ended(line)).collect();
        // A log without snapshots matters only if it has the newest writes, which a restore would then lack.
        let newest = current.iter().copied().filter(can_be_restored).map(|line| line.last).max();
        current.retain(|line| can_be_restored(line) || Some(line.last) > newest);
        current
    }

    /// The line that was the cluster at `wanted`, or is now.
    pub(crate) fn at(&self, wanted: Option<Timestamp>) -> Result<&BackupLine, Error> {
        let now = self.current();
        let Some(wanted) = wanted else {
            // If all lines are dropped, the chosen one has lost its backups.
            return match now.is_empty() && !self.all.is_empty() {
                true => Err(self.several(&self.all.iter().collect::<Vec<_>>())),
                false => self.only(&now, Error::Empty),
            };
        };
        let has_begun = |line: &BackupLine| line.first_snapshot.is_some_and(|first| first < wanted.as_second());
        let ancestors = match now[..] {
            [line] if has_begun(line) => return Ok(line),
            [line] => &line.earlier[..],
            _ => &[],
        };
        let then = self.current_among(|line| has_begun(line) && (!line.is_dropped || ancestors.contains(&line.id.0)));
        // The restore that began the present line has chosen between those that ran side by side.
        let chosen = ancestors.iter().find_map(|id| then.iter().copied().find(|line| line.id.0 == *id));
        chosen.map_or_else(|| self.only(&then, Error::NoSnapshot), Ok)
    }

    fn only<'a>(&self, lines: &[&'a BackupLine], none: fn(String) -> Error) -> Result<&'a BackupLine, Error> {
        match lines {
            [] => Err(none(self.location.clone())),
            [line] => Ok(line),
            several => Err(self.several(several)),
        }
    }

    fn several(&self, lines: &[&BackupLine]) -> Error {
        Error::SeveralLines {
            location: self.location.clone(),
            lines: lines.iter().map(|line| line.to_string()).collect(),
        }
    }

    /// The lines from which a cluster with these ancestors takes over: its relatives, and lines that have ended anyway.
    /// A foreign cluster in the same folder remains a second line.
    pub(crate) fn replaced_by(&self, earlier: &[u64], own: Option<u64>) -> Vec<ReplacedCluster> {
        let current = self.current();
        let is_replaced = |line: &&BackupLine| {
            let is_own = own.is_some_and(|own| ids(line).any(|id| id == own));
            let has_ended = line.first_snapshot.is_some() && current.iter().all(|one| one.id != line.id);
            !is_own && (has_ended || ids(line).any(|id| earlier.contains(&id)))
        };
        self.all.iter().filter(is_replaced).map(replaced).collect()
    }

    /// For a restore whose line the administrator has named: that settles it against all others.
    pub(crate) fn all_replaced(&self) -> Vec<ReplacedCluster> {
        self.all.iter().map(replaced).collect()
    }

    /// Drops lines until `kept` is the only current one. Returns all dropped lines.
    pub(crate) fn keep_only(&mut self, kept: LineId) -> Result<BTreeSet<LineId>, Error> {
        if self.named(kept)?.first_snapshot.is_none() {
            let others = self.describe_others(kept);
            return Err(Error::NoIntactSnapshot { line: kept, why: "it has none".to_owned(), others });
        }
        let mut rivals = Vec::new();
        loop {
            for line in &mut self.all {
                line.is_dropped = line.id != kept && (line.is_dropped || rivals.contains(&line.id));
            }
            rivals = self.current().iter().map(|line| line.id).filter(|id| *id != kept).collect();
            if rivals.is_empty() {
                return Ok(self.all.iter().filter(|line| line.is_dropped).map(|line| line.id).collect());
            }
        }
    }
}

fn ids(line: &BackupLine) -> impl Iterator<Item = u64> {
    [line.id.0].into_iter().chain(line.earlier.iter().copied())
}

fn are_related(a: &BackupLine, b: &BackupLine) -> bool {
    ids(a).any(|id| ids(b).any(|other| other == id))
}

fn replaced(line: &BackupLine) -> ReplacedCluster {
    ReplacedCluster { cluster: line.id.0, revision: line.revision }
}

#[cfg(test)]
mod tests;
