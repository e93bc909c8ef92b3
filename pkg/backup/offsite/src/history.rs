//! Reads the recent states of a cluster in their order, for a list of its changes.

use std::pin::pin;

use backup::archive::segment::{self, KeyChange};
use backup::replay::LogReplay;
use backup::{Archive, KeyFilter};
use futures::future::LocalBoxFuture;
use futures::{StreamExt as _, stream};

use crate::snapshots::PARALLEL;
use crate::timelines::TimelineId;
use crate::{Bucket, BucketSurvey, Error, RecoveryKey};

/// The most downloads. They go to the newest states; of the time before, only the snapshots are read.
#[derive(Clone, Copy)]
pub struct HistoryBudget {
    pub snapshots: usize,
    pub segments: usize,
}

/// Gets a state, and its differences from the one before if they are known.
pub type StateVisitor<'a> = &'a mut dyn FnMut(&Archive, Option<&[KeyChange]>);

pub struct HistoryReader<'a> {
    pub bucket: &'a Bucket,
    pub key: &'a RecoveryKey,
    pub survey: &'a BucketSurvey,
    /// Its ancestors are read too.
    pub timeline: TimelineId,
    pub budget: HistoryBudget,
}

/// The names of a snapshot, and of the segments up to the next one.
struct HistorySpan {
    snapshot: String,
    segments: Vec<String>,
}

impl HistoryReader<'_> {
    /// Returns the damaged objects, which it has skipped.
    /// The states have only the objects that `filter` chooses. Steps that change none of them are visited too.
    pub fn read_part<'a>(
        &'a self,
        filter: KeyFilter<'a>,
        visit: StateVisitor<'a>,
    ) -> LocalBoxFuture<'a, Result<Vec<Error>, Error>> {
        Box::pin(async move {
            let mut damaged = Vec::new();
            for (age, span) in self.spans().into_iter().enumerate().rev() {
                match Error::of_download(self.bucket.fetch_part(&span.snapshot, self.key, filter).await)? {
                    Ok(base) => damaged.extend(self.replay(base, filter, span.segments, visit).await?),
                    Err(error @ Error::WrongKey(_)) if age == 0 => return Err(error),
                    // The key was replaced since.
                    Err(Error::WrongKey(_)) => {}
                    Err(error) => damaged.push(error),
                }
            }
            Ok(damaged)
        })
    }

    /// The newest first.
    fn spans(&self) -> Vec<HistorySpan> {
        let earlier = self
            .survey
            .timelines
            .get(self.timeline.0)
            .into_iter()
            .flat_map(|timeline| timeline.earlier.iter().copied());
        let mut spans = Vec::new();
        let mut needed = 0;
        for cluster in [self.timeline.0].into_iter().chain(earlier) {
            let mut end = u64::MAX;
            for remote in self.survey.snapshots_of(cluster).into_iter().take(self.budget.snapshots - spans.len()) {
                let start = remote.header().revision;
                let log = self.survey.logs.get(&cluster).into_iter().flat_map(|log| log.keys());
                let mut segments: Vec<_> =
                    log.filter(|one| one.to > start && one.from < end).map(|one| one.name(cluster)).collect();

                needed += segments.len();
                if needed > self.budget.segments {
                    segments.clear();
                }
                spans.push(HistorySpan { snapshot: remote.listed.name.clone(), segments });
                end = start;
            }
        }
        spans
    }

    async fn replay(
        &self,
        base: Archive,
        filter: KeyFilter<'_>,
        segments: Vec<String>,
        visit: StateVisitor<'_>,
    ) -> Result<Vec<Error>, Error> {
        visit(&base, None);

        let download = async |name: String| (self.bucket.location(&name), self.bucket.get(&name).await);
        let mut downloads = pin!(stream::iter(segments).map(download).buffered(PARALLEL));
        let mut replay = LogReplay::new(base, filter, None);
        let mut damaged = Vec::new();
        while let Some((location, encrypted)) = downloads.next().await {
            let opened = Error::of_download(encrypted)?
                .and_then(|bytes| self.key.open(location, &bytes, |plain| segment::read(plain)));
            for step in opened.map_err(|error| damaged.push(error)).unwrap_or_default() {
                let changes: Vec<_> = step.changes.iter().filter(|change| filter(change.key())).cloned().collect();
                // Retention deletes the log long before the snapshots, so a gap is no damage.
                if replay.apply(vec![step]).is_err() {
                    return Ok(damaged);
                }
                visit(&replay.so_far(), Some(&changes));
            }
        }
        Ok(damaged)
    }
}
