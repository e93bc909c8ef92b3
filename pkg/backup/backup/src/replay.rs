//! Moves a snapshot on to a later moment, by the [`SegmentStep`]s of the log archive.
//!
//! Steps may overlap, as two leaders may have archived the same changes. Each has the last value of every key that it
//! changed, so it applies to any state within its revisions.
//!
//! A step with a time in the future is from a clock that was wrong. It lies somewhere between the steps around it.

use jiff::Timestamp;
use mvcc::SnapshotBuilder;

use crate::age::is_in_future;
use crate::archive::segment::{KeyChange, SegmentStep};
use crate::archive::{Archive, KeyFilter, OmittedRecords};

/// A restore may lack the changes of this many milliseconds before its moment.
const PRECISION: i64 = 1000;

/// Why the archive does not have the state of a moment.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum MissingHistory {
    #[error("the log archive has a gap from {from:.0} to {to:.0}; choose a time outside of it")]
    Gap { from: Timestamp, to: Timestamp },
    #[error(
        "the log archive does not know when the changes from {from:.0} to {to:.0} happened; choose one of these times"
    )]
    Undated { from: Timestamp, to: Timestamp },
    #[error("the log archive ends at {0:.0}; choose an earlier time, or `latest`")]
    Ended(Timestamp),
    #[error("the log archive does not lead to the state that the cluster had at {0:.0}; choose an earlier time")]
    Differs(Timestamp),
}

pub struct LogReplay<'a> {
    archive: Archive,
    filter: KeyFilter<'a>,
    /// The records that the filter has left out, after the last step.
    omitted: OmittedRecords,
    /// In Unix milliseconds, like the next; `None` for the end of the archive.
    wanted: Option<i64>,
    reached: i64,
    /// The times of the earliest step that ends too late.
    next: Option<(i64, i64)>,
    /// The state at `reached`, if steps from the future have followed.
    dated: Option<Archive>,
    /// In Unix seconds. `None` if the wanted time shows that this machine's clock is behind.
    now: Option<i64>,
}

/// Rounds up to a whole second, because a restore to that one includes the step.
fn time(millis: i64) -> Timestamp {
    Timestamp::from_second(millis.saturating_add(999) / 1000).unwrap_or_default()
}

impl<'a> LogReplay<'a> {
    /// `filter` is the one with which the archive was read.
    pub fn new(archive: Archive, filter: KeyFilter<'a>, wanted: Option<Timestamp>) -> Self {
        let reached = i64::try_from(archive.header.created).unwrap_or(0).saturating_add(1).saturating_mul(1000);
        let now = Some(Timestamp::now()).filter(|now| wanted <= Some(*now)).map(Timestamp::as_second);
        let omitted = OmittedRecords::clone(&archive.omitted);
        Self {
            archive,
            filter,
            omitted,
            wanted: wanted.map(Timestamp::as_millisecond),
            reached,
            next: None,
            dated: None,
            now,
        }
    }

    fn is_misdated(&self, millis: i64) -> bool {
        self.now.is_some_and(|now| is_in_future(millis / 1000, now))
    }

    pub fn revision(&self) -> u64 {
        self.archive.state.revision().get()
    }

    /// A time to which a restore gives the state so far.
    pub fn reached(&self) -> Timestamp {
        time(self.reached)
    }

    /// Whether a segment with steps after this revision can still matter.
    pub fn needs(&self, from: u64) -> bool {
        self.next.is_none() || from <= self.revision()
    }

    /// Applies the steps of a segment. Segments must come in the order of their first revisions.
    pub fn apply(&mut self, steps: Vec<SegmentStep>) -> Result<(), MissingHistory> {
        for step in steps {
            if step.to <= self.revision() {
                continue;
            }
            if step.from > self.revision() {
                // The moment may be the last one before the gap.
                if self.wanted.is_some_and(|wanted| wanted <= self.reached + PRECISION) {
                    self.next = Some((self.reached, step.ended));
                    break;
                }
                return Err(MissingHistory::Gap { from: time(self.reached), to: time(step.ended) });
            }
            if self.wanted.is_some_and(|wanted| step.ended > wanted) && !self.is_misdated(step.ended) {
                self.next = self.next.max(Some((step.begun, step.ended)));
                break;
            }
            self.take(step)?;
        }
        Ok(())
    }

