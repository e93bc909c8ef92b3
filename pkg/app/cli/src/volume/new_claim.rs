//! Creates the volume of a restore, and its claim and namespace if they are gone.

use anyhow::Context as _;
use apimachinery::tree::json;
use client::{Api, Cached as _, ObjectKey, ObjectReference};
use k8s_openapi::api::core::v1::{LocalVolumeSource, Namespace, PersistentVolume, PersistentVolumeClaim};
use kube::api::{ObjectMeta, Patch, PatchParams, PostParams};
use volume_api::operation::Operation;
use volume_api::record::BackupDescription;
use volume_api::volume::{EPOCH, LocalVolume, affinity_to_no_node};
use volume_binding::{BIND_COMPLETED, BOUND_BY_CONTROLLER, SELECTED_NODE};

use super::cluster::{VolumeCluster, explain};

const LAST_APPLIED: &str = "kubectl.kubernetes.io/last-applied-configuration";

pub struct NewVolume {
    pub name: String,
    claim: ObjectKey,
    pub description: BackupDescription,
}

impl NewVolume {
    pub fn new(claim: ObjectKey, name: Option<&str>, description: BackupDescription) -> Self {
        Self { name: name.map_or_else(|| format!("pvc-{}", uuid::Uuid::new_v4()), str::to_owned), claim, description }
    }

    /// The claim comes first: it names the volume, so the provisioner gives it no empty one. No pod can use the volume
    /// before the restore has ended.
    pub async fn create(&self, cluster: &VolumeCluster, operation: Operation) -> anyhow::Result<()> {
        let claims: Api<PersistentVolumeClaim> = Api::namespaced(cluster.client.clone(), &self.claim.namespace);
        let claim = match cluster.claim(&self.claim) {
            Some(pending) => {
                let patch = json!({"metadata": {"uid": pending.metadata.uid}, "spec": {"volumeName": self.name}});
                claims.patch(pending.name(), &PatchParams::default(), &Patch::Merge(patch)).await
            }
            None => {
                self.ensure_namespace(cluster).await?;
                claims.create(&PostParams::default(), &self.new_claim()).await
            }
        };
        let claim = claim.map_err(explain).with_context(|| format!("the claim {}", self.claim))?;
        let volumes: Api<PersistentVolume> = Api::all(cluster.client.clone());
        let created = volumes.create(&PostParams::default(), &self.volume(&claim, operation)?).await;
        created.map(drop).map_err(explain).with_context(|| format!("the volume of {}", self.claim))
    }

    async fn ensure_namespace(&self, cluster: &VolumeCluster) -> anyhow::Result<()> {
        let namespaces: Api<Namespace> = Api::all(cluster.client.clone());
        let metadata = ObjectMeta { name: Some(self.claim.namespace.to_string()), ..ObjectMeta::default() };
        match namespaces.create(&PostParams::default(), &Namespace { metadata, ..Namespace::default() }).await {
            Err(kube::Error::Api(status)) if status.code == 409 => Ok(()),
            created => created.map(drop).map_err(explain),
        }
    }

    fn new_claim(&self) -> PersistentVolumeClaim {
        let mut claim = self.description.claim.clone();
        claim.metadata.name = Some(self.claim.name.to_string());
        let annotations = claim.metadata.annotations.get_or_insert_default();
        // With the last of these, `kubectl apply --server-side` would take over `volumeName`, and try to remove it.
        let dropped = [BIND_COMPLETED, BOUND_BY_CONTROLLER, SELECTED_NODE, LAST_APPLIED];
        annotations.retain(|key, _| !dropped.contains(&key.as_str()));
        claim.spec.get_or_insert_default().volume_name = Some(self.name.clone());
        claim
    }

    /// Like the provisioner's own, with the size and class that the claim has now.
    fn volume(&self, claim: &PersistentVolumeClaim, operation: Operation) -> anyhow::Result<PersistentVolume> {
        let mut object = self.description.volume.clone();
        object.metadata.name = Some(self.name.clone());
        object.metadata.annotations.get_or_insert_default().remove(EPOCH);
        let wanted = claim.spec.clone().unwrap_or_default();
        let spec = object.spec.get_or_insert_default();
        spec.access_modes = wanted.access_modes;
        spec.storage_class_name = wanted.storage_class_name;
        spec.capacity = wanted.resources.and_then(|resources| resources.requests);
        spec.claim_ref = Some(ObjectReference { resource_version: None, ..client::recorder::reference(claim) });
        spec.node_affinity = Some(affinity_to_no_node());
        let directory = format!("{}_{}_{}", self.name, self.claim.namespace, self.claim.name);
        let path = self.description.location.root.join(directory).display().to_string();
        // A `hostPath` volume would start its pod on an empty directory if this one is lost.
        spec.host_path = None;
        spec.local = Some(LocalVolumeSource { path, fs_type: None });
        let mut volume = LocalVolume::of(object)?;
        volume.node.clone_from(&operation.to);
        volume.record.operation = Some(operation);
        Ok(volume.to_object()?)
    }
}
