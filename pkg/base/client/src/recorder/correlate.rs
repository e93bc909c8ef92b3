//! Decides whether an occurrence is new, repeats an existing Event, or exceeds the limit.
//!
//! The limits are upstream's: after 10 different messages with the same reason about one object within 10 minutes, they
//! are combined; an object can have 25 Events at once, then one every 5 minutes. Each reason of a warning has such a limit
//! of its own, so that other Events never hide a new problem.
//!
//! The tables hold hashes, because the texts would take more memory than the Events in the store. Their key is random, so
//! nobody can choose two texts with the same hash.

use std::collections::HashMap;
use std::hash::{BuildHasher as _, Hash, RandomState};
use std::time::Duration;

use component_base::rate_limit::TokenBucket;
use jiff::Timestamp;
use tokio::time::Instant;

use super::{EventOccurrence, EventType};

const SIMILAR_MAX: usize = 10;
const SIMILAR_WINDOW_SECONDS: i64 = 600;
const BURST: u32 = 25;
const REFILL: Duration = Duration::from_secs(300);
/// The maximum number of entries in each table.
const ENTRIES_MAX: usize = 4096;

/// Identifies a written Event: its object, type and reason with one message, or with all of them combined.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) struct EventKey(u64);

/// The Event to repeat, and its new count.
pub(super) struct RepeatedEvent {
    /// The time in its name.
    pub first: Timestamp,
    pub count: u32,
}

pub(super) enum CorrelationResult {
    Write { key: EventKey, repeat: Option<RepeatedEvent> },
    TooMany,
}

struct WrittenEvent {
    first: Timestamp,
    count: u32,
    last: Timestamp,
}

struct SimilarEvents {
    messages: Vec<EventKey>,
    last: Timestamp,
}

#[derive(Default)]
pub(super) struct EventCorrelator {
    hasher: RandomState,
    written: HashMap<EventKey, WrittenEvent>,
    /// By the key of the combined Event.
    similar: HashMap<EventKey, SimilarEvents>,
    /// By the object, and the reason of a warning.
    buckets: HashMap<u64, TokenBucket>,
}

impl EventCorrelator {
    /// Decides about an occurrence, and changes the message of combined ones.
    pub(super) fn judge(&mut self, occurrence: &mut EventOccurrence) -> CorrelationResult {
        let EventOccurrence { regarding, kind, reason, message, at, .. } = occurrence;
        let object = [&regarding.api_version, &regarding.kind, &regarding.namespace, &regarding.name, &regarding.uid]
            .map(|part| part.as_deref().unwrap_or_default());
        if !self.spend(self.hasher.hash_one((object, (*kind == EventType::Warning).then_some(&reason)))) {
            return CorrelationResult::TooMany;
        }
        let [combined, mut key] =
            [None, Some(&message)].map(|message| EventKey(self.hasher.hash_one((object, *kind, &reason, message))));
        if self.is_one_of_many(combined, key, *at) {
            key = combined;
            message.insert_str(0, "(combined from similar events): ");
        }
        let repeat = self.written.get_mut(&key).map(|written| {
            written.count += 1;
            written.last = *at;
            RepeatedEvent { first: written.first, count: written.count }
        });
        CorrelationResult::Write { key, repeat }
    }

    /// Remembers an Event that was created.
    pub(super) fn written(&mut self, key: EventKey, at: Timestamp) {
        bound(&mut self.written, |written| written.last);
        self.written.insert(key, WrittenEvent { first: at, count: 1, last: at });
    }

    /// Notes a message, and returns whether there are enough similar ones to combine them.
    fn is_one_of_many(&mut self, combined: EventKey, message: EventKey, at: Timestamp) -> bool {
        bound(&mut self.similar, |similar| similar.last);
        let similar = self.similar.entry(combined).or_insert_with(|| SimilarEvents { messages: Vec::new(), last: at });
        if (at.as_second() - similar.last.as_second()) > SIMILAR_WINDOW_SECONDS {
            similar.messages.clear();
        }
        similar.last = at;
        if similar.messages.len() < SIMILAR_MAX && !similar.messages.contains(&message) {
            similar.messages.push(message);
        }
        similar.messages.len() >= SIMILAR_MAX
    }

    fn spend(&mut self, bucket: u64) -> bool {
        bound(&mut self.buckets, TokenBucket::full_at);
        let now = Instant::now();
        self.buckets.entry(bucket).or_insert_with(|| TokenBucket::new(REFILL, BURST, now)).try_take(now)
    }
}

/// Drops the least recently used half of a full table.
fn bound<K: Eq + Hash, V, T: Copy + Ord>(table: &mut HashMap<K, V>, last: impl Fn(&V) -> T) {
    if table.len() < ENTRIES_MAX {
        return;
    }
    let mut times: Vec<T> = table.values().map(&last).collect();
    times.sort();
    let middle = times[times.len() / 2];
    table.retain(|_, value| last(value) > middle);
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::recorder::ObjectReference;

    fn occurrence(name: &str, message: &str, second: i64) -> EventOccurrence {
        EventOccurrence {
            regarding: ObjectReference { name: Some(name.into()), ..Default::default() },
            related: None,
            kind: EventType::Normal,
            reason: "R".into(),
            action: String::new(),
            message: message.into(),
            at: Timestamp::from_second(second).unwrap(),
            annotations: Vec::new(),
        }
    }

    #[test]
    fn a_repeat_increases_the_count_of_the_first() {
        let mut correlator = EventCorrelator::default();
        let CorrelationResult::Write { key, repeat: None } = correlator.judge(&mut occurrence("a", "m", 0)) else {
            panic!()
        };
        correlator.written(key, Timestamp::UNIX_EPOCH);
        let CorrelationResult::Write { repeat: Some(repeat), .. } = correlator.judge(&mut occurrence("a", "m", 1))
        else {
            panic!()
        };
        assert_eq!((repeat.first, repeat.count), (Timestamp::UNIX_EPOCH, 2));
        assert!(matches!(
            correlator.judge(&mut occurrence("b", "m", 1)),
            CorrelationResult::Write { repeat: None, .. }
        ));
    }

    #[tokio::test(start_paused = true)]
    async fn floods_are_combined_and_cut() {
        let mut correlator = EventCorrelator::default();
        let mut texts = Vec::new();
        for i in 0..26 {
            let mut o = occurrence("a", &format!("m{i}"), 0);
            if let CorrelationResult::Write { .. } = correlator.judge(&mut o) {
                texts.push(o.message);
            }
        }
        assert_eq!(texts.len(), 25, "the burst is spent");
        assert_eq!(texts[8], "m8");
        assert_eq!(texts[9], "(combined from similar events): m9");
        tokio::time::advance(Duration::from_secs(299)).await;
        assert!(matches!(correlator.judge(&mut occurrence("a", "x", 299)), CorrelationResult::TooMany));
        tokio::time::advance(Duration::from_secs(2)).await;
        assert!(matches!(correlator.judge(&mut occurrence("a", "x", 301)), CorrelationResult::Write { .. }));
    }

    #[test]
    fn a_flood_hides_no_new_warning() {
        let mut correlator = EventCorrelator::default();
        for (kind, reason) in [(EventType::Normal, "A"), (EventType::Warning, "A"), (EventType::Warning, "B")] {
            let verdicts = (0..30).map(|_| {
                correlator.judge(&mut EventOccurrence { kind, reason: reason.into(), ..occurrence("a", "m", 0) })
            });
            assert_eq!(verdicts.filter(|verdict| matches!(verdict, CorrelationResult::Write { .. })).count(), 25);
        }
    }
}
