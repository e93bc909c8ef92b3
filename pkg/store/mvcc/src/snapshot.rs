use std::sync::Arc;

use crate::map::{Iter, RecordMap};
use crate::{Record, Revision, StateDigest};

/// The whole state at one revision. Immutable, and cheap to create and clone.
#[derive(Clone)]
pub struct Snapshot {
    pub(crate) map: RecordMap,
    pub(crate) revision: Revision,
}

impl Snapshot {
    /// The revision of the state.
    pub fn revision(&self) -> Revision {
        self.revision
    }

    /// The record of a key.
    pub fn get(&self, key: &[u8]) -> Option<Arc<Record>> {
        self.map.get(key).cloned()
    }

    /// The same state without some keys, at a later revision, as the start of a store that must not reuse revisions
    /// assigned after this state. Nothing before that revision can be read or watched there.
    pub fn moved_on(&self, revision: u64, without: &[impl AsRef<[u8]>]) -> Self {
        let mut map = self.map.clone();
        for key in without {
            map.remove(key.as_ref());
        }
        Self { map, revision: Revision::new(revision.max(self.revision.get())) }
    }

    /// The hash of the state's content. Equal states have equal digests, whatever their history.
    pub fn digest(&self) -> StateDigest {
        self.map.digest()
    }

    /// Approximate memory use of the records.
    pub fn bytes(&self) -> u64 {
        self.map.bytes()
    }

    /// Number of keys.
    pub fn len(&self) -> usize {
        self.map.len()
    }

    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// The records whose keys start with `prefix`, ordered by key, starting after the key `after` if given.
    pub fn range(&self, prefix: &[u8], after: Option<&[u8]>) -> PrefixRange {
        let iter = match after {
            Some(after) if after >= prefix => {
                // The smallest key greater than `after`.
                let mut start = after.to_vec();
                start.push(0);
                self.map.iter_from(&start)
            }
            _ => self.map.iter_from(prefix),
        };
        PrefixRange { iter, prefix: prefix.into() }
    }

    /// Number of keys with `prefix` that come after `after`.
    pub fn count_after(&self, prefix: &[u8], after: &[u8]) -> usize {
        let mut start = after.to_vec();
        start.push(0);
        let end = prefix_end(prefix).map_or(self.map.len(), |end| self.map.rank(&end));
        end.saturating_sub(self.map.rank(&start))
    }
}

/// Builds a state from the records of another store.
#[derive(Default)]
pub struct SnapshotBuilder {
    map: RecordMap,
}

impl From<Snapshot> for SnapshotBuilder {
    fn from(state: Snapshot) -> Self {
        Self { map: state.map }
    }
}

impl SnapshotBuilder {
    /// Like [`Self::push`], for a record that is shared.
    pub fn share(&mut self, record: Arc<Record>) {
        self.map.insert(record);
    }

    pub fn remove(&mut self, key: &[u8]) {
        self.map.remove(key);
    }

    /// Adds a record, replacing an earlier one with the same key.
    pub fn push(&mut self, record: Record) {
        self.map.insert(Arc::new(record));
    }

    /// The state, at the other store's revision.
    pub fn finish(self, revision: u64) -> Snapshot {
        Snapshot { map: self.map, revision: Revision::new(revision.max(Revision::FIRST.get())) }
    }
}

/// The smallest key that is greater than all keys starting with `prefix`.
fn prefix_end(prefix: &[u8]) -> Option<Vec<u8>> {
    let mut end = prefix.to_vec();
    while let Some(last) = end.last_mut() {
        if *last < u8::MAX {
            *last += 1;
            return Some(end);
        }
        end.pop();
    }
    None
}

/// Iterates over the records of a prefix. Keeps the snapshot's memory alive.
pub struct PrefixRange {
    iter: Iter,
    prefix: Box<[u8]>,
}

impl Iterator for PrefixRange {
    type Item = Arc<Record>;

    fn next(&mut self) -> Option<Arc<Record>> {
        self.iter.next().filter(|record| record.key().starts_with(&self.prefix))
    }
}
