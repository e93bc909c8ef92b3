//! In-place resizing: remembers the resources of each running container and compares them with the spec. Changes are
//! applied in place, or by a restart if the container requires it. [`PodAllocations`] decides whether the node has room.

mod allocations;

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use k8s_openapi::api::core::v1::{Container, Pod, ResourceRequirements};
use kubelet_base::pod::PodExt as _;
use kubelet_base::resources;

use crate::runtime::{ContainerRunState, PodRuntimeStatus};

pub use allocations::{PodAllocations, ResizePendingReason};

/// Stands for the pod as a whole among the ids of containers.
const POD: &str = "pod";
const RESIZABLE: [&str; 2] = ["cpu", "memory"];

/// The resources of each container by id. Stored in the pod's directory, so that a restart of the kubelet changes nothing.
#[derive(Clone, Debug, Default)]
pub struct ActuatedResources {
    path: PathBuf,
    /// Under `<id>/pod`: the resources of the whole pod when that container got its own.
    by_id: BTreeMap<String, ResourceRequirements>,
}

/// A change of one container.
#[derive(Clone, Debug, PartialEq)]
pub enum ContainerResize {
    InPlace { id: String, name: String },
    Restart { id: String, name: String },
}

/// The state of a pod's resize, for its conditions.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ResizeProgress {
    /// The node has not accepted the spec's resources.
    pub pending: Option<ResizePendingReason>,
    /// The node has accepted resources that the containers do not have yet.
    pub is_under_way: bool,
    /// The reason why the last attempt to apply them failed.
    pub error: Option<String>,
}

impl ActuatedResources {
    pub fn load(pod_directory: &Path) -> Self {
        let path = pod_directory.join("resources.json");
        let by_id = kubelet_base::checkpoint::read(&path).unwrap_or_default();
        Self { path, by_id }
    }

    /// Records that the container with this id has the resources of the spec.
    pub fn set(&mut self, id: &str, pod: &Pod, container: &Container) {
        self.by_id.insert(id.to_owned(), container.resources.clone().unwrap_or_default());
        self.by_id.insert(format!("{id}/{POD}"), pod.pod_spec().resources.clone().unwrap_or_default());
        self.save();
    }

    pub fn set_pod(&mut self, pod: &Pod) {
        self.by_id.insert(POD.to_owned(), pod.pod_spec().resources.clone().unwrap_or_default());
        self.save();
    }

    fn save(&self) {
        let written = serde_json::to_vec(&self.by_id).map_err(std::io::Error::other);
        if let Err(error) = written.and_then(|text| std::fs::write(&self.path, text)) {
            tracing::debug!(path = %self.path.display(), %error, "cannot save the resources of containers");
        }
    }

    pub fn get(&self, id: &str) -> Option<&ResourceRequirements> {
        self.by_id.get(id)
    }

    /// The resources of the pod as a whole, if it has any.
    pub fn of_pod(&self) -> Option<&ResourceRequirements> {
        self.get(POD).filter(|given| **given != ResourceRequirements::default())
    }

    /// The pod with the resources that are in force.
    pub fn in_force(&self, pod: &Pod, status: &PodRuntimeStatus) -> Pod {
        let of = |container: &Container| self.get(&status.find(&container.name)?.id).cloned();
        with_resources(pod, self.get(POD).cloned(), of)
    }

    /// Whether the resources of the pod as a whole differ from the spec.
    pub fn pod_differs(&self, pod: &Pod) -> bool {
        let wanted = pod.pod_spec().resources.as_ref();
        self.get(POD).is_some_and(|given| RESIZABLE.iter().any(|name| differs(Some(given), wanted, name)))
    }

    /// Whether a container has the pod's limit of a resource, and that has changed.
    fn inherits_change(&self, id: &str, pod: &Pod, container: &Container, name: &str) -> bool {
        let limit = |whole: Option<&ResourceRequirements>| whole?.limits.as_ref()?.get(name).map(resources::milli);
        let then = self.get(&format!("{id}/{POD}")).or(self.get(POD));
        !resources::limits(container).contains_key(name) && limit(then) != limit(pod.pod_spec().resources.as_ref())
    }

    /// Removes containers that are gone, and adds those that were started before their resources were recorded.
    pub fn follow(&mut self, pod: &Pod, status: &PodRuntimeStatus) {
        self.by_id.retain(|key, _| key == POD || key.split('/').next().and_then(|id| status.by_id(id)).is_some());
        self.by_id.entry(POD.to_owned()).or_insert_with(|| pod.pod_spec().resources.clone().unwrap_or_default());
        for container in pod.all_containers() {
            if let Some(found) = status.find(&container.name).filter(|c| c.state == ContainerRunState::Running)
                && !self.by_id.contains_key(&found.id)
            {
                self.set(&found.id, pod, container);
            }
        }
    }

