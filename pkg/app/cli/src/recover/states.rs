//! Chooses the state from which objects return: in the bucket, or among this machine's snapshots.

use std::cmp::Reverse;

use anyhow::Context as _;
use backup::replay::MissingHistory;
use backup::{Archive, directory, restore};
use config::offsite::RestorePoint;
use offsite::lines::LineId;
use offsite::search::StateSearch;
use serde::de::DeserializeOwned;
use sorting::Sort as _;

use super::request::RecoveryRequest;
use crate::restore::format_time;
use crate::snapshot::source::{SnapshotSource, read_and_warn};

pub fn describe(found: &SnapshotSource) -> String {
    let created = found.archive.header.created;
    let age = jiff::SignedDuration::from_secs((jiff::Timestamp::now().as_second() - created.cast_signed()).max(0));
    format!("the state of {}, {age:#} ago, from {}", format_time(created), found.path.display())
}

/// The objects of a resource of the core group.
pub fn objects<T: DeserializeOwned>(
    archive: &Archive,
    keys: &pki::SecretKeys,
    resource: &str,
) -> anyhow::Result<Vec<T>> {
    let all = export::objects_of(&archive.state, keys.clone(), resource);
    all.iter().map(|it| apimachinery::json::from_value(it).with_context(|| format!("the saved {resource}"))).collect()
}

/// The state that the flags name, or the newest one.
pub async fn named(request: &RecoveryRequest) -> anyhow::Result<SnapshotSource> {
    let directory = request.snapshot_directory();
    let mut source = request.options.source.clone();
    if source.file.is_none() && source.line.is_none() && request.bucket.is_none() {
        let is_early_enough = |archive: &Archive| {
            request.time().is_none_or(|time| archive.header.created.cast_signed() < time.as_second())
        };
        return newest_local(request, 0, &is_early_enough)?.with_context(|| {
            format!(
                "{} has no such snapshot, and no bucket is set: give --etcd-s3 and its flags, or a --config with them",
                directory.display()
            )
        });
    }

    let found = read_and_warn(&source, &directory).await;
    if let Err(error) = &found
        && let Some(offsite::Error::Missing(MissingHistory::Ended(end))) = error.downcast_ref()
    {
        eprintln!("warning: the bucket's last state before that time is of {end:.0}");
        source.to = Some(RestorePoint(Some(*end)));
        return read_and_warn(&source, &directory).await;
    }
    found
}

/// A search among the past states of a running cluster.
pub struct WantedState<'a> {
    pub cluster: u64,
    /// Whether the moments between the snapshots count.
    pub follows_log: bool,
    /// No earlier state can match. Unix time in seconds.
    pub since: u64,
    pub matches: &'a dyn Fn(&Archive) -> bool,
}

/// The bucket counts only with the recovery key.
pub async fn newest(request: &RecoveryRequest, wanted: WantedState<'_>) -> anyhow::Result<Option<SnapshotSource>> {
    let WantedState { cluster, follows_log, since, matches } = wanted;
    let named_line = request.options.source.line;
    let local = if named_line.is_none() { newest_local(request, since, matches)? } else { None };
    let (Some(bucket), Some(key)) = (&request.bucket, &request.key) else { return Ok(local) };

    let survey = bucket.survey_with(Some(key)).await?;
    let own_line = survey.lines.all().iter().map(|line| line.id).find(|id| *id == LineId(cluster));
    let since = local.as_ref().map_or(since, |found| found.archive.header.created);
    let line = named_line.or(own_line);
    let search = StateSearch { bucket, key, survey: &survey, line, follows_log, since, is_wanted: matches };
    let mut problems = Vec::new();
    let remote = search.newest(&mut problems).await?;
    for problem in problems {
        eprintln!("warning: {problem}");
    }

    let remote = remote.map(|archive| SnapshotSource { path: bucket.location("").into(), archive, replaces: None });
    Ok(remote.into_iter().chain(local).max_by_key(|found| found.archive.header.revision))
}

fn newest_local(
    request: &RecoveryRequest,
    since: u64,
    matches: &dyn Fn(&Archive) -> bool,
) -> anyhow::Result<Option<SnapshotSource>> {
    let directory = request.snapshot_directory();
    let mut all = if directory.exists() { directory::list(&directory)? } else { Vec::new() };
    all.sort_stable_by_key(|listed| Reverse((listed.header.created, listed.header.revision)));

    for listed in all.iter().filter(|listed| listed.header.created >= since) {
        let path = directory.join(&listed.name);
        match restore::open(&path) {
            Ok(archive) if matches(&archive) => return Ok(Some(SnapshotSource { path, archive, replaces: None })),
            Ok(_) => {}
            Err(error) => eprintln!("warning: {error}"),
        }
    }
    Ok(None)
}
