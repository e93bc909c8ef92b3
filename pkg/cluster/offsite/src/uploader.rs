//! Keeps this server's newest scheduled snapshot in the bucket, and makes up for one that is overdue.

use std::sync::LazyLock;
use std::time::Duration;

use backup::SnapshotKeeper;
use backup::folder::Listed;
use backup::schedule::{self, Schedule};
use component_base::metrics::register;
use jiff::Timestamp;
use prometheus_client::metrics::gauge::Gauge;

use crate::{Error, Offsite};

const RETRY_FIRST: Duration = Duration::from_secs(2);
const RETRY_MAX: Duration = Duration::from_secs(300);
/// A snapshot is overdue this long after its time.
const GRACE: Duration = Duration::from_secs(60);

static UPLOADED_AT: LazyLock<Gauge> = LazyLock::new(|| {
    let help = "Unix time of this server's newest scheduled snapshot in the bucket";
    register("coracle_snapshot_uploaded_timestamp_seconds", help, Gauge::default())
});

pub struct Uploader<N, R> {
    pub offsite: Offsite,
    pub keeper: SnapshotKeeper,
    pub schedule: Schedule<N>,
    /// How many snapshots the bucket keeps; 0 keeps all.
    pub retention: usize,
    /// Gets the reason and message of a failure, for an Event.
    pub report: R,
}

impl<N: Fn(Timestamp) -> Option<Timestamp>, R: Fn(&str, &str)> Uploader<N, R> {
    /// Runs until it is dropped.
    pub async fn run(&self) {
        let (mut saves, mut retry) = (self.keeper.saves(), RETRY_FIRST);
        loop {
            saves.mark_unchanged();
            let outcome = self.upload().await;
            let problem = outcome.as_ref().err().map(|error| format!("the backup to the bucket is overdue: {error}"));
            if self.keeper.health().set("upload", problem.clone()) {
                tracing::error!(problem, "cannot upload a snapshot; retrying");
                (self.report)("SnapshotUploadFailed", &problem.unwrap_or_default());
            }
            if outcome.is_ok() {
                retry = RETRY_FIRST;
            }
            // The schedule's loop wakes this one, unless a snapshot fails.
            let is_waiting = matches!(outcome, Ok(true));
            tokio::select! {
                _ = saves.changed() => {}
                () = tokio::time::sleep(retry), if !is_waiting => retry = (retry * 2).min(RETRY_MAX),
            }
        }
    }

    /// Returns false if a snapshot is due that cannot be saved.
    async fn upload(&self) -> Result<bool, Error> {
        let (name, node) = (&self.schedule.name, self.keeper.node());
        let cluster = self.keeper.storage().cluster_id();
        let newest = |all: Vec<Listed>| {
            all.into_iter().rfind(|one| one.is_of(name, node) && one.problem.is_none() && one.header.cluster == cluster)
        };
        let there = newest(self.offsite.bucket.snapshots().await?).map(|there| there.header.created);
        there.iter().for_each(|created| _ = UPLOADED_AT.set(created.cast_signed()));
        let here = newest(self.keeper.list().await?);
        if self.is_overdue(there.max(here.as_ref().map(|here| here.header.created))) {
            return Ok(schedule::save_now(&self.keeper, &self.schedule, &self.report).await);
        }
        if let Some(here) = here.filter(|here| Some(here.header.created) > there) {
            self.offsite.upload(self.keeper.folder(), &here).await?;
            UPLOADED_AT.set(here.header.created.cast_signed());
        }
        if self.retention > 0 {
            self.offsite.bucket.prune(name, node, self.retention).await?;
        }
        Ok(true)
    }

    fn is_overdue(&self, newest: Option<u64>) -> bool {
        let Some(newest) = newest.and_then(|newest| Timestamp::from_second(newest.cast_signed()).ok()) else {
            return true;
        };
        (self.schedule.next_time)(newest).is_some_and(|due| due < Timestamp::now() - GRACE)
    }
}
