//! The limit on the connections of a listener. When it is reached, a new connection takes the slot of the one that has
//! been without a request for the longest time, so that idle clients cannot lock others out.

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use tokio_util::sync::CancellationToken;

use super::ConnectionActivity;
use crate::task::when_woken;

/// Finding idle connections looks at all, so this part of them goes at once.
const EVICTED_SHARE: usize = 20;

pub struct ConnectionSlots {
    limit: usize,
    next: AtomicU64,
    taken: Mutex<HashMap<u64, (Arc<ConnectionActivity>, CancellationToken)>>,
}

/// The slot of one connection. It is free again when this is dropped.
pub struct ConnectionSlot {
    slots: Arc<ConnectionSlots>,
    number: u64,
    pub activity: Arc<ConnectionActivity>,
    evicted: CancellationToken,
}

impl ConnectionSlots {
    pub fn new(limit: usize) -> Arc<Self> {
        Arc::new(Self { limit, next: AtomicU64::new(0), taken: Mutex::default() })
    }

    /// `None` if every connection has a running request. `stall` is how long its client may stop reading.
    pub fn take(self: &Arc<Self>, stall: Duration) -> Option<ConnectionSlot> {
        let mut taken = self.taken.lock();
        if taken.len() >= self.limit {
            let mut idle: Vec<_> =
                taken.iter().filter_map(|(number, (activity, _))| Some((activity.quiet_since()?, *number))).collect();
            idle.sort();
            idle.truncate(self.limit.div_ceil(EVICTED_SHARE));
            idle.iter().filter_map(|(_, number)| taken.remove(number)).for_each(|(_, evicted)| evicted.cancel());
        }
        if taken.len() >= self.limit {
            return None;
        }
        let number = self.next.fetch_add(1, Ordering::Relaxed);
        let activity = ConnectionActivity::new(stall);
        let evicted = CancellationToken::new();
        taken.insert(number, (activity.clone(), evicted.clone()));
        Some(ConnectionSlot { slots: self.clone(), number, activity, evicted })
    }
}

impl ConnectionSlot {
    /// Runs the work of the connection, until another one takes the slot.
    pub async fn hold(&self, work: impl Future<Output = ()>) {
        tokio::select! {
            () = when_woken(self.evicted.cancelled()) => {}
            () = work => {}
        }
    }
}

impl Drop for ConnectionSlot {
    fn drop(&mut self) {
        self.slots.taken.lock().remove(&self.number);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_idle_connection_gives_way_and_a_busy_one_does_not() {
        let slots = ConnectionSlots::new(2);
        let take = || slots.take(Duration::MAX);
        let busy = take().unwrap();
        let idle = take().unwrap();
        let _request = busy.activity.begin();
        let new = take().unwrap();
        assert_eq!([&busy, &idle].map(|slot| slot.evicted.is_cancelled()), [false, true]);
        let _other = new.activity.begin();
        assert!(take().is_none());
        drop(new);
        assert!(take().is_some());
    }
}
