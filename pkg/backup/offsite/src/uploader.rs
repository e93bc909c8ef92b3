//! Keeps the bucket fit for a restore: uploads this server's snapshots, replaces damaged backups, and deletes old ones.
//!
//! Each round starts from a new [`BucketSurvey`]. The leader checks the cluster's backups in every round; another server does
//! so after a client's check has found a problem.

use std::io::ErrorKind;
use std::sync::LazyLock;
use std::time::Duration;

use admin_api::snapshots::UNSAFE_RESTORE;
use backup::SnapshotKeeper;
use backup::schedule::{self, SnapshotSchedule};
use component_base::backoff::{Backoff, exponential_delay};
use component_base::metrics::register;
use jiff::Timestamp;
use prometheus_client::metrics::gauge::Gauge;
use tokio::time::Instant;

use crate::check::{BucketFinding, is_in_future};
use crate::snapshots::BASE;
use crate::{BucketSurvey, Error, OffsiteTarget, upload};

const RETRY_FIRST: Duration = Duration::from_secs(2);
const RETRY_MAX: Duration = Duration::from_secs(15);
/// A snapshot is overdue this long after its time.
const GRACE: Duration = Duration::from_secs(60);
/// A request lists 1,000 segments or checksums. The pause after a round grows by this much for each 1,000 segments.
const PAUSE_PER_PAGE: Duration = Duration::from_secs(20);
/// Servers that do not lead pause this many times as long.
const FOLLOWER_FACTOR: u32 = 10;
const THOROUGH_INTERVAL: Duration = Duration::from_secs(60 * 60);
const PRUNE_INTERVAL: Duration = Duration::from_secs(60 * 60);
/// The longest pause between new snapshots that do not end a problem.
const MEND_PAUSE_MAX: Duration = Duration::from_secs(10 * 60);

static UPLOADED_AT: LazyLock<Gauge> = LazyLock::new(|| {
    let help = "Unix time of this server's newest scheduled snapshot in the bucket";
    register("coracle_snapshot_uploaded_timestamp_seconds", help, Gauge::default())
});

pub struct Uploader<N, R> {
    pub offsite: OffsiteTarget,
    pub keeper: SnapshotKeeper,
    pub schedule: SnapshotSchedule<N>,
    /// False if the schedule is turned off. Its name then serves only to replace a damaged snapshot.
    pub is_scheduled: bool,
    /// How many scheduled snapshots the bucket keeps; 0 keeps all.
    pub retention: usize,
    /// How far back the log archive reaches; `None` without one.
    pub log_retention: Option<Duration>,
    /// The time between the leader's checks of a small bucket.
    pub check_interval: Duration,
    /// Gets the reason and message of a failure, for an Event.
    pub report: R,
}

/// Timers and reported states. Decisions about the bucket never rest on them.
#[derive(Default)]
struct UploadPacing {
    last: BucketFinding,
    has_seen_a_snapshot: bool,
    next_thorough: Option<Instant>,
    next_prune: Option<Instant>,
    next_mend: Option<Instant>,
    /// The snapshots that were made for the present problem.
    mends: u32,
}

fn is_due(time: Option<Instant>) -> bool {
    time.is_none_or(|time| time <= Instant::now())
}

/// When the next round begins.
enum NextRound {
    AtOnce,
    Retry,
    After(Duration),
}

impl<N: Fn(Timestamp) -> Option<Timestamp>, R: Fn(&str, &str)> Uploader<N, R> {
    /// Runs until it is dropped.
    pub async fn run(&self) {
        let mut saves = self.keeper.saves();
        let mut leads = self.offsite.leadership(&self.keeper);
        let mut pacing = UploadPacing::default();
        let mut retry = Backoff::new(RETRY_FIRST, RETRY_MAX);
        loop {
            saves.mark_unchanged();
            let is_leader = *leads.borrow_and_update();
            let (pause, has_failed) = match self.round(is_leader, &mut pacing).await {
                NextRound::AtOnce => continue,
                NextRound::Retry => (retry.next_delay(), true),
                NextRound::After(pause) => (pause, false),
            };
            if !has_failed {
                retry.reset();
            }
            tokio::select! {
                // A round that fails may have saved a snapshot itself.
                Ok(()) = saves.changed(), if !has_failed => {}
                Ok(()) = leads.changed() => {}
                () = self.offsite.signals.wake.notified() => {}
                () = tokio::time::sleep(pause) => {}
            }
        }
    }

