//! Ends the unfinished recoveries of a namespace where they are, and lets their workloads start.

use client::{Api, Cached as _};
use futures::future::LocalBoxFuture;
use kube::api::{Patch, PatchParams};
use serde_json::json;
use volume_api::volume_operation::{OperationAction, VolumeOperation};

use crate::context::{RecoveryContext, RunningCluster};
use crate::effects::hold;
use crate::effects::objects::{PlanWriter, mark_namespace};
use crate::error::RecoveryError;
use crate::facts::objects::LiveObjects;
use crate::facts::volumes;
use crate::mark::{self, UnfinishedRecovery};
use crate::plan::data::recovery_of;
use crate::plan::objects::{NAMESPACE, ObjectName};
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
            let live = LiveObjects::new(context, &running.api).await?.in_namespace(namespace).await?;
            let recoveries = live.get(&ObjectName::new("", NAMESPACE, namespace)).map(mark::all_on).unwrap_or_default();
            let ids = Vec::from_iter(recoveries.iter().filter_map(|it| Some(&it.mark.as_ref()?.id)));
            let mut operations = volumes::operations(&running.client).await?;
            operations.retain(|it| {
                let is_under_way = !it.status.step.has_ended() && it.spec.action != OperationAction::Backup;
                it.namespace() == namespace && (is_under_way || recovery_of(it).is_some_and(|id| ids.contains(&id)))
            });
            let objects = WritePlan::for_giving_up(&live, namespace);
            Ok(Self { namespace: namespace.to_owned(), recoveries, objects, operations })
        })
    }

    /// Only rolls back the running operations that concern one PVC.
    pub fn for_claim(mut self, claim: &str) -> Self {
        self.operations.retain(|operation| {
            let spec = &operation.spec;
            let named = if spec.new_claim.is_some() { spec.new_claim.as_slice() } else { &spec.claims };
            let mut names = named.iter().chain(operation.status.claims.iter().map(|plan| &plan.claim));
            !operation.status.step.has_ended() && names.any(|name| name == claim)
        });
        Self { recoveries: Vec::new(), objects: WritePlan::default(), ..self }
    }

    pub fn has_work(&self) -> bool {
        !self.recoveries.is_empty() || !self.operations.is_empty() || self.objects.is_held_already()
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
