//! Nodes: their health, evictions, pod address ranges, and the time for which kubelets cache objects.

pub mod eviction;
pub mod ipam;
pub mod lifecycle;
pub mod lost;
mod plan;
pub mod silence;
pub mod suspicion;
#[cfg(test)]
mod tests;
pub mod ttl;

pub(crate) use plan::is_ready;
