//! Which devices the node has, and which containers use them. It is saved, because containers outlive the kubelet.

use std::collections::{BTreeMap, BTreeSet, HashSet};

use cri::v1;
use serde::{Deserialize, Serialize};

/// What a container gets with its devices.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct DeviceGrant {
    pub environment: BTreeMap<String, String>,
    pub mounts: Vec<DeviceMount>,
    pub devices: Vec<DeviceFile>,
    pub annotations: BTreeMap<String, String>,
    /// Names of the Container Device Interface.
    pub cdi: Vec<String>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DeviceMount {
    pub container: String,
    pub host: String,
    pub is_read_only: bool,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DeviceFile {
    pub container: String,
    pub host: String,
    pub permissions: String,
}

impl DeviceGrant {
    pub fn add(&mut self, other: Self) {
        self.environment.extend(other.environment);
        self.mounts.extend(other.mounts);
        self.devices.extend(other.devices);
        self.annotations.extend(other.annotations);
        self.cdi.extend(other.cdi);
    }

    pub fn mounts(&self) -> impl Iterator<Item = v1::Mount> {
        self.mounts.iter().map(|mount| v1::Mount {
            container_path: mount.container.clone(),
            host_path: mount.host.clone(),
            readonly: mount.is_read_only,
            ..v1::Mount::default()
        })
    }

    pub fn devices(&self) -> impl Iterator<Item = v1::Device> {
        self.devices.iter().map(|device| v1::Device {
            container_path: device.container.clone(),
            host_path: device.host.clone(),
            permissions: device.permissions.clone(),
        })
    }
}

/// The devices of a container.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct DeviceAllocation {
    pub ids: Vec<String>,
    pub grant: DeviceGrant,
}

/// A container: the pod's UID, and its name.
pub type ContainerKey = (String, String);

#[derive(Debug, thiserror::Error, PartialEq, Eq)]
#[error("requested number of devices unavailable for {resource}. Requested: {requested}, Available: {available}")]
pub struct DeviceShortage {
    pub resource: String,
    pub requested: usize,
    pub available: usize,
}

#[derive(Debug, Default, Serialize, Deserialize)]
pub struct DeviceState {
    /// The devices of each resource, and whether they are healthy. Those of a plugin that is gone are not.
    resources: BTreeMap<String, BTreeMap<String, bool>>,
    /// Pod → container → resource.
    given: BTreeMap<String, BTreeMap<String, BTreeMap<String, DeviceAllocation>>>,
}

impl DeviceState {
    /// Replaces the devices of a resource. Returns whether anything changed.
    pub fn set(&mut self, resource: &str, devices: BTreeMap<String, bool>) -> bool {
        self.resources.insert(resource.to_owned(), devices.clone()) != Some(devices)
    }

    /// The plugin of a resource is gone: its devices stay where they are, but nobody gets another.
    pub fn lose(&mut self, resource: &str) {
        self.resources.get_mut(resource).into_iter().flat_map(BTreeMap::values_mut).for_each(|health| *health = false);
    }

    pub fn lose_all(&mut self) {
        self.resources.values_mut().flat_map(BTreeMap::values_mut).for_each(|health| *health = false);
    }

    pub fn has(&self, resource: &str) -> bool {
        self.resources.contains_key(resource)
    }

    /// The number of devices of each resource, and of the healthy ones.
    pub fn amounts(&self) -> impl Iterator<Item = (&str, usize, usize)> {
        let healthy = |devices: &BTreeMap<String, bool>| devices.values().filter(|healthy| **healthy).count();
        self.resources.iter().map(move |(name, devices)| (name.as_str(), devices.len(), healthy(devices)))
    }

    /// The healthy devices, by resource and id.
    pub fn healthy(&self) -> impl Iterator<Item = (&String, &String)> {
        let all = self.resources.iter().flat_map(|(name, devices)| devices.iter().map(move |device| (name, device)));
        all.filter(|(_, (_, healthy))| **healthy).map(|(name, (id, _))| (name, id))
    }

