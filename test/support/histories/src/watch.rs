//! Checks that watchers received every change of their time once and in order, and that all received the same.
//!
//! There is no direct view of the true history, only the combined knowledge of watchers and writers. A revision is a
//! single change, so all statements about it must agree. A watcher has a gap if it lacks a change that another watcher
//! received or that a writer saw acknowledged.

use std::collections::{BTreeMap, HashMap};

/// The type of an event.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Change {
    Added,
    Modified,
    Deleted,
}

impl Change {
    pub const ALL: [Self; 3] = [Self::Added, Self::Modified, Self::Deleted];

    /// From the member `type` of an event.
    pub fn named(name: &str) -> Option<Self> {
        Self::ALL.into_iter().zip(["ADDED", "MODIFIED", "DELETED"]).find(|(_, own)| *own == name).map(|(it, _)| it)
    }
}

/// A change of an object. Every write uses a unique value.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Event {
    pub change: Change,
    pub object: String,
    pub revision: u64,
    /// The new value, or the last one in case of a deletion.
    pub value: u64,
}

/// The events of one watcher across all its connections.
#[derive(Clone, Debug, Default)]
pub struct Watcher {
    pub name: String,
    /// It requested all events after this revision,
    pub from: u64,
    /// and must have received all events up to this one.
    pub until: u64,
    pub events: Vec<Event>,
}

/// An acknowledged write with its revision, or a deletion without one.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Acknowledged {
    pub object: String,
    pub value: u64,
    pub revision: Option<u64>,
}

/// The answer to a list: the value of each object at a revision.
#[derive(Clone, Debug)]
pub struct Listing {
    pub revision: u64,
    pub values: BTreeMap<String, u64>,
}

/// The revision up to which somebody has watched at each moment. What follows a hole has an unknown past.
fn watched_until(watchers: &[Watcher]) -> u64 {
    let mut spans = Vec::from_iter(watchers.iter().map(|watcher| (watcher.from, watcher.until)));
    spans.sort_unstable();
    let first = spans.first().map_or(0, |(from, _)| *from);
    spans.into_iter().fold(first, |end, (from, until)| if from <= end { end.max(until) } else { end })
}

/// Returns a line for each list that differs from what the events up to its revision leave.
pub fn differences(watchers: &[Watcher], listings: &[Listing]) -> Vec<String> {
    let events = watchers.iter().flat_map(|watcher| &watcher.events);
    let events: BTreeMap<u64, &Event> = events.map(|event| (event.revision, event)).collect();
    let (end, mut found) = (watched_until(watchers), Vec::new());
    for listing in listings.iter().filter(|listing| listing.revision <= end) {
        let mut values = BTreeMap::new();
        for (_, event) in events.range(..=listing.revision) {
            match event.change {
                Change::Deleted => values.remove(event.object.as_str()),
                _ => values.insert(event.object.as_str(), event.value),
            };
        }
        if !listing.values.iter().map(|(name, value)| (name.as_str(), *value)).eq(values.clone()) {
            found.push(format!("a client got {listing:?}, but the watchers were told {values:?}"));
        }
    }
    found
}

/// Returns a line for each error.
pub fn violations(watchers: &[Watcher], writes: &[Acknowledged]) -> Vec<String> {
    let mut found = Vec::new();
    let mut truth: BTreeMap<u64, &Event> = BTreeMap::new();
    for watcher in watchers {
        out_of_order(watcher, &mut found);
        for event in &watcher.events {
            let known = truth.entry(event.revision).or_insert(event);
            if *known != event {
                found.push(format!("{}: told {event:?}, another was told {known:?}", watcher.name));
            }
        }
    }
    unknown_writes(&truth, writes, &mut found);
    for watcher in watchers {
        gaps(watcher, &truth, &mut found);
    }
    truth.split_off(&(watched_until(watchers) + 1));
    impossible_changes(&truth, &mut found);
    found
}

fn out_of_order(watcher: &Watcher, found: &mut Vec<String>) {
    let mut last = watcher.from;
    for event in &watcher.events {
        if event.revision == last {
            found.push(format!("{}: told twice of revision {last}: {event:?}", watcher.name));
        } else if event.revision < last {
            found.push(format!("{}: told of revision {last} before {event:?}", watcher.name));
        }
        last = event.revision.max(last);
    }
}

fn unknown_writes(truth: &BTreeMap<u64, &Event>, writes: &[Acknowledged], found: &mut Vec<String>) {
    let deleted: HashMap<(&str, u64), u64> = truth
        .values()
        .filter(|event| event.change == Change::Deleted)
        .map(|event| ((event.object.as_str(), event.value), event.revision))
        .collect();
    for write in writes {
        let told = match write.revision {
            Some(revision) => truth.get(&revision).is_some_and(|event| {
                event.object == write.object && event.value == write.value && event.change != Change::Deleted
            }),
            None => deleted.contains_key(&(write.object.as_str(), write.value)),
        };
        if !told {
            found.push(format!("nobody was told of an acknowledged write: {write:?}"));
        }
    }
}

