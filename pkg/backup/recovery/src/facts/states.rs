//! Finds a state from which objects return: in the bucket, or among this machine's snapshots.

use std::path::{Path, PathBuf};

use apimachinery::meta::ObjectExt as _;
use backup::{Archive, SnapshotHeader, directory, restore};
use jiff::{SignedDuration, Timestamp};
use offsite::search::StateSearch;
use offsite::timelines::TimelineId;
use serde::de::DeserializeOwned;
use serde_json::Value;

use crate::context::RecoveryContext;
use crate::error::RecoveryError;
use crate::mark;
use crate::plan::objects::{StatePoint, created};

pub struct SavedState {
    /// Its location, for messages.
    pub path: PathBuf,
    pub archive: Archive,
}

pub fn point_of(archive: &Archive) -> StatePoint {
    let time = Timestamp::from_second(archive.header.created.cast_signed()).unwrap_or_default();
    StatePoint { revision: archive.header.revision, time }
}

pub fn describe_time(time: Timestamp) -> String {
    let now = Timestamp::now();
    if apimachinery::stored_time::is_in_future(time, now) {
        return format!("the state of {} by a wrong clock, of unknown age", apimachinery::time::format(time));
    }
    let age = SignedDuration::from_secs(now.duration_since(time).as_secs().max(0));
    format!("the state of {}, {age:#} ago", apimachinery::time::format(time))
}

pub fn describe(path: &Path, archive: &Archive) -> String {
    format!("{}, from {}", describe_time(point_of(archive).time), path.display())
}

/// The objects of a resource of the core group.
pub fn objects<T: DeserializeOwned>(
    archive: &Archive,
    keys: &pki::SecretKeys,
    resource: &str,
) -> Result<Vec<T>, RecoveryError> {
    let all = export::objects_of(&archive.state, keys.clone(), resource);
    all.iter().map(|object| Ok(apimachinery::json::from_value(object)?)).collect()
}

/// The object of a namespace that is neither being deleted nor being recovered.
pub fn whole_namespace(archive: &Archive, name: &str) -> Option<Value> {
    export::namespace_in(&archive.state, name).filter(|it| !it.is_deleting() && mark::of_namespace(it).is_none())
}

/// The newest moment has the damage of a namespace that still exists, so that one returns from its newest snapshot. A
/// deleted one returns from the moment before its deletion.
pub async fn of_namespace(
    context: &RecoveryContext,
    cluster: u64,
    name: &str,
    live: Option<&Value>,
) -> Result<SavedState, RecoveryError> {
    if let Some(live) = live {
        let since = created(live).unwrap_or_default().as_second().cast_unsigned();
        let matches = &|archive: &Archive| whole_namespace(archive, name).is_some_and(|it| it.uid() == live.uid());
        if let Some(found) = newest(context, WantedState { cluster, follows_log: false, since, matches }).await? {
            return Ok(found);
        }
    }

    let matches = &|archive: &Archive| {
        whole_namespace(archive, name).is_some_and(|it| live.is_none_or(|live| it.uid() != live.uid()))
    };
    match newest(context, WantedState { cluster, follows_log: true, since: 0, matches }).await? {
        Some(found) => Ok(found),
        None if live.is_some() => Err(RecoveryError::YoungNamespace(name.to_owned())),
        None => Err(RecoveryError::UnknownNamespace { name: name.to_owned(), directory: context.snapshots.clone() }),
    }
}

/// The state that an earlier run has chosen.
pub async fn at(context: &RecoveryContext, cluster: u64, point: StatePoint) -> Result<SavedState, RecoveryError> {
    let matches = &|archive: &Archive| archive.header.revision == point.revision;
    // The log rounds its times up.
    let since = point.time.as_second().cast_unsigned().saturating_sub(1);
    newest(context, WantedState { cluster, follows_log: true, since, matches }).await?.ok_or(RecoveryError::StateGone)
}

/// A search among the past states of a running cluster.
struct WantedState<'a> {
    cluster: u64,
    /// Whether the moments between the snapshots count.
    follows_log: bool,
    /// No earlier state can match. Unix time in seconds.
    since: u64,
    matches: &'a dyn Fn(&Archive) -> bool,
}

/// The bucket counts only with the recovery key.
async fn newest(context: &RecoveryContext, wanted: WantedState<'_>) -> Result<Option<SavedState>, RecoveryError> {
    let WantedState { cluster, follows_log, since, matches } = wanted;
    let local = if context.timeline.is_none() { newest_local(context, since, matches)? } else { None };
    let (Some(bucket), Some(key)) = (&context.bucket, &context.key) else { return Ok(local) };

    let survey = bucket.survey_with(Some(key)).await?;
    let own_timeline = survey.timelines.all().iter().map(|timeline| timeline.id).find(|id| *id == TimelineId(cluster));
    let since = local.as_ref().map_or(since, |found| found.archive.header.created);
    let timeline = context.timeline.or(own_timeline);
    let search = StateSearch { bucket, key, survey: &survey, timeline, follows_log, since, is_wanted: matches };
    let mut problems = Vec::new();
    let remote = search.newest(&mut problems).await?;
    for problem in problems {
        context.observer.warn(&problem);
    }

    let remote = remote.map(|archive| SavedState { path: bucket.location("").into(), archive });
    Ok(remote.into_iter().chain(local).max_by_key(|found| found.archive.header.revision))
}

pub struct LocalSnapshot {
    pub path: PathBuf,
    pub header: SnapshotHeader,
}

/// The newest first.
pub fn local_snapshots(context: &RecoveryContext) -> Result<Vec<LocalSnapshot>, RecoveryError> {
    let mut all = directory::list(&context.snapshots)?;
    all.reverse();
    Ok(all.into_iter().map(|it| LocalSnapshot { path: context.snapshots.join(&it.name), header: it.header }).collect())
}

pub fn newest_local(
    context: &RecoveryContext,
    since: u64,
    matches: &dyn Fn(&Archive) -> bool,
) -> Result<Option<SavedState>, RecoveryError> {
    for LocalSnapshot { path, .. } in local_snapshots(context)?.into_iter().filter(|it| it.header.created >= since) {
        match restore::open(&path) {
            Ok(archive) if matches(&archive) => return Ok(Some(SavedState { path, archive })),
            Ok(_) => {}
            Err(error) => context.observer.warn(&error.to_string()),
        }
    }
    Ok(None)
}
