//! Whether the nodes that may get a pod can also get its images.
//!
//! No registry is asked. An image that was pulled is taken to be there still. An imported one has no digest of its
//! repository, or its node lists its id among its names.

use apimachinery::image::stored_name;
use k8s_openapi::api::core::v1::{Container, Node, Pod};

use crate::fate::FailoverObstacle;
use crate::snapshot::ClusterSnapshot;

fn names_of_images(node: &Node) -> impl Iterator<Item = &Vec<String>> {
    node.status.iter().flat_map(|status| status.images.iter().flatten()).filter_map(|image| image.names.as_ref())
}

fn has(node: &Node, image: &str) -> bool {
    names_of_images(node).flatten().any(|name| name == image)
}

fn was_imported(snapshot: &ClusterSnapshot, pod: &Pod, container: &Container) -> bool {
    let lists = pod.status.iter().flat_map(|status| [&status.container_statuses, &status.init_container_statuses]);
    let status = lists.flatten().flatten().find(|status| status.name == container.name);
    let Some(id) = status.map(|status| &status.image_id).filter(|id| !id.is_empty()) else { return false };
    let node = pod.spec.as_ref().and_then(|spec| snapshot.nodes.get(spec.node_name.as_ref()?));
    let is_marked = |names: &Vec<String>| names.contains(id) && names.iter().any(|name| name.starts_with("sha256:"));
    !id.contains('@') || node.is_some_and(|node| names_of_images(node).any(is_marked))
}

/// The scheduler does not look at images, so each of the `candidates` must be able to get them.
pub fn obstacle(
    snapshot: &ClusterSnapshot,
    pod: &Pod,
    candidates: &[String],
    are_shared: bool,
) -> Option<FailoverObstacle> {
    let spec = pod.spec.as_ref()?;
    spec.init_containers.iter().flatten().chain(&spec.containers).find_map(|container| {
        let is_never_pulled = match container.image_pull_policy.as_deref() {
            Some("Never") => true,
            Some("Always") => return None,
            _ if was_imported(snapshot, pod, container) => false,
            _ => return None,
        };
        let image = stored_name(container.image.as_deref()?)?;
        let is_on = |name: &String| snapshot.nodes.get(name).is_some_and(|node| has(node, &image));
        let stays = |name: &&String| Some(*name) != spec.node_name.as_ref() && !snapshot.is_lost(name);
        if are_shared && !is_never_pulled && snapshot.nodes.keys().filter(stays).any(is_on) {
            return None;
        }
        let missing_on: Vec<String> = candidates.iter().filter(|name| !is_on(name)).cloned().collect();
        (!missing_on.is_empty()).then_some(FailoverObstacle::Image { image, missing_on, is_never_pulled })
    })
}
