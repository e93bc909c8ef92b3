//! A server's own copy of the settings. It starts with them, because its store cannot answer without a quorum.

use std::io::ErrorKind;
use std::path::{Path, PathBuf};

use component_base::durable;
use pki::{Pki, SecretKeys};
use serde::{Deserialize, Serialize};

use crate::error::SettingsError;
use crate::record::SettingsRecord;
use crate::rules::RuleBook;
use crate::value::SettingValues;

const FILE: &str = "cluster-settings";

/// The file is JSON. If it has a secret, the key for Secrets encrypts it.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SavedSettings {
    pub server: String,
    /// The accepted values of the server's own flags and files. Its next start sees by them what the user has changed.
    pub own: SettingValues,
    pub record: SettingsRecord,
    /// The record's revision in the store, or 0 if it is unknown.
    #[serde(default)]
    pub revision: u64,
    /// The cluster has not accepted all values that the server has arrived with.
    #[serde(default)]
    pub is_newcomer: bool,
    /// The values of its files, if the cluster has refused them.
    #[serde(default)]
    pub refused: Option<SettingValues>,
}

impl SavedSettings {
    /// The directory for the files that other servers' settings name. It is outside of `server`, which a join replaces.
    pub fn files_directory(data_dir: &Path) -> PathBuf {
        data_dir.join("settings-files")
    }

    /// `key_file` is the administrator's file with the keys for Secrets.
    pub fn read(data_dir: &Path, key_file: Option<&Path>) -> Result<Option<Self>, SettingsError> {
        Self::read_in(&data_dir.join("server"), key_file)
    }

    /// The same for a server's directory, which may have been set aside.
    pub fn read_in(server: &Path, key_file: Option<&Path>) -> Result<Option<Self>, SettingsError> {
        let path = server.join(FILE);
        let mut bytes = match std::fs::read(&path) {
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(None),
            read => read.map_err(SettingsError::file(&path))?,
        };
        if !bytes.starts_with(b"{") {
            bytes = Pki::secret_keys_in(&server.join("tls"), key_file)?.decrypt(FILE.as_bytes(), &bytes)?;
        }
        apimachinery::json::from_slice(&bytes).map_err(|_| SettingsError::Unreadable)
    }

    pub fn write(&self, data_dir: &Path, keys: &SecretKeys, book: &RuleBook) -> Result<(), SettingsError> {
        let plain = serde_json::to_vec(self).map_err(|_| SettingsError::Unreadable)?;
        let refused = self.refused.iter().flat_map(SettingValues::keys);
        let is_public = self.own.keys().chain(refused).chain(self.record.keys()).all(|key| book.is_public(key));
        let encrypted = if is_public { None } else { keys.encrypt(FILE.as_bytes(), &[&plain])? };
        Ok(durable::write_private(&data_dir.join("server").join(FILE), &encrypted.unwrap_or(plain))?)
    }
}