fn gaps(watcher: &Watcher, truth: &BTreeMap<u64, &Event>, found: &mut Vec<String>) {
    let mut told: Vec<u64> = watcher.events.iter().map(|event| event.revision).collect();
    told.sort_unstable();
    if watcher.until <= watcher.from {
        return;
    }
    for (revision, event) in truth.range(watcher.from + 1..=watcher.until) {
        if told.binary_search(revision).is_err() {
            found.push(format!("{}: never told of {event:?}", watcher.name));
        }
    }
}

/// Objects are added only if they do not exist, and modified or deleted only if they do. Watches begin before the first
/// object.
fn impossible_changes(truth: &BTreeMap<u64, &Event>, found: &mut Vec<String>) {
    let mut there: HashMap<&str, u64> = HashMap::new();
    for event in truth.values() {
        let before = there.get(event.object.as_str()).copied();
        let possible = match event.change {
            Change::Added => before.is_none(),
            Change::Modified => before.is_some_and(|value| value != event.value),
            Change::Deleted => before == Some(event.value),
        };
        if !possible {
            found.push(format!("not possible when the object has {before:?}: {event:?}"));
        }
        match event.change {
            Change::Deleted => there.remove(event.object.as_str()),
            _ => there.insert(&event.object, event.value),
        };
    }
}

#[cfg(test)]
mod tests {
    use super::Change::{Added, Deleted, Modified};
    use super::*;

    fn event(change: Change, revision: u64, value: u64) -> Event {
        Event { change, object: "a".to_owned(), revision, value }
    }

    fn truth() -> Vec<Event> {
        vec![event(Added, 11, 1), event(Modified, 12, 2), event(Deleted, 15, 2), event(Added, 16, 3)]
    }

    fn watcher(name: &str, events: Vec<Event>) -> Watcher {
        Watcher { name: name.to_owned(), from: 10, until: 16, events }
    }

    fn write(value: u64, revision: Option<u64>) -> Acknowledged {
        Acknowledged { object: "a".to_owned(), value, revision }
    }

    #[test]
    fn watchers_that_were_told_the_truth_pass() {
        let late = Watcher { from: 12, events: truth()[2..].to_vec(), ..watcher("late", Vec::new()) };
        let short = Watcher { until: 14, events: truth()[..2].to_vec(), ..watcher("short", Vec::new()) };
        let writes = [write(1, Some(11)), write(2, Some(12)), write(2, None), write(3, Some(16))];
        let found = violations(&[watcher("whole", truth()), late, short], &writes);
        assert!(found.is_empty(), "{found:?}");
    }

    #[test]
    fn planted_faults_are_found() {
        let changed = |change: &dyn Fn(&mut Vec<Event>)| {
            let mut events = truth();
            change(&mut events);
            events
        };
        let cases: &[(&str, Vec<Event>)] = &[
            ("never told of", changed(&|events| drop(events.remove(1)))),
            ("never told of", changed(&|events| drop(events.pop()))),
            ("told twice", changed(&|events| events.insert(1, event(Added, 11, 1)))),
            ("told of revision 12 before", changed(&|events| events.swap(0, 1))),
            ("another was told", changed(&|events| events[1].value = 7)),
            ("another was told", changed(&|events| events[3].change = Modified)),
        ];
        for (what, events) in cases {
            let found = violations(&[watcher("whole", truth()), watcher("faulty", events.clone())], &[]);
            assert!(found.iter().any(|line| line.starts_with("faulty") && line.contains(what)), "{what}: {found:?}");
        }
    }

    #[test]
    fn what_all_watchers_miss_is_known_from_writers_and_from_what_follows() {
        let mut missed = truth();
        missed.remove(2);
        let found = violations(&[watcher("one", missed.clone()), watcher("two", missed)], &[]);
        assert_eq!(found.len(), 1, "{found:?}");
        assert!(found[0].starts_with("not possible"), "{found:?}");
        for lost in [write(9, Some(14)), write(1, None), write(2, Some(11))] {
            let found = violations(&[watcher("one", truth())], &[lost]);
            assert!(found.len() == 1 && found[0].contains("acknowledged"), "{found:?}");
        }
    }

    #[test]
    fn a_list_has_what_the_events_leave_unless_nobody_has_watched() {
        let listing = |revision, value: Option<u64>| {
            [Listing { revision, values: value.map(|value| ("a".to_owned(), value)).into_iter().collect() }]
        };
        let whole = [watcher("one", truth())];
        for (revision, value, count) in
            [(14, Some(2), 0), (15, None, 0), (14, Some(1), 1), (15, Some(2), 1), (16, None, 1)]
        {
            assert_eq!(differences(&whole, &listing(revision, value)).len(), count, "{value:?} at {revision}");
        }

        let before = Watcher { until: 12, ..watcher("before", truth()[..2].to_vec()) };
        let with_hole = [before, Watcher { from: 15, ..watcher("after", truth()[3..].to_vec()) }];
        assert_eq!([differences(&with_hole, &listing(15, None)), violations(&with_hole, &[])], [[""; 0]; 2]);
    }
}
