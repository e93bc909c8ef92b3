//! Finds the goal for the applications that the user has named.

use client::ObjectKey;
use component_base::programs::shell_word;
use futures::future::LocalBoxFuture;
use jiff::Timestamp;
use volume_api::volume_operation::DataSource;

use super::{RecoveryRun, Undo, UndoPlanner};
use crate::context::{RecoveryContext, RunningCluster};
use crate::error::RecoveryError;
use crate::facts::backups::{self, WantedObjects};
use crate::facts::history;
use crate::facts::objects::StateReader;
use crate::facts::states::{self, SavedState};
use crate::mark::ApplicationMark;
use crate::plan::application::{Application, find_namesake};
use crate::plan::backups::ClaimBackups;
use crate::plan::choice::{ApplicationPast, ChosenGoal, UndoOrigin, VersionRow};
use crate::plan::data::{DataTarget, id_at};
use crate::plan::goal::UndoGoal;
use crate::plan::history::ChangeScope;
use crate::plan::objects::{
    CLAIM, NAMESPACE, ObjectName, ObjectSet, StatePoint, command_for, listed, operator_of, uses_claim,
};

pub struct UndoRequest {
    pub name: ObjectName,
    /// Further names in the same namespace.
    pub others: Vec<ObjectName>,
    /// The moment to go back to, instead of that before the last change.
    pub moment: Option<Timestamp>,
    /// The state of that moment. A PVC needs none.
    pub state: Option<SavedState>,
    /// The ID of a backup, of a change, or of a version of a PVC.
    pub version: Option<String>,
    /// The namespace for a copy.
    pub into: Option<String>,
}

impl UndoRequest {
    pub fn of(name: ObjectName) -> Self {
        Self { name, others: Vec::new(), moment: None, state: None, version: None, into: None }
    }

    pub fn names(&self) -> Vec<ObjectName> {
        [&self.name].into_iter().chain(&self.others).cloned().collect()
    }

    pub fn is_only_data(&self) -> bool {
        self.names().iter().all(|name| name.kind == CLAIM)
    }

    /// The same text for all runs that ask for the same thing.
    pub fn command(&self) -> String {
        command_for(&self.names()) + &self.flags()
    }

    /// Each flag has a space before it.
    fn flags(&self) -> String {
        let flags = [
            self.moment.map(|time| format!(" --to {time}")),
            self.version.as_ref().map(|id| format!(" --version {}", shell_word(id))),
            self.into.as_ref().map(|namespace| format!(" --into {namespace}")),
        ];
        flags.into_iter().flatten().collect()
    }

    fn data_target(&self) -> DataTarget {
        match &self.version {
            Some(id) if self.is_only_data() => DataTarget::Version(id.clone()),
            _ => self.moment.into(),
        }
    }

    fn unknown(&self, live: &ObjectSet, since: Option<Timestamp>) -> RecoveryError {
        let mut missing = self.names();
        missing.retain(|name| Application::find(live, name).is_none());
        let similar = missing.first().and_then(|name| find_namesake(live, name)).map(|name| name.command());
        let namespace = self.name.namespace.clone();
        RecoveryError::UnknownApplication { namespace, name: listed(&missing), since, similar }
    }

    /// Refuses a workload that an operator makes, because the operator would set it forward again.
    fn check_not_operated(&self, live: &ObjectSet) -> Result<(), RecoveryError> {
        let names = self.names();
        for name in names.iter().filter(|name| name.is_workload() && self.into.is_none()) {
            let owner = live.get(name).and_then(operator_of).filter(|it| live.has(it) && !names.contains(it));
            if let Some(owner) = owner {
                let command = owner.command();
                return Err(RecoveryError::Operated { name: name.to_string(), owner: owner.to_string(), command });
            }
        }
        Ok(())
    }

    /// The annotation of an earlier run of the same command. A command without flags does not replace an unfinished one.
    fn earlier_run(&self, live: &ObjectSet) -> Result<Option<ApplicationMark>, RecoveryError> {
        let command = self.command();
        let target = ObjectName::new("", NAMESPACE, self.into.as_ref().unwrap_or(&self.name.namespace));
        match live.get(&target).and_then(|namespace| ApplicationMark::read(namespace, &self.name)) {
            Some(other) if other.command != command && command == command_for(&self.names()) => {
                Err(RecoveryError::OtherUndo { namespace: target.name, command: other.command })
            }
            earlier => Ok(earlier.filter(|mark| mark.command == command)),
        }
    }
}

