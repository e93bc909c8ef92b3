//! A watch has each change once and in order, across all its servers, and catches up after the last fault.

use std::time::Duration;

use anyhow::{Result, bail};

use crate::clients::{Clients, Observations};

const CATCH_UP_SECONDS: u32 = 60;

pub async fn wait_for_newest(clients: &Clients<'_>) -> Result<()> {
    let has_caught_up = |seen: &Observations| {
        let newest = seen.writes.iter().filter_map(|write| write.revision).max();
        seen.watchers.iter().any(|watcher| Some(watcher.until) >= newest)
    };
    for _ in 0..CATCH_UP_SECONDS {
        if has_caught_up(&clients.seen.borrow()) {
            return Ok(());
        }
        tokio::time::sleep(Duration::from_secs(1)).await;
    }
    bail!("no watcher gets the newest write")
}

/// Nobody watches between a 410 and the next list.
pub fn gaps(seen: &Observations) -> Vec<String> {
    let is_watched =
        |revision| seen.watchers.iter().any(|watcher| (watcher.from + 1..=watcher.until).contains(&revision));
    let writes = seen.writes.iter().filter(|write| write.revision.is_some_and(is_watched));
    histories::watch::violations(&seen.watchers, &Vec::from_iter(writes.cloned()))
}
