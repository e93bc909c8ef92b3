//! Finds the goal for a whole namespace.

use apimachinery::meta::ObjectExt as _;
use backup_coverage::unfinished::NAMESPACE_MARK;
use export::Omission;
use futures::future::LocalBoxFuture;
use jiff::Timestamp;
use serde_json::Value;

use super::{RecoveryRun, Undo, UndoPlanner};
use crate::context::{RecoveryContext, RunningCluster};
use crate::error::RecoveryError;
use crate::facts::backups::{self, WantedObjects};
use crate::facts::objects::StateReader;
use crate::facts::states::{self, SavedState};
use crate::mark;
use crate::plan::application::{Application, anchor};
use crate::plan::backups::SavedObjects;
use crate::plan::choice::{ChosenGoal, UndoOrigin};
use crate::plan::data::id_at;
use crate::plan::goal::UndoGoal;
use crate::plan::objects::{NAMESPACE, ObjectName, ObjectSet, StatePoint};

/// What the user has asked a namespace to return from.
pub enum NamespaceSource {
    /// The missing objects return from the newest state that has the namespace.
    Newest,
    /// The missing objects return from this snapshot.
    Snapshot(SavedState),
    /// Objects and data go back to a point in time, which has this state.
    Moment(SavedState, Timestamp),
    /// Objects and data go back to the backup with this ID.
    Backup(String),
}

/// The objects from which a namespace returns.
struct NamespaceState {
    objects: ObjectSet,
    point: StatePoint,
    description: String,
}

impl NamespaceState {
    fn of_backup(saved: &SavedObjects) -> Self {
        let description = format!("{}, from the backup of a PVC", states::describe_time(saved.point.time));
        Self { objects: saved.objects.clone(), point: saved.point, description }
    }
}

impl Undo {
    /// `words` are the same for all runs that ask for the same state.
    pub fn of_namespace<'a>(
        context: &'a RecoveryContext,
        running: &'a RunningCluster,
        name: &'a str,
        source: NamespaceSource,
        words: &'a str,
    ) -> LocalBoxFuture<'a, Result<Self, RecoveryError>> {
        Box::pin(async move {
            let mut planner = UndoPlanner::new(context, running).await?;
            let full_name = ObjectName::new("", NAMESPACE, name);
            let present = planner.live.get(&full_name);
            if present.is_some_and(Value::is_deleting) {
                return Err(RecoveryError::Deleting(format!("namespace {name}")));
            }
            let sets_back = matches!(source, NamespaceSource::Moment(..) | NamespaceSource::Backup(_));
            let earlier = match present.and_then(mark::of_namespace) {
                Some((_, other))
                    if !sets_back && (other.contains("--to ") || other.contains("--version ")) && other != words =>
                {
                    let command = format!("{} {other}", full_name.command());
                    return Err(RecoveryError::OtherUndo { namespace: name.to_owned(), command });
                }
                earlier => earlier.filter(|(_, goal)| *goal == words),
            };
            let is_resumed = earlier.is_some();
            let id = earlier.map_or_else(|| id_at(Timestamp::now()), |(id, _)| id.to_owned());

            let (state, moment) = match source {
                NamespaceSource::Newest => (planner.newest_state(&full_name).await?, None),
                NamespaceSource::Snapshot(state) => (planner.read_state(&state, name)?, None),
                NamespaceSource::Moment(state, moment) => (planner.read_state(&state, name)?, Some(moment)),
                NamespaceSource::Backup(id) => planner.backup_with_id(&full_name, &id).await?,
            };
            let mark = (NAMESPACE_MARK.to_owned(), format!("{id}:{words}"));
            planner.plan(goal_in(state, &full_name, moment)?, RecoveryRun { id, is_resumed, mark }).await
        })
    }
}

/// Only a `moment` sets objects and data back.
fn goal_in(state: NamespaceState, name: &ObjectName, moment: Option<Timestamp>) -> Result<ChosenGoal, RecoveryError> {
    let NamespaceState { objects, point, description } = state;
    let Some(application) = Application::find(&objects, name) else {
        return Err(RecoveryError::NotInState { state: description, wanted: format!("whole namespace {}", name.name) });
    };

    let finished = objects.within(&name.name).filter(|(_, it)| objects.omission(it) == Some(Omission::Finished));
    Ok(ChosenGoal {
        goal: UndoGoal { sets_back: moment.is_some(), ..UndoGoal::new(application, point.time, moment.into()) },
        origin: UndoOrigin::State(description),
        state: Some(point),
        notes: finished.map(|(_, object)| export::finished_note(object)).collect(),
    })
}

impl UndoPlanner<'_> {
    fn read_state(
        &self,
        SavedState { path, archive }: &SavedState,
        name: &str,
    ) -> Result<NamespaceState, RecoveryError> {
        let description = states::describe(path, archive);
        if states::whole_namespace(archive, name).is_none() {
            return Err(RecoveryError::NotInState { state: description, wanted: format!("whole namespace {name}") });
        }
        let objects = StateReader::new(self.context, archive, Some(name))?.all(archive)?;
        Ok(NamespaceState { objects, point: states::point_of(archive), description })
    }

    /// The backups of a deleted namespace's PVCs have its objects too. They may be newer than the last snapshot, and they stay
    /// long after that has expired.
    async fn newest_state(&self, name: &ObjectName) -> Result<NamespaceState, RecoveryError> {
        let present = self.live.get(name);
        let of_snapshots = match states::of_namespace(self.context, self.running.id, &name.name, present).await {
            Ok(state) => Ok(self.read_state(&state, &name.name)?),
            Err(error @ (RecoveryError::UnknownNamespace { .. } | RecoveryError::YoungNamespace(_))) => Err(error),
            Err(error) => return Err(error),
        };
        let is_continued = |objects: &ObjectSet| objects.get(name).map(Value::uid) == present.map(Value::uid);
        if of_snapshots.as_ref().is_ok_and(|state| is_continued(&state.objects)) {
            return of_snapshots;
        }

        let backups = self.read_backups(&name.name, &|_| WantedObjects::Newest).await;
        let whole =
            backups.objects.values().filter(|it| anchor(&it.objects, name).is_some() && !is_continued(&it.objects));
        match whole.max_by_key(|saved| saved.point.revision) {
            Some(saved) if of_snapshots.as_ref().map_or(true, |state| state.point.revision < saved.point.revision) => {
                Ok(NamespaceState::of_backup(saved))
            }
            _ => of_snapshots,
        }
    }

    async fn backup_with_id(
        &self,
        name: &ObjectName,
        id: &str,
    ) -> Result<(NamespaceState, Option<Timestamp>), RecoveryError> {
        let wanted = &|_: &_| WantedObjects::All;
        let backups = backups::of_namespace(self.context, self.running, &self.live, &name.name, wanted).await?;
        let entry = backups.entries.iter().find(|entry| entry.id == id);
        let Some((entry, saved)) = entry.and_then(|entry| Some((entry, backups.objects_of(entry)?))) else {
            return Err(RecoveryError::NoObjectsInBackup { namespace: name.name.clone(), id: id.to_owned() });
        };
        Ok((NamespaceState::of_backup(saved), Some(entry.time)))
    }
}
