//! Waits for a volume to be attached to this node.
//!
//! The Node's status has two lists. The controller removes a volume from `volumesAttached` before it detaches it, and
//! only if `volumesInUse` does not contain it. So a volume is safe to use once the server has it in both lists.

use std::collections::BTreeMap;

use client::{Api, WatchScope};
use csi::attachment;
use k8s_openapi::api::core::v1::Node;
use k8s_openapi::api::storage::v1::{CSIDriver, VolumeAttachment};
use parking_lot::Mutex;

use super::source::CsiSource;
use super::{CsiPlugin, FIRST_ANSWER};
use crate::volumes::{FailedStep, SetUpRequest, VolumeFailure};

/// Volumes that are about to be used but have no record on disk yet, with the number of pods.
#[derive(Default)]
pub struct VolumesInUse(Mutex<BTreeMap<String, usize>>);

impl VolumesInUse {
    pub fn names(&self) -> Vec<String> {
        self.0.lock().keys().cloned().collect()
    }

    fn add(&self, name: String) -> VolumeInUseGuard<'_> {
        *self.0.lock().entry(name.clone()).or_default() += 1;
        VolumeInUseGuard { all: self, name }
    }
}

/// Keeps the volume in `volumesInUse` until dropped.
pub struct VolumeInUseGuard<'a> {
    all: &'a VolumesInUse,
    name: String,
}

impl Drop for VolumeInUseGuard<'_> {
    fn drop(&mut self) {
        let mut all = self.all.0.lock();
        if let Some(count) = all.get_mut(&self.name) {
            *count -= 1;
            if *count == 0 {
                all.remove(&self.name);
            }
        }
    }
}

/// The reason why a volume is not attached to this node (yet). The messages are upstream's.
#[derive(Debug, thiserror::Error)]
pub enum AttachError {
    #[error("timed out waiting for the condition")]
    Pending,
    #[error("volume attachment is being deleted")]
    Detaching,
    /// The attacher's own message.
    #[error("{0}")]
    Attacher(String),
    #[error("Volume has not been added to the list of VolumesInUse in the node's volume status")]
    NotInUse,
    #[error("Volume not attached according to node status")]
    NotInStatus,
    #[error(transparent)]
    Api(#[from] kube::Error),
}

/// An attached volume.
#[derive(Default)]
pub struct AttachedVolume<'a> {
    /// The attacher's metadata for the driver on this node.
    pub context: BTreeMap<String, String>,
    /// Must be held until the volume is recorded on disk.
    _announcement: Option<VolumeInUseGuard<'a>>,
}

