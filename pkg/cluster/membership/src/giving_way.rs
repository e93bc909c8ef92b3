//! The record of a server whose unused cluster gives way to a used one.
//!
//! It lies beside the server's directory, and stays until the server has joined. So no start in between serves the unused
//! cluster again, or founds another one.

use std::io::ErrorKind;
use std::path::{Path, PathBuf};

use component_base::durable;

use crate::reset::set_aside;
use crate::server_directory::ServerDirectory;
use crate::start_error::StartError;
use crate::unused::StoreContents;

pub fn path(data_dir: &Path) -> PathBuf {
    data_dir.join("server-gives-way")
}

/// Records that the cluster `unused` gives way to the one at `url`.
pub fn record(data_dir: &Path, unused: u64, url: &str) -> Result<(), StartError> {
    Ok(durable::write_private(&path(data_dir), format!("{unused:016x} {url}\n").as_bytes())?)
}

/// Call it when the server has joined.
pub fn forget(data_dir: &Path) -> Result<(), StartError> {
    crate::reset::remove_file(&path(data_dir))
}

/// Sets the unused cluster aside if the record says so, and returns the URL of the cluster to join.
pub async fn resume(data_dir: &Path) -> Result<Option<String>, StartError> {
    let text = match std::fs::read_to_string(path(data_dir)) {
        Err(error) if matches!(error.kind(), ErrorKind::NotFound | ErrorKind::NotADirectory) => return Ok(None),
        read => read.map_err(|cause| StartError::file(&path(data_dir), cause))?,
    };
    let (recorded, url) = text.trim().split_once(' ').unwrap_or_default();

    backup::mounted::resume(data_dir)?;
    let directory = ServerDirectory::of(data_dir);
    directory.complete_join_of_voter().await?;
    if directory.has_joined() {
        // A last write may have arrived while the server stopped, or somebody has restored a cluster here.
        let is_recorded = backup::restore::cluster_in(data_dir)?.is_some_and(|id| format!("{id:016x}") == recorded);
        if !is_recorded || !StoreContents::read(data_dir).await.is_some_and(|contents| contents.is_unused) {
            forget(data_dir)?;
            return Ok(None);
        }
        let aside = set_aside(data_dir)?;
        tracing::warn!(url, "this server's unused cluster gives way; {aside}");
    }
    Ok(Some(url.to_owned()))
}

#[cfg(test)]
mod tests {
    use serde_json::json;
    use storage::{NewObject, SelectorAttributes, Storage};

    use super::*;

    const URL: &str = "https://192.0.2.10:6443";

    /// Founds a cluster with one object, and returns its ID.
    async fn found(data_dir: &Path, key: &str) -> u64 {
        let storage = Storage::open(storage::Config::new(data_dir.join("server/db"))).await.unwrap();
        storage.create(key, NewObject::encode(&json!({"metadata": {}}), SelectorAttributes::default())).await.unwrap();
        storage.shutdown().await;
        storage.cluster_id().unwrap()
    }

    #[tokio::test]
    async fn an_unused_cluster_is_set_aside_once() {
        let dir = tempfile::tempdir().unwrap();
        let cluster = found(dir.path(), "/registry/core/nodes/a").await;
        assert_eq!(resume(dir.path()).await.unwrap(), None);

        record(dir.path(), cluster, URL).unwrap();
        for _start in 0..2 {
            assert_eq!(resume(dir.path()).await.unwrap().as_deref(), Some(URL));
            assert!(!ServerDirectory::of(dir.path()).has_files());
        }
        assert_eq!(backup::replaced::places(dir.path()).unwrap().len(), 1);
    }

    #[tokio::test]
    async fn a_last_write_or_other_data_ends_the_record() {
        for (key, other) in [("/registry/core/configmaps/default/late", 0), ("/registry/core/nodes/a", 1)] {
            let dir = tempfile::tempdir().unwrap();
            record(dir.path(), found(dir.path(), key).await ^ other, URL).unwrap();
            assert_eq!(resume(dir.path()).await.unwrap(), None, "{key}");
            assert!(ServerDirectory::of(dir.path()).has_joined() && !path(dir.path()).exists(), "{key}");
        }
    }
}
