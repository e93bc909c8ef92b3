//! Objects that servers add to their cluster: those in the [`manifests`] directory, the releases of [`helm`] charts,
//! [`runtime_classes`] for the runtimes that nodes have, and [`metrics_services`] for monitoring.
//!
//! It uses the API only through the client.

pub mod files;
pub mod helm;
mod manifest_history;
mod manifest_records;
pub mod manifests;
pub mod metrics_services;
pub mod runtime_classes;
