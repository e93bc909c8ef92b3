//! Carries out the effects of a plan.

use std::time::Duration;

use client::{Api, Cached, ObjectKey};
use k8s_openapi::api::core::v1::{PersistentVolume, Pod};
use kube::api::{Patch, PatchParams, PostParams};
use serde::Serialize;
use serde_json::Value;
use tokio::sync::watch;
use volume_api::job::{FileRoute, JobOutcome, Progress, ServedRepository, Task};
use volume_api::keys;
use volume_api::volume::LocalVolume;
use volume_api::volume_operation::{DEFINITION, VolumeOperation};
use volume_plan::{Effect, JobFiles, PlannedJob};

use super::jobs::{NodeJob, StepError, failed};
use super::{NAME, VolumeCopyController};
use crate::pod_gc;
use crate::skeleton::{Error, delete_uid, ignore_not_found, is_already_exists, is_not_found};

const DEFINITIONS: &str = "/apis/apiextensions.k8s.io/v1/customresourcedefinitions";

/// Applies the CustomResourceDefinition of VolumeOperations.
pub async fn define_operations(client: &client::Client) -> Result<(), Error> {
    let documents =
        apimachinery::decode::decode_yaml_documents(DEFINITION).map_err(|it| Error::Invalid(it.to_string()))?;
    for definition in &documents {
        let name = definition["metadata"]["name"].as_str().unwrap_or_default();
        let request = kube::core::Request::new(DEFINITIONS).patch(
            name,
            &PatchParams::apply(NAME).force(),
            &Patch::Apply(definition),
        );
        client::request::<Value>(client, request.map_err(kube::Error::BuildRequest)?).unread().await?;
    }
    Ok(())
}

async fn write<K: Cached + Serialize>(api: Api<K>, object: &K) -> Result<(), kube::Error> {
    match object.resource_version() {
        "" => api.create(&PostParams::default(), object).unread().await,
        _ => api.replace(object.name(), &PostParams::default(), object).unread().await,
    }
}

impl VolumeCopyController {
    pub(super) fn operations_in(&self, namespace: &str) -> Api<VolumeOperation> {
        Api::namespaced(self.context.client.clone(), namespace)
    }

    /// Returns the delay of a `Wait`. The caller handles jobs and statuses, whose results matter to it.
    pub(super) async fn apply(&self, effect: Effect) -> Result<Option<Duration>, Error> {
        let client = || self.context.client.clone();
        match effect {
            Effect::Wait(delay) => return Ok(Some(delay)),
            Effect::Job(_) | Effect::WriteStatus(_) => {
                return Err(Error::Invalid("the plan has a misplaced effect".into()));
            }
            Effect::WriteVolume(volume) => write(Api::<PersistentVolume>::all(client()), &volume.to_object()?).await?,
            Effect::WriteClaim(claim) => write(Api::namespaced(client(), claim.namespace()), &*claim).await?,
            Effect::WriteOperation(operation) => self.write_operation(&operation).await?,
            Effect::DeleteOperation(operation) => {
                let parameters = delete_uid(operation.metadata.uid.as_deref().unwrap_or_default());
                ignore_not_found(
                    self.operations_in(operation.namespace()).delete(operation.name(), &parameters).await,
                )?;
            }
            Effect::DeletePod(pod) => self.delete_pod(&pod.key, &pod.uid).await?,
            Effect::RemovePod(pod) => {
                if let Some(pod) = self.pods.get_key(&pod.key).filter(|cached| cached.uid == pod.uid) {
                    let why = "The pod's machine is off, and its volume goes to another node";
                    pod_gc::remove(&self.context, &pod, Some(("VolumeReplaced", why))).await?;
                }
            }
            Effect::Event { subject, kind, reason, text } => self.context.recorder.event(&subject, kind, reason, &text),
        }
        Ok(None)
    }

    async fn write_operation(&self, operation: &VolumeOperation) -> Result<(), Error> {
        match write(self.operations_in(operation.namespace()), operation).await {
            Err(error) if is_already_exists(&error) => Err(Error::Wait("the cache has to catch up")),
            // Somebody may have deleted the definition.
            Err(error) if is_not_found(&error) && operation.resource_version().is_empty() => {
                define_operations(&self.context.client).await?;
                Err(error.into())
            }
            written => Ok(written?),
        }
    }

    async fn delete_pod(&self, key: &ObjectKey, uid: &str) -> Result<(), Error> {
        let pods: Api<Pod> = Api::namespaced(self.context.client.clone(), &key.namespace);
        Ok(ignore_not_found(pods.delete(&key.name, &delete_uid(uid)).await)?)
    }

    async fn keep_deleting_pods(&self, volume: &LocalVolume) -> Error {
        let mut changes = self.changes.subscribe();
        loop {
            for pod in self.pods_of(volume).iter().filter(|pod| !pod.is_deleting()) {
                if let Err(error) = self.delete_pod(&ObjectKey::of(&**pod), &pod.uid).await {
                    return error;
                }
            }
            // The sender lives as long as `self`.
            let _ = changes.changed().await;
        }
    }

    pub(super) async fn run_planned(
        &self,
        job: &PlannedJob,
        progress: watch::Sender<Progress>,
    ) -> Result<JobOutcome, StepError> {
        let mut task = job.task.clone();
        let files = match (&job.files, &mut task) {
            (JobFiles::Backup(name), Task::Unpack(unpack)) => {
                let secret = keys::get_or_create(&self.context.client).await.map_err(Error::from)?;
                unpack.backup = Some((name.to_string(), keys::password(&secret, name).map_err(failed)?));
                FileRoute::Backups
            }
            (JobFiles::Node(node), _) => FileRoute::Node(
                self.reachable(node)?,
                vec![ServedRepository { location: job.volume.location(), keep: None }],
            ),
            (JobFiles::Standby(node, location), _) => FileRoute::Node(
                self.reachable(node)?,
                vec![ServedRepository { location: location.clone(), keep: None }],
            ),
            _ => FileRoute::None,
        };

        tokio::select! {
            outcome = self.run_watched(NodeJob { files, ..NodeJob::plain(&job.volume, &job.node, task) }, progress) => outcome,
            error = self.keep_deleting_pods(&job.volume), if job.deletes_pods => Err(error.into()),
        }
    }
}
