//! All commands except `server` and `agent`.

mod admin;
pub mod check_config;
pub mod cluster;
pub mod image;
pub mod installed_programs;
pub mod keys;
pub mod loops;
pub mod reset;
mod restore;
pub mod snapshot;
pub mod status;
pub mod store;
pub mod token;
