//! The recovery of an application or a namespace while the cluster runs: chooses the goal, plans, and carries the plan out.

use std::time::Duration;

use apimachinery::meta::ObjectExt as _;
use backup_coverage::unfinished::NAMESPACE_MARK;
use backup_coverage::{CoverageGap, RunningWorkload};
use export::Omission;
use futures::future::LocalBoxFuture;
use import::ResourceType;
use jiff::Timestamp;
use serde_json::{Value, json};
use volume_api::volume::LocalVolume;
use volume_api::volume_operation::DataSource;

use crate::context::{Patience, RecoveryContext, RunningCluster};
use crate::effects::hold;
use crate::effects::objects::{PlanWriter, mark_namespace};
use crate::error::RecoveryError;
use crate::facts::objects::StateReader;
use crate::facts::states::{self, SavedState};
use crate::facts::{history, objects, volumes};
use crate::mark::{self, ApplicationMark};
use crate::plan::application::{Application, anchor};
use crate::plan::changes::{ChangeHistory, ChangeScope, StatePoint};
use crate::plan::data::{DataPlan, DataWish, id_at};
use crate::plan::goal::UndoGoal;
use crate::plan::hold::volumes_in;
use crate::plan::objects::{CLAIM, NAMESPACE, ObjectName, ObjectSet, RECOVERED, operator_of, shell_word};
use crate::plan::writes::WritePlan;

/// The time for the pods of a deleted application to end, and for its claims to follow.
const DELETION_LIMIT: Duration = Duration::from_secs(120);

pub struct UndoRequest {
    pub name: ObjectName,
    /// The moment to go back to, instead of that before the last change.
    pub moment: Option<Timestamp>,
    /// The state of that moment. A claim needs none.
    pub state: Option<SavedState>,
    /// The ID of a change, or of a version of a claim.
    pub version: Option<String>,
    /// The namespace for a copy.
    pub into: Option<String>,
}

impl UndoRequest {
    pub fn of(name: ObjectName) -> Self {
        Self { name, moment: None, state: None, version: None, into: None }
    }

    /// The same text for all runs that ask for the same thing.
    pub fn command(&self) -> String {
        let parts = [
            Some(self.name.command()),
            self.moment.map(|time| format!("--to {time}")),
            self.version.as_ref().map(|id| format!("--version {}", shell_word(id))),
            self.into.as_ref().map(|namespace| format!("--into {namespace}")),
        ];
        Vec::from_iter(parts.into_iter().flatten()).join(" ")
    }

    fn unknown(&self) -> RecoveryError {
        RecoveryError::UnknownApplication { namespace: self.name.namespace.clone(), name: self.name.to_string() }
    }
}

/// Where the objects come from.
pub enum UndoOrigin {
    /// With its description.
    State(String),
    /// The state before a change, with the change's summary.
    Change(String),
    /// No earlier state is needed, or none differs.
    Present,
    /// Nothing has changed since the last recovery.
    Recovered,
}

pub struct Undo {
    pub goal: UndoGoal,
    pub origin: UndoOrigin,
    pub objects: WritePlan,
    pub data: DataPlan,
    /// The workloads that should run afterwards.
    pub ran: Vec<RunningWorkload>,
    /// The data of its workloads that has no backup, apart from claims.
    pub gaps: Vec<CoverageGap>,
    /// An earlier run has begun it.
    pub is_resumed: bool,
    /// The command of another recovery in the namespace.
    pub other_unfinished: Option<String>,
    /// The annotation of the namespace while it runs.
    mark: (String, String),
    /// The volumes that a recovery with another goal has held, and that no unfinished one needs.
    left_held: Vec<LocalVolume>,
}

/// A goal, with the point of its state if that is a saved one.
type ChosenGoal = (UndoGoal, UndoOrigin, Option<StatePoint>);

