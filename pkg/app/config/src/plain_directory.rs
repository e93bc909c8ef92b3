//! Finds the `snapshot-dir` that Coracle itself has given a server: in a setup of 0.6, or in a recovery from a directory
//! without encryption. The user has not chosen to have the cluster's keys there, as with a setting of their own.

use std::path::{Path, PathBuf};

use component_base::{durable, files};

pub use crate::config_sources::DEFAULT_PATH;
use crate::config_sources::drop_in_directory;

pub const SETTING: &str = "snapshot-dir";
pub const SETUP_DROP_IN: &str = "80-backups.yaml";
const RECOVERY_DROP_IN: &str = "90-recovered.yaml";

fn is_setting(line: &str) -> bool {
    line.split_once(':').is_some_and(|(key, _)| key == SETTING)
}

fn text_of(file: &Path) -> anyhow::Result<String> {
    Ok(String::from_utf8_lossy(&files::read(file)?.unwrap_or_default()).into_owned())
}

/// Those drop-in files of this configuration file that Coracle has written the setting to.
pub fn drop_ins(config: &Path) -> anyhow::Result<Vec<PathBuf>> {
    let mut found = Vec::new();
    for file in [SETUP_DROP_IN, RECOVERY_DROP_IN].map(|name| drop_in_directory(config).join(name)) {
        if text_of(&file)?.lines().any(is_setting) {
            found.push(file);
        }
    }
    Ok(found)
}

/// Takes the setting out of a file, and deletes the file if it has nothing else.
pub fn remove_from(file: &Path) -> anyhow::Result<()> {
    let rest = String::from_iter(text_of(file)?.split_inclusive('\n').filter(|line| !is_setting(line)));
    if rest.trim().is_empty() {
        return Ok(std::fs::remove_file(file)?);
    }
    Ok(durable::write_private(file, rest.as_bytes())?)
}
