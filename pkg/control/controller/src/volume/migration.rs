//! Storage plugins that were once built into Kubernetes and are now replaced by CSI drivers.

pub use volume_binding::in_tree::driver_of;

/// Whether the name is reserved for Kubernetes itself, so that no external provisioner has it.
pub fn is_built_in(provisioner: &str) -> bool {
    provisioner.starts_with("kubernetes.io/")
}
