//! ImageLocality: prefers nodes that already have the pod's images, weighted by size and by how many nodes have them.
//! Follows `k8s.io/kubernetes/pkg/scheduler/framework/plugins/imagelocality`.

use std::sync::Arc;

use crate::cluster::{ClusterState, NodeIndex, NodeInfo};
use crate::events::ClusterEventKinds;
use crate::framework::{Plugin, SCORE_MAX, Score};
use crate::types::Pod;

/// The range of image sizes per container that affects the score.
const SIZE_MIN: i64 = 23 << 20;
const SIZE_MAX_PER_CONTAINER: i64 = 1000 << 20;

pub struct ImageLocality;

impl Plugin for ImageLocality {
    fn name(&self) -> &'static str {
        "ImageLocality"
    }

    fn wakes_on(&self) -> ClusterEventKinds {
        ClusterEventKinds::NONE
    }

    fn pre_score(&self, pod: &Arc<Pod>, cluster: &mut ClusterState, _: &[NodeIndex]) -> Option<Box<dyn Score>> {
        let containers = pod.spec.init_containers.iter().chain(&pod.spec.containers);
        let images: Vec<String> = containers.map(|c| normalized(&c.image)).collect();
        let spread: Vec<i64> = images.iter().map(|image| cluster.nodes_with_image(image) as i64).collect();
        if spread.iter().all(|on| *on == 0) {
            return None;
        }
        Some(Box::new(ImageLocalityScore { images, spread, total: cluster.size() as i64 }))
    }
}

/// A name without a tag or digest gets the tag `latest`.
fn normalized(image: &str) -> String {
    let last = image.rsplit('/').next().unwrap_or(image);
    if last.contains(':') || last.contains('@') { image.to_owned() } else { format!("{image}:latest") }
}

struct ImageLocalityScore {
    images: Vec<String>,
    /// The number of nodes that have each of `images`.
    spread: Vec<i64>,
    total: i64,
}

impl Score for ImageLocalityScore {
    fn score(&self, _: NodeIndex, node: &NodeInfo) -> i64 {
        let sizes = self.images.iter().zip(&self.spread);
        let sum: i64 = sizes.map(|(image, on)| node.images.get(image).map_or(0, |size| size * on / self.total)).sum();
        let max = SIZE_MAX_PER_CONTAINER * self.images.len() as i64;
        SCORE_MAX * (sum.clamp(SIZE_MIN, max) - SIZE_MIN) / (max - SIZE_MIN)
    }
}
