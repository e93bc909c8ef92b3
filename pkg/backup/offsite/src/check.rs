//! Finds out on a server, without the recovery key, whether a restore would bring this cluster back.
//!
//! It follows the restore's own path: the timeline, its newest snapshot, and the segments after that. Listings decide most of
//! it (see [`crate::verification`]). A thorough check also downloads the newest objects, because a bucket may list an
//! object that it cannot deliver.

use std::time::Duration;

use admin_api::snapshots::{BackupCheck, UNSAFE_RESTORE};
use backup::SnapshotKeeper;
use futures::{StreamExt as _, TryStreamExt as _, stream};
use jiff::Timestamp;

use crate::segments::{self, LogSegment, StoredSegment};
use crate::snapshots::{PARALLEL, RemoteSnapshot};
use crate::timelines::TimelineId;
use crate::{Bucket, BucketSurvey, Error, OffsiteTarget};

/// A client waits no longer for a check.
const ANSWER_LIMIT: Duration = Duration::from_secs(10);
/// A thorough check downloads snapshots up to this size, and as much of the newest segments.
const REREAD_BYTES: u64 = 16 << 20;
const REREAD_SEGMENTS: usize = 64;
/// A restore replays no more than the changes of this time.
const BASE_AGE_MAX: Duration = Duration::from_secs(24 * 60 * 60);
/// Segments without a checksum lead to a new base, but not more often than this.
const BASE_AGE_MIN: Duration = Duration::from_secs(5 * 60);

#[derive(Default)]
pub(crate) struct BucketFinding {
    /// Another timeline competes with this cluster's.
    pub rivalry: Option<String>,
    /// An object that a restore would use is damaged or missing.
    pub damage: Option<String>,
    /// The bucket has no snapshot of this cluster.
    pub is_empty: bool,
    /// A timeline counts as this cluster's successor only because the bucket lacks a newer backup of this one.
    pub seems_ended: bool,
    /// The log has no base that is intact, recent and followed by intact segments.
    pub needs_base: bool,
    /// A restore would need a recovery key that has been replaced.
    has_former_key: bool,
    /// The present recovery keys are not known to open the newest snapshot.
    pub needs_present_keys: bool,
    /// The revision of the newest intact base.
    pub base: Option<u64>,
    /// In Unix seconds.
    reached: Option<i64>,
}

impl BucketFinding {
    pub fn has_snapshot(&self) -> bool {
        self.reached.is_some() || self.damage.is_some()
    }

    /// Whether a new snapshot mends a problem.
    pub fn needs_snapshot(&self) -> bool {
        self.is_empty || self.damage.is_some() || self.seems_ended
    }

    pub fn problems(&self, bucket: &Bucket) -> Vec<String> {
        let empty = self.is_empty.then(|| format!("{} has no snapshot of this cluster", bucket.location("")));
        let key = "the new recovery key does not open the newest backup yet. A new backup follows; keep the old key";
        [empty, self.rivalry.clone(), self.damage.clone(), self.has_former_key.then(|| key.to_owned())]
            .into_iter()
            .flatten()
            .map(|why| format!("{UNSAFE_RESTORE}{why}"))
            .collect()
    }
}

impl OffsiteTarget {
    /// Checks the bucket as it is now. The uploader then mends what it can.
    pub async fn check(&self, keeper: &SnapshotKeeper) -> BackupCheck {
        let location = self.bucket.location("");
        let checked_at = format!("{:.0}", Timestamp::now());
        let checking = async { self.examine(keeper, &self.bucket.survey().await?, true).await };
        let outcome = tokio::time::timeout(ANSWER_LIMIT, checking).await;
        let outcome =
            outcome.unwrap_or_else(|_| Err(Error::Timeout { location: location.clone(), limit: ANSWER_LIMIT }));
        let (problems, reached) = match outcome {
            Ok(finding) => (finding.problems(&self.bucket), finding.reached),
            Err(error) => (vec![format!("{UNSAFE_RESTORE}{error}")], None),
        };
        if !problems.is_empty() || !keeper.health().problems().borrow().is_empty() {
            self.signals.note_finding();
        }
        let reached = reached.filter(|_| problems.is_empty()).and_then(|time| Timestamp::from_second(time).ok());
        BackupCheck { location, checked_at, restores_to: reached.map(|time| time.to_string()), problems }
    }

