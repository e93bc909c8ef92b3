//! Reads the state of a moment from the bucket.
//!
//! It goes around damage where other objects have the same data. A damaged snapshot gives way to an older one, with a
//! warning. If the log cannot reach the moment, the error names the last time that it can reach.

use std::pin::pin;

use backup::archive::segment;
use backup::replay::{LogReplay, MissingHistory};
use backup::timeline::ReplacedCluster;
use backup::{Archive, KeyFilter};
use futures::{StreamExt as _, stream};
use jiff::Timestamp;

use crate::segments::LogSegment;
use crate::snapshots::{PARALLEL, RemoteSnapshot};
use crate::timelines::TimelineId;
use crate::{Bucket, BucketSurvey, Error, RecoveryKey};

#[derive(Clone, Copy, Default)]
pub struct RestoreTarget {
    /// `None` for the end of the archive.
    pub time: Option<Timestamp>,
    /// `None` for the timeline that was the cluster at that time.
    pub timeline: Option<TimelineId>,
}

/// The damage that a reader has met.
#[derive(Default)]
pub struct DamageReport {
    /// Objects that it would have used.
    pub problems: Vec<String>,
    /// Objects that make no difference to the result.
    pub notes: Vec<String>,
}

pub struct FetchedArchive {
    pub archive: Archive,
    /// The timelines from which a restore of it takes over.
    pub replaces: Vec<ReplacedCluster>,
}

/// Returns the objects of a moment that `filter` chooses. `progress` gets the number of segments read, and of all.
pub async fn fetch(
    bucket: &Bucket,
    key: &RecoveryKey,
    wanted: RestoreTarget,
    filter: KeyFilter<'_>,
    findings: &mut DamageReport,
    progress: impl Fn(usize, usize),
) -> Result<FetchedArchive, Error> {
    let survey = bucket.survey_with(Some(key)).await?;
    if survey.snapshots.iter().all(|remote| remote.data.is_none()) {
        bucket.check_not_emptied().await?;
    }
    findings.problems.extend(survey.choice_problem.clone());
    let reader = PointInTimeReader { bucket, key, survey: &survey, time: wanted.time, filter };
    let base = reader.base(wanted.timeline, findings).await;
    reader.note_undescribed(base.as_ref().map_or(0, |(_, base)| base.header.created), findings);
    let (timeline, base) = base?;
    let replaces = match wanted.timeline {
        Some(_) => survey.timelines.all_replaced(),
        None => survey.replaced_by_restore_of(&base.header),
    };
    let mut archive = reader.replay(timeline, base, findings, progress).await?;
    archive.header.earlier.clone_from(&survey.timelines.named(timeline)?.earlier);
    Ok(FetchedArchive { archive, replaces })
}

struct PointInTimeReader<'a> {
    bucket: &'a Bucket,
    key: &'a RecoveryKey,
    survey: &'a BucketSurvey,
    time: Option<Timestamp>,
    filter: KeyFilter<'a>,
}

