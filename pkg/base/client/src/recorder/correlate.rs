//! Decides whether an occurrence is new, repeats an existing Event, or exceeds the limit.
//!
//! The limits are upstream's: after 10 different messages with the same reason about one object within 10 minutes, they
//! are combined; an object can have 25 Events at once, then one every 5 minutes. Each reason of a warning has such a limit
//! of its own, so that other Events never hide a new problem.

use std::collections::{HashMap, HashSet};
use std::hash::Hash;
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

/// What an Event is about, without its message.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct EventTopic {
    object: [String; 5],
    kind: EventType,
    reason: String,
}

/// Identifies a written Event: a topic with one message, or with all of them combined.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct EventKey {
    topic: EventTopic,
    message: Option<String>,
}

/// The Event to repeat, and its new count.
pub(super) struct RepeatedEvent {
    pub name: String,
    pub count: u32,
}

pub(super) enum CorrelationResult {
    Write { key: Box<EventKey>, repeat: Option<RepeatedEvent> },
    TooMany,
}

struct WrittenEvent {
    name: String,
    count: u32,
    last: Timestamp,
}

struct SimilarEvents {
    messages: HashSet<String>,
    last: Timestamp,
}

#[derive(Default)]
pub(super) struct EventCorrelator {
    written: HashMap<EventKey, WrittenEvent>,
    similar: HashMap<EventTopic, SimilarEvents>,
    buckets: HashMap<EventTopic, TokenBucket>,
}

impl EventCorrelator {
    /// Decides about an occurrence, and changes the message of combined ones.
    pub(super) fn judge(&mut self, occurrence: &mut EventOccurrence) -> CorrelationResult {
        let at = occurrence.at;
        let topic = EventTopic { object: object(occurrence), kind: occurrence.kind, reason: occurrence.reason.clone() };
        if !self.spend(topic.clone()) {
            return CorrelationResult::TooMany;
        }
        bound(&mut self.similar, |similar| similar.last);
        let similar =
            self.similar.entry(topic.clone()).or_insert_with(|| SimilarEvents { messages: HashSet::new(), last: at });
        if (at.as_second() - similar.last.as_second()) > SIMILAR_WINDOW_SECONDS {
            similar.messages.clear();
        }
        similar.last = at;
        if similar.messages.len() < SIMILAR_MAX {
            similar.messages.insert(occurrence.message.clone());
        }
        let combined = similar.messages.len() >= SIMILAR_MAX;
        let message = (!combined).then(|| occurrence.message.clone());
        if combined {
            occurrence.message.insert_str(0, "(combined from similar events): ");
        }
        let key = EventKey { topic, message };
        let repeat = self.written.get_mut(&key).map(|written| {
            written.count += 1;
            written.last = at;
            RepeatedEvent { name: written.name.clone(), count: written.count }
        });
        CorrelationResult::Write { key: Box::new(key), repeat }
    }

    /// Remembers an Event that was created.
    pub(super) fn written(&mut self, key: EventKey, name: String) {
        bound(&mut self.written, |written| written.last);
        self.written.insert(key, WrittenEvent { name, count: 1, last: Timestamp::now() });
    }

    fn spend(&mut self, mut topic: EventTopic) -> bool {
        if topic.kind == EventType::Normal {
            topic.reason.clear();
        }
        bound(&mut self.buckets, TokenBucket::full_at);
        let now = Instant::now();
        self.buckets.entry(topic).or_insert_with(|| TokenBucket::new(REFILL, BURST, now)).try_take(now)
    }
}

fn object(occurrence: &EventOccurrence) -> [String; 5] {
    let o = &occurrence.regarding;
    [&o.api_version, &o.kind, &o.namespace, &o.name, &o.uid].map(|part| part.clone().unwrap_or_default())
}

/// Drops the least recently used half of a full table.
fn bound<K: Eq + Hash, V, T: Copy + Ord>(table: &mut HashMap<K, V>, last: impl Fn(&V) -> T) {
    if table.len() < ENTRIES_MAX {
        return;
    }
    let mut times: Vec<T> = table.values().map(&last).collect();
    times.sort_unstable();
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
        correlator.written(*key, "a.1".into());
        let CorrelationResult::Write { repeat: Some(repeat), .. } = correlator.judge(&mut occurrence("a", "m", 1))
        else {
            panic!()
        };
        assert_eq!((repeat.name.as_str(), repeat.count), ("a.1", 2));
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
