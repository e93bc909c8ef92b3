//! The recovery of an application or a namespace while the cluster runs. [`application`] and [`namespace`] choose the goal;
//! this module plans the way there, and carries the plan out.

mod application;
mod namespace;

use std::time::Duration;

use apimachinery::meta::ObjectExt as _;
use backup_coverage::{CoverageGap, RunningWorkload};
use futures::future::LocalBoxFuture;
use import::ResourceType;
use serde_json::json;
use volume_api::volume::LocalVolume;

pub use self::application::UndoRequest;
pub use self::namespace::NamespaceSource;
use crate::context::{Patience, RecoveryContext, RunningCluster};
use crate::effects::dry_run::DryRun;
use crate::effects::objects::{PlanWriter, mark_namespace};
use crate::effects::{self, hold};
use crate::error::RecoveryError;
use crate::facts::{backups, hand_written, objects, volumes};
use crate::mark;
use crate::plan::application::{Application, anchor};
use crate::plan::choice::{ChosenGoal, UndoOrigin, VersionRow};
use crate::plan::data::{DataPlan, time_of_id};
use crate::plan::goal::{UndoGoal, running_with};
use crate::plan::hold::volumes_in;
use crate::plan::mismatch::Mismatch;
use crate::plan::objects::{CLAIM, NAMESPACE, ObjectName, ObjectSet, RECOVERED, command_for};
use crate::plan::writes::WritePlan;

/// The time for the pods of a deleted application to end, and for its PVCs to follow.
const DELETION_LIMIT: Duration = Duration::from_secs(120);

pub struct Undo {
    pub goal: UndoGoal,
    pub origin: UndoOrigin,
    /// The list from which the user can choose another goal.
    pub rows: Vec<VersionRow>,
    pub objects: WritePlan,
    pub data: DataPlan,
    /// The workloads that should run afterwards.
    pub ran: Vec<RunningWorkload>,
    /// The data of its workloads that has no backup, apart from PVCs.
    pub gaps: Vec<CoverageGap>,
    pub mismatches: Vec<Mismatch>,
    /// The command of another recovery in the namespace.
    pub other_unfinished: Option<String>,
    run: RecoveryRun,
    /// The volumes that a recovery with another goal has held, and that no unfinished one needs.
    left_held: Vec<LocalVolume>,
}

/// What all runs of one recovery have in common.
struct RecoveryRun {
    id: String,
    /// An earlier run has begun it.
    is_resumed: bool,
    /// The key and the value of the annotation that the namespace has until the recovery ends.
    mark: (String, String),
}

impl Undo {
    pub fn has_work(&self) -> bool {
        self.run.is_resumed || self.data.has_work() || self.objects.has_work()
    }

    /// Fails if the cluster would refuse a part of the plan.
    pub fn check(&self) -> Result<(), RecoveryError> {
        self.data.check_refusals()?;
        let refusals = &self.objects.refusals;
        if refusals.is_empty() { Ok(()) } else { Err(RecoveryError::ObjectsRefused(refusals.clone())) }
    }

