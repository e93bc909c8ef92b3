//! The pod template: defaults and validation of `PodSpec` and `PodTemplateSpec`, used by pods and all kinds that create
//! pods. Start at [`defaults`] and [`validate`]. Follows `k8s.io/kubernetes/pkg/apis/core/validation`.

pub mod affinity;
pub mod annotations;
pub mod container;
pub mod defaults;
pub mod env;
mod fields;
mod gates;
pub mod probe;
pub mod projected;
pub mod resources;
pub mod security;
pub mod validate;
pub mod volume;
mod volume_files;
mod volume_remote;
pub mod volume_sources;
pub mod warnings;
mod windows;

pub use defaults::{default_pod_spec, default_pod_template};
pub use validate::{PodSpecScope, validate_pod_spec, validate_pod_template};

/// The lists of containers of a pod spec.
pub const CONTAINER_LISTS: [&str; 3] = ["initContainers", "containers", "ephemeralContainers"];
