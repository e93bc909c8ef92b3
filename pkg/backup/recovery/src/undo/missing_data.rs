//! The recovery of all PVCs that lack their data, in any namespace.

use std::collections::BTreeSet;

use backup_coverage::RunningWorkload;
use futures::future::{LocalBoxFuture, join_all};
use import::ResourceType;
use volume_api::volume_operation::DataSource;

use super::planner::UndoPlanner;
use super::{Undo, UndoRequest, Wanted};
use crate::context::{RecoveryContext, RunningCluster};
use crate::effects;
use crate::error::RecoveryError;
use crate::facts::objects::LiveObjects;
use crate::mark;
use crate::plan::choice::{Choice, ChosenPart, ObjectSource};
use crate::plan::data::DataPlan;
use crate::plan::objects::{NAMESPACE, ObjectName, command_for};
use crate::plan::writes::ObjectAction;
use apimachinery::meta::ObjectExt as _;

pub struct MissingData {
    /// It promises all data, and has the operations that need no other objects.
    pub data: DataPlan,
    /// The applications whose objects go back with their data.
    pub undos: Vec<Undo>,
    pub notes: Vec<String>,
}

impl MissingData {
    /// All objects stay as they are.
    pub fn alone(data: DataPlan) -> Self {
        Self { data, undos: Vec::new(), notes: Vec::new() }
    }

    /// Data from a backup brings the objects along that it was saved with.
    pub fn with_objects<'a>(
        context: &'a RecoveryContext,
        running: &'a RunningCluster,
        data: DataPlan,
    ) -> LocalBoxFuture<'a, Result<Self, RecoveryError>> {
        Box::pin(async move {
            let mut plan = Self::alone(data);
            for request in interrupted(running).await? {
                plan.add(Undo::plan(context, running, &request).await?);
            }

            let promised = plan.data.operations.iter().flat_map(|planned| &planned.promised);
            let from_backups = promised.filter(|data| matches!(data.source, DataSource::Backup { .. }));
            for namespace in BTreeSet::from_iter(from_backups.filter_map(|data| Some(data.key()?.namespace))) {
                plan.add_objects_in(context, running, &namespace).await?;
            }
            Ok(plan)
        })
    }

    async fn add_objects_in(
        &mut self,
        context: &RecoveryContext,
        running: &RunningCluster,
        namespace: &str,
    ) -> Result<(), RecoveryError> {
        let whole = UndoRequest::new(vec![ObjectName::new("", NAMESPACE, namespace)], Wanted::Missing);
        let mut planner = UndoPlanner::new(context, running, &whole).await?;
        let promised = Vec::from_iter(self.data.operations.iter().flat_map(|planned| planned.promised.clone()));
        let with_data = planner.objects_of_data(&planner.live.clone(), &promised).await?;
        self.notes.append(&mut planner.notes);
        if with_data.is_empty() {
            return Ok(());
        }

        let request = UndoRequest::new(with_data.iter().flat_map(|part| part.names.clone()).collect(), Wanted::Missing);
        let choice =
            Choice { with_data, ..Choice::of_missing(vec![ChosenPart::new(&request.names, ObjectSource::Present)]) };
        let mut planner = planner;
        planner.request = &request;
        let undo = planner.plan_choice(choice).await?;
        let writes = [ObjectAction::Create, ObjectAction::SetBack, ObjectAction::Delete];
        if undo.objects.steps.iter().any(|(action, _)| writes.contains(action)) {
            self.add(undo);
        }
        Ok(())
    }

    fn add(&mut self, undo: Undo) {
        let taken = undo.data.refilled();
        self.data
            .operations
            .retain(|planned| planned.promised.iter().filter_map(|it| it.key()).all(|it| !taken.contains(&it)));
        self.undos.push(undo);
    }

    pub fn has_work(&self) -> bool {
        self.data.has_work() || !self.undos.is_empty()
    }

    /// Returns the workloads that should run now. A failure in one namespace holds up no other.
    pub fn run<'a>(
        &'a self,
        context: &'a RecoveryContext,
        running: &'a RunningCluster,
    ) -> LocalBoxFuture<'a, Result<Vec<RunningWorkload>, RecoveryError>> {
        Box::pin(async move {
            let undo = async |undo: &Undo| {
                undo.check()?;
                undo.run(context, running).await
            };
            let (data, undos) = futures::join!(
                effects::data::run(context, &running.client, &self.data),
                join_all(self.undos.iter().map(undo))
            );
            for outcome in undos {
                outcome?;
            }
            data?;

            let mut ran = LiveObjects::new(context, &running.api).await?.users_of(&self.data.refilled()).await?;
            ran.extend(self.undos.iter().flat_map(|undo| undo.ran.clone()));
            Ok(ran)
        })
    }
}

/// The recoveries that an earlier run has begun for the sake of missing data. That data may be back without its objects.
async fn interrupted(running: &RunningCluster) -> Result<Vec<UndoRequest>, RecoveryError> {
    let mut all = Vec::new();
    for namespace in running.api.list(&ResourceType::built_in("v1", "namespaces").collection("")).await? {
        for mark in mark::all_on(&namespace).into_iter().filter_map(|unfinished| unfinished.mark) {
            // Whoever may annotate one namespace must not direct a recovery to another.
            let is_its_own = mark.names.iter().all(|name| name.home() == namespace.name());
            if is_its_own
                && !mark.names.is_empty()
                && !mark.choice.with_data.is_empty()
                && mark.command == command_for(&mark.names)
            {
                all.push(UndoRequest::new(mark.names, Wanted::Missing));
            }
        }
    }
    Ok(all)
}