impl Undo {
    /// `words` are the same for all runs that ask for the same state. Only a `moment` sets objects and data back.
    pub fn of_namespace<'a>(
        context: &'a RecoveryContext,
        running: &'a RunningCluster,
        name: &'a str,
        state: Option<SavedState>,
        moment: Option<Timestamp>,
        words: &'a str,
    ) -> LocalBoxFuture<'a, Result<Self, RecoveryError>> {
        Box::pin(async move {
            let mut planner = UndoPlanner::new(context, running).await?;
            let full_name = ObjectName::new("", NAMESPACE, name);
            let present = planner.live.get(&full_name);
            if present.is_some_and(Value::is_deleting) {
                return Err(RecoveryError::Deleting(format!("namespace {name}")));
            }
            let earlier = match present.and_then(mark::of_namespace) {
                Some((_, other)) if other.contains("--to ") && moment.is_none() => {
                    let command = format!("{} {other}", full_name.command());
                    return Err(RecoveryError::OtherUndo { namespace: name.to_owned(), command });
                }
                earlier => earlier.filter(|(_, goal)| *goal == words),
            };
            let is_resumed = earlier.is_some();
            let id = earlier.map_or_else(|| id_at(Timestamp::now()), |(id, _)| id.to_owned());

            let SavedState { path, archive } = match state {
                Some(state) => state,
                None => states::of_namespace(context, running.id, name, present).await?,
            };
            let state = states::describe(&path, &archive);
            let saved = StateReader::new(context, &archive, Some(name))?.all(&archive)?;
            let Some(application) = states::whole_namespace(&archive, name).and(Application::find(&saved, &full_name))
            else {
                return Err(RecoveryError::NotInState { state, wanted: format!("whole namespace {name}") });
            };

            let time = states::point_of(&archive).time;
            let goal = UndoGoal { sets_back: moment.is_some(), ..UndoGoal::new(application, time, moment.into()) };
            let (mut objects, data) = planner.plan(&goal, &id).await?;
            for (_, object) in saved.within(name).filter(|(_, it)| saved.omission(it) == Some(Omission::Finished)) {
                objects.notes.push(export::finished_note(object));
            }
            let mark = (NAMESPACE_MARK.to_owned(), format!("{id}:{words}"));
            planner.finish(goal, UndoOrigin::State(state), (objects, data), is_resumed, mark)
        })
    }

    /// `known` is a history that the caller has read already.
    pub fn of_application<'a>(
        context: &'a RecoveryContext,
        running: &'a RunningCluster,
        request: &'a UndoRequest,
        known: Option<ChangeHistory>,
    ) -> LocalBoxFuture<'a, Result<Self, RecoveryError>> {
        Box::pin(async move {
            let mut planner = UndoPlanner::new(context, running).await?;
            let owner = planner.live.get(&request.name).and_then(operator_of).filter(|it| planner.live.has(it));
            if let (Some(owner), true) = (owner, request.name.is_workload() && request.into.is_none()) {
                let (name, command) = (request.name.to_string(), owner.command());
                return Err(RecoveryError::Operated { name, owner: owner.to_string(), command });
            }

            let command = request.command();
            let target = ObjectName::new("", NAMESPACE, request.into.as_ref().unwrap_or(&request.name.namespace));
            let earlier = planner.live.get(&target).and_then(|it| ApplicationMark::read(it, &request.name));
            let earlier = match earlier {
                Some(other) if other.command != command && command == request.name.command() => {
                    return Err(RecoveryError::OtherUndo { namespace: target.name, command: other.command });
                }
                earlier => earlier.filter(|mark| mark.command == command),
            };

            let is_resumed = earlier.is_some();
            let (mut goal, origin, point) = planner.choose(request, earlier.as_ref(), known).await?;
            let mut notes = Vec::new();
            if let Some(namespace) = &request.into {
                notes = goal.copy_into(namespace, &planner.live, is_resumed)?;
            }

            let id = earlier.map_or_else(|| id_at(Timestamp::now()), |mark| mark.id);
            let (mut objects, data) = planner.plan(&goal, &id).await?;
            objects.notes.extend(notes);
            let has_no_data =
                data.refusals.is_empty() && data.promised.iter().all(|row| row.source == DataSource::Empty);
            if goal.application.own.is_empty() && has_no_data {
                return Err(request.unknown());
            }

            let mark =
                ApplicationMark { id, command, state: point.map(|it| (it.revision, it.time)), data: goal.data.clone() };
            let mark = (request.name.recovery_mark(), serde_json::to_string(&mark)?);
            planner.finish(goal, origin, (objects, data), is_resumed, mark)
        })
    }

    pub fn has_work(&self) -> bool {
        self.is_resumed || self.data.has_work() || self.objects.has_work()
    }

    pub fn run<'a>(
        &'a self,
        context: &'a RecoveryContext,
        running: &'a RunningCluster,
    ) -> LocalBoxFuture<'a, Result<(), RecoveryError>> {
        Box::pin(async move {
            let namespace = self.goal.application.namespace();
            let (key, value) = &self.mark;
            // An operation alone is either completed or rolled back, also without this process.
            let plan = &self.objects;
            if plan.has_work() || !plan.held.is_empty() || plan.covers_namespace || self.goal.copied_from.is_some() {
                mark_namespace(&running.api, namespace, key, Some(value)).await?;
            }

            let mut writer = PlanWriter::new(&running.api, plan);
            hold::set(&running.client, &plan.held, true).await?;
            writer.before_data(&self.data).await?;
            crate::effects::data::run(context, &running.client, &self.data).await?;
            writer.after_data(self.is_resumed).await?;
            hold::end(context, running, &self.goal, plan).await?;
            writer.start().await?;
            hold::set(&running.client, &self.left_held, false).await?;

            self.note_recovery(context, running).await?;
            Ok(mark_namespace(&running.api, namespace, key, None).await?)
        })
    }

    /// See [`RECOVERED`].
    async fn note_recovery(&self, context: &RecoveryContext, running: &RunningCluster) -> Result<(), RecoveryError> {
        let name = &self.goal.application.name;
        if name.kind == NAMESPACE {
            let revision = objects::live_revision(&running.api).await?.to_string();
            return Ok(mark_namespace(&running.api, &name.name, RECOVERED, Some(&revision)).await?);
        }
        if name.kind == CLAIM {
            return Ok(());
        }

        let live = objects::live(context, &running.api).await?;
        let saved = anchor(&live, name).and_then(|object| live.saved(&ObjectName::of(object)));
        if let Some((application, saved)) = Application::find(&live, name).zip(saved) {
            let path = ResourceType::built_in(saved.object.api_version(), &saved.plural).path(&saved.object);
            running
                .api
                .send("PATCH", &path, &json!({"metadata": {"annotations": {RECOVERED: application.digest()}}}))
                .await?;
        }
        Ok(())
    }
}

