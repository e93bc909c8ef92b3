//! The names of the log archive's segments.

use crate::{Bucket, Error};

/// Sorts by the first revision.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Segment {
    /// It has the changes after `from`, up to `to`.
    pub from: u64,
    pub to: u64,
    /// The Unix time of its end, in milliseconds.
    pub ended: i64,
}

fn folder(cluster: u64) -> String {
    format!("log/{cluster:016x}")
}

impl Segment {
    pub fn name(&self, cluster: u64) -> String {
        format!("{}/{:020}-{:020}-{}.age", folder(cluster), self.from, self.to, self.ended)
    }

    fn parse(name: &str) -> Option<Self> {
        let [from, to, ended] = name.strip_suffix(".age")?.split('-').collect::<Vec<_>>()[..] else { return None };
        Some(Self { from: from.parse().ok()?, to: to.parse().ok()?, ended: ended.parse().ok()? })
    }
}

/// The segments of a cluster, in order.
pub(crate) async fn list(bucket: &Bucket, cluster: u64) -> Result<Vec<Segment>, Error> {
    Ok(bucket.list(&folder(cluster)).await?.iter().filter_map(|name| Segment::parse(name)).collect())
}

/// The segments after the last gap, as one.
pub(crate) fn last_run(segments: &[Segment]) -> Option<Segment> {
    segments.iter().copied().reduce(|run, next| match next {
        next if next.from > run.to => next,
        next if next.to > run.to => Segment { from: run.from, ..next },
        _ => run,
    })
}
