//! Finds the newest state in the bucket that has something, such as a namespace that was deleted later.

use std::pin::pin;

use backup::archive::segment;
use backup::replay::LogReplay;
use backup::{Archive, KeyFilter};
use futures::future::LocalBoxFuture;
use futures::{StreamExt as _, stream};

use crate::snapshots::PARALLEL;
use crate::timelines::TimelineId;
use crate::{Bucket, BucketSurvey, Error, RecoveryKey};

pub struct StateSearch<'a> {
    pub bucket: &'a Bucket,
    pub key: &'a RecoveryKey,
    pub survey: &'a BucketSurvey,
    /// Its ancestors are searched too. `None` for the current timeline.
    pub timeline: Option<TimelineId>,
    /// Whether the moments between the snapshots count.
    pub follows_log: bool,
    /// Unix time in seconds. The search ends with the first snapshot from before it.
    pub since: u64,
    pub is_wanted: &'a dyn Fn(&Archive) -> bool,
}

impl StateSearch<'_> {
    /// `problems` gets the damaged objects, behind which a newer state may be lost.
    /// The states have only the objects that `filter` chooses.
    pub fn newest_part<'a>(
        &'a self,
        filter: KeyFilter<'a>,
        problems: &'a mut Vec<String>,
    ) -> LocalBoxFuture<'a, Result<Option<Archive>, Error>> {
        Box::pin(async move {
            let timelines = &self.survey.timelines;
            let timeline = self.timeline.map_or_else(|| timelines.at(None), |id| timelines.named(id))?;
            let mut has_opened_one = false;
            for cluster in [timeline.id.0].into_iter().chain(timeline.earlier.iter().copied()) {
                let mut searched_from = u64::MAX;
                for remote in self.survey.snapshots_of(cluster) {
                    let base = match Error::of_download(
                        self.bucket.fetch_part(&remote.listed.name, self.key, filter).await,
                    )? {
                        Ok(base) => base,
                        Err(error @ Error::WrongKey(_)) if !has_opened_one => return Err(error),
                        Err(error) => {
                            problems.push(error.to_string());
                            continue;
                        }
                    };
                    has_opened_one = true;

                    let found = self.last_from(cluster, base, filter, searched_from, problems).await?;
                    if found.is_some() || remote.header().created < self.since {
                        return Ok(found);
                    }
                    searched_from = remote.header().revision;
                }
            }
            Ok(None)
        })
    }

    /// The last wanted state from a snapshot up to the revision `end`.
    async fn last_from(
        &self,
        cluster: u64,
        base: Archive,
        filter: KeyFilter<'_>,
        end: u64,
        problems: &mut Vec<String>,
    ) -> Result<Option<Archive>, Error> {
        let mut found = (self.is_wanted)(&base).then(|| base.clone());
        let (true, Some(log)) = (self.follows_log, self.survey.logs.get(&cluster)) else { return Ok(found) };

        let start = base.header.revision;
        let names = log.keys().filter(|one| one.to > start && one.from < end).map(|one| one.name(cluster));
        let download = async |name: String| (self.bucket.location(&name), self.bucket.get(&name).await);
        let mut downloads = pin!(stream::iter(names).map(download).buffered(PARALLEL));
        let mut replay = LogReplay::new(base, filter, None);
        while let Some((location, encrypted)) = downloads.next().await {
            let opened = Error::of_download(encrypted)?
                .and_then(|bytes| self.key.open(location, &bytes, |plain| segment::read(plain)));
            problems.extend(opened.as_ref().err().map(Error::to_string));

            for step in opened.into_iter().flatten() {
                // Retention deletes the log long before the snapshots, so a gap is no damage.
                if replay.apply(vec![step]).is_err() {
                    return Ok(found);
                }
                let state = replay.so_far();
                if (self.is_wanted)(&state) {
                    found = Some(state);
                }
            }
        }
        Ok(found)
    }
}
