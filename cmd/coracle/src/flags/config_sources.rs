//! Finds the configuration file and its drop-ins, and merges their keys.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, bail};

use super::config_values::{self, Setting};

const DEFAULT_PATH: &str = "/etc/coracle/config.yaml";

/// Values by key, each with the last file that has it.
pub type Settings = BTreeMap<String, (Setting, PathBuf)>;

/// The path of the file, and whether the user has named it.
pub fn config_path(arguments: &[OsString]) -> (PathBuf, bool) {
    let texts: Vec<String> = arguments.iter().map(|a| a.to_string_lossy().into_owned()).collect();
    for (index, text) in texts.iter().enumerate() {
        if let Some(path) = text.strip_prefix("--config=") {
            return (path.into(), true);
        }
        if (text == "--config" || text == "-c") && index + 1 < texts.len() {
            return (texts[index + 1].clone().into(), true);
        }
    }
    match std::env::var_os("CORACLE_CONFIG_FILE") {
        Some(path) => (path.into(), true),
        None => (DEFAULT_PATH.into(), false),
    }
}

/// The configuration file and its drop-ins, in the order in which they apply.
pub fn files(path: &Path, explicit: bool) -> anyhow::Result<Vec<PathBuf>> {
    let mut found = Vec::new();
    if path.exists() {
        found.push(path.to_owned());
    } else if explicit {
        bail!("--config {}: no such file", path.display());
    }
    let mut folder = path.as_os_str().to_owned();
    folder.push(".d");
    if let Ok(entries) = std::fs::read_dir(&folder) {
        let mut drop_ins: Vec<PathBuf> = entries.flatten().map(|e| e.path()).collect();
        drop_ins.retain(|p| p.extension().is_some_and(|e| e == "yaml" || e == "yml"));
        drop_ins.sort();
        found.extend(drop_ins);
    }
    Ok(found)
}

pub fn merged(files: &[PathBuf]) -> anyhow::Result<Settings> {
    let mut settings = Settings::new();
    for file in files {
        let content = read(file).with_context(|| file.display().to_string())?;
        for (key, value) in content {
            let (name, append) = match key.strip_suffix('+') {
                Some(name) => (name.to_owned(), true),
                None => (key, false),
            };
            let value = match (append, settings.remove(&name)) {
                (true, Some((earlier, _))) => earlier.and(value),
                _ => value,
            };
            settings.insert(name, (value, file.clone()));
        }
    }
    Ok(settings)
}

fn read(file: &Path) -> anyhow::Result<BTreeMap<String, Setting>> {
    config_values::parse(apimachinery::text::read_settings(std::fs::File::open(file)?)?.as_bytes())
}
