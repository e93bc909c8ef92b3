//! Objects that servers add to their cluster: those in the [`manifests`] folder, and [`runtime_classes`] for the runtimes
//! that nodes have.
//!
//! It uses the API only through the client. Every server runs both loops.

mod files;
pub mod manifests;
pub mod runtime_classes;
