//! Compresses and expires the store's history in the background, so that no write waits for that.

use std::sync::Arc;
use std::time::{Duration, Instant};

use component_base::clock::until_beat;

use crate::core::MemberCore;

const INTERVAL: Duration = Duration::from_secs(10);

/// Shrinks the history for as long as it is polled. Once only the newest event is left, it waits for a write.
pub(crate) async fn keep_history_small(core: Arc<MemberCore>) {
    loop {
        let applied = core.machine.applied().map_or(0, |log_id| log_id.index());
        if core.store.statistics().ring_events <= 1 {
            core.machine.wait_applied(applied + 1).await;
        }
        tokio::time::sleep(until_beat(INTERVAL)).await;
        while core.store.shrink_history(Instant::now()) {
            tokio::task::yield_now().await;
        }
    }
}
