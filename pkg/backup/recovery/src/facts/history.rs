//! Reads the recent changes from this machine's snapshots, from the bucket if the key is there, from the backups of PVCs, and
//! from the cluster.

use std::cmp::Reverse;
use std::time::Duration;

use backup::archive::segment::KeyChange;
use backup::{Archive, restore};
use jiff::Timestamp;
use offsite::Bucket;
use offsite::history::{HistoryBudget, HistoryReader};
use offsite::timelines::TimelineId;

use super::backups::{self, WantedObjects};
use super::objects::{self, StateReader};
use super::states::{self, LocalSnapshot};
use crate::context::{Patience, RecoveryContext, RunningCluster};
use crate::error::RecoveryError;
use crate::plan::backups::{ClaimBackups, SavedObjects};
use crate::plan::history::{ChangeHistory, ChangeScope};
use crate::plan::objects::{ObjectName, StatePoint};

/// By default, the log has 2,880 segments between two snapshots.
pub const RECENT: HistoryBudget = HistoryBudget { snapshots: 12, segments: 3000 };
/// For an application that is not among the recent changes: the whole default retention.
pub const THOROUGH: HistoryBudget = HistoryBudget { snapshots: 60, segments: 20_000 };
/// A little more than the default time between two uploads of the log.
const UPLOAD_LIMIT: Duration = Duration::from_secs(20);
/// The log archive counts as off or broken after so many seconds without a write.
const SILENCE_MAX: i64 = 60;

/// The last state of the history is the present one. The `backups` are those of the scope's namespace.
pub async fn read(
    context: &RecoveryContext,
    running: &RunningCluster,
    scope: ChangeScope,
    budget: HistoryBudget,
    backups: &ClaimBackups,
) -> Result<ChangeHistory, RecoveryError> {
    let end = objects::live_revision(&running.api).await?;
    let namespace = scope.namespace().map(str::to_owned);
    let mut local = if context.timeline.is_none() { states::local_snapshots(context)? } else { Vec::new() };
    local.retain(|snapshot| snapshot.header.revision <= end);
    local.truncate(budget.snapshots);
    // A wrong clock must not hide the snapshots after it.
    local.sort_by_key(|snapshot| Reverse(snapshot.header.revision));
    let mut backups = Vec::from_iter(backups.objects.values().filter(|saved| saved.point.revision <= end));
    backups.sort_by_key(|saved| Reverse(saved.point.revision));
    let history = ChangeHistory::new(scope);
    let mut feed = HistoryFeed { context, namespace: namespace.as_deref(), history, local, backups, last: None };

    if let (Some(bucket), Some(key)) = (&context.bucket, &context.key) {
        wait_for_log(context, bucket, running.id, end).await?;
        let survey = bucket.survey_with(Some(key)).await?;
        let timeline = context.timeline.unwrap_or(TimelineId(running.id));
        let mut outcome = Ok(());
        let mut visit = |archive: &Archive, changes: Option<&[KeyChange]>| {
            if outcome.is_ok() && (archive.header.revision <= end || context.timeline.is_some()) {
                outcome = feed.add_local(archive.header.revision).and_then(|()| feed.add(archive, changes));
            }
        };
        for damage in (HistoryReader { bucket, key, survey: &survey, timeline, budget }).read(&mut visit).await? {
            context.observer.warn(&damage.to_string());
        }
        outcome?;
    }

    feed.add_local(u64::MAX)?;
    feed.add_backups(u64::MAX);
    let mut live = objects::live(context, &running.api).await?;
    objects::match_versions(&running.api, feed.history.objects(), &mut live).await?;
    feed.history.add_state(StatePoint { revision: end, time: Timestamp::now() }, &live);
    Ok(feed.history)
}

/// The recent history for a list of changes. That of a namespace also has the newest backup of each of its PVCs.
pub async fn read_for_list(
    context: &RecoveryContext,
    running: &RunningCluster,
    scope: ChangeScope,
) -> Result<ChangeHistory, RecoveryError> {
    let backups = match scope.namespace() {
        Some(namespace) => {
            let live = objects::live(context, &running.api).await?;
            backups::of_namespace_if_readable(context, running, &live, namespace, &|_| WantedObjects::Newest).await
        }
        None => ClaimBackups::default(),
    };
    read(context, running, scope, RECENT, &backups).await
}

/// Waits until the bucket has the log up to this revision, because the mistake may be seconds old.
async fn wait_for_log(
    context: &RecoveryContext,
    bucket: &Bucket,
    cluster: u64,
    revision: u64,
) -> Result<(), RecoveryError> {
    let is_behind = async || {
        let survey = bucket.survey().await?;
        let timeline =
            survey.timelines.all().iter().find(|timeline| timeline.id.0 == cluster && timeline.revision < revision);
        let is_written = timeline
            .is_some_and(|timeline| Timestamp::now().duration_since(timeline.last_write()).as_secs() < SILENCE_MAX);
        Ok::<_, RecoveryError>(is_written && survey.has_log(cluster))
    };

    context.observer.report("Reading the recent changes from the bucket.");
    let patience = Patience::of(UPLOAD_LIMIT);
    while is_behind().await? && patience.lasts().await {}
    Ok(())
}

/// Merges the local snapshots and the backups with the bucket's states, in the order of their revisions.
struct HistoryFeed<'a> {
    context: &'a RecoveryContext,
    namespace: Option<&'a str>,
    history: ChangeHistory,
    /// The snapshots that are still to come, the newest first.
    local: Vec<LocalSnapshot>,
    /// The same for the objects of backups.
    backups: Vec<&'a SavedObjects>,
    last: Option<(Archive, StateReader<'a>)>,
}

impl HistoryFeed<'_> {
    fn add_local(&mut self, before: u64) -> Result<(), RecoveryError> {
        while let Some(snapshot) = self.local.pop_if(|snapshot| snapshot.header.revision < before) {
            if snapshot.header.revision > self.history.reached.revision {
                match restore::open(&snapshot.path) {
                    Ok(archive) => self.add(&archive, None)?,
                    Err(error) => self.context.observer.warn(&error.to_string()),
                }
            }
        }
        Ok(())
    }

    /// Backups fill the time between two snapshots. Where the log has passed their revision, they add nothing.
    fn add_backups(&mut self, before: u64) {
        while let Some(saved) = self.backups.pop_if(|saved| saved.point.revision < before) {
            if saved.point.revision > self.history.reached.revision {
                self.history.add_backup(saved.point, &saved.objects);
            }
        }
    }

    fn add(&mut self, archive: &Archive, changes: Option<&[KeyChange]>) -> Result<(), RecoveryError> {
        let point = states::point_of(archive);
        if point.revision <= self.history.reached.revision {
            return Ok(());
        }

        let with_same_keys = self.last.as_mut().filter(|(last, _)| last.files == archive.files);
        let (Some(changes), Some((last, reader))) = (changes, with_same_keys) else {
            let reader = StateReader::new(self.context, archive, self.namespace)?;
            self.add_backups(point.revision);
            self.history.add_state(point, &reader.all(archive)?);
            self.last = Some((archive.clone(), reader));
            return Ok(());
        };

        let mut updates = Vec::new();
        for change in changes {
            updates.extend(match change {
                KeyChange::Put(record) => {
                    reader.one(archive, record.key())?.map(|it| (ObjectName::of(&it.object), Some(it)))
                }
                KeyChange::Delete(key) => reader.one(last, key)?.map(|it| (ObjectName::of(&it.object), None)),
            });
        }
        last.state = archive.state.clone();
        self.history.add_log_step(point, updates);
        Ok(())
    }
}
