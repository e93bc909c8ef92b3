//! In-place resizing: remembers the resources of each running container and compares them with the spec. Changes are
//! applied in place, or by a restart if the container requires it.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use k8s_openapi::api::core::v1::{Container, Pod, ResourceRequirements};

use crate::pod::PodExt as _;
use crate::resources;
use crate::runtime::{PodRuntimeStatus, State};

/// Stands for the pod as a whole among the ids of containers.
const POD: &str = "pod";
const RESIZABLE: [&str; 2] = ["cpu", "memory"];

/// The resources of each container by id. Stored in the pod's folder, so that a restart of the kubelet changes nothing.
#[derive(Clone, Debug, Default)]
pub struct Given {
    path: PathBuf,
    by_id: BTreeMap<String, ResourceRequirements>,
}

/// A change of one container.
#[derive(Clone, Debug, PartialEq)]
pub enum Change {
    InPlace { id: String, name: String },
    Restart { id: String, name: String },
}

impl Given {
    pub fn load(pod_folder: &Path) -> Self {
        let path = pod_folder.join("resources.json");
        let by_id = std::fs::read(&path).ok().and_then(|text| serde_json::from_slice(&text).ok()).unwrap_or_default();
        Self { path, by_id }
    }

    pub fn set(&mut self, id: &str, wanted: Option<&ResourceRequirements>) {
        let wanted = wanted.cloned().unwrap_or_default();
        if self.by_id.get(id) == Some(&wanted) {
            return;
        }
        self.by_id.insert(id.to_owned(), wanted);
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

    pub fn set_pod(&mut self, pod: &Pod) {
        self.set(POD, pod.pod_spec().resources.as_ref());
    }

    /// Whether the resources of the pod as a whole differ from the spec.
    pub fn pod_differs(&self, pod: &Pod) -> bool {
        let wanted = pod.pod_spec().resources.as_ref();
        self.get(POD).is_some_and(|given| RESIZABLE.iter().any(|name| differs(given, wanted, name)))
    }

    /// Whether a container has the pod's limit of a resource, and that has changed.
    fn inherits_change(&self, pod: &Pod, container: &Container, name: &str) -> bool {
        let limit = |whole: Option<&ResourceRequirements>| whole?.limits.as_ref()?.get(name).map(resources::milli);
        !resources::limits(container).contains_key(name)
            && limit(self.of_pod()) != limit(pod.pod_spec().resources.as_ref())
    }

    /// Removes containers that are gone, and adds those that were started before their resources were recorded.
    pub fn follow(&mut self, pod: &Pod, status: &PodRuntimeStatus) {
        self.by_id.retain(|id, _| id == POD || status.by_id(id).is_some());
        self.by_id.entry(POD.to_owned()).or_insert_with(|| pod.pod_spec().resources.clone().unwrap_or_default());
        for container in pod.all_containers() {
            if let Some(found) = status.find(&container.name).filter(|c| c.state == State::Running)
                && !self.by_id.contains_key(&found.id)
            {
                self.set(&found.id, container.resources.as_ref());
            }
        }
    }

    /// The containers whose resources differ from the spec.
    pub fn changes(&self, pod: &Pod, status: &PodRuntimeStatus) -> Vec<Change> {
        let mut changes = Vec::new();
        for container in pod.all_containers() {
            let Some(found) = status.find(&container.name).filter(|c| c.state == State::Running) else { continue };
            let Some(given) = self.get(&found.id) else { continue };
            let changed: Vec<&str> = RESIZABLE
                .into_iter()
                .filter(|name| {
                    differs(given, container.resources.as_ref(), name) || self.inherits_change(pod, container, name)
                })
                .collect();
            if changed.is_empty() {
                continue;
            }
            let (id, name) = (found.id.clone(), container.name.clone());
            let restarts = changed.iter().any(|resource| policy(container, resource) == "RestartContainer");
            changes.push(if restarts { Change::Restart { id, name } } else { Change::InPlace { id, name } });
        }
        changes
    }
}

fn policy<'a>(container: &'a Container, resource: &str) -> &'a str {
    let policies = container.resize_policy.iter().flatten();
    policies.into_iter().find(|p| p.resource_name == resource).map_or("NotRequired", |p| p.restart_policy.as_str())
}

fn differs(given: &ResourceRequirements, wanted: Option<&ResourceRequirements>, name: &str) -> bool {
    let amount = |list: Option<&resources::List>| list.and_then(|l| l.get(name)).map(resources::milli);
    amount(given.requests.as_ref()) != amount(wanted.and_then(|w| w.requests.as_ref()))
        || amount(given.limits.as_ref()) != amount(wanted.and_then(|w| w.limits.as_ref()))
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
        let folder = tempfile::tempdir().expect("a folder");
        let status = PodRuntimeStatus { containers: vec![running("a")], ..Default::default() };
        let mut given = Given::load(folder.path());
        given.follow(&pod("1", "1Mi"), &status);
        assert!(given.changes(&pod("1000m", "1024Ki"), &status).is_empty());
        let (id, name) = ("a-id".to_owned(), "a".to_owned());
        let in_place = vec![Change::InPlace { id: id.clone(), name: name.clone() }];
        assert_eq!(given.changes(&pod("2", "1Mi"), &status), in_place);
        assert_eq!(given.changes(&pod("2", "2Mi"), &status), vec![Change::Restart { id, name }]);
        assert_eq!(Given::load(folder.path()).changes(&pod("2", "1Mi"), &status), in_place, "kept on disk");
    }

    #[test]
    fn a_new_limit_of_the_pod_changes_the_containers_without_their_own() {
        let pod = |memory: &str| -> Pod {
            let containers = json!([{"name": "a"}, {"name": "b", "resources": {"limits": {"memory": "1Mi"}}}]);
            let spec = json!({"resources": {"limits": {"memory": memory}}, "containers": containers});
            serde_json::from_value(json!({"spec": spec})).expect("a pod")
        };
        let status = PodRuntimeStatus { containers: vec![running("a"), running("b")], ..Default::default() };
        let mut given = Given::default();
        given.follow(&pod("2Mi"), &status);
        assert!(!given.pod_differs(&pod("2Mi")) && given.pod_differs(&pod("3Mi")));
        assert_eq!(given.changes(&pod("3Mi"), &status), [Change::InPlace { id: "a-id".into(), name: "a".into() }]);
    }
}