    fn take(&mut self, step: SegmentStep) -> Result<(), MissingHistory> {
        let mut builder = SnapshotBuilder::from(self.archive.state.clone());
        for change in step.changes {
            match change {
                KeyChange::Put(record) if (self.filter)(record.key()) => builder.share(record),
                KeyChange::Put(record) => self.omitted.put(&record),
                KeyChange::Delete(key) if (self.filter)(&key) => builder.remove(&key),
                KeyChange::Delete(key) => self.omitted.delete(&key),
            }
        }
        let state = builder.finish(step.to);
        if self.omitted.digest_with(&state).to_string() != step.digest {
            return Err(MissingHistory::Differs(time(step.ended)));
        }
        if self.is_misdated(step.ended) {
            self.dated.get_or_insert_with(|| self.archive.clone());
        } else {
            self.dated = None;
            self.reached = if self.is_misdated(self.reached) { step.ended } else { step.ended.max(self.reached) };
        }
        (self.archive.header.revision, self.archive.header.objects) =
            (step.to, (state.len() + self.omitted.count()) as u64);
        (self.archive.state, self.next) = (state, None);
        if let Some(files) = step.files {
            self.archive.files = files;
        }
        Ok(())
    }

    /// The state of the wanted moment. Its header has the time of its last change.
    pub fn finish(mut self) -> Result<Archive, MissingHistory> {
        if let (Some(dated), Some(_)) = (self.dated.take(), self.wanted) {
            self.archive = dated;
            self.next = self.next.map(|(_, ended)| (self.reached, ended));
        }
        match (self.wanted, self.next) {
            (Some(wanted), None) if wanted > self.reached + PRECISION => {
                return Err(MissingHistory::Ended(time(self.reached)));
            }
            (Some(wanted), Some((begun, ended))) if wanted > begun.max(self.reached) + PRECISION => {
                return Err(MissingHistory::Undated { from: time(begun.max(self.reached)), to: time(ended) });
            }
            _ => {}
        }
        Ok(self.so_far())
    }

    /// The state after the last step. It shares its objects with the replay.
    pub fn so_far(&self) -> Archive {
        let mut archive = self.archive.clone();
        archive.header.created = u64::try_from(time(self.reached).as_second()).unwrap_or(0);
        archive
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)] // A failed expectation is what a test is for.
mod tests {
    use std::time::Instant;

    use mvcc::{EventKind, HistoryLimits, Operation, Snapshot, Store, Transaction, TransactionOutcome};

    use super::*;
    use crate::archive::{self, ALL_KEYS, SnapshotContents, SnapshotHeader, segment};

    /// Step n ends at second 10 n: it writes the key `n` and deletes the key before. Also returns all states.
    fn history() -> (Vec<SegmentStep>, Vec<Snapshot>) {
        let store = Store::new(HistoryLimits::default());
        let mut steps = Vec::new();
        let mut states = vec![store.snapshot()];
        for n in 1..=4_i64 {
            let put =
                Operation::Put { key: format!("/{n}").into(), body: "x".into(), stamp_at: 0, attributes: "".into() };
            let operations = vec![put, Operation::Delete { key: format!("/{}", n - 1).into() }];
            let from = store.revision().get();
            let transaction = Transaction { preconditions: Vec::new(), operations };
            let TransactionOutcome::Committed(events) = store.apply(&transaction, Instant::now()) else {
                panic!("a conflict")
            };
            let changes = events.iter().map(|event| match event.kind {
                EventKind::Deleted => KeyChange::Delete(event.record.key_bytes()),
                _ => KeyChange::Put(event.record.clone()),
            });
            let state = store.snapshot();
            let ended = n * 10_000;
            let to = state.revision().get();
            let digest = state.digest().to_string();
            let files = None;
            steps.push(SegmentStep { from, to, begun: ended - 200, ended, digest, files, changes: changes.collect() });
            states.push(state);
        }
        (steps, states)
    }

    fn replay(base: &Snapshot, segments: &[&[SegmentStep]], second: Option<i64>) -> Result<Archive, MissingHistory> {
        replay_part(base, ALL_KEYS, segments, second)
    }