    async fn round(&self, is_leader: bool, pacing: &mut UploadPacing) -> NextRound {
        let checks = self.offsite.signals.take_finding() || is_leader || pacing.last.needs_snapshot();
        let (survey, finding) = match self.look(checks, pacing).await {
            Ok(seen) => seen,
            Err(error) => {
                self.publish(is_leader, &[format!("{UNSAFE_RESTORE}{error}")]);
                self.note_upload(Some(&error));
                return NextRound::Retry;
            }
        };
        self.publish(is_leader, &finding.problems(&self.offsite.bucket));
        self.announce(finding, pacing);
        let mended = self.mend(is_leader, pacing).await;
        let uploaded = self.upload_awaiting().await;
        let outcome = match (mended, uploaded) {
            (Ok(false), Ok(false)) => self.save_if_overdue(&survey).await,
            (mended, uploaded) => mended.and(uploaded).map(|_| Some(NextRound::AtOnce)),
        };
        self.note_upload(outcome.as_ref().err());
        if let Some(next) = outcome.unwrap_or(Some(NextRound::Retry)) {
            pacing.next_prune = None;
            return next;
        }
        if is_due(pacing.next_prune) {
            pacing.next_prune = Some(Instant::now() + self.log_retention.unwrap_or(PRUNE_INTERVAL).min(PRUNE_INTERVAL));
            self.prune(&survey, is_leader).await;
        }
        let pages = survey.logs.values().map(|log| log.len() as u32).sum::<u32>() / 1000;
        let pause = self.check_interval + PAUSE_PER_PAGE * pages;
        match pacing.last.needs_snapshot() {
            true => NextRound::Retry,
            false => NextRound::After(if is_leader { pause } else { pause * FOLLOWER_FACTOR }),
        }
    }

    async fn look(&self, checks: bool, pacing: &mut UploadPacing) -> Result<(BucketSurvey, BucketFinding), Error> {
        let survey = self.offsite.bucket.survey().await?;
        upload::record_timeline(&self.keeper, &survey).await?;
        if !checks {
            return Ok((survey, BucketFinding::default()));
        }
        let is_thorough = is_due(pacing.next_thorough);
        let finding = self.offsite.examine(&self.keeper, &survey, is_thorough).await?;
        if is_thorough {
            pacing.next_thorough = Some(Instant::now() + THOROUGH_INTERVAL);
        }
        finding.base.into_iter().for_each(|revision| self.offsite.signals.note_base(revision));
        Ok((survey, finding))
    }

    /// Only the leader's result is kept, because only the leader renews it.
    fn publish(&self, is_leader: bool, problems: &[String]) {
        let problem = format!("{} (checked at {:.0})", problems.join("; "), Timestamp::now());
        self.keeper.health().set("restore", (is_leader && !problems.is_empty()).then_some(problem));
    }

    /// Logs new problems and writes Events for them.
    fn announce(&self, finding: BucketFinding, pacing: &mut UploadPacing) {
        let tell = |reason: &str, message: &str| {
            tracing::error!("{UNSAFE_RESTORE}{message}");
            (self.report)(reason, &format!("{UNSAFE_RESTORE}{message}"));
        };
        if let Some(message) = finding.rivalry.as_ref().filter(|_| pacing.last.rivalry.is_none()) {
            tell("BackupLineConflict", message);
        }
        if let Some(message) = finding.damage.as_ref().filter(|_| pacing.last.damage != finding.damage) {
            tell("BackupDamaged", &format!("{message}; uploading a new snapshot"));
        }
        if finding.is_empty && !pacing.last.is_empty && pacing.has_seen_a_snapshot {
            tell("BackupDamaged", "this cluster's snapshots are gone from the bucket");
        }
        pacing.has_seen_a_snapshot |= finding.has_snapshot();
        pacing.last = finding;
    }

    fn note_upload(&self, failure: Option<&Error>) {
        let problem = failure.map(|error| format!("the backup to the bucket is overdue: {error}"));
        if self.keeper.health().set("upload", problem.clone()) {
            tracing::error!(problem, "cannot upload a snapshot; retrying");
            (self.report)("SnapshotUploadFailed", &problem.unwrap_or_default());
        }
    }

    /// Saves a new snapshot if the last check asks for one. Returns true if it did.
    async fn mend(&self, is_leader: bool, pacing: &mut UploadPacing) -> Result<bool, Error> {
        let is_needed = match self.log_retention {
            // A base from before the archiver's start would not lead to its first segment.
            Some(_) if is_leader && self.offsite.signals.needed_base().is_none() => return Ok(false),
            _ if is_leader && pacing.last.needs_present_keys => true,
            Some(_) => pacing.last.needs_snapshot() || (is_leader && pacing.last.needs_base),
            None => pacing.last.needs_snapshot() && (self.is_scheduled || !pacing.last.is_empty),
        };
        if !is_needed {
            pacing.next_mend = None;
            pacing.mends = 0;
        }
        if !is_needed || !is_due(pacing.next_mend) {
            return Ok(false);
        }
        self.keeper.check_state()?;
        if self.log_retention.is_some() {
            self.upload_base().await?;
        } else if !self.keeper.awaiting_upload().await?.is_empty()
            || !schedule::save_now(&self.keeper, &self.schedule, &self.report).await
        {
            return Ok(false);
        }
        // The second snapshot may follow at once.
        let pause = pacing.mends.checked_sub(1).map(|count| exponential_delay(RETRY_FIRST, MEND_PAUSE_MAX, count));
        pacing.next_mend = pause.map(|pause| Instant::now() + pause);
        pacing.mends += 1;
        Ok(true)
    }

