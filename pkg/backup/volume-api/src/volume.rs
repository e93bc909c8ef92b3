//! A PersistentVolume of the provisioner `rancher.io/local-path`, or a [`crate::hand_written`] one, with its record.

use std::path::Path;

use apimachinery::json;
use apimachinery::validation::is_dns1123_subdomain;
use client::{Api, ObjectKey, ObjectReference};
use failover::storage::STANDBY;
use jiff::Timestamp;
use k8s_openapi::api::core::v1::{
    Node, NodeSelector, NodeSelectorRequirement, NodeSelectorTerm, PersistentVolume, PersistentVolumeClaim,
    VolumeNodeAffinity,
};
use kube::api::PostParams;
use volume_binding::{COPIES, DATA_NODE, LOCAL_PATH, PROVISIONED_BY};

use crate::files::RepositoryName;
use crate::job::{ClaimName, VolumeToSave};
use crate::keys::Password;
use crate::location::{self, VolumeLocation};
use crate::record::VolumeRecord;
use crate::stamp::{DataStamp, DataVersion};
use crate::standby::{StandbySettings, StandbySettingsError};

pub const HOSTNAME: &str = "kubernetes.io/hostname";
/// Annotation with the node that has the volume's directory.
pub const NODE: &str = "local.path.provisioner/selected-node";
/// Rises with each change of the volume's affinity; the API server allows no change without that.
pub const EPOCH: &str = "coracle.io/epoch";
/// Names the VolumeOperation that has reserved the volume, as `NAMESPACE/NAME`.
pub const OPERATION: &str = "coracle.io/operation";
/// On a claim: `frozen`, `live` or `none`. On a volume, `none` gives up its last backup.
pub const BACKUP_CHOICE: &str = "coracle.io/backup";
/// Keeps a volume until its operation has ended, and its copies on other nodes are removed.
const FINALIZER: &str = "coracle.io/volume-copies";
/// No node has this label.
const MOVING: &str = "coracle.io/volume-is-moving";
/// How often [`update`] tries again after a conflict.
const CONFLICTS_MAX: usize = 20;

#[derive(Clone, Debug, PartialEq)]
pub struct LocalVolume {
    pub name: String,
    /// Empty if it never had a claim.
    pub claim: ObjectKey,
    pub node: String,
    pub path: String,
    pub record: VolumeRecord,
    /// Without changes of the record.
    pub object: PersistentVolume,
}

#[derive(Debug, thiserror::Error)]
pub enum VolumeError {
    #[error("the volume {0} is not a directory of the provisioner {LOCAL_PATH}")]
    NotLocal(String),
    #[error("the annotation {COPIES} of the volume {0} cannot be read: {1}")]
    Record(String, serde_json::Error),
    #[error(transparent)]
    Client(#[from] kube::Error),
}

pub(crate) fn annotation<'a>(volume: &'a PersistentVolume, key: &str) -> Option<&'a str> {
    volume.metadata.annotations.as_ref()?.get(key).map(String::as_str)
}

fn source_path(volume: &PersistentVolume) -> Option<&str> {
    let spec = volume.spec.as_ref()?;
    spec.local.as_ref().map(|local| &*local.path).or(spec.host_path.as_ref().map(|host| &*host.path))
}

/// `None` for any other kind of volume.
pub fn hand_written_path(volume: &PersistentVolume) -> Option<&str> {
    source_path(volume).filter(|_| annotation(volume, PROVISIONED_BY) != Some(LOCAL_PATH))
}

/// The node of a volume of the provisioner.
pub fn node_of(volume: &PersistentVolume) -> Option<&str> {
    annotation(volume, NODE).filter(|_| annotation(volume, PROVISIONED_BY) == Some(LOCAL_PATH))
}

/// Whether the scheduler avoids the node for a pod without tolerations. A volume there would strand its pod.
pub fn repels_pods(node: &Node) -> bool {
    node.spec.iter().flat_map(|spec| spec.taints.iter().flatten()).any(|taint| taint.effect != "PreferNoSchedule")
}

/// The affinity of a volume on this node.
pub fn affinity_to(node: &Node) -> VolumeNodeAffinity {
    let label = node.metadata.labels.as_ref().and_then(|labels| labels.get(HOSTNAME));
    requiring(HOSTNAME, "In", Some(label.or(node.metadata.name.as_ref()).cloned().into_iter().collect()))
}

/// With this affinity, the scheduler places no pod of the volume, and no kubelet mounts it.
pub fn affinity_to_no_node() -> VolumeNodeAffinity {
    requiring(MOVING, "Exists", None)
}