    pub fn given(&self, (pod, container): &ContainerKey, resource: &str) -> Option<&DeviceAllocation> {
        self.given.get(pod)?.get(container)?.get(resource)
    }

    /// All devices of a container, by resource.
    pub fn all_given(&self, pod: &str, container: &str) -> impl Iterator<Item = (&String, &DeviceAllocation)> {
        self.given.get(pod).and_then(|containers| containers.get(container)).into_iter().flatten()
    }

    pub fn is_healthy(&self, resource: &str, id: &str) -> Option<bool> {
        self.resources.get(resource)?.get(id).copied()
    }

    /// The devices that a container may get. It can take over those of `finished` containers of its pod.
    pub fn free(
        &self,
        place: &ContainerKey,
        finished: &HashSet<String>,
        resource: &str,
        count: usize,
    ) -> Result<Vec<String>, DeviceShortage> {
        let users = self.given.iter().flat_map(|(pod, containers)| containers.iter().map(move |own| (pod, own)));
        let others = users.filter(|(pod, (container, _))| **pod != place.0 || !finished.contains(*container));
        let taken: BTreeSet<&String> =
            others.filter_map(|(_, (_, resources))| resources.get(resource)).flat_map(|given| &given.ids).collect();
        let all = self.resources.get(resource).into_iter().flatten();
        let free: Vec<String> =
            all.filter(|(id, healthy)| **healthy && !taken.contains(id)).map(|(id, _)| id.clone()).collect();
        if free.len() < count {
            return Err(DeviceShortage { resource: resource.to_owned(), requested: count, available: free.len() });
        }
        Ok(free)
    }

    pub fn give(&mut self, (pod, container): ContainerKey, resource: &str, given: DeviceAllocation) {
        self.given.entry(pod).or_default().entry(container).or_default().insert(resource.to_owned(), given);
    }

    /// Takes the devices of all other pods back.
    pub fn keep(&mut self, pods: &HashSet<String>) {
        self.given.retain(|pod, _| pods.contains(pod));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const GPU: &str = "example.com/gpu";

    fn place(pod: &str, container: &str) -> ContainerKey {
        (pod.to_owned(), container.to_owned())
    }

    #[test]
    fn a_device_has_one_user() {
        let mut state = DeviceState::default();
        let devices = |all: &[(&str, bool)]| all.iter().map(|(id, healthy)| ((*id).to_owned(), *healthy)).collect();
        assert!(state.set(GPU, devices(&[("a", true), ("b", true), ("sick", false)])));
        assert!(!state.set(GPU, devices(&[("a", true), ("b", true), ("sick", false)])));
        assert_eq!(state.amounts().collect::<Vec<_>>(), [(GPU, 3, 2)]);

        let none = HashSet::new();
        assert_eq!(state.free(&place("one", "init"), &none, GPU, 1).unwrap(), ["a", "b"]);
        state.give(
            place("one", "init"),
            GPU,
            DeviceAllocation { ids: vec!["a".to_owned()], ..DeviceAllocation::default() },
        );
        assert_eq!(state.free(&place("two", "main"), &none, GPU, 1).unwrap(), ["b"]);
        let shortage = state.free(&place("two", "main"), &none, GPU, 2).unwrap_err();
        assert_eq!((shortage.requested, shortage.available), (2, 1));
        // An init container leaves its device to those after it.
        let finished = HashSet::from(["init".to_owned()]);
        assert_eq!(state.free(&place("one", "main"), &finished, GPU, 2).unwrap(), ["a", "b"]);

        state.lose(GPU);
        assert_eq!(state.amounts().collect::<Vec<_>>(), [(GPU, 3, 0)]);
        assert_eq!(state.given(&place("one", "init"), GPU).unwrap().ids, ["a"]);
        state.keep(&HashSet::from(["two".to_owned()]));
        assert!(state.given(&place("one", "init"), GPU).is_none());
    }
}
