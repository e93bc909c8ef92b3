//! The machine and this process on it: names and addresses, free space, installed programs, systemd.
//!
//! It must not know flags. Start reading at [`identity`] and [`service`].

pub mod cgroups;
pub mod claim;
pub mod data_plane;
pub mod finding;
pub mod host_names;
pub mod identity;
pub mod interfaces;
pub mod memory;
pub mod moves;
pub mod network_trial;
pub mod open_files;
pub mod overcommit;
pub mod ports;
pub mod requirements;
pub mod restart;
pub mod service;
pub mod versions;
