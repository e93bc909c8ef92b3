//! Copies the settings and the user's manifests of one k3s machine. It changes no file of k3s, and replaces none of Coracle.

use std::fs::{self, DirBuilder};
use std::os::unix::fs::DirBuilderExt as _;
use std::path::{Path, PathBuf};

use addons::files::{self, AFTER_IMPORT};
use apimachinery::decode::decode_yaml_documents;
use component_base::durable;
use serde_json::{Map, Value};

use crate::error::{ImportError, ImportProgress, Reporter};
use crate::selection::is_k3s_addon;

/// These would lead the new machine to the old cluster or to its data.
const OLD_CLUSTER_KEYS: [&str; 4] = ["data-dir", "server", "token", "token-file"];

/// The files to write, in order, each with its contents and a remark for the user.
pub struct K3sFiles(Vec<(PathBuf, Vec<u8>, String)>);

impl K3sFiles {
    /// `root` is `/`, or a directory with a copy of the old machine's files. The others are directories of Coracle.
    pub fn read(root: &Path, config_dir: &Path, data_dir: &Path) -> Result<Self, ImportError> {
        let settings = root.join("etc/rancher/k3s");
        let mut old_data = root.join("var/lib/rancher/k3s");
        if !settings.exists() && !old_data.exists() {
            return Err(ImportError::Blocked(format!(
                "neither {} nor {} exists",
                settings.display(),
                old_data.display()
            )));
        }

        let mut copies = Vec::new();
        for (file, name) in files_in(&settings)? {
            if !["config.yaml", "config.yaml.d", "registries.yaml"].iter().any(|known| name.starts_with(known)) {
                continue;
            }
            let text = fs::read_to_string(&file).map_err(ImportError::file(&file))?;
            let invalid = || ImportError::Blocked(format!("{} is not a YAML map", file.display()));
            let (text, removed) = without_old_cluster(&text).ok_or_else(invalid)?;
            if let Some(Value::String(directory)) = removed.get("data-dir") {
                old_data = root.join(directory.trim_start_matches('/'));
            }
            let keys: Vec<_> = removed.keys().map(String::as_str).collect();
            let remark = if keys.is_empty() { String::new() } else { format!(" without {}", keys.join(", ")) };
            copies.push((config_dir.join(name), text.into_bytes(), remark));
        }

        for (file, name) in files_in(&old_data.join("server/manifests"))? {
            if !is_packaged(&name) {
                let target = data_dir.join("server/manifests").join(name);
                if !target.exists() {
                    let remark = ", which holds the next file back until `coracle import start`".to_owned();
                    copies.push((target.with_added_extension(AFTER_IMPORT), Vec::new(), remark));
                }
                copies.push((target, files::read(&file).map_err(ImportError::file(&file))?, String::new()));
            }
        }

        match copies.iter().find(|(path, bytes, _)| fs::read(path).is_ok_and(|existing| existing != *bytes)) {
            Some((path, ..)) => Err(ImportError::Blocked(format!(
                "{} exists with other contents, so nothing was copied",
                path.display()
            ))),
            None => Ok(Self(copies)),
        }
    }

    pub fn write(&self, report: Reporter<'_>) -> Result<(), ImportError> {
        if self.0.is_empty() {
            report(ImportProgress::Done("k3s has no settings files and no manifests of yours here.".to_owned()));
        }
        for (path, bytes, remark) in &self.0 {
            let directory = path.parent().unwrap_or(path);
            DirBuilder::new().recursive(true).mode(0o700).create(directory).map_err(ImportError::file(directory))?;
            durable::write_private(path, bytes).map_err(|error| ImportError::file(path)(error.cause))?;
            report(ImportProgress::Done(format!("Wrote {}{remark}.", path.display())));
        }
        Ok(())
    }
}

/// The YAML and JSON files below a directory, each also with its relative name.
fn files_in(directory: &Path) -> Result<Vec<(PathBuf, PathBuf)>, ImportError> {
    if directory.try_exists().map_err(ImportError::file(directory))? {
        fs::read_dir(directory).map_err(ImportError::file(directory))?;
    }

    let with_name = |file: PathBuf| Some((file.clone(), file.strip_prefix(directory).ok()?.to_owned()));
    Ok(files::list(directory).files.into_iter().filter_map(with_name).collect())
}

fn is_packaged(name: &Path) -> bool {
    name.parent().is_some_and(|parent| parent == Path::new("") || parent == Path::new("metrics-server"))
        && name.file_stem().is_some_and(|stem| is_k3s_addon(&stem.to_string_lossy()))
}

fn parse(text: &str) -> Option<Map<String, Value>> {
    match decode_yaml_documents(text).ok()?.into_iter().next().unwrap_or_default() {
        Value::Object(settings) => Some(settings),
        Value::Null => Some(Map::new()),
        _ => None,
    }
}

/// Returns the new text and the removed settings. The usual layout keeps its comments; any other becomes JSON.
fn without_old_cluster(text: &str) -> Option<(String, Map<String, Value>)> {
    let mut kept = parse(text)?;
    let removed = OLD_CLUSTER_KEYS.iter().filter_map(|key| kept.remove_entry(*key)).collect();

    let is_removed = |line: &str| line.split_once(':').is_some_and(|(key, _)| OLD_CLUSTER_KEYS.contains(&key));
    let shorter: String = text.split_inclusive('\n').filter(|line| !is_removed(line)).collect();
    let text = if parse(&shorter).as_ref() == Some(&kept) { shorter } else { format!("{:#}\n", Value::Object(kept)) };
    Some((text, removed))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_keys_of_the_old_cluster_go() {
        for (text, expected) in [
            (
                "# mine\r\ntoken: a\r\nagent-token: b\r\nmode: 0644\r\n",
                Some("# mine\r\nagent-token: b\r\nmode: 0644\r\n"),
            ),
            ("server: https://old:6443", Some("")),
            ("a: b\ntoken: >\n  long\n", Some("{\n  \"a\": \"b\"\n}\n")),
            ("{token: x, a: b}", Some("{\n  \"a\": \"b\"\n}\n")),
            ("- token", None),
        ] {
            assert_eq!(without_old_cluster(text).map(|(text, _)| text).as_deref(), expected, "{text}");
        }
    }
}
