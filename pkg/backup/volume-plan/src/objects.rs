//! The claim and the volume that a restore creates.

use std::path::{Path, PathBuf};

use client::{ObjectKey, ObjectReference};
use k8s_openapi::api::core::v1::{
    LocalVolumeSource, PersistentVolume, PersistentVolumeClaim, PersistentVolumeClaimSpec, PersistentVolumeSpec,
    VolumeResourceRequirements,
};
use kube::api::ObjectMeta;
use volume_api::catalogue::BackupEntry;
use volume_api::inventory::{DataRole, HeldData};
use volume_api::location::VolumeLocation;
use volume_api::record::{BackupDescription, GrantedBackup};
use volume_api::volume::{EPOCH, LocalVolume, NODE, OPERATION, affinity_to_no_node};
use volume_api::volume_operation::{ClaimPlan, DataSource, OperationSpec, VolumeOperation};
use volume_binding::{BIND_COMPLETED, BOUND_BY_CONTROLLER, COPIES, LOCAL_PATH, PROVISIONED_BY, SELECTED_NODE};

use crate::facts::ClusterFacts;
use crate::versions::{self, ClaimVersion, VersionData};

const LAST_APPLIED: &str = "kubectl.kubernetes.io/last-applied-configuration";

pub fn volume_name(claim: &PersistentVolumeClaim) -> Option<&str> {
    claim.spec.as_ref()?.volume_name.as_deref().filter(|name| !name.is_empty())
}

fn source_volume(plan: &ClaimPlan) -> &str {
    plan.copied_from.as_ref().map_or(&plan.volume, |copied| &copied.volume)
}

/// The version that the plan copies. A role that lets a team write the status must not open the directories of other teams.
pub(crate) fn copied_version<'a>(
    facts: &'a ClusterFacts,
    namespace: &str,
    plan: &ClaimPlan,
) -> Option<(ClaimVersion<'a>, &'a HeldData)> {
    let copied = plan.copied_from.as_ref()?;
    let version = versions::find(facts, &ObjectKey::new(namespace, &copied.claim), &copied.id)?;
    let VersionData::Disk(held) = version.data else { return None };
    (version.volume == copied.volume).then_some((version, held))
}

/// The description in the plan's backup, or else in the newest backup of its volume.
fn description<'a>(facts: &'a ClusterFacts, namespace: &str, plan: &ClaimPlan) -> Option<&'a BackupDescription> {
    let fits = |entry: &&BackupEntry| match &plan.source {
        _ if entry.repository.claim.namespace != namespace => false,
        DataSource::Backup { repository, time } => entry.time == *time && entry.repository.to_string() == *repository,
        _ => entry.repository.volume == source_volume(plan),
    };
    facts.backups.entries.iter().filter(fits).max_by_key(|entry| entry.counter()).map(|entry| &entry.description)
}

/// The plan's claim, which may exist already. It names the volume, so the provisioner gives it no empty one.
pub fn claim(facts: &ClusterFacts, namespace: &str, plan: &ClaimPlan) -> Option<PersistentVolumeClaim> {
    let existing = facts.claim(&ObjectKey::new(namespace, &plan.claim)).cloned();
    let mut claim = existing.or_else(|| deleted_claim(facts, namespace, plan))?;
    claim.spec.get_or_insert_default().volume_name = Some(plan.volume.clone());
    Some(claim)
}

fn deleted_claim(facts: &ClusterFacts, namespace: &str, plan: &ClaimPlan) -> Option<PersistentVolumeClaim> {
    let described = description(facts, namespace, plan).map(|description| description.claim.clone());
    let original = || facts.claim(&ObjectKey::new(namespace, &plan.copied_from.as_ref()?.claim)).cloned();
    let volume = facts.volume(source_volume(plan)).filter(|volume| volume.claim.namespace == namespace);
    let earlier = described.or_else(original).or_else(|| claim_for(volume?))?;
    Some(claim_like(earlier, &ObjectKey::new(namespace, &plan.claim)))
}

fn claim_like(
    PersistentVolumeClaim { metadata, spec, .. }: PersistentVolumeClaim,
    key: &ObjectKey,
) -> PersistentVolumeClaim {
    // With the last of these, `kubectl apply --server-side` would take over `volumeName`, and try to remove it.
    let dropped = [BIND_COMPLETED, BOUND_BY_CONTROLLER, SELECTED_NODE, LAST_APPLIED];
    let mut annotations = metadata.annotations.unwrap_or_default();
    annotations.retain(|key, _| !dropped.contains(&key.as_str()));

    let metadata = ObjectMeta {
        namespace: Some(key.namespace.to_string()),
        name: Some(key.name.to_string()),
        labels: metadata.labels,
        annotations: Some(annotations),
        ..ObjectMeta::default()
    };
    PersistentVolumeClaim { metadata, spec, status: None }
}