    fn replay_part(
        base: &Snapshot,
        filter: KeyFilter<'_>,
        segments: &[&[SegmentStep]],
        second: Option<i64>,
    ) -> Result<Archive, MissingHistory> {
        let contents = SnapshotContents { header: SnapshotHeader::default(), files: Vec::new(), state: base.clone() };
        let mut file = Vec::new();
        archive::write(&mut file, &contents, |_| Ok(())).unwrap();
        let archive = archive::read_part(&file[..], filter).unwrap();
        let mut replay = LogReplay::new(archive, filter, second.map(|second| time(second * 1000)));
        for steps in segments.iter().filter(|steps| !steps.is_empty()) {
            if replay.needs(steps[0].from) {
                let mut bytes = Vec::new();
                segment::write(&mut bytes, steps).unwrap();
                replay.apply(segment::read(&bytes[..]).unwrap())?;
            }
        }
        replay.finish()
    }

    #[test]
    fn a_moment_has_the_changes_before_it_and_none_after_it() {
        let (mut steps, states) = history();
        steps[2].files = Some(vec![("token".to_owned(), "new".to_owned())]);
        for (second, count) in [(Some(9), 0), (Some(10), 1), (Some(29), 2), (Some(30), 3), (None, 4)] {
            // The segments overlap.
            let found = replay(&states[0], &[&steps[..2], &steps[1..3], &steps[3..]], second).unwrap();
            assert_eq!(found.state.digest(), states[count].digest(), "{second:?}");
            assert_eq!(found.files.len(), usize::from(count >= 3));
        }
    }

    #[test]
    fn a_part_has_only_its_keys_and_notices_a_lost_change_of_any_other() {
        let (mut steps, states) = history();
        let only_two: KeyFilter<'_> = &|key| key == b"/2";
        for (second, kept) in [(10, 0), (20, 1), (30, 0)] {
            let found = replay_part(&states[1], only_two, &[&steps], Some(second.max(11))).unwrap();
            assert_eq!((found.state.len(), found.header.objects, found.is_whole()), (kept, 1, kept == 1));
        }
        steps[3].changes.pop();
        assert_eq!(
            replay_part(&states[1], only_two, &[&steps], None).err(),
            Some(MissingHistory::Differs(time(40_000)))
        );
    }

    #[test]
    fn a_moment_that_the_archive_lacks_is_refused() {
        let (mut steps, states) = history();
        let missing = |segments: &[&[SegmentStep]], second| replay(&states[0], segments, second).err();
        let with_gap = [&steps[..1], &steps[2..]];
        let gap = MissingHistory::Gap { from: time(10_000), to: time(30_000) };
        assert_eq!(missing(&with_gap, None), Some(gap));
        assert!(matches!(missing(&with_gap, Some(25)), Some(MissingHistory::Gap { .. })));
        assert_eq!((missing(&with_gap, Some(5)), missing(&with_gap, Some(10))), (None, None));
        assert_eq!(missing(&[&steps], Some(50)), Some(MissingHistory::Ended(time(40_000))));
        steps[1].begun = 0;
        assert_eq!(
            missing(&[&steps], Some(15)),
            Some(MissingHistory::Undated { from: time(10_000), to: time(20_000) })
        );
        steps[2].changes.pop();
        assert_eq!(missing(&[&steps], None), Some(MissingHistory::Differs(time(30_000))));
    }

    #[test]
    fn a_step_from_the_future_hides_no_later_one() {
        let (mut steps, states) = history();
        steps[1].ended = Timestamp::MAX.as_millisecond() / 2;
        for (second, count) in [(Some(10), 1), (Some(30), 3), (Some(40), 4), (None, 4)] {
            let found = replay(&states[0], &[&steps], second).unwrap();
            assert_eq!((found.state.digest(), found.header.created), (states[count].digest(), count as u64 * 10));
        }
        let undated = MissingHistory::Undated { from: time(10_000), to: time(30_000) };
        assert_eq!(replay(&states[0], &[&steps], Some(25)).err(), Some(undated));
    }

    #[test]
    fn any_changed_byte_of_a_segment_is_noticed() {
        let mut bytes = Vec::new();
        segment::write(&mut bytes, &history().0).unwrap();
        for at in 0..bytes.len() {
            let mut changed = bytes.clone();
            changed[at] ^= 1;
            assert!(segment::read(&changed[..]).is_err() && segment::read(&bytes[..at]).is_err(), "byte {at}");
        }
    }
}
