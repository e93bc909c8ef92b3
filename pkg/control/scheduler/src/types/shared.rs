//! The specs and labels of pods, each stored once.

use std::hash::Hash;
use std::sync::{Arc, LazyLock};

use client::Interner;

use super::{Labels, PodSpec};

static SPECS: LazyLock<Interner<PodSpec>> = LazyLock::new(Interner::default);
static LABELS: LazyLock<Interner<Labels>> = LazyLock::new(Interner::default);

/// The shared copy of `spec`.
pub fn spec(spec: PodSpec) -> Arc<PodSpec> {
    SPECS.get(spec, |spec, hasher| {
        (&spec.scheduler_name, spec.priority, &spec.node_selector, spec.volumes.len()).hash(hasher);
        for container in spec.containers.iter().chain(&spec.init_containers) {
            container.image.hash(hasher);
            for (name, quantity) in &container.resources.requests {
                (name, &quantity.0).hash(hasher);
            }
        }
        for volume in &spec.volumes {
            volume.persistent_volume_claim.as_ref().map(|claim| &claim.claim_name).hash(hasher);
        }
        for claim in &spec.resource_claims {
            claim.resource_claim_name.hash(hasher);
        }
    })
}

/// The shared copy of `labels`.
pub fn labels(labels: Arc<Labels>) -> Arc<Labels> {
    match Arc::try_unwrap(labels) {
        Ok(labels) => LABELS.get(labels, Hash::hash),
        Err(labels) => labels,
    }
}
