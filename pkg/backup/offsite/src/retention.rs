//! Deletes old backups. Only intact snapshots count as kept.
//!
//! A timeline deletes its own backups, and those of its ancestors once it has been the only current timeline for a day. A drill
//! looks like a restore until production uploads again, and must not have deleted anything by then.

use std::time::Duration;

use futures::future::BoxFuture;
use futures::{StreamExt as _, TryStreamExt as _, stream};
use jiff::{SignedDuration, Timestamp};

use crate::check::age;
use crate::snapshots::{PARALLEL, RemoteSnapshot};
use crate::{Bucket, BucketSurvey, Error, segments};

const PROBATION: SignedDuration = SignedDuration::from_hours(24);

impl BucketSurvey {
    /// The clusters whose backups `cluster` may delete.
    fn prunable_by(&self, cluster: u64) -> Vec<u64> {
        let ancestors = match self.timelines.current()[..] {
            [own] if own.id.0 == cluster && own.age(Timestamp::now()) > PROBATION => &own.earlier[..],
            _ => &[],
        };
        let is_kept = |id: &u64| self.timelines.get(*id).is_some_and(|timeline| timeline.is_dropped);
        [cluster].into_iter().chain(ancestors.iter().copied().filter(|id| !is_kept(id))).collect()
    }

    /// The snapshots that `cluster` may delete, newest first.
    fn prunable_snapshots(&self, cluster: u64) -> Vec<&RemoteSnapshot> {
        self.prunable_by(cluster).into_iter().flat_map(|id| self.snapshots_of(id)).collect()
    }
}

impl Bucket {
    /// Deletes the oldest snapshots that a node saved as `name` until `keep` are left. Returns the deleted ones. Without
    /// a `cluster`, the bucket must have only one current timeline.
    pub fn prune<'a>(
        &'a self,
        cluster: Option<u64>,
        name: &'a str,
        node: &'a str,
        keep: usize,
    ) -> BoxFuture<'a, Result<Vec<String>, Error>> {
        Box::pin(async move {
            let survey = self.survey().await?;
            let cluster = match cluster {
                Some(cluster) => cluster,
                None if survey.timelines.all().is_empty() => return Ok(Vec::new()),
                None => survey.timelines.at(None)?.id.0,
            };
            self.prune_snapshots(&survey, cluster, (name, node), keep).await
        })
    }

    pub(crate) async fn prune_snapshots(
        &self,
        survey: &BucketSurvey,
        cluster: u64,
        (name, node): (&str, &str),
        keep: usize,
    ) -> Result<Vec<String>, Error> {
        // The retention of the log decides about its bases.
        let has_log = |one: &RemoteSnapshot| one.header().cluster.is_some_and(|id| survey.logs.contains_key(&id));
        let mut kept = 0;
        let mut old = Vec::new();
        for remote in survey.prunable_snapshots(cluster) {
            if !remote.listed.is_of(name, node) || (remote.is_base() && has_log(remote)) {
                continue;
            }
            if kept >= keep {
                old.push(remote);
            } else if Error::of_object(self.verify_snapshot(remote, false).await)?.is_ok() {
                kept += 1;
            }
        }
        self.delete_snapshots(&old).await
    }

    /// Deletes the segments and bases that no moment within the `retention` needs.
    pub(crate) async fn prune_log(
        &self,
        survey: &BucketSurvey,
        cluster: u64,
        retention: Duration,
    ) -> Result<(), Error> {
        let mut bases = survey.prunable_snapshots(cluster);
        bases.retain(|one| one.is_base());
        // The oldest moment that can be restored needs the last intact base before it.
        for (at, floor) in bases.iter().enumerate() {
            if age(floor.header().created.cast_signed()) > retention
                && Error::of_object(self.verify_snapshot(floor, false).await)?.is_ok()
            {
                let segments = self.delete_segments(survey, cluster, floor.header().revision).await;
                return self.delete_snapshots(&bases[at + 1..]).await.and(segments);
            }
        }
        Ok(())
    }

    async fn delete_segments(&self, survey: &BucketSurvey, cluster: u64, up_to: u64) -> Result<(), Error> {
        let mut deletions = Vec::new();
        for id in survey.prunable_by(cluster) {
            if !survey.has_log(id) {
                continue;
            }

            let log = segments::list_range(self, id, 0..up_to.saturating_add(1)).await?;
            for (segment, stored) in log.into_iter().filter(|(segment, _)| segment.to <= up_to) {
                deletions.push(async move {
                    if let Some(checksum) = &stored.checksum {
                        self.delete(&segment.checksum_name(id, checksum)).await?;
                    }
                    self.delete(&segment.name(id)).await
                });
            }
        }
        stream::iter(deletions).buffer_unordered(PARALLEL).try_collect().await
    }

    /// Deletes from the last to the first. One that is locked does not keep the others.
    async fn delete_snapshots(&self, old: &[&RemoteSnapshot]) -> Result<Vec<String>, Error> {
        let mut deleted = Vec::new();
        let mut refusal = None;
        for name in old.iter().rev().map(|remote| &remote.listed.name) {
            match Error::of_object(self.delete_objects_of(name).await)? {
                Ok(()) => deleted.push(name.clone()),
                Err(error) => refusal = refusal.or(Some(error)),
            }
        }
        refusal.map_or(Ok(deleted), Err)
    }
}