fn requiring(key: &str, operator: &str, values: Option<Vec<String>>) -> VolumeNodeAffinity {
    let requirement = NodeSelectorRequirement { key: key.to_owned(), operator: operator.to_owned(), values };
    let term = NodeSelectorTerm { match_expressions: Some(vec![requirement]), match_fields: None };
    VolumeNodeAffinity { required: Some(NodeSelector { node_selector_terms: vec![term] }) }
}

impl LocalVolume {
    pub fn of(object: PersistentVolume) -> Result<Self, VolumeError> {
        let name = object.metadata.name.clone().unwrap_or_default();
        let spec = object.spec.as_ref();
        let node = node_of(&object).or_else(|| hand_written_path(&object).and(annotation(&object, DATA_NODE)));
        let (Some(node), Some(path)) = (node, source_path(&object)) else { return Err(VolumeError::NotLocal(name)) };
        let record = annotation(&object, COPIES).map(json::from_str).transpose();
        let record = record.map_err(|error| VolumeError::Record(name.clone(), error))?.unwrap_or_default();
        let claim = spec.and_then(|spec| spec.claim_ref.as_ref()).and_then(|claim| {
            let parts = [claim.namespace.as_deref()?, claim.name.as_deref()?];
            // They become part of paths.
            parts.iter().all(|part| is_dns1123_subdomain(part).is_empty()).then(|| ObjectKey::new(parts[0], parts[1]))
        });
        Ok(Self {
            name,
            claim: claim.unwrap_or_default(),
            node: node.to_owned(),
            path: path.to_owned(),
            record,
            object,
        })
    }

    /// The object with the present record and node.
    pub fn to_object(&self) -> serde_json::Result<PersistentVolume> {
        let mut object = self.object.clone();
        let annotations = object.metadata.annotations.get_or_insert_default();
        annotations.insert(if self.is_hand_written() { DATA_NODE } else { NODE }.to_owned(), self.node.clone());
        if self.record == VolumeRecord::default() {
            annotations.remove(COPIES);
        } else {
            annotations.insert(COPIES.to_owned(), serde_json::to_string(&self.record)?);
        }
        Ok(object)
    }

    pub fn is_hand_written(&self) -> bool {
        hand_written_path(&self.object).is_some()
    }

    pub fn epoch(&self) -> u64 {
        annotation(&self.object, EPOCH).and_then(|text| text.parse().ok()).unwrap_or(0)
    }

    /// Begins the next epoch. Call it at most once for each write.
    pub fn set_affinity(&mut self, affinity: VolumeNodeAffinity) {
        let next = self.epoch().saturating_add(1).to_string();
        self.object.metadata.annotations.get_or_insert_default().insert(EPOCH.to_owned(), next);
        self.object.spec.get_or_insert_default().node_affinity = Some(affinity);
    }

    pub fn affinity(&self) -> Option<&VolumeNodeAffinity> {
        self.object.spec.as_ref()?.node_affinity.as_ref()
    }

    fn has_phase(&self, phase: &str) -> bool {
        self.object.status.as_ref().and_then(|status| status.phase.as_deref()) == Some(phase)
    }

    pub fn is_bound(&self) -> bool {
        self.has_phase("Bound")
    }

    /// Whether its claim is gone, or it never had one.
    pub fn is_released(&self) -> bool {
        self.has_phase("Released") || self.claim.name.is_empty()
    }

    fn reclaim_policy(&self) -> Option<&str> {
        self.object.spec.as_ref()?.persistent_volume_reclaim_policy.as_deref()
    }

    pub fn deletes_its_data(&self) -> bool {
        self.reclaim_policy() == Some("Delete")
    }

    pub fn is_retained(&self) -> bool {
        self.reclaim_policy() == Some("Retain")
    }

    pub fn declines_last_backup(&self) -> bool {
        annotation(&self.object, BACKUP_CHOICE) == Some("none")
    }

    /// Whether its claim is deleted, and its directory must stay for one more backup.
    pub fn awaits_last_backup(&self) -> bool {
        self.has_phase("Released") && self.record.backup.is_expected && !self.declines_last_backup()
    }

    /// Whether the object is about to be removed. One that somebody deletes while it is bound stays in use.
    pub fn is_ending(&self) -> bool {
        let is_deleted = self.object.metadata.deletion_timestamp.is_some();
        let goes = is_deleted && !self.is_bound() || self.has_phase("Released") && self.deletes_its_data();
        goes && !self.awaits_last_backup()
    }

