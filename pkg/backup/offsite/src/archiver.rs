//! Archives the cluster's changes while this server leads.
//!
//! A new leader continues at the end of the bucket's archive, from the history in its store. If that does not reach back
//! far enough, the archive has a gap, and goes on from a new snapshot, which the [`crate::uploader`] provides.

use std::sync::{Arc, LazyLock};
use std::time::Duration;

use backup::SnapshotKeeper;
use backup::archive::segment::{self, KeyChange, SegmentStep};
use component_base::Shutdown;
use component_base::metrics::register;
use component_base::task::spawn_blocking;
use futures::FutureExt as _;
use futures::future::try_join;
use jiff::Timestamp;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::gauge::Gauge;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc};
use tokio::time::{Instant, sleep, timeout_at};

use crate::collector::ChangeCollector;
use crate::segments::{self, LogSegment};
use crate::{Error, OffsiteTarget, keys};

/// A segment is complete when its objects have this size.
const SEGMENT_BYTES: usize = 16 << 20;
/// The limit of compressed segments that wait for the bucket.
const QUEUE_BYTES: usize = 64 << 20;
const RETRY: Duration = Duration::from_secs(5);
/// How long a stopping server waits for the bucket.
const LAST_UPLOAD_LIMIT: Duration = Duration::from_secs(5);

static ARCHIVED_AT: LazyLock<Gauge> = LazyLock::new(|| {
    let help = "Unix time of the newest change that this server has archived";
    register("coracle_log_archived_timestamp_seconds", help, Gauge::default())
});
static GAPS: LazyLock<Counter> =
    LazyLock::new(|| register("coracle_log_archive_gaps", "Gaps in the log archive", Counter::default()));

type Queued = (LogSegment, Vec<u8>, OwnedSemaphorePermit);

pub struct LogArchiver<R> {
    pub offsite: OffsiteTarget,
    pub keeper: SnapshotKeeper,
    /// The longest time that a change waits for its upload.
    pub interval: Duration,
    /// Gets the reason and message of a failure, for an Event.
    pub report: R,
}

impl<R: Fn(&str, &str)> LogArchiver<R> {
    /// Runs until `stop`, and then uploads the remaining changes.
    pub async fn run(&self, stop: &Shutdown) {
        LazyLock::force(&GAPS);
        tokio::select! {
            () = self.archive_while_leading(stop) => {}
            () = stop.triggered().then(|()| sleep(LAST_UPLOAD_LIMIT)) => {
                tracing::warn!("the bucket did not take the last changes before the stop");
            }
        }
    }

    async fn archive_while_leading(&self, stop: &Shutdown) {
        let mut leads = self.offsite.leadership(&self.keeper);
        while !stop.is_triggered()
            && stop.race(async { leads.wait_for(|leads| *leads).await.is_ok() }).await == Some(true)
        {
            let archiving = async {
                while !stop.is_triggered() {
                    self.note(&self.archive(stop).await);
                    stop.race(sleep(RETRY)).await;
                }
            };
            tokio::select! {
                () = archiving => {}
                _ = leads.wait_for(|leads| !leads) => {}
            }
            self.offsite.signals.log_continues_from(None);
            self.note(&Ok(()));
        }
    }

    fn note(&self, outcome: &Result<(), Error>) {
        let problem = outcome.as_ref().err().map(|error| format!("the log archive fails: {error}"));
        if self.keeper.health().set("archive", problem.clone()) {
            tracing::error!(problem, "cannot archive changes; retrying");
            (self.report)("LogArchiveFailed", &problem.unwrap_or_default());
        }
    }

    fn cluster(&self) -> u64 {
        self.keeper.storage().cluster_id().unwrap_or(0)
    }

    async fn archive(&self, stop: &Shutdown) -> Result<(), Error> {
        self.keeper.check_state()?;
        let run = segments::last_run(&segments::list(&self.offsite.bucket, self.cluster()).await?);
        let resumed = run.and_then(|run| Some((0, ChangeCollector::new(&self.keeper, run.to, run.ended)?)));
        if let Some(run) = run.filter(|_| resumed.is_none()) {
            let since = Timestamp::from_millisecond(run.ended).unwrap_or_default();
            let message =
                format!("The log archive has a gap from {since:.0} until now; it goes on from a new snapshot");
            tracing::warn!("{message}");
            GAPS.inc();
            (self.report)("LogArchiveGap", &message);
        }
        let anew = || {
            let revision = self.keeper.storage().revision().get();
            Some((revision, ChangeCollector::new(&self.keeper, revision, Timestamp::now().as_millisecond())?))
        };
        let (needed_base, collector) = resumed.or_else(anew).ok_or(Error::Behind)?;
        // The permits limit it.
        let (queue, queued) = mpsc::unbounded_channel();
        self.offsite.signals.log_continues_from(Some(needed_base));
        let sending = async {
            // Without any snapshot, segments are of no use, and a restore would take them for a damaged timeline.
            if run.is_none() {
                self.offsite.signals.base_uploaded(needed_base).await;
            }
            self.send(queued).await;
            Ok(())
        };
        try_join(self.collect(collector, queue, stop), sending).await.map(drop)
    }

    async fn collect(
        &self,
        mut collector: ChangeCollector<'_>,
        queue: mpsc::UnboundedSender<Queued>,
        stop: &Shutdown,
    ) -> Result<(), Error> {
        let room = Arc::new(Semaphore::new(QUEUE_BYTES));
        let mut is_last = false;
        while !is_last {
            stop.race(collector.changed()).await.transpose()?;
            let due = Instant::now() + self.interval;
            let mut steps = Vec::new();
            let mut bytes = 0;
            loop {
                is_last = stop.is_triggered();
                if is_last && !collector.is_behind() {
                    break;
                }
                let step = collector.step().await?;
                bytes += weight(&step);
                steps.push(step);
                if is_last || bytes >= SEGMENT_BYTES || Instant::now() >= due {
                    break;
                }
                let Ok(changed) = timeout_at(due, stop.race(collector.changed())).await else { break };
                changed.transpose()?;
            }
            let (Some(first), Some(last)) = (steps.first(), steps.last()) else { continue };
            let segment = LogSegment { from: first.from, to: last.to, ended: last.ended };
            let recipients = self.offsite.recipients.clone();
            let encrypt = move || keys::encrypt(&recipients, Vec::new(), |output| segment::write(output, &steps));
            let bytes = spawn_blocking(encrypt).await??;
            let permit = room.clone().try_acquire_many_owned(bytes.len().min(QUEUE_BYTES) as u32);
            queue.send((segment, bytes, permit.map_err(|_| Error::Behind)?)).map_err(|_| Error::Behind)?;
        }
        Ok(())
    }

    /// Uploads the segments in order.
    async fn send(&self, mut queued: mpsc::UnboundedReceiver<Queued>) {
        while let Some((segment, bytes, _permit)) = queued.recv().await {
            loop {
                let outcome = segments::upload(&self.offsite.bucket, self.cluster(), segment, &bytes).await;
                self.note(&outcome);
                if outcome.is_ok() {
                    break;
                }
                sleep(RETRY).await;
            }
            ARCHIVED_AT.set(segment.ended / 1000);
        }
    }
}

fn weight(step: &SegmentStep) -> usize {
    let of = |change: &KeyChange| match change {
        KeyChange::Put(record) => record.weight(),
        KeyChange::Delete(key) => key.len(),
    };
    step.changes.iter().map(of).sum()
}
