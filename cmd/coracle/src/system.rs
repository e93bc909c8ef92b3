//! The machine and this process on it: names and addresses, free space, installed programs, systemd.

pub mod data_plane;
pub mod files;
pub mod host_names;
pub mod identity;
mod interfaces;
pub mod invocation;
pub mod memory;
pub mod open_files;
pub mod requirements;
pub mod service;
pub mod unit;
