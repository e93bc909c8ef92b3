//! `coracle settings list` and `unset` on a server that is stopped or has no quorum. They use its own copy.

use std::path::Path;

use anyhow::Context as _;
use cluster_settings::{LocalUnset, SavedSettings, ServerSettingsReport, SettingsChange, SettingsReport};
use config::cluster_wide::RULES;

use crate::local_server::LocalServer;
use crate::local_service::LocalService;

pub fn read(server: &LocalServer) -> anyhow::Result<SavedSettings> {
    let key_file = LocalService::of(server.invocation.clone())?.setting("secrets-encryption-key-file");
    let saved = SavedSettings::read(&server.data_dir, (!key_file.is_empty()).then(|| Path::new(&key_file)))?;
    saved.context("this server is not ready, and has no copy of the settings yet")
}

pub fn report(server: &LocalServer) -> anyhow::Result<SettingsReport> {
    let saved = read(server)?;
    let record = LocalUnset::read(&server.data_dir)?.applied_to(&saved.record, &saved.server, &RULES);
    let differences = vec!["is not ready; this is its own copy, and the cluster may have newer values".to_owned()];
    let own = ServerSettingsReport { name: saved.server, revision: saved.revision, differences, ..Default::default() };
    Ok(SettingsReport { settings: record.rows(&RULES), servers: vec![own] })
}

pub fn unset(server: &LocalServer, change: &SettingsChange) -> anyhow::Result<()> {
    let saved = read(server)?;
    let mut note = LocalUnset::read(&server.data_dir)?;
    for key in change.values.keys() {
        note.add(key, &saved.record, &RULES).context("nothing is changed")?;
    }
    Ok(note.write(&server.data_dir)?)
}
