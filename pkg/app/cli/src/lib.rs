//! All commands except `server` and `agent`, with a module for each. Start reading at [`status`].

#[macro_use]
pub mod output;

mod admin;
pub mod availability;
pub mod check_config;
pub mod cluster;
pub mod dev;
pub mod image;
pub mod import;
pub mod installed_programs;
pub mod keys;
pub mod loops;
pub mod recover;
pub mod reset;
mod restore;
pub mod settings;
pub mod snapshot;
pub mod status;
pub mod store;
pub mod token;
pub mod volume;

use std::io::{IsTerminal as _, Write as _};
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::Path;

use anyhow::Context as _;

/// Without a terminal, the answer is no.
fn ask(question: &str) -> bool {
    if !std::io::stdin().is_terminal() {
        return false;
    }
    eprint!("{question} [y/N] ");
    let mut answer = String::new();
    std::io::stdin().read_line(&mut answer).is_ok() && ["y", "yes"].contains(&answer.trim().to_lowercase().as_str())
}

/// Writes a new file that only its owner can read. Fails if the file exists.
fn create_private(path: &Path, text: &str) -> anyhow::Result<()> {
    let created = std::fs::OpenOptions::new().write(true).create_new(true).mode(0o600).open(path);
    let written = created.and_then(|mut file| file.write_all(text.as_bytes()).and_then(|()| file.sync_all()));
    written.with_context(|| path.display().to_string())
}
