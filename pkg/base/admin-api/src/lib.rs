//! The paths and messages of the admin API, for the server, the commands and `fleet`.
//!
//! Versions mix during an upgrade, so fields are only ever added, and readers accept missing and unknown ones. The messages
//! of a join are in `join::protocol`, and those about keys in `rotation`.
//!
//! It does no I/O and must not know the store. Start reading at [`paths`].

pub mod paths;
pub mod problem;
pub mod remedies;
pub mod servers;
pub mod service;
pub mod snapshots;
pub mod status;
pub mod store;
#[cfg(test)]
mod tests;
