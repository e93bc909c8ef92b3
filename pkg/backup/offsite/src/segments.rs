//! The segments of the log archive, and their checksums.
//!
//! A checksum is the name of an empty object, so one listing returns a thousand of them. It also shows that a segment
//! is missing at the end of the archive. Version 0.2.0 wrote none.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use futures::future::try_join;

use crate::checksum::Checksum;
use crate::objects::BucketObject;
use crate::{Bucket, Error};

const LOG: &str = "log";
const CHECKSUMS: &str = "checksums";
/// The encryption alone needs more.
const BYTES_MIN: u64 = 200;

/// Sorts by the first revision.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct LogSegment {
    /// It has the changes after `from`, up to `to`.
    pub from: u64,
    pub to: u64,
    /// The Unix time of its end, in milliseconds.
    pub ended: i64,
}

impl LogSegment {
    fn name_in(&self, directory: &str, cluster: u64, ending: &str) -> String {
        format!("{directory}/{cluster:016x}/{:020}-{:020}-{}.{ending}", self.from, self.to, self.ended)
    }

    pub fn name(&self, cluster: u64) -> String {
        self.name_in(LOG, cluster, "age")
    }

    pub fn checksum_name(&self, cluster: u64, checksum: &Checksum) -> String {
        self.name_in(CHECKSUMS, cluster, &checksum.to_string())
    }

    /// The cluster, the segment and the ending, if [`Self::name_in`] made this name.
    fn parse<'a>(directory: &str, name: &'a str) -> Option<(u64, Self, &'a str)> {
        let (cluster, file) = name.strip_prefix(directory)?.strip_prefix('/')?.split_once('/')?;
        let cluster = u64::from_str_radix(cluster, 16).ok()?;
        let (span, ending) = file.split_once('.')?;
        let [from, to, ended] = span.split('-').collect::<Vec<_>>()[..] else { return None };
        let segment = Self { from: from.parse().ok()?, to: to.parse().ok()?, ended: ended.parse().ok()? };
        (segment.name_in(directory, cluster, ending) == name).then_some((cluster, segment, ending))
    }
}

/// The traces of one segment in the bucket.
#[derive(Default)]
pub(crate) struct StoredSegment {
    pub object: Option<BucketObject>,
    pub checksum: Option<Checksum>,
}

/// The segments of one cluster, in order.
pub(crate) type Log = BTreeMap<LogSegment, StoredSegment>;

/// The clusters that have a folder of segments or of checksums.
pub(crate) async fn clusters(bucket: &Bucket) -> Result<BTreeSet<u64>, Error> {
    let (logs, checksums) = try_join(bucket.folders_in(LOG), bucket.folders_in(CHECKSUMS)).await?;
    Ok(logs.iter().chain(&checksums).filter_map(|name| u64::from_str_radix(name, 16).ok()).collect())
}

/// The segments that begin at one of these revisions.
pub(crate) async fn list_range(bucket: &Bucket, cluster: u64, revisions: Range<u64>) -> Result<Log, Error> {
    let names = format!("{:020}", revisions.start)..format!("{:020}", revisions.end);
    let [of_segments, of_checksums] = [LOG, CHECKSUMS].map(|directory| format!("{directory}/{cluster:016x}"));
    let (objects, checksums) =
        try_join(bucket.list_between(&of_segments, &names), bucket.list_between(&of_checksums, &names)).await?;

    let mut log = Log::new();
    add_objects(&mut log, objects);
    for (_, segment, ending) in checksums.iter().filter_map(|object| LogSegment::parse(CHECKSUMS, &object.name)) {
        if let Some(checksum) = Checksum::parse(ending) {
            log.entry(segment).or_default().checksum = Some(checksum);
        }
    }

    // A segment and its checksum may both have arrived between the ends of the two listings.
    if let Some(from) = log.iter().find(|(_, stored)| stored.object.is_none()).map(|(segment, _)| segment.from) {
        add_objects(&mut log, bucket.list_between(&of_segments, &(format!("{from:020}")..names.end)).await?);
    }
    Ok(log)
}

fn add_objects(log: &mut Log, objects: Vec<BucketObject>) {
    for object in objects {
        if let Some((_, segment, "age")) = LogSegment::parse(LOG, &object.name) {
            log.entry(segment).or_default().object = Some(object);
        }
    }
}

/// The segments with the changes after a revision, and a few before them.
pub(crate) async fn list_since(bucket: &Bucket, cluster: u64, revision: u64) -> Result<Log, Error> {
    let mut log = Log::new();
    let mut end = u64::MAX;
    // A listing only goes forward, and the segment that has this revision may have begun much earlier.
    for distance in [1 << 8, 1 << 12, 1 << 16, u64::MAX] {
        let start = revision.saturating_sub(distance);
        log.extend(list_range(bucket, cluster, start..end).await?);
        if start == 0 || log.keys().next().is_some_and(|first| first.from <= revision) {
            break;
        }
        end = start;
    }
    Ok(log)
}

/// The segments of a cluster that exist, in order.
pub(crate) async fn list(bucket: &Bucket, cluster: u64) -> Result<Vec<LogSegment>, Error> {
    let objects = bucket.list_below(&format!("{LOG}/{cluster:016x}")).await?;
    let parsed = objects.iter().filter_map(|object| LogSegment::parse(LOG, &object.name));
    Ok(parsed.filter(|(of, _, ending)| *of == cluster && *ending == "age").map(|(_, segment, _)| segment).collect())
}

pub(crate) async fn upload(bucket: &Bucket, cluster: u64, segment: LogSegment, bytes: &[u8]) -> Result<(), Error> {
    let checksum = bucket.put(&segment.name(cluster), bytes).await?;
    // A restore does not need the checksum, so the next segments do not wait for it.
    if let Err(error) = bucket.put_empty(&segment.checksum_name(cluster, &checksum)).await {
        tracing::warn!(%error, "cannot upload the checksum of a segment");
    }
    Ok(())
}

/// Checks a segment as far as that is possible without the recovery key.
pub(crate) async fn verify(bucket: &Bucket, name: String, stored: &StoredSegment, rereads: bool) -> Result<(), Error> {
    match (&stored.object, &stored.checksum) {
        (None, _) => Err(Error::NotFound(bucket.location(&name))),
        (Some(object), Some(checksum)) => bucket.verify(object, checksum, rereads).await,
        (Some(object), None) if object.size < BYTES_MIN => Err(bucket.damaged(object, "it is truncated")),
        (Some(_), None) => Ok(()),
    }
}

/// The segments after the last gap, as one.
pub(crate) fn last_run(segments: &[LogSegment]) -> Option<LogSegment> {
    segments.iter().copied().reduce(|run, next| match next {
        next if next.from > run.to => next,
        next if next.to > run.to => LogSegment { from: run.from, ..next },
        _ => run,
    })
}