impl PointInTimeReader<'_> {
    fn is_early_enough(&self, remote: &RemoteSnapshot) -> bool {
        self.time.is_none_or(|time| remote.header().created.cast_signed() < time.as_second())
    }

    /// The newest intact snapshot of the timeline from before the moment.
    async fn base(
        &self,
        timeline: Option<TimelineId>,
        findings: &mut DamageReport,
    ) -> Result<(TimelineId, Archive), Error> {
        let timelines = &self.survey.timelines;
        let timeline = timeline.map_or_else(|| timelines.at(self.time), |id| timelines.named(id))?.id;
        let mut failures = Vec::new();
        for remote in self.survey.snapshots_of(timeline.0).into_iter().filter(|remote| self.is_early_enough(remote)) {
            match Error::of_download(self.snapshot(remote).await)? {
                Ok(archive) => {
                    let instead = self.bucket.location(&remote.listed.name);
                    findings.problems.extend(failures.iter().map(|error| format!("{error}; using {instead} instead")));
                    return Ok((timeline, archive));
                }
                // An older snapshot may be for this key, but the one that counts is intact.
                Err(error @ Error::WrongKey(_)) if self.is_as_uploaded(remote).await? => return Err(error),
                Err(error) => failures.push(error),
            }
        }
        if failures.iter().all(|error| matches!(error, Error::WrongKey(_))) {
            return Err(failures.into_iter().next().unwrap_or_else(|| Error::NoSnapshot(self.bucket.location(""))));
        }
        let why: Vec<String> = failures.iter().map(Error::to_string).collect();
        Err(Error::NoIntactSnapshot { timeline, why: why.join("; "), others: timelines.describe_others(timeline) })
    }

    async fn snapshot(&self, remote: &RemoteSnapshot) -> Result<Archive, Error> {
        let archive = self.bucket.fetch_part(&remote.listed.name, self.key, self.filter).await?;
        if (archive.header.cluster, archive.header.revision) != (remote.header().cluster, remote.header().revision) {
            let location = self.bucket.location(&remote.listed.name);
            return Err(Error::Damaged {
                location,
                why: "it is not the snapshot that its description names".to_owned(),
            });
        }
        Ok(archive)
    }

    async fn is_as_uploaded(&self, remote: &RemoteSnapshot) -> Result<bool, Error> {
        Ok(remote.checksum.is_some() && Error::of_download(self.bucket.verify_snapshot(remote, true).await)?.is_ok())
    }

    /// A snapshot without a description may have had newer data than the base, which was saved at `base_time`.
    fn note_undescribed(&self, base_time: u64, findings: &mut DamageReport) {
        for remote in &self.survey.snapshots {
            let Some(problem) = &remote.listed.problem else { continue };
            let may_matter = remote.header().created >= base_time && self.is_early_enough(remote);
            let list = if may_matter { &mut findings.problems } else { &mut findings.notes };
            list.push(format!("{}: {problem}", self.bucket.location(&remote.listed.name)));
        }
    }

    async fn replay(
        &self,
        timeline: TimelineId,
        base: Archive,
        findings: &mut DamageReport,
        progress: impl Fn(usize, usize),
    ) -> Result<Archive, Error> {
        let mut replay = LogReplay::new(base, self.filter, self.time);
        let log = self.survey.logs.get(&timeline.0).into_iter().flat_map(|log| log.keys().copied());
        let later: Vec<LogSegment> = log.filter(|segment| segment.to > replay.revision()).collect();
        let count = later.len();
        let mut unread = Vec::new();
        let mut applied = Ok(());
        let download = |segment: LogSegment| async move { (segment, self.bucket.get(&segment.name(timeline.0)).await) };
        let mut downloads = pin!(stream::iter(later).map(download).buffered(PARALLEL).enumerate());
        while applied.is_ok()
            && let Some((at, (segment, encrypted))) = downloads.next().await
            && replay.needs(segment.from)
        {
            let location = self.bucket.location(&segment.name(timeline.0));
            match Error::of_download(encrypted)?
                .and_then(|bytes| self.key.open(location, &bytes, |plain| segment::read(plain)))
            {
                Ok(steps) => applied = replay.apply(steps),
                Err(error) => unread.push((segment, error)),
            }
            progress(at + 1, count);
        }
        let revision = replay.revision();
        let last = replay.reached();
        // Another segment may have had the same changes.
        let blocking = unread.iter().position(|(segment, _)| segment.to > revision);
        match (applied.and_then(|()| replay.finish()), blocking) {
            (Ok(_), Some(at)) if self.time.is_none() => Err(Error::Incomplete { why: unread[at].1.to_string(), last }),
            (Err(MissingHistory::Gap { .. } | MissingHistory::Ended(_)), Some(at)) => {
                Err(Error::Incomplete { why: unread[at].1.to_string(), last })
            }
            (Err(MissingHistory::Gap { from, to }), None) if self.time.is_none() => {
                Err(Error::Incomplete { why: format!("the log archive has a gap from {from:.0} to {to:.0}"), last })
            }
            (outcome, _) => {
                findings.notes.extend(unread.iter().map(|(_, error)| error.to_string()));
                Ok(outcome?)
            }
        }
    }
}
