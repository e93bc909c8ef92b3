//! All commands except `server` and `agent`, with a module for each. Start reading at [`status`].

mod outage;
#[macro_use]
pub mod output;
mod pod_network;

mod admin;
pub mod availability;
pub mod backups;
pub mod bug_report;
pub mod check_config;
pub mod cluster;
pub mod command_line;
mod coverage;
pub mod dev;
pub mod image;
pub mod import;
pub mod installation;
pub mod installed_programs;
pub mod keys;
pub mod kubeconfig;
mod local_server;
mod local_service;
pub mod loops;
pub mod machine;
pub mod next_start;
mod question;
pub mod reconnect;
pub mod recover;
pub mod reset;
mod sandbox_trial;
mod saved_settings;
pub mod settings;
pub mod shared_settings;
mod snapshot;
pub mod snapshot_command;
pub mod status;
pub mod store;
pub mod token;
mod volume;
pub mod volume_command;

use std::io::Write as _;
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::Path;

use anyhow::Context as _;

use crate::question::ask;

/// Writes a new file that only its owner can read. Fails if the file exists.
fn create_private(path: &Path, content: impl AsRef<[u8]>) -> anyhow::Result<()> {
    let created = std::fs::OpenOptions::new().write(true).create_new(true).mode(0o600).open(path);
    let written = created.and_then(|mut file| file.write_all(content.as_ref()).and_then(|()| file.sync_all()));
    written.with_context(|| path.display().to_string())
}
