//! Snapshots by schedule, with old ones deleted after each.

use std::sync::Arc;
use std::time::Duration;

use component_base::clock;
use futures::StreamExt as _;
use jiff::Timestamp;

use crate::directory::ListedSnapshot;
use crate::disk::SnapshotDisk;
use crate::keeper::SnapshotKeeper;

const RETRY: Duration = Duration::from_secs(60);

/// When snapshots are saved, and how many are kept.
#[derive(Clone)]
pub struct SnapshotSchedule<N> {
    /// Returns the next time after the given one.
    pub next_time: N,
    /// Snapshot names begin with it.
    pub name: String,
    /// How many snapshots are kept; 0 keeps all.
    pub retention: usize,
}

/// Saves snapshots forever. `report` gets the reason and message of each failure, for an Event.
pub async fn follow(
    keeper: &SnapshotKeeper,
    schedule: SnapshotSchedule<impl Fn(Timestamp) -> Option<Timestamp>>,
    report: impl Fn(&str, &str),
) {
    let mut jumps = clock::jumps();
    let Some(mut due) = (schedule.next_time)(Timestamp::now()) else {
        tracing::warn!("--snapshot-schedule-cron never comes due; no snapshots are saved by schedule");
        return std::future::pending().await;
    };
    loop {
        tokio::select! {
            () = clock::sleep_until(due.into()) => {}
            // After the clock was set back, an earlier time is the next one.
            _ = jumps.changed() => {
                due = (schedule.next_time)(Timestamp::now()).map_or(due, |next| next.min(due));
                continue;
            }
        }
        // Nothing announces that a disk is mounted again, and the next time of the schedule may be far away.
        while !save_now(keeper, &schedule, &report).await && keeper.on_disk(SnapshotDisk::check).await.is_err() {
            tokio::time::sleep(RETRY).await;
        }
        match (schedule.next_time)(Timestamp::now()) {
            Some(next) => due = next,
            None => return std::future::pending().await,
        }
    }
}

/// Saves a snapshot whenever the object with this key exists, and none of this server's snapshots has it. Runs forever.
pub async fn keep_saved<N>(
    keeper: &SnapshotKeeper,
    key: &str,
    schedule: SnapshotSchedule<N>,
    report: impl Fn(&str, &str),
) {
    let storage = keeper.storage();
    loop {
        let changes = storage.watch(key, storage.revision().get());
        // A disk that is not mounted may well have such a snapshot.
        let is_saved = keeper.on_disk(SnapshotDisk::check).await.is_ok()
            && (!lacks(keeper, key).await || save_now(keeper, &schedule, &report).await);
        if !is_saved || !matches!(async { changes.ok()?.next().await }.await, Some(Ok(_))) {
            tokio::time::sleep(RETRY).await;
        }
    }
}

/// Whether the object with this key exists, and is younger than all of this server's snapshots.
pub async fn lacks(keeper: &SnapshotKeeper, key: &str) -> bool {
    let Some(object) = keeper.storage().get(key) else { return false };
    let clusters = crate::timeline::StoreTimeline::of(keeper.storage()).ids();
    let has_it = |ListedSnapshot { header, problem, .. }: &ListedSnapshot| {
        let is_own = header.cluster.is_some_and(|cluster| clusters.contains(&cluster));
        problem.is_none() && is_own && header.revision >= object.create_revision().get()
    };
    !keeper.list().await.is_ok_and(|all| all.iter().any(has_it))
}

/// Saves a snapshot of the schedule at once. Returns true if that worked.
pub async fn save_now<N>(
    keeper: &SnapshotKeeper,
    schedule: &SnapshotSchedule<N>,
    report: &impl Fn(&str, &str),
) -> bool {
    let failure = save_and_prune(keeper, &schedule.name, schedule.retention).await.err();
    failure.iter().for_each(|(reason, message)| report(reason, message));
    keeper.health().set("snapshot", failure.as_ref().map(|(_, message)| message.clone()));
    failure.is_none()
}

async fn save_and_prune(keeper: &SnapshotKeeper, name: &str, retention: usize) -> Result<(), (&'static str, String)> {
    // Saving a wrong state would push good snapshots out.
    if let Some(problem) = keeper.integrity_problem() {
        SnapshotKeeper::count_failure();
        tracing::error!(problem, "skipping the scheduled snapshot: the state cannot be trusted");
        return Err(("SnapshotFailed", format!("No snapshot is saved: {problem}")));
    }
    let saved = keeper.save(name, Arc::default()).await;
    saved.map_err(|error| ("SnapshotFailed", format!("Saving a snapshot failed: {error}")))?;
    if retention > 0 {
        keeper.prune(name, retention).await.map_err(|error| {
            tracing::error!(%error, "cannot delete old snapshots");
            ("SnapshotPruneFailed", format!("Deleting old snapshots failed: {error}"))
        })?;
    }
    Ok(())
}