/// The claim for which the provisioner has made this volume.
pub(crate) fn claim_for(volume: &LocalVolume) -> Option<PersistentVolumeClaim> {
    let volume = volume.object.spec.clone()?;
    let spec = PersistentVolumeClaimSpec {
        access_modes: volume.access_modes,
        storage_class_name: volume.storage_class_name,
        resources: Some(VolumeResourceRequirements { requests: volume.capacity, limits: None }),
        ..PersistentVolumeClaimSpec::default()
    };
    Some(PersistentVolumeClaim { spec: Some(spec), ..PersistentVolumeClaim::default() })
}

/// A volume like the provisioner's own, with the size and class that the stored claim has. No pod can use it yet.
pub fn volume(facts: &ClusterFacts, plan: &ClaimPlan, claim: &PersistentVolumeClaim) -> Option<LocalVolume> {
    let key = ObjectKey::of(claim);
    let description = description(facts, &key.namespace, plan);
    let path = match plan.source {
        DataSource::Directory => orphan_path(facts, plan, &key)?,
        _ if plan.copied_from.is_some() => {
            new_path(&copied_version(facts, &key.namespace, plan)?.1.location, plan, &key)
        }
        _ => new_path(&description?.location, plan, &key),
    };
    let original = facts.volume(source_volume(plan)).map(|volume| &volume.object);
    let earlier = description.map(|description| &description.volume).or(original).cloned().unwrap_or_default();
    volume_like(earlier, &path, plan, claim)
}

fn new_path(beside: &VolumeLocation, plan: &ClaimPlan, claim: &ObjectKey) -> PathBuf {
    beside.root.join(format!("{}_{}_{}", plan.volume, claim.namespace, claim.name))
}

fn volume_like(
    earlier: PersistentVolume,
    path: &Path,
    plan: &ClaimPlan,
    claim: &PersistentVolumeClaim,
) -> Option<LocalVolume> {
    let mut annotations = earlier.metadata.annotations.unwrap_or_default();
    annotations.retain(|key, _| ![EPOCH, COPIES, OPERATION].contains(&key.as_str()));
    annotations.insert(PROVISIONED_BY.to_owned(), LOCAL_PATH.to_owned());
    annotations.insert(NODE.to_owned(), plan.node.clone());
    let metadata = ObjectMeta {
        name: Some(plan.volume.clone()),
        labels: earlier.metadata.labels,
        annotations: Some(annotations),
        ..ObjectMeta::default()
    };

    let policy = earlier.spec.and_then(|spec| spec.persistent_volume_reclaim_policy);
    LocalVolume::of(PersistentVolume { metadata, spec: Some(volume_spec(claim, path, policy)), status: None }).ok()
}

/// The objects that bring a backup into another namespace, in the order of their creation. The volume grants the backup, so
/// this needs the right to create PersistentVolumes.
#[derive(Clone, Debug)]
pub struct Transplant {
    pub volume: LocalVolume,
    pub claim: PersistentVolumeClaim,
    pub operation: VolumeOperation,
}

/// `uid` makes the volume's name unique.
pub fn transplant(backup: &BackupEntry, key: &ObjectKey, uid: &str) -> Option<Transplant> {
    let description = &backup.description;
    let plan = ClaimPlan { volume: format!("pvc-{uid}"), node: description.node.clone(), ..ClaimPlan::default() };
    let mut claim = claim_like(description.claim.clone(), key);
    claim.spec.get_or_insert_default().volume_name = Some(plan.volume.clone());

    let path = new_path(&description.location, &plan, key);
    let mut volume = volume_like(description.volume.clone(), &path, &plan, &claim)?;
    volume.record.granted =
        Some(GrantedBackup { repository: backup.repository.to_string(), id: backup.id.clone(), time: backup.time });

    // No pod has run on the volume, even if its node is lost.
    let spec = OperationSpec { machine_is_off: true, ..OperationSpec::of_version(&key.name, &backup.id) };
    Some(Transplant { volume, claim, operation: VolumeOperation::new(&key.namespace, spec) })
}

fn orphan_path(facts: &ClusterFacts, plan: &ClaimPlan, claim: &ObjectKey) -> Option<PathBuf> {
    let (_, held) = facts.held(&plan.volume).find(|(node, held)| *node == plan.node && held.role == DataRole::Live)?;
    (held.stamp.as_ref()?.claim.namespace == claim.namespace).then(|| held.location.path())
}

fn volume_spec(claim: &PersistentVolumeClaim, path: &Path, policy: Option<String>) -> PersistentVolumeSpec {
    let wanted = claim.spec.clone().unwrap_or_default();
    PersistentVolumeSpec {
        access_modes: wanted.access_modes,
        storage_class_name: wanted.storage_class_name,
        capacity: wanted.resources.and_then(|resources| resources.requests),
        claim_ref: Some(ObjectReference { resource_version: None, ..client::recorder::reference(claim) }),
        node_affinity: Some(affinity_to_no_node()),
        local: Some(LocalVolumeSource { path: path.display().to_string(), fs_type: None }),
        persistent_volume_reclaim_policy: policy,
        ..PersistentVolumeSpec::default()
    }
}
