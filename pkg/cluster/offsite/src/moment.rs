//! Reads the state of a moment from the bucket.

use std::collections::BTreeSet;
use std::pin::pin;

use backup::Archive;
use backup::archive::segment;
use backup::folder::Listed;
use backup::replay::Replay;
use futures::{StreamExt as _, stream};
use jiff::Timestamp;

use crate::snapshots::PARALLEL;
use crate::{Bucket, Error, RecoveryKey, segments};

/// Returns the state at `wanted`, or the last one of the archive. `progress` gets the number of segments read, and of all.
pub async fn fetch(
    bucket: &Bucket,
    key: &RecoveryKey,
    wanted: Option<Timestamp>,
    progress: impl Fn(usize, usize),
) -> Result<Archive, Error> {
    let base = choose(bucket.snapshots().await?, wanted, bucket.location(""))?;
    let archive = bucket.fetch(&base.name, key).await?;
    let cluster = archive.header.cluster.unwrap_or(0);
    let mut replay = Replay::new(archive, wanted);
    let mut later = segments::list(bucket, cluster).await?;
    later.retain(|segment| segment.to > replay.revision());
    let count = later.len();
    let download = |segment: segments::Segment| async move { (segment, bucket.get(&segment.name(cluster)).await) };
    let mut downloads = pin!(stream::iter(later).map(download).buffered(PARALLEL).enumerate());
    while let Some((at, (segment, encrypted))) = downloads.next().await {
        if !replay.needs(segment.from) {
            break;
        }
        let location = bucket.location(&segment.name(cluster));
        replay.apply(key.open(location, &encrypted?, |plain| segment::read(plain))?)?;
        progress(at + 1, count);
    }
    Ok(replay.finish()?)
}

/// The snapshot with the highest revision among those from before the moment. Revisions grow across restores.
fn choose(mut all: Vec<Listed>, wanted: Option<Timestamp>, location: String) -> Result<Listed, Error> {
    all.retain(|one| one.problem.is_none());
    let replaced: BTreeSet<u64> = all.iter().flat_map(|one| one.header.earlier.iter().copied()).collect();
    let living = all.iter().filter(|one| one.header.cluster.is_some_and(|cluster| !replaced.contains(&cluster)));
    let origins: BTreeSet<_> = living.map(|one| one.header.earlier.last().copied().or(one.header.cluster)).collect();
    if origins.len() > 1 {
        return Err(Error::SeveralClusters(location));
    }
    all.retain(|one| wanted.is_none_or(|wanted| one.header.created.cast_signed() < wanted.as_second()));
    all.into_iter().max_by_key(|one| one.header.revision).ok_or(Error::NoSnapshot(location))
}
