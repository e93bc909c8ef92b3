//! `coracle settings unset` on a server that is stopped or has no quorum.
//!
//! The command leaves a note. The server starts without the values in it, and proposes the same to the cluster.

use std::collections::BTreeMap;
use std::io::ErrorKind;
use std::path::Path;

use component_base::durable;

use crate::error::{Refusal, SettingsError};
use crate::messages::SettingsChange;
use crate::record::SettingsRecord;
use crate::rules::RuleBook;

const FILE: &str = "server/cluster-settings-unset";

/// The hash of the unwanted value, by key. A value that the cluster has got meanwhile stays.
#[derive(Clone, Default)]
pub struct LocalUnset(BTreeMap<String, String>);

impl LocalUnset {
    pub fn read(data_dir: &Path) -> Result<Self, SettingsError> {
        let path = data_dir.join(FILE);
        let bytes = match std::fs::read(&path) {
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(Self::default()),
            read => read.map_err(SettingsError::file(&path))?,
        };
        apimachinery::json::from_slice(&bytes).map(Self).map_err(SettingsError::file(&path))
    }

    pub fn write(&self, data_dir: &Path) -> Result<(), SettingsError> {
        let path = data_dir.join(FILE);
        Ok(durable::write_private(&path, &serde_json::to_vec(&self.0).map_err(SettingsError::file(&path))?)?)
    }

    pub fn remove(data_dir: &Path) -> Result<(), SettingsError> {
        let path = data_dir.join(FILE);
        match std::fs::remove_file(&path) {
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(()),
            removed => removed.map_err(SettingsError::file(&path)),
        }
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub fn add(&mut self, key: &str, record: &SettingsRecord, book: &RuleBook) -> Result<(), Refusal> {
        if let Some(value) = record.values(book).get(key) {
            book.check_range(key, Some(value), None)?;
            self.0.insert(key.to_owned(), value.short_hash());
        }
        Ok(())
    }

    /// The command for a cluster with this record.
    pub fn change(&self, record: &SettingsRecord, book: &RuleBook) -> SettingsChange {
        let values = record.values(book);
        let unwanted = values.into_iter().filter(|(key, value)| self.0.get(key) == Some(&value.short_hash()));
        SettingsChange { values: unwanted.map(|(key, _)| (key, None)).collect() }
    }

    /// The record for the start of `server`. The other servers' files do not count: it cannot learn of their repair yet.
    pub fn applied_to(&self, record: &SettingsRecord, server: &str, book: &RuleBook) -> SettingsRecord {
        let mut changed = record.clone();
        changed.change(&self.change(record, book), &[server.to_owned()]);
        changed.is_awaited = record.is_awaited;
        changed
    }
}
