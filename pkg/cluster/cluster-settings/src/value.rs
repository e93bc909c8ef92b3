//! The value of a setting. A file travels by its contents, together with the files that it names.

use std::collections::BTreeMap;
use std::fs::{DirBuilder, File};
use std::os::unix::fs::DirBuilderExt as _;
use std::path::{Path, PathBuf};

use apimachinery::text::{parse_settings, read_settings};
use component_base::durable;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::error::SettingsError;

/// The fields that name another file: in kubeconfigs, and in the scheduler's extenders.
const FILE_FIELDS: [&str; 7] =
    ["certificate-authority", "client-certificate", "client-key", "tokenFile", "caFile", "certFile", "keyFile"];

/// Values by key.
pub type SettingValues = BTreeMap<String, SettingValue>;

/// The values of `base`, but those of `other` for some keys.
pub fn mixed(base: &SettingValues, other: &SettingValues, is_of_other: impl Fn(&str) -> bool) -> SettingValues {
    let mut values = base.clone();
    values.retain(|key, _| !is_of_other(key));
    values.extend(other.clone().into_iter().filter(|(key, _)| is_of_other(key)));
    values
}

/// It lacks `Debug`, because it may be a secret.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct SettingValue {
    /// The items of a list, a single value, or the contents of a file.
    pub texts: Vec<String>,
    /// The contents of the files that this file names, by their names in it.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    named_files: BTreeMap<String, String>,
}

impl SettingValue {
    pub fn new(texts: Vec<String>) -> Self {
        Self { texts, named_files: BTreeMap::new() }
    }

    pub fn joined(&self) -> String {
        self.texts.join(",")
    }

    /// Whether it is a switch that is off.
    pub fn is_off(&self) -> bool {
        self.texts == ["false"]
    }

    pub(crate) fn short_hash(&self) -> String {
        let all: String = self.texts.iter().chain(self.named_files.values()).map(String::as_str).collect();
        pki::fingerprint(all.as_bytes()).chars().take(8).collect()
    }

    pub fn read_file(path: &Path) -> Result<Self, SettingsError> {
        let mut value = Self::new(vec![read_text(path)?]);
        for name in file_names(&mut value.document()) {
            // The reader of the setting reports a missing file, if it needs it.
            if let Ok(text) = read_text(&path.with_file_name(&name)) {
                value.named_files.insert(name.clone(), text);
            }
        }
        Ok(value)
    }

    /// Writes the file as `key` in `directory`, with the files that it names beside it.
    pub fn write_file(&self, directory: &Path, key: &str) -> Result<PathBuf, SettingsError> {
        let directory = std::path::absolute(directory).map_err(SettingsError::file(directory))?;
        DirBuilder::new().recursive(true).mode(0o700).create(&directory).map_err(SettingsError::file(&directory))?;

        let mut document = self.document();
        for (number, name) in file_names(&mut document).into_iter().enumerate() {
            if let Some(text) = self.named_files.get(name) {
                let copy = directory.join(name_of_copy(key, number));
                write_if_changed(&copy, text)?;
                *name = copy.display().to_string();
            }
        }

        let path = directory.join(key);
        write_if_changed(&path, &if self.named_files.is_empty() { self.joined() } else { document.to_string() })?;
        Ok(path)
    }

    /// The names of the files that [`Self::write_file`] writes.
    fn copies(&self, key: &str) -> Vec<String> {
        let mut document = self.document();
        let named = file_names(&mut document).into_iter().enumerate();
        let copied = named.filter(|(_, name)| self.named_files.contains_key(name.as_str()));
        copied.map(|(number, _)| name_of_copy(key, number)).chain([key.to_owned()]).collect()
    }

    /// Null unless the file is YAML.
    fn document(&self) -> Value {
        parse_settings(self.joined().as_bytes()).unwrap_or_default()
    }
}

fn name_of_copy(key: &str, number: usize) -> String {
    format!("{key}.{number}")
}

/// Removes the files in `directory` that belong to none of the values in `used`. They may have tokens and keys.
pub fn remove_unused_copies<'a>(
    directory: &Path,
    used: impl Iterator<Item = (&'a String, &'a SettingValue)>,
) -> Result<(), SettingsError> {
    let entries = component_base::files::entries(directory).map_err(SettingsError::file(directory))?;
    let kept: Vec<String> = used.flat_map(|(key, value)| value.copies(key)).collect();

    for entry in entries.iter().filter(|entry| !kept.iter().any(|name| entry.file_name() == name.as_str())) {
        let path = entry.path();
        if !path.is_dir() {
            std::fs::remove_file(&path).map_err(SettingsError::file(&path))?;
        }
    }
    Ok(())
}

fn read_text(path: &Path) -> Result<String, SettingsError> {
    read_settings(File::open(path).map_err(SettingsError::file(path))?).map_err(SettingsError::file(path))
}

/// A server must also start on a full disk.
fn write_if_changed(path: &Path, text: &str) -> Result<(), SettingsError> {
    if !std::fs::read(path).is_ok_and(|old| old == text.as_bytes()) {
        durable::write_private(path, text.as_bytes())?;
    }
    Ok(())
}

fn file_names(document: &mut Value) -> Vec<&mut String> {
    let fields: &[&str] = if document["kind"] == "AdmissionConfiguration" { &["path"] } else { &FILE_FIELDS };
    let mut names = Vec::new();
    let mut unread = vec![("", document)];
    while let Some((field, value)) = unread.pop() {
        match value {
            Value::String(name) if fields.contains(&field) => names.push(name),
            Value::Array(items) => unread.extend(items.iter_mut().map(|item| ("", item))),
            Value::Object(map) => unread.extend(map.iter_mut().map(|(field, value)| (field.as_str(), value))),
            _ => {}
        }
    }
    names
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_file_travels_with_the_files_that_it_names() {
        let cases = [
            ("\u{feff}users:\r\n- user: {client-key: inner}\r\n", "/users/0/user/client-key"),
            ("kind: AdmissionConfiguration\nplugins: [{path: inner}]", "/plugins/0/path"),
        ];
        for (text, pointer) in cases {
            let origin = tempfile::tempdir().unwrap();
            std::fs::write(origin.path().join("outer"), text).unwrap();
            std::fs::write(origin.path().join("inner"), "contents").unwrap();
            let value = SettingValue::read_file(&origin.path().join("outer")).unwrap();
            drop(origin);

            let target = tempfile::tempdir().unwrap();
            let copy = SettingValue::read_file(&value.write_file(target.path(), "key").unwrap()).unwrap().document();
            let inner = copy.pointer(pointer).and_then(Value::as_str).unwrap();
            assert_eq!(std::fs::read_to_string(inner).unwrap(), "contents");
        }
    }

    #[test]
    fn copies_go_with_their_value() {
        let naming = |field: &str| SettingValue {
            texts: vec![format!("{field}: inner")],
            named_files: [("inner".to_owned(), "token".to_owned())].into(),
        };
        let directory = tempfile::tempdir().unwrap();
        for key in ["kept", "replaced", "unset"] {
            naming("tokenFile").write_file(directory.path(), key).unwrap();
        }

        let used = [("kept", "tokenFile"), ("replaced", "other")].map(|(key, field)| (key.to_owned(), naming(field)));
        remove_unused_copies(directory.path(), SettingValues::from(used).iter()).unwrap();
        let exists = |name| directory.path().join(name).exists();
        assert_eq!(["kept", "kept.0", "replaced"].map(exists), [true; 3]);
        assert_eq!(["replaced.0", "unset", "unset.0"].map(exists), [false; 3]);
    }
}
