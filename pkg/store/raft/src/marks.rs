//! Random marks in the log, by which members tell a fork from a lag when the log no longer has the entries in question.
//!
//! A leader puts a mark before its first write, and each mark begins a timeline. A member with an older disk cannot repeat the
//! marks that it has lost, and its own ones stand where the others have something else.
//!
//! A mark is a transaction without operations, so it changes neither the state nor the revision.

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
}

impl Marks {
    /// Reads the next entry, which has this transaction if it has any. An entry that was read before changes nothing.
    pub(crate) fn advance(&mut self, index: u64, transaction: Option<&Transaction>) {
        if index <= self.position {
            return;
        }
        self.position = index;
        if let Some(id) = transaction.and_then(id_of) {
            self.list.push(Mark { index, id });
            self.list.drain(..self.list.len().saturating_sub(MARKS_MAX));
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

fn id_of(transaction: &Transaction) -> Option<u64> {
    let ([Precondition::Absent { key }], []) = (&transaction.preconditions[..], &transaction.operations[..]) else {
        return None;
    };
    Some(u64::from_be_bytes(key.strip_prefix(PREFIX)?.try_into().ok()?))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The marks after further entries: `m` is a mark, and `w` any other entry.
    fn after(marks: &Marks, entries: &str) -> Marks {
        let mut marks = marks.clone();
        for entry in entries.chars() {
            let mark = (entry == 'm').then(|| Transaction::decode(new_mark()).unwrap());
            marks.advance(marks.position + 1, mark.as_ref());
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
    fn a_log_whose_marks_are_forgotten_or_missing_cannot_be_placed() {
        let early = after(&Marks::default(), "mw");
        assert_eq!(early.compare(&after(&early, &"m".repeat(MARKS_MAX - 1))), Relation::Behind);
        assert_eq!(early.compare(&after(&early, &"m".repeat(MARKS_MAX))), Relation::Unrelated);
        assert_eq!(after(&Marks::default(), "ww").compare(&early), Relation::Unrelated);
    }
}
