//! Tracks changes that a controller has made but its caches do not show yet. Without this it would create objects
//! twice.
//!
//! The client chooses the names of created objects (see [`crate::template::random_name`]). So each expectation names
//! the exact object that has to appear, and even an object that was created and deleted unseen is noticed.

use std::collections::{HashMap, HashSet};
use std::hash::Hash;
use std::sync::Arc;
use std::time::Duration;

use client::{ObjectKey, WorkQueue};
use compact_str::CompactString;
use parking_lot::Mutex;
use tokio::time::Instant;

/// Older expectations are dropped: one wrong count is better than being stuck. A cache never shows an object that
/// came and went while its watch was broken.
const TIMEOUT: Duration = Duration::from_secs(30);

struct OpenExpectations {
    creations: HashSet<ObjectKey>,
    deletions: HashSet<CompactString>,
    since: Instant,
}

impl OpenExpectations {
    fn is_empty(&self) -> bool {
        self.creations.is_empty() && self.deletions.is_empty()
    }
}

struct ExpectationsState<K> {
    open: HashMap<K, OpenExpectations>,
    by_name: HashMap<ObjectKey, K>,
    by_uid: HashMap<CompactString, K>,
}

/// Open expectations of one controller, by the key of the object it syncs. Clones share them.
pub struct Expectations<K> {
    state: Arc<Mutex<ExpectationsState<K>>>,
    queue: WorkQueue<K>,
}

impl<K> Clone for Expectations<K> {
    fn clone(&self) -> Self {
        Self { state: self.state.clone(), queue: self.queue.clone() }
    }
}

impl<K: Clone + Eq + Hash> Expectations<K> {
    /// `queue` gets the owners whose expectations expire.
    pub fn new(queue: &WorkQueue<K>) -> Self {
        Self {
            queue: queue.clone(),
            state: Arc::new(Mutex::new(ExpectationsState {
                open: HashMap::new(),
                by_name: HashMap::new(),
                by_uid: HashMap::new(),
            })),
        }
    }

    /// Call before sending the creation.
    pub fn expect_creation(&self, owner: &K, object: ObjectKey) {
        let mut state = self.state.lock();
        state.by_name.insert(object.clone(), owner.clone());
        Self::entry(&mut state, owner).creations.insert(object);
    }

    /// Call before sending the deletion.
    pub fn expect_deletion(&self, owner: &K, uid: &str) {
        let mut state = self.state.lock();
        state.by_uid.insert(uid.into(), owner.clone());
        Self::entry(&mut state, owner).deletions.insert(uid.into());
    }

    fn entry<'a>(state: &'a mut ExpectationsState<K>, owner: &K) -> &'a mut OpenExpectations {
        let fresh = || OpenExpectations { creations: HashSet::new(), deletions: HashSet::new(), since: Instant::now() };
        let open = state.open.entry(owner.clone()).or_insert_with(fresh);
        open.since = Instant::now();
        open
    }

    /// The object was seen, or its creation failed. Returns the owner if this was the last one it waited for.
    pub fn created(&self, object: &ObjectKey) -> Option<K> {
        let mut state = self.state.lock();
        // Called for every pod of the cluster, usually while nothing is expected.
        if state.by_name.is_empty() {
            return None;
        }
        let owner = state.by_name.remove(object)?;
        let open = state.open.get_mut(&owner)?;
        open.creations.remove(object);
        Self::finish(&mut state, owner)
    }

    /// The object is being deleted or gone, or its deletion failed.
    pub fn deleted(&self, uid: &str) -> Option<K> {
        let mut state = self.state.lock();
        if state.by_uid.is_empty() {
            return None;
        }
        let owner = state.by_uid.remove(uid)?;
        let open = state.open.get_mut(&owner)?;
        open.deletions.remove(uid);
        Self::finish(&mut state, owner)
    }

    fn finish(state: &mut ExpectationsState<K>, owner: K) -> Option<K> {
        if state.open.get(&owner).is_some_and(OpenExpectations::is_empty) {
            state.open.remove(&owner);
            return Some(owner);
        }
        None
    }

    /// Whether the caches show all changes made for `owner`.
    pub fn satisfied(&self, owner: &K) -> bool {
        let mut state = self.state.lock();
        match state.open.get(owner) {
            None => true,
            Some(open) if open.since.elapsed() >= TIMEOUT => {
                Self::remove(&mut state, owner);
                true
            }
            Some(open) => {
                self.queue.add_after(owner.clone(), TIMEOUT.saturating_sub(open.since.elapsed()));
                false
            }
        }
    }

    /// Forgets an owner that no longer exists.
    pub fn forget(&self, owner: &K) {
        Self::remove(&mut self.state.lock(), owner);
    }

    fn remove(state: &mut ExpectationsState<K>, owner: &K) {
        if let Some(open) = state.open.remove(owner) {
            for name in open.creations {
                state.by_name.remove(&name);
            }
            for uid in open.deletions {
                state.by_uid.remove(&uid);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn satisfied_when_all_was_seen_or_given_up() {
        let queue = WorkQueue::new("test");
        let expectations = Expectations::new(&queue);
        assert!(expectations.satisfied(&"rs"));
        expectations.expect_creation(&"rs", ObjectKey::new("ns", "a"));
        expectations.expect_deletion(&"rs", "uid-b");
        assert_eq!(expectations.created(&ObjectKey::new("ns", "other")), None);
        assert_eq!(expectations.created(&ObjectKey::new("ns", "a")), None);
        assert!(!expectations.satisfied(&"rs"));
        assert_eq!(expectations.deleted("uid-b"), Some("rs"));
        assert!(expectations.satisfied(&"rs"));

        expectations.expect_creation(&"rs", ObjectKey::new("ns", "lost"));
        assert!(!expectations.satisfied(&"rs"));
        assert_eq!(tokio::time::timeout(2 * TIMEOUT, queue.get()).await, Ok(Some("rs")), "no event wakes the owner");
        assert!(expectations.satisfied(&"rs"));
        assert_eq!(expectations.created(&ObjectKey::new("ns", "lost")), None);
    }
}
