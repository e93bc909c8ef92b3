//! Turns a choice into a goal, and plans the objects and the data for it.

use std::rc::Rc;
use std::time::Duration;

use apimachinery::meta::ObjectExt as _;
use client::ObjectKey;
use export::Omission;
use jiff::Timestamp;
use volume_api::backup_request::backup_id;

use super::{Undo, UndoRequest, Wanted};
use crate::context::{Patience, RecoveryContext, RunningCluster};
use crate::effects::dry_run::DryRun;
use crate::error::RecoveryError;
use crate::facts::backups::NamespaceBackups;
use crate::facts::objects::{self, LiveObjects, NamespacePart};
use crate::facts::states::{self, NamespaceStates, SavedState};
use crate::facts::{hand_written, volumes};
use crate::mark::{self, RecoveryMark, UnfinishedRecovery};
use crate::plan::application::Application;
use crate::plan::backups::{SavedObjects, defect};
use crate::plan::choice::{Choice, ChosenPart, ObjectSource};
use crate::plan::data::{DataRequest, id_at};
use crate::plan::goal::{UndoGoal, running_with};
use crate::plan::hold::volumes_in;
use crate::plan::objects::{CLAIM, NAMESPACE, ObjectName, ObjectSet, command_for, listed};
use crate::plan::writes::WritePlan;

/// The time for the pods of a deleted application to end, and for its PVCs to follow.
const DELETION_LIMIT: Duration = Duration::from_secs(120);

pub(super) struct UndoPlanner<'a> {
    pub context: &'a RecoveryContext,
    pub running: &'a RunningCluster,
    pub request: &'a UndoRequest,
    lister: LiveObjects<'a>,
    pub live: ObjectSet,
    pub backups: NamespaceBackups<'a>,
    part: NamespacePart,
    /// The sources of the choice, so that none is read twice.
    loaded: Vec<(ObjectSource, Rc<SavedObjects>)>,
    pub notes: Vec<String>,
}

/// A goal, with what the user should know of its sources.
struct DescribedGoal {
    goal: UndoGoal,
    origins: Vec<String>,
    notes: Vec<String>,
}

impl<'a> UndoPlanner<'a> {
    pub async fn new(
        context: &'a RecoveryContext,
        running: &'a RunningCluster,
        request: &'a UndoRequest,
    ) -> Result<Self, RecoveryError> {
        let namespace = request.namespace();
        let backups = match NamespaceBackups::read(context, running, namespace).await {
            // Objects can return from a snapshot alone. The plan for any data fails by itself.
            Err(error) if !matches!(request.wanted, Wanted::Version(_)) => {
                context.observer.warn(&format!("the backups of PVCs cannot be read: {error}"));
                NamespaceBackups::none(namespace)
            }
            backups => backups?,
        };
        let lister = LiveObjects::new(context, &running.api).await?;
        let live = lister.around(&[namespace, request.into.as_deref().unwrap_or(namespace)]).await?;
        let part = NamespacePart::new(&running.api, namespace).await?;
        Ok(Self { context, running, request, lister, live, backups, part, loaded: Vec::new(), notes: Vec::new() })
    }

