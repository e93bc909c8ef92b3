//! The driver calls that provide a pod with a volume.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use client::Api;
use csi::{attachment, v1};
use k8s_openapi::api::core::v1::{Secret, SecretReference, ServiceAccountTokenProjection};
use k8s_openapi::api::storage::v1::CSIDriver;
use kubelet_base::pod::PodExt as _;
use serde_json::json;

use super::CsiPlugin;
use super::places::CsiVolumeRecord;
use super::source::CsiSource;
use crate::drivers::RegisteredDriver;
use crate::volumes::ownership::{self, FsGroup};
use crate::volumes::{FailedStep, SetUpRequest, VolumeError, VolumeFailure, io_error, link_device};

const TOKENS: &str = "csi.storage.k8s.io/serviceAccount.tokens";

/// One volume for one pod, with the common parameters of all calls.
pub struct CsiMounter<'a> {
    pub request: &'a SetUpRequest<'a>,
    pub source: CsiSource,
    pub object: Option<Arc<CSIDriver>>,
    pub driver: Arc<RegisteredDriver>,
    pub publish_context: BTreeMap<String, String>,
    /// Set if the driver applies the pod's fsGroup itself.
    pub group: Option<i64>,
}

impl CsiPlugin {
    fn data(&self, job: &CsiMounter<'_>) -> CsiVolumeRecord {
        let CsiSource { driver, handle, .. } = &job.source;
        CsiVolumeRecord {
            driver_name: driver.clone(),
            volume_handle: handle.clone(),
            spec_vol_id: job.request.spec.name().to_owned(),
            node_name: self.node.clone(),
            attachment_id: attachment(driver, handle, &self.node),
            volume_lifecycle_mode: job.source.lifecycle().to_owned(),
            selinux_context: job.source.selinux_context.clone(),
        }
    }

    /// Records that the pod uses the volume, then stages it. Returns the staging path, if the driver supports staging.
    pub async fn stage(&self, job: &CsiMounter<'_>) -> Result<Option<PathBuf>, VolumeFailure> {
        let source = &job.source;
        let name = job.request.spec.name();
        let data = self.data(job);
        let own = if source.is_device { self.places.device_data(name) } else { job.request.directory.clone() };
        let staged = self.places.staged(&source.driver, &source.handle);
        let is_first =
            !source.is_device && CsiVolumeRecord::load(&staged).is_none() && CsiVolumeRecord::load(&own).is_none();
        data.save(&own).map_err(io_error("writing down the volume"))?;
        if source.is_device {
            let target = self.target(true, &job.request.directory, name, job.request.context.pod.uid());
            link_device(&target, &job.request.directory).map_err(io_error("linking the device"))?;
        }
        if source.is_ephemeral || !job.driver.capabilities.stages {
            return Ok(None);
        }
        let path = if source.is_device {
            self.places.staged_device(name)
        } else {
            data.save(&staged).map_err(io_error("writing down the volume"))?;
            staged.join("globalmount")
        };
        std::fs::create_dir_all(&path).map_err(io_error("making the staging directory"))?;
        let request = v1::NodeStageVolumeRequest {
            volume_id: source.handle.clone(),
            publish_context: job.publish_context.clone(),
            staging_target_path: job.driver.path(&path),
            volume_capability: Some(source.capability(job.driver.capabilities, job.group)),
            secrets: self.secret("NodeStageSecretRef", source.stage_secret.as_ref()).await?,
            volume_context: source.attributes.clone(),
        };
        let outcome = job.driver.node.stage(request).await;
        if is_first && outcome.as_ref().is_err_and(csi::Error::is_final) {
            // The driver has nothing to undo, and may refuse the call.
            super::forget_staged(&path, &staged)?;
            CsiVolumeRecord::remove(&own).map_err(io_error("forgetting the volume"))?;
        }
        let step = if source.is_device { FailedStep::SetUpDevice } else { FailedStep::MountDevice };
        outcome.map_err(VolumeFailure::at(step))?;
        Ok(Some(path))
    }

