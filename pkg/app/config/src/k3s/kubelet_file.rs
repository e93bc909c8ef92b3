//! Reads KubeletConfiguration files into the same settings as the kubelet's flags.
//!
//! See <https://kubernetes.io/docs/tasks/administer-cluster/kubelet-config-file/>.

use std::path::{Path, PathBuf};

use apimachinery::text::{SettingsError, parse_settings};
use serde_json::{Map, Value};

use super::K3sTranslation;
use super::table::ROWS;

impl K3sTranslation {
    /// Reads the `*.conf` files of a directory, by name.
    pub(super) fn kubelet_directory(&mut self, directory: &Path) {
        let mut files: Vec<PathBuf> =
            match std::fs::read_dir(directory).and_then(|all| all.map(|entry| Ok(entry?.path())).collect()) {
                Ok(files) => files,
                Err(error) => return self.problems.push(format!("{}: {error}", directory.display())),
            };
        files.retain(|file| file.extension().is_some_and(|ending| ending == "conf"));
        files.sort();
        files.iter().for_each(|file| self.kubelet_file(file));
    }

    pub(super) fn kubelet_file(&mut self, file: &Path) {
        let name = file.display().to_string();
        let read =
            std::fs::File::open(file).map_err(SettingsError::from).and_then(parse_settings::<Map<String, Value>>);
        let mut fields = match read {
            Ok(fields) => fields,
            Err(error) => return self.problems.push(format!("{name}: {error}")),
        };
        fields.remove("apiVersion");
        if fields.remove("kind").is_none_or(|kind| kind != "KubeletConfiguration") {
            return self.problems.push(format!("{name}: expected the kind KubeletConfiguration"));
        }
        let before = self.assignments.len();
        fields.iter().for_each(|(field, value)| self.field(field, value, &name));
        self.assignments[before..].iter_mut().for_each(|assignment| assignment.is_of_file = true);
    }

    /// Adds one field of a KubeletConfiguration.
    pub fn field(&mut self, path: &str, value: &Value, file: &str) {
        let source = format!("{file}: {path}");
        match (ROWS.iter().find(|row| row.field == path && !path.is_empty()), value) {
            (_, Value::Null) => {}
            (Some(row), _) => self.apply(row, &texts(path, value), &source),
            (None, Value::Object(inner)) => {
                inner.iter().for_each(|(key, value)| self.field(&format!("{path}.{key}"), value, file))
            }
            (None, _) => {
                self.problems.push(format!("{source} is not supported; {} lists the fields that are", super::PAGE))
            }
        }
    }
}

/// A field's value in the notation of its flag.
fn texts(field: &str, value: &Value) -> Vec<String> {
    let plain = |value: &Value| value.as_str().map_or_else(|| value.to_string(), str::to_owned);
    match value {
        Value::Array(items) if items.is_empty() && field == "enforceNodeAllocatable" => vec!["none".to_owned()],
        Value::Array(taints) if field == "registerWithTaints" => {
            let taint = |taint: &Value| {
                ["key", "value", "effect"].map(|key| taint[key].as_str().unwrap_or_default().to_owned())
            };
            taints.iter().map(taint).map(|[key, value, effect]| format!("{key}={value}:{effect}")).collect()
        }
        Value::Array(items) => items.iter().map(plain).collect(),
        Value::Object(pairs) => {
            let separator = if ["evictionHard", "evictionSoft"].contains(&field) { '<' } else { '=' };
            vec![
                pairs
                    .iter()
                    .map(|(key, value)| format!("{key}{separator}{}", plain(value)))
                    .collect::<Vec<_>>()
                    .join(","),
            ]
        }
        // An empty text stands for the default.
        Value::String(text) if text.is_empty() => Vec::new(),
        other => vec![plain(other)],
    }
}