    pub fn states(&self) -> NamespaceStates<'_> {
        NamespaceStates { context: self.context, running: self.running, part: &self.part }
    }

    /// The namespace that the recovery writes to.
    fn target(&self) -> &'a str {
        self.request.into.as_deref().unwrap_or(self.request.namespace())
    }

    fn unfinished(&self) -> Vec<UnfinishedRecovery> {
        self.live.get(&ObjectName::new("", NAMESPACE, self.target())).map(mark::all_on).unwrap_or_default()
    }

    pub async fn plan(mut self) -> Result<Undo, RecoveryError> {
        let (key, command) = (self.request.names[0].recovery_mark(), self.request.command());
        match self.unfinished().into_iter().find(|earlier| earlier.key == key) {
            Some(UnfinishedRecovery { mark: Some(mark), .. }) if mark.command == command => {
                return self.plan_mark(RecoveryMark { names: self.request.names.clone(), ..mark }, true).await;
            }
            // Only a command that picks another goal replaces an unfinished one.
            Some(other) if other.command != command && self.request.flags().is_empty() => {
                return Err(RecoveryError::OtherUndo { namespace: self.target().to_owned(), command: other.command });
            }
            _ => {}
        }

        let mut choice = self.choose().await?;
        let undo = self.plan_choice(choice.clone()).await?;
        if matches!(self.request.wanted, Wanted::Missing | Wanted::Snapshot(..)) && self.request.into.is_none() {
            choice.with_data = self.objects_of_data(&undo.goal.application.objects, &undo.data.promised).await?;
        }
        let mut undo = if choice.with_data.is_empty() { undo } else { self.plan_choice(choice).await? };
        undo.objects.notes.append(&mut self.notes);
        Ok(undo)
    }

    pub async fn plan_choice(&mut self, choice: Choice) -> Result<Undo, RecoveryError> {
        let (names, command) = (self.request.names.clone(), self.request.command());
        self.plan_mark(RecoveryMark { id: id_at(Timestamp::now()), command, names, choice }, false).await
    }

    /// Plans the objects and the data, and has the API try each write.
    async fn plan_mark(&mut self, mark: RecoveryMark, is_resumed: bool) -> Result<Undo, RecoveryError> {
        let Self { context, running, request, .. } = *self;
        let DescribedGoal { mut goal, origins, mut notes } = self.goal_of(&mark.choice).await?;
        if let Some(namespace) = &request.into {
            notes.extend(goal.copy_into(namespace, &self.live, is_resumed)?);
        }
        notes.extend(self.note_on_neighbours(&goal));
        let mut objects = self.plan_objects(&goal).await?;
        objects.notes.extend(notes);
        hand_written::note_in_plan(context, running, &mut objects).await?;

        let wanted = objects.data_request(&goal, &mark.id, context.machine_is_off);
        let wanted = DataRequest { placement: request.placement.clone(), ..wanted };
        let partners = Vec::from_iter(volumes_in(&self.live, self.target()).into_iter().map(|volume| volume.claim));
        let data = volumes::plan_claims(context, running, &wanted, &partners, &objects.new_volumes()).await?;
        self.refuse_split_pods(&data.left_out)?;

        let mut dry_run = DryRun::new(&running.api, &self.live);
        dry_run.try_objects(&mut objects).await?;
        objects.hold_workloads(&goal, &self.live, &data.refilled());
        dry_run.try_stops(&objects).await?;
        objects.refusals = dry_run.refusals;

        // Only the recovery that has stopped a workload knows in which form it may start.
        let (namespace, key) = (self.target(), mark.names[0].recovery_mark());
        let other_unfinished = self.unfinished().into_iter().find(|it| it.key != key).map(|it| it.command);
        if let Some(command) = other_unfinished.clone().filter(|_| objects.is_held_already() && !is_resumed) {
            return Err(RecoveryError::OtherUndo { namespace: namespace.to_owned(), command });
        }
        let mut left_held = volumes_in(&self.live, namespace);
        left_held.retain(|volume| volume.record.awaits_objects && other_unfinished.is_none());

        let mut ran = goal.running(&self.live);
        let users = running_with(&self.live, namespace, &data.refilled());
        ran.extend(Vec::from_iter(
            users
                .into_iter()
                .chain(objects.restarting())
                .filter(|it| objects.starts(it) && ran.iter().all(|own| own.workload != it.workload)),
        ));
        let before = backup_id(namespace, &mark.id);
        let has_backup_before = self.backups.entries.iter().any(|entry| entry.id == before);
        let gaps = goal.gaps();
        Ok(Undo {
            goal,
            origins,
            objects,
            data,
            ran,
            gaps,
            other_unfinished,
            mark,
            is_resumed,
            has_backup_before,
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
                    self.live = self.lister.around(&[self.request.namespace(), self.target()]).await?;
                }
                outcome => return outcome,
            }
        }
    }

    fn refuse_split_pods(&self, left_out: &[ObjectKey]) -> Result<(), RecoveryError> {
        let claims = Vec::from_iter(left_out.iter().map(|claim| ObjectName::new(&claim.namespace, CLAIM, &claim.name)));
        if claims.is_empty() {
            return Ok(());
        }
        let command = command_for(self.request.names.iter().chain(&claims)) + &self.request.flags();
        Err(RecoveryError::SharedClaims { claims: listed(&claims), command })
    }

    fn note_on_neighbours(&self, goal: &UndoGoal) -> Option<String> {
        let neighbours = Some(goal.neighbours_with_data(&self.live)).filter(|all| !all.is_empty())?;
        Some(format!(
            "these applications beside it keep their later data: {}. If one is its database, add that name to the command",
            listed(&neighbours)
        ))
    }

    async fn goal_of(&mut self, choice: &Choice) -> Result<DescribedGoal, RecoveryError> {
        let (name, others) = (self.request.names[0].clone(), self.request.names[1..].to_vec());
        let mut application = Application { others, ..Application::unknown(name) };
        let (mut time, mut origins, mut notes) = (Timestamp::now(), Vec::new(), Vec::new());
        let mut described = Vec::new();
        for part in &choice.parts {
            let (found, saved) = self.application_of(part, &mut notes).await?;
            let known = application.objects.all().count();
            application.add_missing(&found);
            if let Some(saved) = saved.filter(|_| application.objects.all().count() > known) {
                time = time.min(saved.point.time);
                if !described.contains(&&part.names) {
                    described.push(&part.names);
                    origins.push(describe(&found, "from", &saved));
                }
            }
        }

        let mut goal =
            UndoGoal { sets_back: choice.sets_back, ..UndoGoal::new(application, time, choice.data.clone()) };
        for part in &choice.with_data {
            if let (found, Some(saved)) = self.application_of(part, &mut notes).await? {
                goal.take_objects_of_data(&found, saved.point.time);
                origins.push(describe(&found, "with the objects that its data was saved with, from", &saved));
            }
        }
        Ok(DescribedGoal { goal, origins, notes })
    }

    /// Also returns its source, unless that is the present.
    async fn application_of(
        &mut self,
        ChosenPart { names, source }: &ChosenPart,
        notes: &mut Vec<String>,
    ) -> Result<(Application, Option<Rc<SavedObjects>>), RecoveryError> {
        let Some(saved) = self.load(source).await? else {
            let present = Application::find_existing(&self.live, names);
            return Ok((present.unwrap_or_else(|| Application::unknown(names[0].clone())), None));
        };
        let Some(found) = Application::find_all(&saved.objects, names) else {
            return Err(RecoveryError::NotInState { state: saved.description.clone(), wanted: listed(names) });
        };

        notes.extend(
            defect(&saved, &found).map(|defect| format!("the application may not work in this state ({defect})")),
        );
        notes.extend(
            saved.unlisted.iter().map(|resource| format!("the backup lacks the {resource}, so those do not go back")),
        );
        if found.name.kind == NAMESPACE {
            let all = saved.objects.within(found.namespace()).map(|(_, object)| object);
            let finished = all.filter(|it| saved.objects.omission(it) == Some(Omission::Finished) && !it.is_deleting());
            notes.extend(finished.map(export::finished_note));
        }
        Ok((found, Some(saved)))
    }

    async fn load(&mut self, source: &ObjectSource) -> Result<Option<Rc<SavedObjects>>, RecoveryError> {
        if let Some((_, saved)) = self.loaded.iter().find(|(known, _)| known == source) {
            return Ok(Some(saved.clone()));
        }
        let saved = match source {
            ObjectSource::Present => return Ok(None),
            ObjectSource::State(point) => self.read_state(&self.states().at(*point).await?)?,
            ObjectSource::Backup(file) => self.backups.objects(file).await?,
        };
        self.keep(source.clone(), saved);
        Ok(self.loaded.last().map(|(_, saved)| saved.clone()))
    }

    pub fn read_state(&self, SavedState { path, archive }: &SavedState) -> Result<SavedObjects, RecoveryError> {
        let objects = self.part.objects(self.context, archive, &self.live)?;
        let (point, description) = (states::point_of(archive), states::describe(path, archive));
        Ok(SavedObjects { point, objects, description, ..SavedObjects::default() })
    }

    /// Keeps the objects of a source for the goal, and returns that source.
    pub fn keep(&mut self, source: ObjectSource, saved: SavedObjects) -> ObjectSource {
        self.loaded.push((source.clone(), Rc::new(saved)));
        source
    }
}

/// The sentences about an application that returns from a saved state.
fn describe(application: &Application, how: &str, saved: &SavedObjects) -> String {
    let (name, state) = (&application.name, &saved.description);
    if name.kind == NAMESPACE {
        return format!("The namespace {} returns {how} {state}.", name.name);
    }
    let returns = if application.others.is_empty() { "returns" } else { "return" };
    let version = Some(application.describe_version()).filter(|version| !version.is_empty());
    let version = version.map(|version| format!(" It will run {version}.")).unwrap_or_default();
    format!("In the namespace {}, {} {returns} {how} {state}.{version}", name.namespace, listed(application.names()))
}