    /// The containers whose resources differ from the spec.
    pub fn changes(&self, pod: &Pod, status: &PodRuntimeStatus) -> Vec<ContainerResize> {
        let mut changes = Vec::new();
        for container in pod.all_containers() {
            let Some(found) = status.find(&container.name).filter(|c| c.state == ContainerRunState::Running) else {
                continue;
            };
            let Some(given) = self.get(&found.id) else { continue };
            let has_changed = |name: &&str| {
                differs(Some(given), container.resources.as_ref(), name)
                    || self.inherits_change(&found.id, pod, container, name)
            };
            let changed: Vec<&str> = RESIZABLE.into_iter().filter(has_changed).collect();
            if changed.is_empty() {
                continue;
            }
            let id = found.id.clone();
            let name = container.name.clone();
            let restarts = changed.iter().any(|resource| policy(container, resource) == "RestartContainer");
            changes.push(if restarts {
                ContainerResize::Restart { id, name }
            } else {
                ContainerResize::InPlace { id, name }
            });
        }
        changes
    }
}

/// A copy of the pod with other resources. `None` keeps those of the spec.
fn with_resources(
    pod: &Pod,
    whole: Option<ResourceRequirements>,
    of: impl Fn(&Container) -> Option<ResourceRequirements>,
) -> Pod {
    let mut pod = pod.clone();
    let Some(spec) = &mut pod.spec else { return pod };
    if let Some(whole) = whole {
        spec.resources = Some(whole).filter(|whole| *whole != ResourceRequirements::default());
    }
    for container in spec.init_containers.iter_mut().flatten().chain(&mut spec.containers) {
        if let Some(resources) = of(container) {
            container.resources = Some(resources);
        }
    }
    pod
}

/// Whether two versions of a pod ask for the same amounts.
fn is_same_size(one: &Pod, other: &Pod) -> bool {
    let containers = one.all_containers().zip(other.all_containers()).map(|(a, b)| (&a.resources, &b.resources));
    let mut pairs = containers.chain([(&one.pod_spec().resources, &other.pod_spec().resources)]);
    pairs.all(|(a, b)| !RESIZABLE.iter().any(|name| differs(a.as_ref(), b.as_ref(), name)))
}

fn policy<'a>(container: &'a Container, resource: &str) -> &'a str {
    let policies = container.resize_policy.iter().flatten();
    policies.into_iter().find(|p| p.resource_name == resource).map_or("NotRequired", |p| p.restart_policy.as_str())
}

fn differs(one: Option<&ResourceRequirements>, other: Option<&ResourceRequirements>, name: &str) -> bool {
    let amount = |list: &Option<resources::List>| list.as_ref()?.get(name).map(resources::milli);
    let amounts = |of: Option<&ResourceRequirements>| of.map(|of| (amount(&of.requests), amount(&of.limits)));
    amounts(one).unwrap_or_default() != amounts(other).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::runtime::ContainerStatus;

    fn running(name: &str) -> ContainerStatus {
        let read = cri::v1::ContainerStatus {
            id: format!("{name}-id"),
            metadata: Some(cri::v1::ContainerMetadata { name: name.into(), attempt: 0 }),
            state: cri::v1::ContainerState::ContainerRunning as i32,
            ..Default::default()
        };
        crate::runtime::observe::container_status(&read, "s")
    }

    #[test]
    fn only_what_changed_is_changed_and_by_policy() {
        let pod = |cpu: &str, memory: &str| -> Pod {
            serde_json::from_value(json!({"spec": {"containers": [{"name": "a",
                "resizePolicy": [{"resourceName": "memory", "restartPolicy": "RestartContainer"}],
                "resources": {"requests": {"cpu": cpu, "memory": memory}}}]}}))
            .expect("a pod")
        };
        let directory = tempfile::tempdir().expect("a directory");
        let status = PodRuntimeStatus { containers: vec![running("a")], ..Default::default() };
        let mut given = ActuatedResources::load(directory.path());
        given.follow(&pod("1", "1Mi"), &status);
        assert!(given.changes(&pod("1000m", "1024Ki"), &status).is_empty());
        let id = "a-id".to_owned();
        let name = "a".to_owned();
        let in_place = vec![ContainerResize::InPlace { id: id.clone(), name: name.clone() }];
        assert_eq!(given.changes(&pod("2", "1Mi"), &status), in_place);
        assert_eq!(given.changes(&pod("2", "2Mi"), &status), vec![ContainerResize::Restart { id, name }]);
        assert_eq!(
            ActuatedResources::load(directory.path()).changes(&pod("2", "1Mi"), &status),
            in_place,
            "kept on disk"
        );
    }

    #[test]
    fn a_new_limit_of_the_pod_changes_the_containers_without_their_own() {
        let pod = |memory: &str| -> Pod {
            let containers = json!([{"name": "a"}, {"name": "b", "resources": {"limits": {"memory": "1Mi"}}}]);
            let spec = json!({"resources": {"limits": {"memory": memory}}, "containers": containers});
            serde_json::from_value(json!({"spec": spec})).expect("a pod")
        };
        let status = PodRuntimeStatus { containers: vec![running("a"), running("b")], ..Default::default() };
        let mut given = ActuatedResources::default();
        given.follow(&pod("2Mi"), &status);
        assert!(!given.pod_differs(&pod("2Mi")) && given.pod_differs(&pod("3Mi")));
        assert_eq!(
            given.changes(&pod("3Mi"), &status),
            [ContainerResize::InPlace { id: "a-id".into(), name: "a".into() }]
        );
        given.set("a-id", &pod("3Mi"), &pod("3Mi").containers()[0]);
        assert_eq!(given.changes(&pod("3Mi"), &status), [], "although the pod's own limit is still the old one");
    }
}
