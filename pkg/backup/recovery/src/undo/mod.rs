//! A recovery in one namespace while the cluster runs. [`choosing`] finds the sources, [`planner`] plans the way there, and
//! this module carries the plan out. [`missing_data`] does the same for the lost PVCs of all namespaces.

mod choosing;
mod missing_data;
mod planner;

use backup_coverage::{CoverageGap, RunningWorkload};
use component_base::programs::shell_word;
use futures::future::LocalBoxFuture;
use jiff::Timestamp;
use volume_api::backup_request::backup_id;
use volume_api::volume::LocalVolume;

pub use self::choosing::BackupList;
pub use self::missing_data::MissingData;
use self::planner::UndoPlanner;
use crate::context::{RecoveryContext, RunningCluster};
use crate::effects::objects::{PlanWriter, mark_namespace};
use crate::effects::{self, hold};
use crate::error::RecoveryError;
use crate::facts::objects::LiveObjects;
use crate::facts::states::SavedState;
use crate::mark::RecoveryMark;
use crate::plan::data::{DataPlacement, DataPlan};
use crate::plan::goal::UndoGoal;
use crate::plan::objects::{CLAIM, ObjectName, command_for};
use crate::plan::writes::WritePlan;

/// What the user has asked for.
pub enum Wanted {
    /// What is missing returns, and data from a backup brings its objects along.
    Missing,
    /// The same, but with the newest objects.
    Latest,
    /// The missing objects return from this snapshot, which the user has named by this word.
    Snapshot(String, SavedState),
    /// Objects and data go back to a point in time. PVCs alone need no state of it.
    Moment(Timestamp, Option<SavedState>),
    /// Objects and data go back to a backup, or a PVC to any of its versions.
    Version(String),
}

pub struct UndoRequest {
    /// A namespace, or one or more applications of a namespace.
    pub names: Vec<ObjectName>,
    pub wanted: Wanted,
    /// The namespace for a copy.
    pub into: Option<String>,
    pub placement: DataPlacement,
}

impl UndoRequest {
    pub fn new(names: Vec<ObjectName>, wanted: Wanted) -> Self {
        Self { names, wanted, into: None, placement: DataPlacement::default() }
    }

    pub fn namespace(&self) -> &str {
        self.names.first().map_or("", ObjectName::home)
    }

    pub fn is_only_data(&self) -> bool {
        self.names.iter().all(|name| name.kind == CLAIM)
    }

    /// The same text for all runs that ask for the same thing.
    pub fn command(&self) -> String {
        command_for(&self.names) + &self.flags()
    }

    /// Each flag has a space before it.
    fn flags(&self) -> String {
        let wanted = match &self.wanted {
            Wanted::Missing => String::new(),
            Wanted::Latest => " --to latest".to_owned(),
            Wanted::Snapshot(word, _) => format!(" {}", shell_word(word)),
            Wanted::Moment(time, _) => format!(" --to {time}"),
            Wanted::Version(id) => format!(" --version {}", shell_word(id)),
        };
        let DataPlacement { new_claim, node, salvage } = &self.placement;
        let values = [("into", &self.into), ("as", new_claim), ("node", node)].into_iter();
        let values = values.filter_map(|(flag, value)| Some(format!(" --{flag} {}", shell_word(value.as_ref()?))));
        [wanted].into_iter().chain(values).chain(salvage.then(|| " --salvage".to_owned())).collect()
    }
}

pub struct Undo {
    pub goal: UndoGoal,
    /// One sentence for each source of objects.
    pub origins: Vec<String>,
    pub objects: WritePlan,
    pub data: DataPlan,
    /// The workloads that should run afterwards.
    pub ran: Vec<RunningWorkload>,
    /// The data of its workloads that has no backup, apart from PVCs.
    pub gaps: Vec<CoverageGap>,
    /// The command of another recovery in the namespace.
    pub other_unfinished: Option<String>,
    mark: RecoveryMark,
    /// An earlier run has begun it.
    is_resumed: bool,
    /// That run has backed up what it replaces.
    has_backup_before: bool,
    /// The volumes that a recovery with another goal has held, and that no unfinished one needs.
    left_held: Vec<LocalVolume>,
}

impl Undo {
    pub fn plan<'a>(
        context: &'a RecoveryContext,
        running: &'a RunningCluster,
        request: &'a UndoRequest,
    ) -> LocalBoxFuture<'a, Result<Self, RecoveryError>> {
        Box::pin(async move { UndoPlanner::new(context, running, request).await?.plan().await })
    }

    pub fn has_work(&self) -> bool {
        self.is_resumed || self.data.has_work() || self.objects.has_work()
    }

    /// Whether it creates objects that come from an earlier state.
    pub fn is_from_snapshot_or_backup(&self) -> bool {
        !self.origins.is_empty() && self.mark.choice.with_data.is_empty()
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
            let (plan, namespace) = (&self.objects, self.goal.application.namespace());
            let key = self.mark.names[0].recovery_mark();
            // An operation alone is either completed or rolled back, also without this process.
            if plan.has_work() || !plan.held.is_empty() || self.goal.copied_from.is_some() {
                mark_namespace(&running.api, namespace, &key, Some(&serde_json::to_string(&self.mark)?)).await?;
            }

            let live = LiveObjects::new(context, &running.api).await?;
            let mut writer = PlanWriter::new(&running.api, plan);
            hold::set(&running.client, &plan.held, true).await?;
            writer.stop().await?;
            let has_backup = self.back_up_first(context, running).await?;
            writer.before_data(&self.data).await?;
            effects::data::run(context, &running.client, &self.data).await?;
            writer.after_data(self.is_resumed).await?;
            hold::end(&live, running, &self.goal, plan).await?;
            writer.start().await?;
            hold::set(&running.client, &self.left_held, false).await?;

            plan.check_outcome(&self.goal, &live.in_namespace(namespace).await?)?;
            mark_namespace(&running.api, namespace, &key, None).await?;
            // The restore of a PVC alone prints its own way back.
            let has_way_back = has_backup && !self.goal.application.is_only_data();
            let id = backup_id(namespace, &self.mark.id);
            Ok(has_way_back.then(|| format!("{} --version {id}", command_for(&self.mark.names))))
        })
    }

    /// Saves the objects and the data that the recovery replaces, and returns whether that backup is whole. All runs of a
    /// recovery share it.
    async fn back_up_first(&self, context: &RecoveryContext, running: &RunningCluster) -> Result<bool, RecoveryError> {
        if self.data.has_begun || !self.data.replaces_data() {
            return Ok(self.has_backup_before);
        }
        let mut claims = self.data.refilled();
        claims.extend(self.objects.claims.iter().map(|claim| claim.key.clone()));
        let backup = effects::data::back_up_first(&running.client, &claims, &self.mark.id).await?;
        backup.warnings.iter().for_each(|warning| context.observer.warn(warning));
        Ok(backup.is_whole)
    }
}
