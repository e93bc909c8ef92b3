//! The node side of the Container Storage Interface 1.x, and the registration of plugins, both over unix sockets.
//!
//! It must not know pods and volumes as API objects. Start reading at [`NodeServiceClient`]. The server side of both protocols is
//! generated too, for the drivers that tests run.

mod error;
mod names;
mod node;
mod socket;

pub use error::Error;
pub use names::{attachment, attachment_of, in_use};
pub use node::{Capabilities, NodeServiceClient};
pub use socket::{call, connect};

/// The messages of CSI, generated from `api/csi/csi.proto`.
#[allow(clippy::all, rust_2018_idioms, missing_docs)]
pub mod v1 {
    include!("generated/csi.v1.rs");
}

/// The messages of plugin registration, generated from `api/csi/registration.proto`.
#[allow(clippy::all, rust_2018_idioms, missing_docs)]
pub mod registration {
    include!("generated/pluginregistration.rs");
}
