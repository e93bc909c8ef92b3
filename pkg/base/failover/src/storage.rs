//! Where the data of a volume lives, and so which machines can reach it.

use std::borrow::Borrow;

use k8s_openapi::api::core::v1::{PersistentVolume, Pod, PodSpec, Volume};

/// The annotation of a local PersistentVolume that has a standby copy on a second node.
pub const STANDBY: &str = "coracle.io/standby";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StorageScope {
    /// The data comes from the API or an image, or ends with the pod.
    Pod,
    /// A directory of whichever machine runs the pod.
    HostPath,
    /// A directory or disk of one machine, which ties the pod to it.
    Local,
    /// A directory of one machine, whose copy on another machine can take its place.
    Standby,
    /// Other machines may reach it: NFS, iSCSI, CSI, and every other kind.
    Shared,
    /// A claim without a known PersistentVolume.
    Unknown,
}

impl StorageScope {
    /// `bound` finds the PersistentVolume of a claim by the claim's name.
    pub fn of<V: Borrow<PersistentVolume>>(volume: &Volume, bound: impl Fn(&str) -> Option<V>) -> Self {
        match &volume.persistent_volume_claim {
            Some(claim) => bound(&claim.claim_name).map_or(Self::Unknown, |found| Self::of_persistent(found.borrow())),
            None if volume.host_path.is_some() => Self::HostPath,
            None if outlives_the_pod(volume) => Self::Shared,
            None => Self::Pod,
        }
    }

    pub fn of_persistent(volume: &PersistentVolume) -> Self {
        let Some(spec) = &volume.spec else { return Self::Unknown };
        let is_pinned = spec.node_affinity.as_ref().is_some_and(|affinity| affinity.required.is_some());
        let has_standby = volume.metadata.annotations.as_ref().is_some_and(|all| all.contains_key(STANDBY));
        match (spec.local.is_some() || spec.host_path.is_some(), is_pinned) {
            (true, true) if has_standby => Self::Standby,
            (true, true) => Self::Local,
            (true, false) => Self::HostPath,
            (false, _) => Self::Shared,
        }
    }
}

/// The pod's volumes with their reach. `bound` is as for [`StorageScope::of`].
pub fn reaches<V: Borrow<PersistentVolume>>(
    pod: &Pod,
    bound: impl Fn(&str) -> Option<V>,
) -> Vec<(&Volume, StorageScope)> {
    let volumes = pod.spec.iter().flat_map(|spec| spec.volumes.iter().flatten());
    volumes.map(|volume| (volume, StorageScope::of(volume, &bound))).collect()
}

pub fn outlives_the_pod(volume: &Volume) -> bool {
    !(volume.empty_dir.is_some()
        || volume.config_map.is_some()
        || volume.secret.is_some()
        || volume.projected.is_some()
        || volume.downward_api.is_some()
        || volume.image.is_some()
        || volume.git_repo.is_some()
        || volume.ephemeral.is_some())
}

/// Whether a container of the pod can write to the volume.
pub fn is_writable(pod: &PodSpec, volume: &Volume) -> bool {
    let read_only = [
        volume.persistent_volume_claim.as_ref().and_then(|source| source.read_only),
        volume.nfs.as_ref().and_then(|source| source.read_only),
        volume.iscsi.as_ref().and_then(|source| source.read_only),
        volume.csi.as_ref().and_then(|source| source.read_only),
    ];
    let mut containers = pod.containers.iter().chain(pod.init_containers.iter().flatten());
    !read_only.contains(&Some(true))
        && containers.any(|container| {
            let mut mounts = container.volume_mounts.iter().flatten();
            mounts.any(|mount| mount.name == volume.name && mount.read_only != Some(true))
                || container.volume_devices.iter().flatten().any(|device| device.name == volume.name)
        })
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, from_value, json};

    use super::*;

    #[test]
    fn volumes_have_the_reach_of_their_source() {
        let reach = |volume: Value, bound: Option<Value>| {
            let bound = bound.map(|spec| from_value::<PersistentVolume>(json!({"spec": spec})).unwrap());
            StorageScope::of(&from_value(volume).unwrap(), |_| bound.as_ref())
        };
        assert_eq!(reach(json!({"emptyDir": {}}), None), StorageScope::Pod);
        assert_eq!(reach(json!({"hostPath": {"path": "/a"}}), None), StorageScope::HostPath);
        assert_eq!(reach(json!({"nfs": {"server": "nas", "path": "/a"}}), None), StorageScope::Shared);
        let claim = |bound| reach(json!({"persistentVolumeClaim": {"claimName": "data"}}), bound);
        let pinned = json!({"required": {"nodeSelectorTerms": []}});
        assert_eq!(claim(None), StorageScope::Unknown);
        assert_eq!(claim(Some(json!({"local": {"path": "/a"}, "nodeAffinity": pinned}))), StorageScope::Local);
        assert_eq!(claim(Some(json!({"hostPath": {"path": "/a"}}))), StorageScope::HostPath);
        assert_eq!(claim(Some(json!({"csi": {"driver": "d"}, "nodeAffinity": pinned}))), StorageScope::Shared);
    }
}
