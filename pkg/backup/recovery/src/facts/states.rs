//! Finds a state from which objects return: in the bucket, or among this machine's snapshots.

use std::cell::RefCell;
use std::path::{Path, PathBuf};
use std::time::Duration;

use apimachinery::meta::ObjectExt as _;
use backup::{Archive, KeyFilter, SnapshotHeader, directory, restore};
use jiff::{SignedDuration, Timestamp};
use offsite::search::StateSearch;
use offsite::timelines::TimelineId;
use serde::de::DeserializeOwned;
use serde_json::Value;

use super::objects::{self, NamespacePart, StateReader, StoreKey};
use crate::context::{Patience, RecoveryContext, RunningCluster};
use crate::error::RecoveryError;
use crate::mark;
use crate::plan::application::anchor;
use crate::plan::helm;
use crate::plan::objects::{ObjectName, ObjectSet, RELEASE, StatePoint, created};

/// A little more than the default time between two uploads of the log.
const UPLOAD_LIMIT: Duration = Duration::from_secs(20);
/// The log archive counts as off or broken after so many seconds without a write.
const SILENCE_MAX: i64 = 60;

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
fn whole_namespace(archive: &Archive, name: &str) -> Option<Value> {
    export::namespace_in(&archive.state, name).filter(|it| !it.is_deleting() && mark::all_on(it).is_empty())
}

/// Searches the past states of a running cluster for those of one namespace.
pub struct NamespaceStates<'a> {
    pub context: &'a RecoveryContext,
    pub running: &'a RunningCluster,
    pub part: &'a NamespacePart,
}

impl NamespaceStates<'_> {
    async fn newest(
        &self,
        follows_log: bool,
        since: u64,
        matches: &dyn Fn(&Archive) -> bool,
    ) -> Result<Option<SavedState>, RecoveryError> {
        let filter = &|key: &[u8]| self.part.has(key);
        newest(self.context, WantedState { cluster: self.running.id, follows_log, since, filter, matches }).await
    }

    /// The newest snapshot of a namespace that exists. The newest moment would lack what is missing from it.
    pub async fn last_snapshot(&self, live: &Value) -> Result<Option<SavedState>, RecoveryError> {
        let since = created(live).unwrap_or_default().as_second().cast_unsigned();
        let matches =
            |archive: &Archive| whole_namespace(archive, live.name()).is_some_and(|it| it.uid() == live.uid());
        self.newest(false, since, &matches).await
    }

    /// The moment before the deletion of the namespace. `live` is the one that has taken its place.
    pub async fn before_deletion(&self, live: Option<&Value>) -> Result<Option<SavedState>, RecoveryError> {
        wait_for_log(self.context, self.running).await?;
        let name = self.part.name().name;
        let matches = |archive: &Archive| {
            whole_namespace(archive, &name).is_some_and(|it| live.is_none_or(|live| it.uid() != live.uid()))
        };
        self.newest(true, 0, &matches).await
    }

    /// The newest state with all these applications, and then the step of the log before it, if there is one. One command
    /// deletes several objects, and a step may end between any two of them.
    pub async fn last_with(&self, names: &[ObjectName]) -> Result<Vec<SavedState>, RecoveryError> {
        wait_for_log(self.context, self.running).await?;
        let finder = RefCell::new(NameFinder { context: self.context, names, keys: Vec::new(), last: None });
        let steps = RefCell::new([None, None]);
        let matches = |archive: &Archive| {
            let has_them = finder.borrow_mut().finds(archive);
            if has_them {
                steps.replace_with(|[_, last]| [last.take(), Some(archive.clone())]);
            }
            has_them
        };
        let Some(found) = self.newest(true, 0, &matches).await? else { return Ok(Vec::new()) };

        let [before, last] = steps.into_inner();
        let revision = found.archive.header.revision;
        let is_step = last.is_some_and(|last| last.header.revision == revision);
        let before = before.filter(|before| is_step && before.header.revision < revision);
        let before = before.map(|archive| SavedState { path: found.path.clone(), archive });
        Ok([found].into_iter().chain(before).collect())
    }

    /// The state that an earlier run has chosen.
    pub async fn at(&self, point: StatePoint) -> Result<SavedState, RecoveryError> {
        // The log rounds its times up.
        let since = point.time.as_second().cast_unsigned().saturating_sub(1);
        let matches = |archive: &Archive| archive.header.revision == point.revision;
        self.newest(true, since, &matches).await?.ok_or(RecoveryError::StateGone)
    }
}

/// Tells whether a state has some applications. The log has a state for each second, so it reads only their own records,
/// and those only if one has changed.
struct NameFinder<'a> {
    context: &'a RecoveryContext,
    names: &'a [ObjectName],
    /// The keys that may be theirs.
    keys: Vec<Vec<u8>>,
    /// The last state that was asked about, and the answer.
    last: Option<(Archive, bool)>,
}

