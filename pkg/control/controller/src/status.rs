//! Writes the status of objects.

use std::fmt::Debug;

use client::{Api, Cached, Client};
use k8s_openapi::api::apps::v1::{
    DaemonSet, DaemonSetStatus, Deployment, DeploymentStatus, StatefulSet, StatefulSetStatus,
};
use k8s_openapi::api::autoscaling::v2::{HorizontalPodAutoscaler, HorizontalPodAutoscalerStatus};
use k8s_openapi::api::batch::v1::{CronJob, CronJobStatus, Job, JobStatus};
use k8s_openapi::api::core::v1::{ResourceQuota, ResourceQuotaStatus};
use k8s_openapi::api::policy::v1::{PodDisruptionBudget, PodDisruptionBudgetStatus};
use k8s_openapi::{Metadata, NamespaceResourceScope, apimachinery::pkg::apis::meta::v1::ObjectMeta};
use kube::api::PostParams;
use serde::Serialize;

use crate::skeleton::{Error, is_not_found};
use crate::template;

/// A namespaced kind whose status a controller writes.
pub trait HasStatus:
    Metadata<Ty = ObjectMeta> + k8s_openapi::Resource<Scope = NamespaceResourceScope> + Cached + Clone + Debug + Serialize
{
    type Status: Default + PartialEq + Serialize;

    fn status_mut(&mut self) -> &mut Option<Self::Status>;
    fn status(&self) -> Option<&Self::Status>;
}

macro_rules! reported {
    ($($kind:ty: $status:ty),* $(,)?) => {$(
        impl HasStatus for $kind {
            type Status = $status;

            fn status_mut(&mut self) -> &mut Option<$status> {
                &mut self.status
            }
            fn status(&self) -> Option<&$status> {
                self.status.as_ref()
            }
        }
    )*};
}

reported! {
    CronJob: CronJobStatus,
    DaemonSet: DaemonSetStatus,
    HorizontalPodAutoscaler: HorizontalPodAutoscalerStatus,
    Deployment: DeploymentStatus,
    Job: JobStatus,
    PodDisruptionBudget: PodDisruptionBudgetStatus,
    ResourceQuota: ResourceQuotaStatus,
    StatefulSet: StatefulSetStatus,
}

/// Sets the status of `object`. Returns false if nothing was written because it is unchanged or the object is gone.
pub async fn write_status<K: HasStatus>(client: &Client, object: &K, status: K::Status) -> Result<bool, Error> {
    if template::equal(object.status().unwrap_or(&K::Status::default()), &status) {
        return Ok(false);
    }
    let mut wanted = object.clone();
    *wanted.status_mut() = Some(status);
    let api: Api<K> = Api::namespaced(client.clone(), object.namespace());
    match api.replace_status(object.name(), &PostParams::default(), &wanted).await {
        Err(error) if is_not_found(&error) => Ok(false),
        outcome => Ok(outcome.map(|_| true)?),
    }
}

/// A length as a status has it.
pub fn count(number: usize) -> i32 {
    i32::try_from(number).unwrap_or(i32::MAX)
}

/// Go leaves a zero out of the JSON.
pub fn nonzero(number: i32) -> Option<i32> {
    (number != 0).then_some(number)
}