    /// `None` if the volume wants no standby copy.
    pub fn standby_settings(&self) -> Option<Result<StandbySettings, StandbySettingsError>> {
        annotation(&self.object, STANDBY).filter(|_| !self.is_hand_written()).map(StandbySettings::parse)
    }

    /// Whether both volumes have standby copies of the same instants.
    pub fn shares_standby_with(&self, other: &Self) -> bool {
        let (Some(own), Some(theirs)) = (&self.record.standby.last, &other.record.standby.last) else { return false };
        self.node == other.node
            && own.node == theirs.node
            && own.with.contains(&other.name)
            && theirs.with.contains(&self.name)
    }

    /// Whether the directory of either volume is, or contains, that of the other. A class's `pathPattern` can cause that.
    pub fn shares_directory_with(&self, other: &Self) -> bool {
        let own = Path::new(&self.path);
        let theirs = Path::new(&other.path);
        self.name != other.name && self.node == other.node && (own.starts_with(theirs) || theirs.starts_with(own))
    }

    /// The time at which the directory must have been created. Only a `hostPath` or hand-written volume needs the
    /// check: if its directory is lost, pods get an empty one, whose copies would push out the good ones.
    pub fn expected_birth(&self) -> Option<Timestamp> {
        self.record
            .directory_born
            .filter(|_| self.is_hand_written() || self.object.spec.iter().any(|spec| spec.host_path.is_some()))
    }

    /// The place of the volume's directory on any node.
    pub fn location(&self) -> VolumeLocation {
        if self.is_hand_written() {
            return location::hand_written(&self.name, &self.path);
        }

        let path = self.path.trim_end_matches('/');
        let known = location::split(path, &self.claim.namespace, &self.claim.name);
        let (root, directory) = known.or_else(|| path.rsplit_once('/')).unwrap_or_default();
        VolumeLocation { volume: self.name.clone(), root: root.into(), directory: directory.into() }
    }

    pub fn stamp(&self, version: DataVersion) -> DataStamp {
        let writes_lost = self.record.writes_lost.clone();
        let restored = self.record.restored.clone();
        DataStamp {
            volume: self.name.clone(),
            claim: self.claim_name(),
            version,
            writes_lost,
            restored,
            ..DataStamp::default()
        }
    }

    /// The name of the VolumeOperation that has reserved the volume.
    pub fn operation(&self) -> Option<&str> {
        Some(annotation(&self.object, OPERATION)?.split_once('/')?.1)
    }

    pub fn operation_key(&self) -> Option<ObjectKey> {
        annotation(&self.object, OPERATION)?.split_once('/').map(|(namespace, name)| ObjectKey::new(namespace, name))
    }

    pub fn set_operation(&mut self, key: Option<&ObjectKey>) {
        let annotations = self.object.metadata.annotations.get_or_insert_default();
        match key {
            Some(key) => annotations.insert(OPERATION.to_owned(), key.to_string()),
            None => annotations.remove(OPERATION),
        };
    }

    pub fn set_finalizer(&mut self, is_wanted: bool) {
        let metadata = &mut self.object.metadata;
        let is_held = metadata.finalizers.iter().flatten().any(|name| name == FINALIZER);
        if is_wanted && !is_held && metadata.deletion_timestamp.is_none() {
            metadata.finalizers.get_or_insert_default().push(FINALIZER.to_owned());
        } else if !is_wanted && is_held {
            metadata.finalizers.get_or_insert_default().retain(|name| name != FINALIZER);
        }
    }

    /// Whether no node matches the volume.
    pub fn is_closed(&self) -> bool {
        self.affinity() == Some(&affinity_to_no_node())
    }

    /// Whether this cluster has compared the volume with the disks. One without a version has nothing to compare.
    pub fn is_confirmed_by(&self, cluster: &str) -> bool {
        self.record.version.as_ref().is_none_or(|version| version.cluster == cluster)
    }

    /// Whether the volume has copies, and has not been compared with them in this run of its node's kubelet.
    pub fn awaits_comparison(&self, run: &str) -> bool {
        let has_copies = self.record.backup.is_expected || self.standby_settings().is_some();
        has_copies && !self.is_hand_written() && self.record.compared_in != run
    }

    /// The volume as it is sent to another node.
    pub fn to_send(&self) -> VolumeToSave {
        VolumeToSave {
            location: self.location(),
            claim: self.claim_name(),
            repository: self.name.clone(),
            password: Password::of_nodes(),
            description: String::new(),
            born: self.expected_birth(),
            reached: self.record.reached.clone(),
            version: self.record.version.clone(),
        }
    }

