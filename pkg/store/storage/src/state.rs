//! Statistics and health of the store.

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
}
