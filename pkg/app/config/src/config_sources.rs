//! Finds the configuration file and its drop-ins, and merges their keys.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::io;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, bail};

use crate::config_values::{self, ConfigValue};

pub const DEFAULT_PATH: &str = "/etc/coracle/config.yaml";
pub const VARIABLE: &str = "CORACLE_CONFIG_FILE";

/// Values by key, each with the last file that has it.
pub type Settings = BTreeMap<String, (ConfigValue, PathBuf)>;

/// The path of the file, and whether the user has named it.
pub fn config_path(arguments: &[OsString]) -> (PathBuf, bool) {
    config_path_or(arguments, std::env::var_os(VARIABLE))
}

/// The same for a process with this value of [`VARIABLE`].
pub fn config_path_or(arguments: &[OsString], variable: Option<OsString>) -> (PathBuf, bool) {
    let texts: Vec<String> = arguments.iter().map(|a| a.to_string_lossy().into_owned()).collect();
    for (index, text) in texts.iter().enumerate() {
        if let Some(path) = text.strip_prefix("--config=") {
            return (path.into(), true);
        }
        if (text == "--config" || text == "-c") && index + 1 < texts.len() {
            return (texts[index + 1].clone().into(), true);
        }
    }
    match variable {
        Some(path) => (path.into(), true),
        None => (DEFAULT_PATH.into(), false),
    }
}

/// The configuration file and its drop-ins, in the order in which they apply.
pub fn files(path: &Path, explicit: bool) -> anyhow::Result<Vec<PathBuf>> {
    // A link may lead to a disk that is not mounted. The server must not start with the defaults then.
    for link in [path.to_owned(), drop_in_directory(path)].iter().filter(|link| link.is_symlink()) {
        link.metadata().with_context(|| format!("cannot read {}", link.display()))?;
    }

    let mut found = Vec::new();
    if component_base::files::optional(path, path.metadata())?.is_some() {
        found.push(path.to_owned());
    } else if explicit {
        bail!("--config {}: no such file", path.display());
    }
    found.extend(beside(path, is_drop_in)?);
    Ok(found)
}

/// The files whose ending has capital letters. Reading them now would change the settings of existing machines.
pub fn skipped_drop_ins(path: &Path) -> io::Result<Vec<PathBuf>> {
    beside(path, |file| !is_drop_in(file) && is_drop_in(file.as_os_str().to_ascii_lowercase().as_ref()))
}

fn beside(path: &Path, is_wanted: fn(&Path) -> bool) -> io::Result<Vec<PathBuf>> {
    let entries = component_base::files::entries(drop_in_directory(path))?.into_iter();
    let mut files = Vec::from_iter(entries.map(|entry| entry.path()).filter(|file| is_wanted(file)));
    files.sort();
    Ok(files)
}

pub fn drop_in_directory(path: &Path) -> PathBuf {
    let mut directory = path.as_os_str().to_owned();
    directory.push(".d");
    directory.into()
}

pub fn is_drop_in(file: &Path) -> bool {
    file.extension().is_some_and(|end| end == "yaml" || end == "yml")
}

pub fn merged(files: &[PathBuf]) -> anyhow::Result<Settings> {
    merge(files.iter().map(|file| (file, std::fs::File::open(file))))
}

/// Merges files that are given with their contents.
pub fn merge<'a>(files: impl Iterator<Item = (&'a PathBuf, io::Result<impl io::Read>)>) -> anyhow::Result<Settings> {
    let mut settings = Settings::new();
    for (file, opened) in files {
        let content = read(opened).with_context(|| file.display().to_string())?;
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

fn read(opened: io::Result<impl io::Read>) -> anyhow::Result<BTreeMap<String, ConfigValue>> {
    config_values::parse(apimachinery::text::read_settings(opened?)?.as_bytes())
}