impl NameFinder<'_> {
    fn finds(&mut self, archive: &Archive) -> bool {
        let namespace = self.names.first().map_or("", ObjectName::home);
        let keys = self.keys_in(archive, namespace);
        if keys != self.keys {
            (self.keys, self.last) = (keys, None);
        }

        let revision = |state: &Archive, key: &[u8]| state.state.get(key).map(|record| record.mod_revision());
        let is_unchanged = |last: &Archive| self.keys.iter().all(|key| revision(last, key) == revision(archive, key));
        let known = self.last.as_ref().filter(|(last, _)| is_unchanged(last)).map(|(_, answer)| *answer);
        let answer = known.unwrap_or_else(|| whole_namespace(archive, namespace).is_some() && self.reads_them(archive));
        self.last = Some((archive.clone(), answer));
        answer
    }

    /// Looks the names up in each resource that the state has, since only an object tells its kind.
    fn keys_in(&self, archive: &Archive, namespace: &str) -> Vec<Vec<u8>> {
        let mut keys = vec![format!("/registry/core/namespaces/{namespace}").into_bytes()];
        let mut after = Vec::new();
        while let Some(first) = archive.state.range(b"/registry/", Some(&*after).filter(|it| !it.is_empty())).next() {
            let Some(StoreKey { group, plural, .. }) = StoreKey::parse(first.key()) else { break };
            let collection = format!("/registry/{group}/{plural}/");
            for name in self.names {
                let own = if name.kind == RELEASE { helm::record_prefix(&name.name) } else { name.name.clone() };
                let found = archive.state.range(format!("{collection}{namespace}/{own}").as_bytes(), None);
                let count = if name.kind == RELEASE { usize::MAX } else { 1 };
                keys.extend(found.take(count).map(|record| record.key().to_vec()));
            }
            after = [collection.as_bytes(), &[u8::MAX]].concat();
        }
        keys
    }

    /// A record that cannot be decrypted counts as theirs, so that the error comes when the state is read.
    fn reads_them(&self, archive: &Archive) -> bool {
        let mut objects = ObjectSet::default();
        let Ok(reader) = StateReader::new(self.context, archive) else { return true };
        for key in &self.keys {
            match reader.read(archive, key) {
                Ok(found) => found.into_iter().for_each(|(plural, object)| objects.add(plural, object)),
                Err(_) => return true,
            }
        }
        self.names.iter().all(|name| anchor(&objects, name).is_some())
    }
}

/// Waits until the bucket has the log up to now, because a deletion may be seconds old.
pub(super) async fn wait_for_log(context: &RecoveryContext, running: &RunningCluster) -> Result<(), RecoveryError> {
    let (Some(bucket), Some(_)) = (&context.bucket, &context.key) else { return Ok(()) };
    let revision = objects::live_revision(&running.api).await?;
    let is_behind = async || {
        let survey = bucket.survey().await?;
        let timeline = survey.timelines.all().iter().find(|it| it.id.0 == running.id && it.revision < revision);
        let is_written =
            timeline.is_some_and(|it| Timestamp::now().duration_since(it.last_write()).as_secs() < SILENCE_MAX);
        Ok::<_, RecoveryError>(is_written && survey.has_log(running.id))
    };

    context.observer.report("Reading the recent changes from the bucket.");
    let patience = Patience::of(UPLOAD_LIMIT);
    while is_behind().await? && patience.lasts().await {}
    Ok(())
}

/// A search among the past states of a running cluster.
struct WantedState<'a> {
    cluster: u64,
    /// Whether the moments between the snapshots count.
    follows_log: bool,
    /// No earlier state can match. Unix time in seconds.
    since: u64,
    filter: KeyFilter<'a>,
    matches: &'a dyn Fn(&Archive) -> bool,
}

/// The bucket counts only with the recovery key.
async fn newest(context: &RecoveryContext, wanted: WantedState<'_>) -> Result<Option<SavedState>, RecoveryError> {
    let WantedState { cluster, follows_log, since, filter, matches } = wanted;
    let local = if context.timeline.is_none() { newest_local(context, since, filter, matches)? } else { None };
    let (Some(bucket), Some(key)) = (&context.bucket, &context.key) else { return Ok(local) };

    let survey = bucket.survey_with(Some(key)).await?;
    let own_timeline = survey.timelines.all().iter().map(|timeline| timeline.id).find(|id| *id == TimelineId(cluster));
    let since = local.as_ref().map_or(since, |found| found.archive.header.created);
    let timeline = context.timeline.or(own_timeline);
    let search = StateSearch { bucket, key, survey: &survey, timeline, follows_log, since, is_wanted: matches };
    let mut problems = Vec::new();
    let remote = search.newest_part(filter, &mut problems).await?;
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
    filter: KeyFilter<'_>,
    matches: &dyn Fn(&Archive) -> bool,
) -> Result<Option<SavedState>, RecoveryError> {
    for LocalSnapshot { path, .. } in local_snapshots(context)?.into_iter().filter(|it| it.header.created >= since) {
        match restore::open_part(&path, filter) {
            Ok(archive) if matches(&archive) => return Ok(Some(SavedState { path, archive })),
            Ok(_) => {}
            Err(error) => context.observer.warn(&error.to_string()),
        }
    }
    Ok(None)
}