    async fn upload_base(&self) -> Result<(), Error> {
        let saved = self.keeper.save_temporary(BASE).await?;
        let uploaded = self.offsite.upload(&self.keeper, &saved).await;
        self.keeper.prune(BASE, 0).await?;
        uploaded.map(|_| self.offsite.signals.note_base(saved.header.revision))
    }

    /// Returns true if it has uploaded any snapshot. One that fails does not hold up the others.
    async fn upload_awaiting(&self) -> Result<bool, Error> {
        let mut outcome = Ok(false);
        for snapshot in self.keeper.awaiting_upload().await?.iter().rev() {
            match Error::of_object(self.offsite.upload(&self.keeper, snapshot).await)? {
                Ok(_) => outcome = outcome.and(Ok(true)),
                // Retention or the administrator has just deleted the file.
                Err(Error::Io(error)) if error.kind() == ErrorKind::NotFound => {}
                Err(Error::Snapshot(error @ backup::Error::Archive { .. })) => {
                    tracing::error!(%error, "not uploading a damaged snapshot");
                    (self.report)("SnapshotUploadFailed", &format!("A damaged snapshot is not uploaded: {error}"));
                    self.keeper.end_upload(&snapshot.name).await?;
                }
                Err(error) => outcome = outcome.and(Err(error)),
            }
        }
        outcome
    }

    /// Saves a scheduled snapshot unless the bucket has this server's newest one intact. `None` if nothing is due.
    async fn save_if_overdue(&self, survey: &BucketSurvey) -> Result<Option<NextRound>, Error> {
        if !self.is_scheduled {
            return Ok(None);
        }
        let name = &self.schedule.name;
        let node = self.keeper.node();
        let cluster = self.keeper.storage().cluster_id();
        let mut there = None;
        let mut scheduled = survey.snapshots_of(cluster.unwrap_or(0));
        scheduled.retain(|one| one.listed.is_of(name, node) && !is_in_future(one.header().created.cast_signed()));
        for remote in scheduled {
            if Error::of_object(self.offsite.bucket.verify_snapshot(remote, false).await)?.is_ok() {
                UPLOADED_AT.set(remote.header().created.cast_signed());
                there = Some(remote.header());
                break;
            }
        }
        let here = self.keeper.list().await?;
        let mut own = here.iter().filter(|one| one.is_of(name, node) && one.header.cluster == cluster);
        let is_current = there.is_some_and(|there| {
            let saved = Timestamp::from_second(there.created.cast_signed()).unwrap_or_default();
            let is_overdue = (self.schedule.next_time)(saved).is_some_and(|due| due < Timestamp::now() - GRACE);
            !is_overdue && own.all(|one| one.header.revision <= there.revision)
        });
        if is_current {
            return Ok(None);
        }
        if !self.keeper.awaiting_upload().await?.is_empty() {
            return Ok(Some(NextRound::Retry));
        }
        if schedule::save_now(&self.keeper, &self.schedule, &self.report).await {
            self.upload_awaiting().await?;
        }
        // A pause, in case the bucket does not list the snapshot.
        Ok(Some(NextRound::Retry))
    }

    /// A bucket may refuse deletions on purpose, so a failure is no problem of the backups.
    async fn prune(&self, survey: &BucketSurvey, is_leader: bool) {
        let bucket = &self.offsite.bucket;
        let cluster = self.keeper.storage().cluster_id().unwrap_or(0);
        let mut outcome = Ok(());
        if self.retention > 0 {
            let own = (&*self.schedule.name, self.keeper.node());
            outcome = bucket.prune_snapshots(survey, cluster, own, self.retention).await.map(drop);
        }
        if let Some(retention) = self.log_retention.filter(|_| is_leader) {
            outcome = outcome.and(bucket.prune_log(survey, cluster, retention).await);
        }
        if let Err(error) = outcome {
            tracing::warn!(%error, "cannot delete old backups from the bucket; uploads go on");
            (self.report)("SnapshotPruneFailed", &format!("Deleting old backups from the bucket failed: {error}"));
        }
    }
}