    pub async fn publish(&self, job: &CsiMounter<'_>, staging: Option<&Path>) -> Result<PathBuf, VolumeFailure> {
        let source = &job.source;
        let context = job.request.context;
        let name = job.request.spec.name();
        let target = self.target(source.is_device, &job.request.directory, name, context.pod.uid());
        if let Some(parent) = target.parent() {
            std::fs::create_dir_all(parent).map_err(io_error("making the directory of the volume"))?;
        }
        let mut secrets = self.secret("NodePublishSecretRef", source.publish_secret.as_ref()).await?;
        let mut volume_context = source.context(job.object.as_deref(), context.pod);
        if let Some(tokens) = tokens(job).await? {
            let hidden = job.object.as_ref().and_then(|object| object.spec.service_account_token_in_secrets);
            let place = if hidden == Some(true) { &mut secrets } else { &mut volume_context };
            place.insert(TOKENS.to_owned(), tokens);
        }
        let request = v1::NodePublishVolumeRequest {
            volume_id: source.handle.clone(),
            publish_context: job.publish_context.clone(),
            staging_target_path: staging.map(|path| job.driver.path(path)).unwrap_or_default(),
            target_path: job.driver.path(&target),
            volume_capability: Some(source.capability(job.driver.capabilities, job.group)),
            readonly: source.read_only,
            secrets,
            volume_context,
        };
        let step = if source.is_device { FailedStep::MapPodDevice } else { FailedStep::SetUp };
        job.driver.node.publish(request).await.map_err(VolumeFailure::at(step))?;
        let group = FsGroup::of(context.pod, false);
        if let Some(group) = group.filter(|_| job.group.is_none() && source.is_for_group(job.object.as_deref())) {
            let at = target.clone();
            let handle = source.handle.clone();
            let given =
                move || ownership::apply(&at, group).map_err(io_error(format!("applyFSGroup failed for vol {handle}")));
            job.request.threads.run(given).await?;
        }
        Ok(target)
    }

    pub async fn secret(
        &self,
        what: &str,
        reference: Option<&SecretReference>,
    ) -> Result<BTreeMap<String, String>, VolumeError> {
        let (Some(reference), Some(client)) = (reference, &self.client) else { return Ok(BTreeMap::new()) };
        let namespace = reference.namespace.as_deref().unwrap_or_default();
        let name = reference.name.as_deref().unwrap_or_default();
        let found = Api::<Secret>::namespaced(client.clone(), namespace).get(name).await;
        let failed = |error| VolumeError::Refused(format!("fetching {what} {namespace}/{name} failed: {error}"));
        let data = found.map_err(failed)?.data.unwrap_or_default();
        Ok(data.into_iter().map(|(key, value)| (key, String::from_utf8_lossy(&value.0).into_owned())).collect())
    }
}

/// The pod's tokens for the audiences that the driver requests, in the JSON format of CSI drivers.
async fn tokens(job: &CsiMounter<'_>) -> Result<Option<String>, VolumeError> {
    let context = job.request.context;
    let wanted = job.object.as_ref().and_then(|object| object.spec.token_requests.clone()).unwrap_or_default();
    let mut tokens = serde_json::Map::new();
    for request in wanted {
        let projection = ServiceAccountTokenProjection {
            audience: Some(request.audience.clone()).filter(|audience| !audience.is_empty()),
            expiration_seconds: request.expiration_seconds,
            path: String::new(),
            user: None,
        };
        let token = context.tokens.get(context.pod, &projection, context.given).await.map_err(VolumeError::Token)?;
        let expires_at = token.expires_at.strftime("%Y-%m-%dT%H:%M:%SZ").to_string();
        tokens.insert(request.audience, json!({"token": token.token, "expirationTimestamp": expires_at}));
    }
    Ok((!tokens.is_empty()).then(|| serde_json::Value::Object(tokens).to_string()))
}