struct UndoPlanner<'a> {
    context: &'a RecoveryContext,
    running: &'a RunningCluster,
    live: ObjectSet,
}

impl<'a> UndoPlanner<'a> {
    async fn new(context: &'a RecoveryContext, running: &'a RunningCluster) -> Result<Self, RecoveryError> {
        Ok(Self { context, running, live: objects::live(context, &running.api).await? })
    }

    async fn choose(
        &mut self,
        request: &UndoRequest,
        earlier: Option<&ApplicationMark>,
        known: Option<ChangeHistory>,
    ) -> Result<ChosenGoal, RecoveryError> {
        let is_claim = request.name.kind == CLAIM;
        let data = match (earlier, &request.version) {
            (Some(mark), _) => mark.data.clone(),
            (None, Some(id)) if is_claim => DataWish::Version(id.clone()),
            (None, _) => request.moment.into(),
        };
        if let Some(state) = &request.state {
            return self.goal_in(state, request, data);
        }
        if let Some((revision, time)) = earlier.and_then(|mark| mark.state) {
            let state = states::at(self.context, self.running.id, StatePoint { revision, time }).await?;
            return self.goal_in(&state, request, data);
        }

        let present = Application::find(&self.live, &request.name);
        let is_recovered = request.version.is_none() && present.as_ref().is_some_and(Application::is_as_recovered);
        let needs_history = earlier.is_none() && !is_recovered && !(is_claim && present.is_some());
        if needs_history && let Some(mut chosen) = self.goal_before_change(request, known).await? {
            if is_claim {
                chosen.0.data = data;
            }
            return Ok(chosen);
        }

        // The backups of a claim describe it.
        let application = present.or_else(|| is_claim.then(|| Application::unknown(request.name.clone())));
        let goal = UndoGoal::new(application.ok_or_else(|| request.unknown())?, Timestamp::now(), data);
        Ok((goal, if is_recovered { UndoOrigin::Recovered } else { UndoOrigin::Present }, None))
    }

