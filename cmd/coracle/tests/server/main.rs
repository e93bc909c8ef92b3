//! Runs the built program as a server: readiness, authentication, and data of older versions.

#![allow(clippy::unwrap_used, reason = "a failed expectation is what a test is for")]

mod add_ons;
mod backup_places;
mod backup_setup;
mod backups;
mod cluster_settings;
mod encryption;
mod envtest;
mod import;
mod impostor;
mod issuers;
mod k3s_directory;
mod keys;
mod lab;
mod lost_log;
mod next_start;
mod output;
mod problems;
mod programs;
mod ready;
mod released;
mod released_bucket;
mod released_volume;
mod replaced_stores;
mod running;
mod scheduling;
mod security;
mod settings;
mod typos;
mod volume_node;