impl CsiPlugin {
    /// Waits until the volume is attached to this node, if its driver requires that.
    pub async fn attached(
        &self,
        request: &SetUpRequest<'_>,
        source: &CsiSource,
        object: Option<&CSIDriver>,
    ) -> Result<AttachedVolume<'_>, VolumeFailure> {
        let needless = object.is_some_and(|object| object.spec.attach_required == Some(false));
        let Some(client) = self.client.as_ref().filter(|_| !source.is_ephemeral && !needless) else {
            return Ok(AttachedVolume::default());
        };
        let name = attachment(&source.driver, &source.handle, &self.node);
        let all: Api<VolumeAttachment> = Api::all(client.clone());
        let found = match all.get(&name).await {
            Ok(found) => found,
            // The server also answers 403 for an attachment that does not exist, because it does not belong to this
            // node.
            Err(kube::Error::Api(status)) if matches!(status.code, 403 | 404) => VolumeAttachment::default(),
            Err(error) => return Err(VolumeFailure::at(FailedStep::WaitForAttach)(error)),
        };
        let code = found.status.as_ref().and_then(|status| status.attach_error.as_ref()?.error_code);
        let is_counted = object.is_some_and(|object| object.spec.node_allocatable_update_period_seconds.is_some());
        let context = match judge(found) {
            Ok(context) => context,
            Err(why) if is_counted && code == Some(tonic::Code::ResourceExhausted as i32) => {
                self.drivers.recount();
                return Err(VolumeFailure::at(FailedStep::AttachmentLimit)(why));
            }
            Err(why) => {
                request.context.objects.follow_attachment(&name);
                return Err(VolumeFailure::at(FailedStep::WaitForAttach)(why));
            }
        };
        let announcement = self.agree(client, csi::in_use(&source.driver, &source.handle)).await;
        let _announcement = Some(announcement.map_err(VolumeFailure::at(FailedStep::WaitForAttach))?);
        Ok(AttachedVolume { context, _announcement })
    }

    /// Reports the volume as in use, and waits until the controller will not detach it.
    async fn agree(&self, client: &client::Client, volume: String) -> Result<VolumeInUseGuard<'_>, AttachError> {
        let announcement = self.announced.add(volume);
        let in_use = &self.drivers.in_use;
        let told = tokio::time::timeout(FIRST_ANSWER, in_use.told(in_use.change())).await;
        told.map_err(|_| AttachError::NotInUse)?;
        let Some(informers) = &self.informers else { return Ok(announcement) };
        let mut changes = informers.get::<Node>(WatchScope::object("", &self.node)).subscribe();
        let nodes: Api<Node> = Api::all(client.clone());
        let both = async {
            // Read from the server, because the cache may be older than our own report.
            while !names(&nodes.get(&self.node).await?, &announcement.name) {
                changes.next().await;
            }
            Ok::<(), kube::Error>(())
        };
        match tokio::time::timeout(FIRST_ANSWER, both).await {
            Ok(Ok(())) => Ok(announcement),
            Ok(Err(error)) => Err(error.into()),
            Err(_) => Err(AttachError::NotInStatus),
        }
    }
}

/// The attacher's metadata, if the volume is attached.
fn judge(found: VolumeAttachment) -> Result<BTreeMap<String, String>, AttachError> {
    let status = found.status.unwrap_or_default();
    if found.metadata.deletion_timestamp.is_some() {
        return Err(AttachError::Detaching);
    }
    if status.attached {
        return Ok(status.attachment_metadata.unwrap_or_default());
    }
    let message = status.attach_error.and_then(|error| error.message);
    Err(message.map_or(AttachError::Pending, AttachError::Attacher))
}

fn names(node: &Node, volume: &str) -> bool {
    let attached = node.status.as_ref().and_then(|status| status.volumes_attached.as_deref()).unwrap_or_default();
    attached.iter().any(|attached| attached.name == volume)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_volume_is_named_until_its_last_pod_has_it() {
        let all = VolumesInUse::default();
        let first = all.add("a".into());
        let second = all.add("a".into());
        let other = all.add("b".into());
        drop(first);
        assert_eq!(all.names(), ["a", "b"]);
        drop(second);
        assert_eq!(all.names(), ["b"]);
        drop(other);
        assert!(all.names().is_empty());
    }

    #[test]
    fn only_what_is_attached_and_stays_so_can_be_mounted() {
        let late = "timed out waiting for the condition";
        for (deleted, status, expected) in [
            (None, json!(null), Err(late)),
            (None, json!({"attached": false}), Err(late)),
            (None, json!({"attached": false, "attachError": {"message": "no disk"}}), Err("no disk")),
            (None, json!({"attached": true}), Ok(0)),
            (None, json!({"attached": true, "attachmentMetadata": {"device": "x"}}), Ok(1)),
            (Some("2026-01-01T00:00:00Z"), json!({"attached": true}), Err("volume attachment is being deleted")),
        ] {
            let whole = json!({"metadata": {"deletionTimestamp": deleted}, "status": status,
                "spec": {"attacher": "d", "nodeName": "n", "source": {}}});
            let judged = judge(serde_json::from_value(whole).expect("an attachment")).map(|context| context.len());
            assert_eq!(judged.map_err(|error| error.to_string()), expected.map_err(str::to_owned), "{status}");
        }
    }
}
