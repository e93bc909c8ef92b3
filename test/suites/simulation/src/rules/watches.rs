//! A watch has each change once and in order, across all its servers. It agrees with each list, and catches up after the
//! last fault.

use std::time::Duration;

use anyhow::{Result, bail};
use histories::watch;

use crate::clients::{Clients, Observations, WATCHERS};
use crate::coverage;

const CATCH_UP_SECONDS: u32 = 60;
const LOOKS_PER_SECOND: u32 = 10;

pub async fn wait_for_newest(clients: &Clients<'_>) -> Result<()> {
    let newest = clients.write_last().await?;
    for _ in 0..CATCH_UP_SECONDS * LOOKS_PER_SECOND {
        if clients.seen.borrow().watchers.iter().filter(|watcher| watcher.until >= newest).count() == WATCHERS {
            return Ok(());
        }
        tokio::time::sleep(Duration::from_secs(1) / LOOKS_PER_SECOND).await;
    }
    bail!("a watcher does not get the newest write")
}

/// Nobody watches between a 410 and the next list.
pub fn gaps(seen: &Observations) -> Vec<String> {
    for change in watch::Change::ALL {
        if seen.watchers.iter().flat_map(|watcher| &watcher.events).any(|event| event.change == change) {
            coverage::reach(change);
        }
    }

    let is_watched =
        |revision| seen.watchers.iter().any(|watcher| (watcher.from + 1..=watcher.until).contains(&revision));
    let writes = seen.record.writes.iter().filter(|write| write.revision.is_some_and(is_watched));
    let mut found = watch::violations(&seen.watchers, &Vec::from_iter(writes.cloned()));
    found.extend(watch::differences(&seen.watchers, &seen.record.listings));
    found
}