    pub(crate) async fn examine(
        &self,
        keeper: &SnapshotKeeper,
        survey: &BucketSurvey,
        is_thorough: bool,
    ) -> Result<BucketFinding, Error> {
        let cluster = keeper.storage().cluster_id().unwrap_or(0);
        let revision = keeper.storage().revision().get();
        let own = survey.snapshots_of(cluster);
        let Some(newest) = own.first() else {
            return Ok(BucketFinding { is_empty: true, needs_base: true, ..BucketFinding::default() });
        };
        let mut finding = judge_timelines(survey, cluster, revision);
        let verify = async |remote: &RemoteSnapshot| {
            let rereads = is_thorough && remote.listed.size <= REREAD_BYTES;
            Error::of_object(self.bucket.verify_snapshot(remote, rereads).await)
        };
        let damage = verify(newest).await?.err();
        let base = match own.iter().position(|one| one.is_base()) {
            Some(0) => damage.is_none().then_some(*newest),
            Some(at) => verify(own[at]).await?.is_ok().then_some(own[at]),
            None => None,
        };
        let mut later: Vec<_> = survey.logs.get(&cluster).into_iter().flatten().collect();
        // A segment beyond this server's revision is too new to judge, or not of this cluster at all.
        later.retain(|(segment, _)| segment.to > base.unwrap_or(newest).header().revision && segment.to <= revision);
        let faults = self.faults(cluster, &later, is_thorough).await?;
        let from_newest = follow(newest, &later, &faults);
        let needed = self.signals.needed_base().unwrap_or(0);
        let gap = (newest.header().revision < needed && !later.is_empty())
            .then(|| "the log archive has a gap, and no snapshot follows it yet".to_owned());
        finding.reached = from_newest.as_ref().ok().copied();
        finding.damage = damage.map(|error| error.to_string()).or(from_newest.err()).or(gap);
        // A segment names no keys. The leader uploads a base after it has changed them, so that speaks for the log.
        let base_of_log = base.filter(|_| later.iter().any(|(segment, _)| segment.to > newest.header().revision));
        finding.has_former_key = base_of_log.into_iter().chain([*newest]).any(|one| self.opens(one) == Some(false));
        finding.needs_present_keys = finding.has_former_key || self.opens(newest).is_none();
        // The checksum of the last segment may be on its way.
        let lacks_checksums = later.iter().rev().skip(1).any(|(_, stored)| stored.checksum.is_none());
        let age_max = if lacks_checksums { BASE_AGE_MIN } else { BASE_AGE_MAX };
        finding.base = base.map(|base| base.header().revision);
        finding.needs_base = base.is_none_or(|base| {
            base.checksum.is_none()
                || self.opens(base) != Some(true)
                || base.header().revision < needed
                || age(base.header().created.cast_signed()) > age_max
                || is_in_future(base.header().created.cast_signed())
                || follow(base, &later, &faults).is_err()
        });
        Ok(finding)
    }

    /// The fault of each segment, if it has one.
    async fn faults(
        &self,
        cluster: u64,
        log: &[(&LogSegment, &StoredSegment)],
        is_thorough: bool,
    ) -> Result<Vec<Option<Error>>, Error> {
        let mut bytes = 0;
        let mut checks = Vec::new();
        for (segment, stored) in log.iter().rev() {
            bytes += stored.object.as_ref().map_or(0, |object| object.size);
            let rereads = is_thorough && checks.len() < REREAD_SEGMENTS && bytes <= REREAD_BYTES;
            let verifying = segments::verify(&self.bucket, segment.name(cluster), stored, rereads);
            checks.push(async move { Error::of_object(verifying.await).map(Result::err) });
        }
        checks.reverse();
        stream::iter(checks).buffered(PARALLEL).try_collect().await
    }
}

/// The time since a Unix time in seconds.
pub(crate) fn age(time: i64) -> Duration {
    Duration::from_secs(Timestamp::now().as_second().saturating_sub(time).max(0).cast_unsigned())
}

/// Whether a Unix time in seconds is from a clock that was ahead. It then says nothing about an age.
pub(crate) fn is_in_future(time: i64) -> bool {
    backup::age::is_in_future(time, Timestamp::now().as_second())
}

/// `revision` is the cluster's present one.
fn judge_timelines(survey: &BucketSurvey, cluster: u64, revision: u64) -> BucketFinding {
    let current = survey.timelines.current();
    let own = survey.timelines.get(cluster);
    let others: Vec<String> =
        current.iter().filter(|timeline| timeline.id.0 != cluster).map(|timeline| timeline.to_string()).collect();
    let id = TimelineId(cluster);
    let is_dropped = own.is_some_and(|own| own.is_dropped);
    let remedy = format!("If this cluster is the one to keep, stop the other and run `coracle recover --version {id}`");
    let rivalry = match others.join(" and ") {
        _ if is_dropped => {
            Some(format!("another cluster's backups were chosen instead of those of this one, {id}. {remedy}"))
        }
        others if others.is_empty() => None,
        others => Some(format!("besides this cluster, {id}, the bucket has the second cluster {others}. {remedy}")),
    };
    let has_more = own.is_some_and(|own| own.revision < revision);
    let seems_ended = !is_dropped && has_more && current.iter().all(|timeline| timeline.id != id);
    BucketFinding { rivalry, seems_ended, ..BucketFinding::default() }
}

/// The Unix time that the log reaches from a snapshot, or why it does not reach its end.
fn follow(
    snapshot: &RemoteSnapshot,
    log: &[(&LogSegment, &StoredSegment)],
    faults: &[Option<Error>],
) -> Result<i64, String> {
    let mut revision = snapshot.header().revision;
    let mut time = snapshot.header().created.cast_signed();
    for ((segment, _), fault) in log.iter().zip(faults) {
        if fault.is_none() && segment.from <= revision && segment.to > revision {
            revision = segment.to;
            time = if is_in_future(time) { segment.ended / 1000 } else { time.max(segment.ended / 1000) };
        }
    }
    match log.iter().zip(faults).find(|((segment, _), _)| segment.to > revision) {
        None => Ok(time),
        Some((_, Some(fault))) => Err(fault.to_string()),
        Some((_, None)) => {
            Err(format!("the log archive has a gap after {}", Timestamp::from_second(time).unwrap_or_default()))
        }
    }
}