    /// Any editor can write a claim's `volumeName`, so the volume must name the claim too.
    pub fn belongs_to(&self, claim: &PersistentVolumeClaim) -> bool {
        let Some(owner) = self.object.spec.as_ref().and_then(|spec| spec.claim_ref.as_ref()) else { return false };
        let named = claim.spec.as_ref().and_then(|spec| spec.volume_name.as_deref()).unwrap_or_default();
        (&owner.namespace, &owner.name) == (&claim.metadata.namespace, &claim.metadata.name)
            && (owner.uid.is_none() || owner.uid == claim.metadata.uid)
            && (named.is_empty() || named == self.name)
    }

    pub fn repository(&self) -> RepositoryName {
        RepositoryName { claim: self.claim.clone(), volume: self.name.clone() }
    }

    pub fn claim_name(&self) -> ClaimName {
        ClaimName { namespace: self.claim.namespace.to_string(), name: self.claim.name.to_string() }
    }

    /// The subject of Events: users look at their claims.
    pub fn event_subject(&self) -> ObjectReference {
        let claim = self.object.spec.as_ref().and_then(|spec| spec.claim_ref.clone()).filter(|_| self.is_bound());
        let kind = Some("PersistentVolumeClaim".to_owned());
        claim.map_or_else(|| client::recorder::reference(&self.object), |claim| ObjectReference { kind, ..claim })
    }
}

/// Reads a volume, changes it, and writes it unless it is unchanged. Repeats that after a conflict.
pub async fn update<T>(
    client: &kube::Client,
    name: &str,
    mut change: impl FnMut(&mut LocalVolume) -> T,
) -> Result<T, VolumeError> {
    let volumes: Api<PersistentVolume> = Api::all(client.clone());
    let mut conflicts = 0;
    loop {
        let before = LocalVolume::of(volumes.get(name).await?)?;
        let mut volume = before.clone();
        let outcome = change(&mut volume);
        if volume == before {
            return Ok(outcome);
        }
        let object = volume.to_object().map_err(kube::Error::SerdeError)?;
        match volumes.replace(name, &PostParams::default(), &object).await {
            Err(kube::Error::Api(status)) if status.code == 409 && conflicts < CONFLICTS_MAX => conflicts += 1,
            written => return Ok(written.map(|_| outcome)?),
        }
    }
}

#[cfg(test)]
pub(crate) fn example(name: &str, standby: Option<&str>) -> LocalVolume {
    let mut annotations = serde_json::json!({PROVISIONED_BY: LOCAL_PATH, NODE: "a"});
    standby.into_iter().for_each(|settings| annotations[STANDBY] = settings.into());
    let object = serde_json::json!({
        "metadata": {"name": name, "annotations": annotations, "creationTimestamp": "1970-01-01T00:00:00Z"},
        "spec": {"local": {"path": "/data/x"}, "claimRef": {"namespace": "shop", "name": name}},
        "status": {"phase": "Bound"},
    });
    LocalVolume::of(json::from_value(&object).unwrap()).unwrap()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_record_travels_in_an_annotation() {
        let mut volume = example("db", None);
        assert_eq!(volume.to_object().unwrap(), volume.object, "an empty record leaves no trace");
        volume.record.copies_on.insert("b".into());
        volume.set_affinity(affinity_to_no_node());
        let object = volume.to_object().unwrap();
        assert_eq!(annotation(&object, COPIES), Some(r#"{"copiesOn":["b"]}"#));
        let read = LocalVolume::of(object).unwrap();
        assert_eq!((read.epoch(), read.record), (1, volume.record));
    }

    #[test]
    fn volumes_share_a_directory_only_on_one_node() {
        let at = |node: &str, path: &str| LocalVolume { node: node.into(), path: path.into(), ..example("old", None) };
        let others =
            [at("a", "/data/x/"), at("a", "/data"), at("a", "/data/x/y"), at("a", "/data/xy"), at("b", "/data/x")];
        let volume = example("db", None);
        assert_eq!(others.map(|other| volume.shares_directory_with(&other)), [true, true, true, false, false]);
        assert!(!volume.shares_directory_with(&volume));
    }

    #[test]
    fn a_record_that_cannot_be_read_is_no_empty_one() {
        let mut object = example("db", None).object;
        object.metadata.annotations.get_or_insert_default().insert(COPIES.into(), "{".into());
        assert!(matches!(LocalVolume::of(object), Err(VolumeError::Record(..))));
    }
}
