//! The groups of watchers, and the search for those that a change concerns.

use std::collections::hash_map::Entry;
use std::collections::{BTreeMap, HashMap, VecDeque};
use std::sync::Arc;
use std::task::Waker;

use bytes::Bytes;
use parking_lot::Mutex;

use crate::{Event, Revision};

/// Returns the value of an attribute, given the attributes of a record and a name; empty if there is none.
pub type Find = for<'a> fn(&'a [u8], &str) -> &'a [u8];

/// Narrows a watch to records that have, or had before a change, this value of an attribute. Thousands of nodes watch
/// their own pods, and a change must wake one of them, not all.
#[derive(Clone, Debug)]
pub struct WatchFilter {
    pub name: &'static str,
    pub value: Bytes,
    /// The same function for all watches of a store.
    pub find: Find,
}

pub(crate) struct WatchGroup {
    pub(crate) prefix: Bytes,
    choice: Option<WatchFilter>,
    pub(crate) state: Mutex<GroupState>,
}

/// Why a watch ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum WatchEnd {
    /// The watcher was so slow that changes it had not seen were compacted. It has to list again.
    #[error("the watcher fell behind the compacted revision")]
    Lagged,
    /// The store was closed.
    #[error("the store was closed")]
    Closed,
}

pub(crate) struct GroupState {
    /// The queue holds all of the prefix's events after this revision (and after the ring's floor).
    pub since: Revision,
    /// Position of the queue's front; positions only grow.
    pub front: u64,
    /// The revisions of the events. Those that have left the ring are removed when the next one arrives.
    pub queue: VecDeque<Revision>,
    pub watchers: usize,
    pub waiting: HashMap<u64, Waker>,
    pub end: Option<WatchEnd>,
}

impl GroupState {
    pub(crate) fn new(since: Revision) -> Self {
        let queue = VecDeque::new();
        let waiting = HashMap::new();
        Self { since, front: 0, queue, watchers: 0, waiting, end: None }
    }

    pub(crate) fn back(&self) -> u64 {
        self.front + self.queue.len() as u64
    }
}

#[derive(Default)]
pub(crate) struct WatchGroups {
    by_prefix: HashMap<Bytes, AtPrefix>,
    /// Number of entries in `by_prefix` by length of the prefix. Most prefixes of a key have a length that no group has,
    /// and need not be hashed.
    lengths: BTreeMap<usize, usize>,
}

#[derive(Default)]
struct AtPrefix {
    /// Watchers of all records.
    whole: Option<Arc<WatchGroup>>,
    chosen: Vec<GroupsByValue>,
}

/// Groups by the value of one attribute.
struct GroupsByValue {
    name: &'static str,
    find: Find,
    groups: HashMap<Bytes, Arc<WatchGroup>>,
}

impl AtPrefix {
    fn all(&self) -> impl Iterator<Item = &Arc<WatchGroup>> {
        self.whole.iter().chain(self.chosen.iter().flat_map(|chosen| chosen.groups.values()))
    }

    fn slot(&mut self, choice: Option<&WatchFilter>) -> GroupSlot<'_> {
        let Some(choice) = choice else { return GroupSlot::Whole(&mut self.whole) };
        let at = self.chosen.iter().position(|chosen| chosen.name == choice.name).unwrap_or_else(|| {
            self.chosen.push(GroupsByValue { name: choice.name, find: choice.find, groups: HashMap::new() });
            self.chosen.len() - 1
        });
        GroupSlot::Chosen(self.chosen[at].groups.entry(choice.value.clone()))
    }
}

/// The place of one group.
enum GroupSlot<'a> {
    Whole(&'a mut Option<Arc<WatchGroup>>),
    Chosen(Entry<'a, Bytes, Arc<WatchGroup>>),
}

impl WatchGroups {
    /// Calls `visit` with every group that must be told of the event.
    pub(crate) fn each_of(&self, event: &Event, mut visit: impl FnMut(&WatchGroup)) {
        let possible = prefixes(event.key()).filter(|prefix| self.lengths.contains_key(&prefix.len()));
        for there in possible.filter_map(|prefix| self.by_prefix.get(prefix)) {
            if let Some(group) = &there.whole {
                visit(group);
            }
            for GroupsByValue { name, find, groups } in &there.chosen {
                let now = find(event.record.attributes(), name);
                let before = event.previous.as_ref().map(|previous| find(previous.attributes(), name));
                let values = [Some(now), before.filter(|before| *before != now)];
                values.into_iter().flatten().filter_map(|value| groups.get(value)).for_each(|group| visit(group));
            }
        }
    }

    pub(crate) fn get_or_make(
        &mut self,
        prefix: Bytes,
        choice: Option<WatchFilter>,
        since: Revision,
    ) -> Arc<WatchGroup> {
        let make = || {
            let state = Mutex::new(GroupState::new(since));
            Arc::new(WatchGroup { prefix: prefix.clone(), choice: choice.clone(), state })
        };
        let there = self.by_prefix.entry(prefix.clone()).or_insert_with(|| {
            *self.lengths.entry(prefix.len()).or_default() += 1;
            AtPrefix::default()
        });
        match there.slot(choice.as_ref()) {
            GroupSlot::Whole(group) => group.get_or_insert_with(make).clone(),
            GroupSlot::Chosen(entry) => entry.or_insert_with(make).clone(),
        }
    }

    /// Removes a group, unless a new one was created after its last watcher left.
    pub(crate) fn remove(&mut self, group: &Arc<WatchGroup>) {
        let Some(there) = self.by_prefix.get_mut(&group.prefix) else { return };
        match there.slot(group.choice.as_ref()) {
            GroupSlot::Whole(current) => drop(current.take_if(|current| Arc::ptr_eq(current, group))),
            GroupSlot::Chosen(Entry::Occupied(entry)) if Arc::ptr_eq(entry.get(), group) => drop(entry.remove()),
            GroupSlot::Chosen(_) => {}
        }
        there.chosen.retain(|chosen| !chosen.groups.is_empty());
        if there.whole.is_some() || !there.chosen.is_empty() {
            return;
        }
        self.by_prefix.remove(&group.prefix);
        let length = group.prefix.len();
        if let Some(count) = self.lengths.get_mut(&length) {
            *count -= 1;
            if *count == 0 {
                self.lengths.remove(&length);
            }
        }
    }

    /// The number of prefixes with groups.
    pub(crate) fn len(&self) -> usize {
        self.by_prefix.len()
    }

    pub(crate) fn all(&self) -> impl Iterator<Item = &Arc<WatchGroup>> {
        self.by_prefix.values().flat_map(AtPrefix::all)
    }
}

/// The prefixes under which a watcher of `key` may have registered: every one that ends in `/`, and the key itself.
pub(crate) fn prefixes(key: &[u8]) -> impl Iterator<Item = &[u8]> {
    let parents = key.iter().enumerate().filter(|(_, byte)| **byte == b'/').map(|(at, _)| &key[..=at]);
    parents.chain((key.last() != Some(&b'/')).then_some(key))
}

/// Whether a watcher of `prefix` is told of changes of `key`.
pub(crate) fn concerns(prefix: &[u8], key: &[u8]) -> bool {
    if prefix.last() == Some(&b'/') { key.starts_with(prefix) } else { key == prefix }
}