impl Undo {
    pub fn of_application<'a>(
        context: &'a RecoveryContext,
        running: &'a RunningCluster,
        request: &'a UndoRequest,
    ) -> LocalBoxFuture<'a, Result<Self, RecoveryError>> {
        Box::pin(async move {
            let mut planner = UndoPlanner::new(context, running).await?;
            request.check_not_operated(&planner.live)?;
            let earlier = request.earlier_run(&planner.live)?;
            let is_resumed = earlier.is_some();

            let (mut chosen, rows) = match &earlier {
                Some(mark) => (planner.resume(request, mark).await?, Vec::new()),
                None => planner.choose(request).await?,
            };
            if let Some(namespace) = &request.into {
                chosen.notes.extend(chosen.goal.copy_into(namespace, &planner.live, is_resumed)?);
            }
            chosen.notes.extend(chosen.goal.note_on_neighbours(&planner.live, &request.flags()));

            let id = earlier.map_or_else(|| id_at(Timestamp::now()), |mark| mark.id);
            let state = chosen.state.map(|point| (point.revision, point.time));
            let mark =
                ApplicationMark { id: id.clone(), command: request.command(), state, data: chosen.goal.data.clone() };
            let mark = (request.name.recovery_mark(), serde_json::to_string(&mark)?);
            let undo = planner.plan(chosen, RecoveryRun { id, is_resumed, mark }).await?;

            let data = &undo.data;
            let has_no_data =
                data.refusals.is_empty() && data.promised.iter().all(|row| row.source == DataSource::Empty);
            if undo.goal.application.own.is_empty() && has_no_data {
                return Err(request.unknown(&planner.live, None));
            }
            Ok(Self { rows, ..undo })
        })
    }
}