    fn goal_in(&self, state: &SavedState, request: &UndoRequest, data: DataWish) -> Result<ChosenGoal, RecoveryError> {
        let SavedState { path, archive } = state;
        let state = states::describe(path, archive);
        let saved = StateReader::new(self.context, archive, Some(&request.name.namespace))?.all(archive)?;
        let Some(application) = Application::find(&saved, &request.name) else {
            return Err(RecoveryError::NotInState { state, wanted: request.name.to_string() });
        };

        let point = states::point_of(archive);
        Ok((UndoGoal::new(application, point.time, data), UndoOrigin::State(state), Some(point)))
    }

    async fn goal_before_change(
        &mut self,
        request: &UndoRequest,
        mut known: Option<ChangeHistory>,
    ) -> Result<Option<ChosenGoal>, RecoveryError> {
        let name = &request.name;
        let id = request.version.as_deref().filter(|_| name.kind != CLAIM);
        // An old change of a running application is not what a person means without naming it.
        let is_thorough = name.kind != CLAIM && (id.is_some() || anchor(&self.live, name).is_none());
        for budget in [history::RECENT].into_iter().chain(is_thorough.then_some(history::THOROUGH)) {
            let scope = ChangeScope::Application(name.clone());
            let history = match known.take() {
                Some(history) => history,
                None => history::read(self.context, self.running, scope, budget).await?,
            };
            self.live = history.objects().clone();
            if let Some((change, goal)) = history.undo(name, id) {
                return Ok(Some((goal, UndoOrigin::Change(change.summary()), Some(change.state))));
            }
        }
        id.map_or(Ok(None), |id| Err(RecoveryError::UnknownChange { name: name.to_string(), id: id.to_owned() }))
    }

    async fn plan(&mut self, goal: &UndoGoal, id: &str) -> Result<(WritePlan, DataPlan), RecoveryError> {
        let mut objects = self.plan_objects(goal).await?;
        crate::facts::hand_written::note_in_plan(self.context, self.running, &mut objects).await?;
        let request = objects.data_request(id, self.context.machine_is_off);
        let data = volumes::plan_claims(self.context, self.running, &request, &objects.new_volumes()).await?;
        objects.hold_workloads(goal, &self.live, &data.refilled());
        Ok((objects, data))
    }

    fn finish(
        &self,
        goal: UndoGoal,
        origin: UndoOrigin,
        (objects, data): (WritePlan, DataPlan),
        is_resumed: bool,
        mark: (String, String),
    ) -> Result<Undo, RecoveryError> {
        // Only the recovery that has stopped a workload knows in which form it may start.
        let namespace = goal.application.namespace();
        let other = mark::all_in(&self.live, namespace).into_iter().find(|it| it.key != mark.0).map(|it| it.command);
        if let (Some(other), true) = (&other, objects.is_held_already() && !is_resumed) {
            return Err(RecoveryError::OtherUndo { namespace: namespace.to_owned(), command: other.clone() });
        }
        let mut left_held = volumes_in(&self.live, namespace);
        left_held.retain(|volume| volume.record.awaits_objects && other.is_none());

        let ran =
            if goal.application.name.kind == CLAIM { self.live.users_of(&data.refilled()) } else { goal.running() };
        Ok(Undo {
            gaps: goal.gaps(),
            ran,
            goal,
            origin,
            objects,
            data,
            is_resumed,
            other_unfinished: other,
            mark,
            left_held,
        })
    }

    async fn plan_objects(&mut self, goal: &UndoGoal) -> Result<WritePlan, RecoveryError> {
        let patience = Patience::of(DELETION_LIMIT);
        let mut reported = None;
        loop {
            objects::match_versions(&self.running.api, &goal.application.objects, &mut self.live).await?;
            match WritePlan::of(goal, &self.live) {
                Err(RecoveryError::Deleting(object)) if patience.lasts().await => {
                    if reported.replace(object.clone()).as_ref() != Some(&object) {
                        self.context.observer.report(&format!("Waiting until the deletion of the {object} has ended."));
                    }
                    self.live = objects::live(self.context, &self.running.api).await?;
                }
                outcome => return outcome,
            }
        }
    }
}
