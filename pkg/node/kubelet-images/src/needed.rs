//! The images that neither the garbage collection nor `coracle image prune` removes.

use std::collections::HashSet;

use apimachinery::image::stored_name;
use cri::{RuntimeService, v1};
use k8s_openapi::api::core::v1::Pod;
use kubelet_base::pod::PodExt as _;

use crate::containerd::ContainerdOptions;

/// Images by their IDs, tags or digests.
pub struct NeededImages(HashSet<String>);

impl NeededImages {
    /// The images of all containers, also of ended ones, and those that these pods name.
    pub async fn in_use<'a>(
        runtime: &dyn RuntimeService,
        pods: impl IntoIterator<Item = &'a Pod>,
    ) -> Result<Self, cri::Error> {
        let mut all: HashSet<String> = pods.into_iter().flat_map(named_by).collect();
        for container in runtime.list_containers(None).await? {
            all.extend([container.image_ref, container.image.unwrap_or_default().image]);
        }
        Ok(Self(all))
    }

    /// The imported images, which no registry may have, and the image of the sandboxes.
    pub fn irreplaceable(imported: HashSet<String>, private: Option<&ContainerdOptions>) -> Self {
        let mut all = imported;
        all.insert(crate::pause::IMAGE.to_owned());
        all.extend(private.and_then(ContainerdOptions::sandbox_image).as_deref().and_then(stored_name));
        Self(all)
    }

    /// An image that the runtime has pinned is always needed.
    pub fn contains(&self, image: &v1::Image) -> bool {
        let mut names = [&image.id].into_iter().chain(&image.repo_tags).chain(&image.repo_digests);
        image.pinned || names.any(|name| self.0.contains(name))
    }
}

/// The images of a pod's containers and volumes, as written and as the runtime names them.
fn named_by(pod: &Pod) -> Vec<String> {
    let of_containers = pod.all_containers().filter_map(|container| container.image.as_deref());
    let of_volumes = pod.pod_spec().volumes.iter().flatten().filter_map(|it| it.image.as_ref()?.reference.as_deref());
    of_containers.chain(of_volumes).flat_map(|name| [Some(name.to_owned()), stored_name(name)]).flatten().collect()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[tokio::test]
    async fn a_pod_needs_its_images_before_it_has_containers() {
        let spec = json!({"containers": [{"name": "a", "image": "redis"}], "volumes": [{"name": "v", "image": {"reference": "team/data:1"}}]});
        let pod: Pod = serde_json::from_value(json!({"spec": spec})).expect("a pod");
        let needed = NeededImages::in_use(&cri::fake::Fake::new(), [&pod]).await.expect("an answer");
        for (tag, is_needed) in [
            ("docker.io/library/redis:latest", true),
            ("docker.io/team/data:1", true),
            ("docker.io/library/redis:7", false),
        ] {
            assert_eq!(
                needed.contains(&v1::Image { repo_tags: vec![tag.to_owned()], ..Default::default() }),
                is_needed,
                "{tag}"
            );
        }
    }
}
