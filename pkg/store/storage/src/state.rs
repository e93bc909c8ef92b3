//! Statistics and health of the store.

use std::collections::HashMap;

use raft::{IntegrityReport, Member, StateReport};

use crate::Storage;

impl Storage {
    /// All servers with the statistics of their stores; none for a server that does not answer. The states are compared
    /// at this server's revision.
    pub async fn states(&self) -> Vec<(Member, Option<StateReport>)> {
        self.node().states().await
    }

    /// The result of the last comparison, which happens every few minutes.
    pub fn integrity(&self) -> IntegrityReport {
        self.node().integrity()
    }

    /// Whether the store has reached its size limit, so that only writes that shrink it are accepted.
    pub fn is_full(&self) -> bool {
        self.node().is_full()
    }

    /// Follows whether the store is almost full, or full. Only the leader's value is current.
    pub fn crowding(&self) -> tokio::sync::watch::Receiver<bool> {
        self.node().crowding()
    }

    /// The number and the bytes of the objects in each directory of keys. It passes over all of them.
    pub fn sizes(&self) -> HashMap<String, (u64, u64)> {
        let mut sizes = HashMap::<_, (u64, u64)>::new();
        let snapshot = self.store().snapshot();
        for record in snapshot.range(b"/", None) {
            let key = String::from_utf8_lossy(record.key());
            let size = sizes.entry(key.rsplit_once('/').unwrap_or_default().0.to_owned()).or_default();
            *size = (size.0 + 1, size.1 + record.weight() as u64);
        }
        sizes
    }
}
