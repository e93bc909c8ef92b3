//! Subscriptions: changes that wait until the subscriber reads them.

use std::collections::hash_map::Entry;
use std::collections::{HashMap, VecDeque};
use std::marker::PhantomData;
use std::sync::Arc;

use parking_lot::Mutex;
use tokio::sync::Notify;

use super::{AnyChange, ObjectChange};
use crate::cached::{Cached, ObjectKey};
use crate::queue::IDLE_CAPACITY;

/// The keys in the order of their first unread change, and the changes.
type Merged = (VecDeque<ObjectKey>, HashMap<ObjectKey, AnyChange>);

/// Changes that a subscriber has not read yet. There is at most one per object, so memory is bounded, no final state is
/// lost, and the reflector never waits.
#[derive(Default)]
pub(crate) struct PendingChanges {
    changes: Mutex<Merged>,
    ready: Notify,
}

impl PendingChanges {
    pub(super) fn push(&self, change: AnyChange) {
        let mut guard = self.changes.lock();
        let (order, changes) = &mut *guard;
        match changes.entry(change.key.clone()) {
            Entry::Vacant(entry) => {
                order.push_back(change.key.clone());
                entry.insert(change);
            }
            // `old` remains the state that the subscriber saw last, even if the object was deleted and created again
            // meanwhile.
            Entry::Occupied(mut entry) => {
                let merged = entry.get_mut();
                if merged.old.is_none() && change.new.is_none() {
                    // Created and deleted without being seen. The deletion is reported, as the subscriber may have used
                    // the name.
                    merged.old = change.old;
                }
                merged.new = change.new;
            }
        }
        drop(guard);
        self.ready.notify_one();
    }

    fn pop(&self) -> Option<AnyChange> {
        let mut guard = self.changes.lock();
        let (order, changes) = &mut *guard;
        let change = changes.remove(&order.pop_front()?);
        // The first list passes through here as a whole, and its room is not needed again.
        if order.is_empty() {
            order.shrink_to(IDLE_CAPACITY);
            changes.shrink_to(IDLE_CAPACITY);
        }
        change
    }
}

/// A stream of [`ObjectChange`]s: the contents at subscription as additions, then all later changes. Unread changes of an
/// object are merged. Objects come in the order of their first unread change.
pub struct Subscription<T> {
    pending: Arc<PendingChanges>,
    _running: Arc<dyn Send + Sync>,
    kind: PhantomData<fn() -> T>,
}

impl<T: Cached> Subscription<T> {
    pub(crate) fn new(pending: Arc<PendingChanges>, running: Arc<dyn Send + Sync>) -> Self {
        Self { pending, _running: running, kind: PhantomData }
    }

    /// Waits for the next change. Never returns `None`; the `Option` is for `while let`. Cancel-safe.
    pub async fn next(&mut self) -> Option<ObjectChange<T>> {
        loop {
            if let Some(change) = self.pending.pop() {
                return Some(change.typed());
            }
            self.pending.ready.notified().await;
        }
    }

    /// Returns a change if there is one already.
    pub fn try_next(&mut self) -> Option<ObjectChange<T>> {
        self.pending.pop().map(AnyChange::typed)
    }
}