impl UndoPlanner<'_> {
    /// Returns the goal, and the list of the others.
    async fn choose(&mut self, request: &UndoRequest) -> Result<(ChosenGoal, Vec<VersionRow>), RecoveryError> {
        let names = request.names();
        let exists = Application::find_all(&self.live, &names).is_some();
        if let Some(state) = &request.state {
            return Ok((self.goal_in(state, request, request.data_target())?, Vec::new()));
        }
        if request.is_only_data() {
            return Ok((self.goal_for_claims(request, exists).await?, Vec::new()));
        }

        let id = request.version.as_deref();
        let is_recovered = |name| Application::find(&self.live, name).is_some_and(|it| it.is_as_recovered());
        let is_recovered = id.is_none() && names.iter().all(is_recovered);

        let mut rows = Vec::new();
        let mut since = None;
        // An old change of a running application is not what a person means without naming it.
        let thorough = (id.is_some() || !exists).then_some((history::THOROUGH, WantedObjects::All));
        for (budget, of_neighbours) in [(history::RECENT, WantedObjects::Newest)].into_iter().chain(thorough) {
            let backups = self.backups_of(&names, if exists { WantedObjects::None } else { of_neighbours }).await?;
            let scope = ChangeScope::Application(names.clone());
            let history = history::read(self.context, self.running, scope, budget, &backups).await?;
            self.live = history.objects().clone();
            since = backups.objects.values().map(|saved| saved.point.time).chain(history.since).min();

            let past = ApplicationPast::of(&names, &history, &backups);
            rows = if id.is_none() { past.rows() } else { Vec::new() };
            if let Some(chosen) = past.choose(id).filter(|_| !is_recovered) {
                return Ok((chosen, rows));
            }
        }

        let Some(present) = Application::find_all(&self.live, &names).filter(|_| id.is_none()) else {
            let unknown_version = |id: &str| RecoveryError::UnknownVersion {
                name: listed(&names),
                id: id.to_owned(),
                command: command_for(&names),
            };
            return Err(id.map_or_else(|| request.unknown(&self.live, since), unknown_version));
        };
        let origin = if is_recovered { UndoOrigin::Recovered } else { UndoOrigin::Present };
        Ok((ChosenGoal { origin, ..as_it_is(present, DataTarget::Newest) }, rows))
    }

    /// PVCs have versions of their own, so only a deleted one needs the history, for its object.
    async fn goal_for_claims(&mut self, request: &UndoRequest, exists: bool) -> Result<ChosenGoal, RecoveryError> {
        let names = request.names();
        if !exists {
            let no_backups = ClaimBackups::default();
            let scope = ChangeScope::Application(names.clone());
            let history = history::read(self.context, self.running, scope, history::RECENT, &no_backups).await?;
            self.live = history.objects().clone();
            if let Some(mut chosen) = ApplicationPast::of(&names, &history, &no_backups).choose(None) {
                chosen.goal.data = request.data_target();
                return Ok(chosen);
            }
        }
        Ok(as_it_is(self.present(request), request.data_target()))
    }

    /// The named objects that exist. The backups of a missing PVC describe it.
    fn present(&self, request: &UndoRequest) -> Application {
        let existing = Application::find_existing(&self.live, &request.names());
        let existing = existing.unwrap_or_else(|| Application::unknown(request.name.clone()));
        Application { name: request.name.clone(), others: request.others.clone(), ..existing }
    }

    /// The goal that an earlier run has chosen.
    async fn resume(&self, request: &UndoRequest, mark: &ApplicationMark) -> Result<ChosenGoal, RecoveryError> {
        let data = mark.data.clone();
        if let Some(state) = &request.state {
            return self.goal_in(state, request, data);
        }
        let Some((revision, time)) = mark.state else { return Ok(as_it_is(self.present(request), data)) };

        let point = StatePoint { revision, time };
        let backups = self.read_backups(&request.name.namespace, &|_| WantedObjects::All).await;
        match backups.objects.values().find(|saved| saved.point == point) {
            Some(saved) => goal_among(&saved.objects, point, states::describe_time(time), request, data),
            None => self.goal_in(&states::at(self.context, self.running.id, point).await?, request, data),
        }
    }

    fn goal_in(
        &self,
        state: &SavedState,
        request: &UndoRequest,
        data: DataTarget,
    ) -> Result<ChosenGoal, RecoveryError> {
        let SavedState { path, archive } = state;
        let objects = StateReader::new(self.context, archive, Some(&request.name.namespace))?.all(archive)?;
        goal_among(&objects, states::point_of(archive), states::describe(path, archive), request, data)
    }

    /// The backups of the PVCs that are or may have been the application's. Those of its neighbours have its objects too.
    async fn backups_of(
        &self,
        names: &[ObjectName],
        of_neighbours: WantedObjects,
    ) -> Result<ClaimBackups, RecoveryError> {
        let Some(namespace) = names.first().map(|name| &name.namespace) else { return Ok(ClaimBackups::default()) };
        let present = Application::find_existing(&self.live, names);
        let wanted = |claim: &ObjectKey| {
            let name = ObjectName::new(&claim.namespace, CLAIM, &claim.name);
            let is_own = present.as_ref().is_some_and(|present| present.own.contains(&name));
            if is_own || !is_in_use(&self.live, claim) { WantedObjects::All } else { of_neighbours }
        };

        // Without the backups, an undo would pair objects and data of different moments.
        if present.as_ref().is_some_and(|present| present.own_claims().next().is_some()) {
            return backups::of_namespace(self.context, self.running, &self.live, namespace, &wanted).await;
        }
        Ok(self.read_backups(namespace, &wanted).await)
    }

    pub(super) async fn read_backups(
        &self,
        namespace: &str,
        wanted: &dyn Fn(&ObjectKey) -> WantedObjects,
    ) -> ClaimBackups {
        backups::of_namespace_if_readable(self.context, self.running, &self.live, namespace, wanted).await
    }
}

fn is_in_use(live: &ObjectSet, claim: &ObjectKey) -> bool {
    live.within(&claim.namespace)
        .any(|(name, it)| name.is_workload() && live.returns(name) && uses_claim(it, &claim.name))
}

fn as_it_is(application: Application, data: DataTarget) -> ChosenGoal {
    let goal = UndoGoal::new(application, Timestamp::now(), data);
    ChosenGoal { goal, origin: UndoOrigin::Present, state: None, notes: Vec::new() }
}

/// The goal in the saved `objects`, whose state has this `description`.
fn goal_among(
    objects: &ObjectSet,
    point: StatePoint,
    description: String,
    request: &UndoRequest,
    data: DataTarget,
) -> Result<ChosenGoal, RecoveryError> {
    let names = request.names();
    let Some(application) = Application::find_all(objects, &names) else {
        let missing = names.iter().filter(|name| Application::find(objects, name).is_none());
        return Err(RecoveryError::NotInState { state: description, wanted: listed(missing) });
    };
    let goal = UndoGoal::new(application, point.time, data);
    Ok(ChosenGoal { goal, origin: UndoOrigin::State(description), state: Some(point), notes: Vec::new() })
}
