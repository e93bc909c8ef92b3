//! Everything that the bucket has at one moment.

use std::collections::{BTreeMap, BTreeSet};

use backup::SnapshotHeader;
use backup::timeline::ReplacedCluster;
use futures::future::BoxFuture;
use futures::{StreamExt as _, TryStreamExt as _, stream};
use serde::{Deserialize, Serialize};

use crate::segments::{self, Log};
use crate::snapshots::{PARALLEL, RemoteSnapshot};
use crate::timelines::{BackupEntry, BackupTimelines, TimelineId};
use crate::{Bucket, Error, RecoveryKey};

const CHOICE: &str = "lines.json";
const CHOICE_BYTES_MAX: usize = 1 << 20;

/// The contents of [`CHOICE`].
#[derive(Default, Serialize, Deserialize)]
struct TimelineChoice {
    /// A restore takes these timelines only by name, whatever they write later.
    dropped: BTreeSet<TimelineId>,
}

pub struct BucketSurvey {
    pub(crate) snapshots: Vec<RemoteSnapshot>,
    pub(crate) logs: BTreeMap<u64, Log>,
    pub timelines: BackupTimelines,
    /// Why the administrator's choice between timelines cannot be read.
    pub choice_problem: Option<String>,
}

impl Bucket {
    /// Lists each log only from its newest base, so its cost does not grow with the retention. Reads each description
    /// once in the life of this process.
    pub async fn survey(&self) -> Result<BucketSurvey, Error> {
        self.survey_from(None, newest_base).await
    }

    /// Lists the whole logs. With the key, a snapshot whose description is lost is known by its own header.
    pub fn survey_with<'a>(&'a self, key: Option<&'a RecoveryKey>) -> BoxFuture<'a, Result<BucketSurvey, Error>> {
        self.survey_from(key, |_, _| 0)
    }

    /// `log_start` gives the revision from which the log of a cluster is listed.
    fn survey_from<'a>(
        &'a self,
        key: Option<&'a RecoveryKey>,
        log_start: fn(&[RemoteSnapshot], u64) -> u64,
    ) -> BoxFuture<'a, Result<BucketSurvey, Error>> {
        Box::pin(async move {
            // A timeline uploads a snapshot before its first segment, so this order shows no new timeline as one without snapshots.
            let clusters = segments::clusters(self).await?;
            let objects = self.list().await?;
            let mut snapshots = self.remotes(&objects).await?;
            for remote in snapshots.iter_mut().filter(|remote| remote.listed.problem.is_some()) {
                let Some(key) = key else { break };
                if let Ok(header) = Error::of_object(self.fetch_header(&remote.listed.name, key).await)? {
                    remote.listed.header = header;
                }
            }

            let mut listings = Vec::new();
            for cluster in clusters {
                let listing = segments::list_since(self, cluster, log_start(&snapshots, cluster));
                listings.push(async move { listing.await.map(|log| (cluster, log)) });
            }
            let mut logs: BTreeMap<u64, Log> = stream::iter(listings).buffered(PARALLEL).try_collect().await?;
            logs.retain(|_, log| !log.is_empty());

            let choice = match objects.iter().any(|object| object.name == CHOICE) {
                true => Error::of_object(self.choice().await)?,
                false => Ok(TimelineChoice::default()),
            };
            let choice_problem = choice.as_ref().err().map(Error::to_string);
            let timelines =
                BackupTimelines::new(self.location(""), traces(&snapshots, &logs), &choice.unwrap_or_default().dropped);
            Ok(BucketSurvey { snapshots, logs, timelines, choice_problem })
        })
    }

    async fn choice(&self) -> Result<TimelineChoice, Error> {
        let text = self.get_start(CHOICE, CHOICE_BYTES_MAX).await?;
        apimachinery::json::from_slice(&text)
            .map_err(|why| Error::Damaged { location: self.location(CHOICE), why: why.to_string() })
    }

    /// Makes `timeline` the one that restores take. Deletes nothing, and a later choice can undo it. Returns the new timelines.
    pub async fn choose(&self, timeline: TimelineId) -> Result<BackupTimelines, Error> {
        let mut timelines = self.survey().await?.timelines;
        let choice = TimelineChoice { dropped: timelines.keep_only(timeline)? };
        self.put(CHOICE, &serde_json::to_vec(&choice).map_err(std::io::Error::from)?).await?;
        Ok(timelines)
    }
}

/// The revision of a cluster's newest base, or else of its newest snapshot.
fn newest_base(snapshots: &[RemoteSnapshot], cluster: u64) -> u64 {
    let own = snapshots.iter().filter(|one| one.header().cluster == Some(cluster));
    own.map(|one| (one.is_base(), one.header().revision)).max().map_or(0, |(_, revision)| revision)
}

fn traces<'a>(snapshots: &'a [RemoteSnapshot], logs: &BTreeMap<u64, Log>) -> BTreeMap<u64, Vec<BackupEntry<'a>>> {
    let mut traces = BTreeMap::<u64, Vec<BackupEntry<'a>>>::new();
    for remote in snapshots.iter().filter(|remote| !remote.is_late) {
        let header = remote.header();
        let is_listed = remote.listed.problem.is_none();
        let Some(cluster) = header.cluster else { continue };
        let revision = header.revision;
        let time = header.created.cast_signed();
        let stored = remote.described.map(|millis| millis / 1000);
        traces.entry(cluster).or_default().push(BackupEntry {
            revision,
            time,
            stored,
            header: Some(header),
            is_listed,
        });
    }
    for (cluster, log) in logs {
        // Checksums alone remain if somebody deletes a timeline by hand.
        if !traces.contains_key(cluster) && log.values().all(|stored| stored.object.is_none()) {
            continue;
        }
        traces.entry(*cluster).or_default().extend(log.iter().map(|(segment, stored)| BackupEntry {
            revision: segment.to,
            time: segment.ended / 1000,
            stored: stored.object.as_ref().map(|object| object.modified / 1000),
            header: None,
            is_listed: true,
        }));
    }
    traces
}

impl BucketSurvey {
    /// Whether a cluster has used the log archive.
    pub fn has_log(&self, cluster: u64) -> bool {
        self.logs.contains_key(&cluster)
    }

    /// The snapshots of a cluster, newest first.
    pub(crate) fn snapshots_of(&self, cluster: u64) -> Vec<&RemoteSnapshot> {
        let mut own: Vec<_> = self.snapshots.iter().filter(|one| one.header().cluster == Some(cluster)).collect();
        own.sort_by(|a, b| b.order().cmp(&a.order()));
        own
    }

    /// The timelines from which a cluster takes over if it is restored now from the snapshot with this header.
    pub fn replaced_by_restore_of(&self, header: &SnapshotHeader) -> Vec<ReplacedCluster> {
        let earlier: Vec<u64> = header.cluster.into_iter().chain(header.earlier.iter().copied()).collect();
        self.timelines.replaced_by(&earlier, None)
    }
}
