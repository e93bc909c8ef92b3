//! Random marks in the log, by which members tell a fork from a lag when the log no longer has the entries in question.
//!
//! A leader puts a mark before its first write, and each mark begins a timeline. A member with an older disk cannot repeat the
//! marks that it has lost, and its own ones stand where the others have something else.
//!
//! A virtual machine that returns with its memory writes before it knows that it needs a mark. So the entries before each mark
//! have digests, which a member must match to prove that it only lags.
//!
//! A mark is a transaction without operations, so it changes neither the state nor the revision.

use std::collections::BTreeMap;

use bytes::Bytes;
use component_base::clock::{Clock as _, SystemClock};
use mvcc::{Precondition, Transaction};
use serde::{Deserialize, Serialize};
use timeline::{Ancestor, Relation, Timeline, TimelineId};

use crate::directory::unlikely_twice;

/// The key in the precondition of a mark has this prefix, and then the random number.
const PREFIX: &[u8] = b"\0mark";
/// A member that has missed more marks than this cannot be placed.
const MARKS_MAX: usize = 256;
/// A leader writes fewer entries than this between the loss of a member and its mark, unless it is very busy.
const DIGESTS_PER_MARK: u64 = 256;
const DIGESTS_MAX: usize = 4096;
/// Longer entries need not be decoded to see that they are no mark.
const MARK_BYTES_MAX: usize = 32;

/// An encoded transaction that is a new mark.
pub(crate) fn new_mark() -> Bytes {
    // A virtual machine that returns with its memory repeats its random numbers, but not the nanosecond.
    let id = unlikely_twice() ^ u64::from(SystemClock.wall().subsec_nanos());
    let key = [PREFIX, &id.to_be_bytes()].concat().into();
    Transaction { preconditions: vec![Precondition::Absent { key }], operations: Vec::new() }.encode()
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Mark {
    index: u64,
    id: u64,
}

/// The newest marks of a log, without a gap. Checkpoints and peers get it in this form.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Marks {
    /// The oldest comes first.
    list: Vec<Mark>,
    /// The index up to which the log was read.
    position: u64,
    /// By index, a checksum of all entries since the mark before. Only checkpoints and whole states carry them.
    #[serde(skip)]
    pub(crate) digests: BTreeMap<u64, u32>,
}

impl Marks {
    /// Reads the next entry, whose transaction is empty if it has none. An entry that was read before changes nothing.
    pub(crate) fn advance(&mut self, index: u64, transaction: &Bytes) {
        if index <= self.position {
            return;
        }
        let mut digest = self.digest_at(self.position).unwrap_or_default();
        self.position = index;
        if let Some(id) = id_of(transaction) {
            self.list.push(Mark { index, id });
            self.list.drain(..self.list.len().saturating_sub(MARKS_MAX));
            digest = 0;
        }

        let mut hasher = crc32fast::Hasher::new_with_initial(digest);
        hasher.update(transaction);
        self.digests.insert(index, hasher.finalize());
        let oldest = index.saturating_sub(DIGESTS_PER_MARK);
        if self.list.last().is_none_or(|mark| mark.index <= oldest) {
            self.digests.remove(&oldest);
        }
        if self.digests.len() > DIGESTS_MAX {
            self.digests.pop_first();
        }
    }

    fn digest_at(&self, index: u64) -> Option<u32> {
        self.digests.get(&index).copied()
    }

    /// Whether the leader's state is proven to lose no write of this log.
    pub(crate) fn is_continued_by(&self, leader: &Self) -> bool {
        match self.compare(leader) {
            Relation::Forked | Relation::Unrelated => false,
            Relation::Behind if self.list.last() != leader.list.last() => {
                leader.digest_at(self.position).is_some_and(|digest| Some(digest) == self.digest_at(self.position))
            }
            _ => true,
        }
    }

    /// Logs without a common mark count as unrelated, which here means that nobody can tell.
    pub(crate) fn compare(&self, other: &Self) -> Relation {
        self.timeline().zip(other.timeline()).map_or(Relation::Unrelated, |(own, other)| own.compare(&other))
    }

    fn timeline(&self) -> Option<Timeline> {
        let ancestor = |[mark, next]: &[Mark; 2]| Ancestor { id: TimelineId(mark.id), end: Some(next.index - 1) };
        let ancestors = self.list.array_windows().rev().map(ancestor).collect();
        Some(Timeline { id: TimelineId(self.list.last()?.id), ancestors, position: Some(self.position) })
    }
}

fn id_of(encoded: &Bytes) -> Option<u64> {
    let transaction = (encoded.len() <= MARK_BYTES_MAX).then(|| Transaction::decode(encoded.clone()))?.ok()?;
    let ([Precondition::Absent { key }], []) = (&transaction.preconditions[..], &transaction.operations[..]) else {
        return None;
    };
    Some(u64::from_be_bytes(key.strip_prefix(PREFIX)?.try_into().ok()?))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The marks after further entries: `m` is a mark, and another letter the content of an entry.
    fn after(marks: &Marks, entries: &str) -> Marks {
        let mut marks = marks.clone();
        for entry in entries.chars() {
            let transaction = if entry == 'm' { new_mark() } else { entry.to_string().into() };
            marks.advance(marks.position + 1, &transaction);
        }
        marks
    }

    #[test]
    fn one_write_after_the_image_is_a_fork_at_any_distance() {
        let image = after(&Marks::default(), "mww");
        let restored = after(&image, &"mwwwww".repeat(100));
        assert_eq!(image.compare(&restored), Relation::Behind);
        for original in ["w", "mw", "wwmw"] {
            assert_eq!(after(&image, original).compare(&restored), Relation::Forked, "{original}");
        }
    }

    #[test]
    fn writes_before_a_late_mark_prove_no_lag() {
        let image = after(&Marks::default(), "mww");
        let leader = after(&image, &format!("abcm{}", "w".repeat(10_000)));
        for (entries, is_continued) in [("", true), ("ab", true), ("abc", true), ("x", false), ("xbc", false)] {
            assert_eq!(after(&image, entries).is_continued_by(&leader), is_continued, "{entries}");
        }
        assert!(leader.digests.len() < 2 * DIGESTS_PER_MARK as usize);
        assert!(!image.is_continued_by(&after(&image, &format!("{}m", "w".repeat(300)))));
    }

    #[test]
    fn a_log_whose_marks_are_forgotten_or_missing_cannot_be_placed() {
        let early = after(&Marks::default(), "mw");
        assert_eq!(early.compare(&after(&early, &"m".repeat(MARKS_MAX - 1))), Relation::Behind);
        assert_eq!(early.compare(&after(&early, &"m".repeat(MARKS_MAX))), Relation::Unrelated);
        assert_eq!(after(&Marks::default(), "ww").compare(&early), Relation::Unrelated);
    }
}
