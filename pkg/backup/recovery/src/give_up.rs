//! Ends the unfinished recoveries of a namespace where they are, and lets their workloads start.

use client::{Api, Cached as _};
use futures::future::LocalBoxFuture;
use kube::api::{Patch, PatchParams};
use serde_json::json;
use volume_api::volume_operation::VolumeOperation;

use crate::context::{RecoveryContext, RunningCluster};
use crate::effects::hold;
use crate::effects::objects::{PlanWriter, mark_namespace};
use crate::error::RecoveryError;
use crate::facts::{objects, volumes};
use crate::mark::{self, UnfinishedRecovery};
use crate::plan::data::recovery_of;
use crate::plan::writes::WritePlan;

pub struct GiveUp {
    namespace: String,
    pub recoveries: Vec<UnfinishedRecovery>,
    /// The workloads and the volumes that wait.
    pub objects: WritePlan,
    /// Those that still run are rolled back. The data of the others stays.
    pub operations: Vec<VolumeOperation>,
}

impl GiveUp {
    pub fn of<'a>(
        context: &'a RecoveryContext,
        running: &'a RunningCluster,
        namespace: &'a str,
    ) -> LocalBoxFuture<'a, Result<Self, RecoveryError>> {
        Box::pin(async move {
            let live = objects::live(context, &running.api).await?;
            let recoveries = mark::all_in(&live, namespace);
            let mut operations = volumes::operations(&running.client).await?;
            operations.retain(|operation| recoveries.iter().any(|it| recovery_of(operation) == Some(&it.id)));

            let objects = WritePlan::for_giving_up(&live, namespace);
            Ok(Self { namespace: namespace.to_owned(), recoveries, objects, operations })
        })
    }

    pub fn has_work(&self) -> bool {
        !self.recoveries.is_empty() || self.objects.is_held_already()
    }

    pub fn run<'a>(
        mut self,
        context: &'a RecoveryContext,
        running: &'a RunningCluster,
    ) -> LocalBoxFuture<'a, Result<(), RecoveryError>> {
        Box::pin(async move {
            let api = Api::<VolumeOperation>::namespaced(running.client.clone(), &self.namespace);
            let cancel = json!({"spec": {"cancel": true}});
            for operation in self.operations.iter().filter(|it| !it.status.step.has_ended()) {
                api.patch(operation.name(), &PatchParams::default(), &Patch::Merge(&cancel)).await?;
            }
            context.observer.follow(&running.client, &mut self.operations).await?;

            hold::set(&running.client, &self.objects.held, false).await?;
            PlanWriter::new(&running.api, &self.objects).start().await?;
            for recovery in &self.recoveries {
                mark_namespace(&running.api, &self.namespace, &recovery.key, None).await?;
            }
            Ok(())
        })
    }
}
