//! The Container Runtime Interface v1: a client over a unix socket, the traits that the kubelet works with, and a
//! scripted fake of them for tests.
//!
//! It must not know Pods as API objects. Start reading at [`service`], then [`client`].

#![cfg_attr(test, allow(clippy::disallowed_methods))]

pub mod bytes_source;
pub mod client;
pub mod containerd;
pub mod error;
pub mod events;
pub mod fake;
pub mod metrics;
pub mod sandbox_process;
mod service;
pub mod setup;
pub mod snapshots;

pub use client::RemoteRuntime;
pub use error::Error;
pub use service::{ContainerEvent, EventKind, EventStream, ExecOutput, ImageService, RuntimeService};

/// The messages of CRI v1, generated from `api/cri/runtime.proto`.
#[allow(clippy::all, rust_2018_idioms, missing_docs)]
pub mod v1 {
    include!("generated/runtime.v1.rs");
}

/// containerd's own services that have no equivalent in CRI.
#[allow(clippy::all, rust_2018_idioms, missing_docs)]
mod containerd_proto {
    pub mod events {
        include!("generated/containerd.services.events.v1.rs");
    }
    pub mod content {
        include!("generated/containerd.services.content.v1.rs");
    }
    pub mod images {
        include!("generated/containerd.services.images.v1.rs");
    }
    pub mod leases {
        include!("generated/containerd.services.leases.v1.rs");
    }
    pub mod snapshots {
        include!("generated/containerd.services.snapshots.v1.rs");
    }
}
