//! Brings the data of earlier releases into today's form, so that all other code knows only that form.
//!
//! It must not know flags or how components start. Start reading at [`upgrade`] for the data directory, and at
//! [`upgrade_store`] for the store.

#![cfg_attr(test, allow(clippy::disallowed_methods))]

mod address_flags;
mod directory;
mod disabled_parts;
mod dns_service;
mod error;
mod idle_autoscalers;
mod k3s_directory;
mod preferred_crun;
mod store;
mod volume_requests;

pub use address_flags::InertAddressFlags;
pub use directory::{NO_RESERVED_MEMORY, VERSION_FILE, check, initialize, upgrade};
pub use error::DirectoryError;
pub use k3s_directory::K3S_FILES;
pub use preferred_crun::is_only_preferred;
pub use store::upgrade_store;