    /// Returns the command that takes the objects and the data back again, if a backup has them.
    pub fn run<'a>(
        &'a self,
        context: &'a RecoveryContext,
        running: &'a RunningCluster,
    ) -> LocalBoxFuture<'a, Result<Option<String>, RecoveryError>> {
        Box::pin(async move {
            let namespace = self.goal.application.namespace();
            let (key, value) = &self.run.mark;
            // An operation alone is either completed or rolled back, also without this process.
            let plan = &self.objects;
            if plan.has_work() || !plan.held.is_empty() || plan.covers_namespace || self.goal.copied_from.is_some() {
                mark_namespace(&running.api, namespace, key, Some(value)).await?;
            }

            let mut writer = PlanWriter::new(&running.api, plan);
            hold::set(&running.client, &plan.held, true).await?;
            writer.stop().await?;
            let way_back = self.back_up_first(context, running).await?;
            writer.before_data(&self.data).await?;
            effects::data::run(context, &running.client, &self.data).await?;
            writer.after_data(self.run.is_resumed).await?;
            hold::end(context, running, &self.goal, plan).await?;
            writer.start().await?;
            hold::set(&running.client, &self.left_held, false).await?;

            let live = objects::live(context, &running.api).await?;
            plan.check_outcome(&self.goal, &live)?;
            for name in self.goal.application.names() {
                note_recovery(running, &live, name).await?;
            }
            mark_namespace(&running.api, namespace, key, None).await?;
            Ok(way_back)
        })
    }

    /// Saves the objects and the data that the recovery replaces. All runs of a recovery share that backup.
    async fn back_up_first(
        &self,
        context: &RecoveryContext,
        running: &RunningCluster,
    ) -> Result<Option<String>, RecoveryError> {
        let claims = Vec::from_iter(self.objects.claims.iter().map(|claim| claim.key.clone()));
        let backup = if self.data.has_begun {
            backups::before_restore(context, running, &claims, time_of_id(&self.run.id)).await?
        } else if self.data.replaces_data() {
            let backup = effects::data::back_up_first(&running.client, &claims, &self.run.id).await?;
            backup.warnings.iter().for_each(|warning| context.observer.warn(warning));
            backup.id
        } else {
            None
        };

        // The restore of a PVC alone prints its own way back.
        let application = &self.goal.application;
        let backup = backup.filter(|_| !application.is_only_data());
        Ok(backup.map(|id| format!("{} --version {id}", command_for(application.names()))))
    }
}

/// Writes the annotation [`RECOVERED`].
async fn note_recovery(running: &RunningCluster, live: &ObjectSet, name: &ObjectName) -> Result<(), RecoveryError> {
    if name.kind == NAMESPACE {
        let revision = objects::live_revision(&running.api).await?.to_string();
        return Ok(mark_namespace(&running.api, &name.name, RECOVERED, Some(&revision)).await?);
    }

    let saved =
        anchor(live, name).and_then(|object| live.saved(&ObjectName::of(object))).filter(|_| name.kind != CLAIM);
    if let Some((application, saved)) = Application::find(live, name).zip(saved) {
        let path = ResourceType::built_in(saved.object.api_version(), &saved.plural).path(&saved.object);
        let patch = json!({"metadata": {"annotations": {RECOVERED: application.digest()}}});
        running.api.send("PATCH", &path, &patch).await?;
    }
    Ok(())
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

    /// Plans the objects and the data, and has the API try each write.
    async fn plan(&mut self, chosen: ChosenGoal, run: RecoveryRun) -> Result<Undo, RecoveryError> {
        let Self { context, running, .. } = *self;
        let ChosenGoal { goal, origin, notes, .. } = chosen;
        let mut objects = self.plan_objects(&goal).await?;
        objects.notes.extend(notes);
        hand_written::note_in_plan(context, running, &mut objects).await?;
        let request = objects.data_request(&run.id, context.machine_is_off);
        let data = volumes::plan_claims(context, running, &request, &objects.new_volumes()).await?;

        let mut dry_run = DryRun::new(&running.api, &self.live);
        dry_run.try_objects(&mut objects).await?;
        objects.hold_workloads(&goal, &self.live, &data.refilled());
        dry_run.try_stops(&objects).await?;
        objects.refusals = dry_run.refusals;

        // Only the recovery that has stopped a workload knows in which form it may start.
        let namespace = goal.application.namespace();
        let other =
            mark::all_in(&self.live, namespace).into_iter().find(|it| it.key != run.mark.0).map(|it| it.command);
        if let (Some(other), true) = (&other, objects.is_held_already() && !run.is_resumed) {
            return Err(RecoveryError::OtherUndo { namespace: namespace.to_owned(), command: other.clone() });
        }
        let mut left_held = volumes_in(&self.live, namespace);
        left_held.retain(|volume| volume.record.awaits_objects && other.is_none());

        let ran = if goal.application.is_only_data() {
            running_with(&self.live, &data.refilled())
        } else {
            goal.running(&self.live)
        };
        let mismatches = match goal.copied_from {
            Some(_) => Vec::new(),
            None => backups::mismatches(context, running, &objects.outcome(&self.live), &data.promised).await?,
        };
        let gaps = goal.gaps();
        let rows = Vec::new();
        Ok(Undo { goal, origin, rows, objects, data, ran, gaps, mismatches, other_unfinished: other, run, left_held })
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
