//! The protocol of drivers for dynamic resources: the kubelet's side and, for the driver that tests run, the other one.
//!
//! It must not know pods and claims as API objects. Start reading at [`PluginClient`]. Drivers register like those of CSI,
//! with the names of their services as versions.

mod plugin;

pub use plugin::{HealthClient, PluginClient, SERVICES};

/// The messages, and the newest service for claims, generated from `api/dra/v1.proto`.
#[allow(clippy::all, rust_2018_idioms, missing_docs)]
pub mod v1 {
    include!("generated/k8s.io.kubelet.pkg.apis.dra.v1.rs");
}

/// The earlier service for claims.
#[allow(clippy::all, rust_2018_idioms, missing_docs)]
pub mod v1beta1 {
    include!("generated/k8s.io.kubelet.pkg.apis.dra.v1beta1.rs");
}

/// Reports of the health of devices.
pub mod health {
    /// The messages and the newest service, generated from `api/dra/health-v1.proto`.
    #[allow(clippy::all, rust_2018_idioms, missing_docs)]
    pub mod v1 {
        include!("generated/v1.rs");
    }

    /// The earlier service.
    #[allow(clippy::all, rust_2018_idioms, missing_docs)]
    pub mod v1alpha1 {
        include!("generated/v1alpha1.rs");
    }
}
