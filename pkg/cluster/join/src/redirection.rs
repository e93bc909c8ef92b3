//! The file with which `coracle machine rejoin` gives a server or an agent another URL and token.
//!
//! The service may have its own values from flags, variables or files, and the command edits none of these. The token is
//! gone after the join. The URL counts until the user changes the service's own one.

use std::io::ErrorKind;
use std::path::{Path, PathBuf};

use component_base::durable;
use serde::{Deserialize, Serialize};

use crate::cluster_client::parse;
use crate::cluster_directory::ClusterDirectory;
use crate::error::Error;
use crate::protocol::ClusterTimeline;

#[derive(Serialize, Deserialize)]
pub struct JoinRedirection {
    pub server: String,
    /// `None` once the machine has joined.
    pub token: Option<String>,
    /// The service's own URL at the time of the join.
    replaces: Option<String>,
}

fn path(data_dir: &Path) -> PathBuf {
    data_dir.join("rejoin.json")
}

fn unless_missing<T>(path: &Path, outcome: std::io::Result<T>) -> Result<Option<T>, Error> {
    match outcome {
        Err(error) if matches!(error.kind(), ErrorKind::NotFound | ErrorKind::NotADirectory) => Ok(None),
        outcome => outcome.map(Some).map_err(|cause| Error::file(path, cause)),
    }
}

impl JoinRedirection {
    pub fn request(data_dir: &Path, server: &str, token: &str) -> Result<(), Error> {
        Self { server: server.to_owned(), token: Some(token.to_owned()), replaces: None }.write(data_dir)
    }

    /// The redirection that applies to a service whose own URL is `configured`.
    pub fn find(data_dir: &Path, configured: Option<&str>) -> Result<Option<Self>, Error> {
        let file = path(data_dir);
        if !file.exists() {
            return Ok(None);
        }
        let bytes = std::fs::read(&file).map_err(|cause| Error::file(&file, cause))?;
        let found: Self = apimachinery::json::from_slice(&bytes).map_err(|cause| Error::file(&file, cause.into()))?;
        if found.token.is_none() && found.replaces.as_deref() != configured {
            return Ok(None);
        }

        tracing::info!(server = found.server, "using the server that `coracle machine rejoin` has named");
        Ok(Some(Self { replaces: configured.map(str::to_owned), ..found }))
    }

    pub fn is_pending(data_dir: &Path) -> Result<bool, Error> {
        Ok(Self::find(data_dir, None)?.is_some_and(|found| found.token.is_some()))
    }

    /// Call it when the cluster has accepted the machine.
    pub fn complete(mut self, data_dir: &Path) -> Result<(), Error> {
        if self.token.take().is_some() { self.write(data_dir) } else { Ok(()) }
    }

    /// Gives up a join that has not happened.
    pub fn cancel(data_dir: &Path) -> Result<(), Error> {
        if let Ok(false) = Self::is_pending(data_dir) {
            return Ok(());
        }
        let file = path(data_dir);
        unless_missing(&file, std::fs::remove_file(&file)).map(drop)
    }

    fn write(&self, data_dir: &Path) -> Result<(), Error> {
        Ok(durable::write_private(&path(data_dir), &serde_json::to_vec(self)?)?)
    }
}

/// Whether the agent `node` has keys that are of no use in the cluster with this token and timeline.
pub fn needs_new_identity(data_dir: &Path, node: &str, token: &str, timeline: &ClusterTimeline) -> Result<bool, Error> {
    let directory = ClusterDirectory::of(data_dir);
    let token = parse(token)?;
    // Such files are set aside with the keys, so nothing is lost.
    let Ok(history) = directory.history() else { return Ok(true) };

    let is_own = history.is_related_to(timeline) || token.ca_hash.is_some() && history.fits(&token);
    Ok(directory.has_joined() && (!is_own || directory.client_certificate(node).load().is_err()))
}

/// Moves the keys of a stopped agent away, with its copy of the old cluster's objects. Returns their new place.
pub fn set_identity_aside(data_dir: &Path, now: u64) -> Result<PathBuf, Error> {
    let aside = ClusterDirectory::of(data_dir).set_aside(now)?;
    let objects = data_dir.join("agent/last-known");
    unless_missing(&objects, durable::rename(&objects, &aside.join("last-known")))?;
    Ok(aside)
}

/// A stopped agent would try the servers that it knows first, and they may still run as the old cluster.
pub fn forget_servers(data_dir: &Path) -> Result<(), Error> {
    let file = ClusterDirectory::of(data_dir).servers();
    unless_missing(&file, std::fs::remove_file(&file)).map(drop)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_token_ends_with_the_join_and_the_url_with_the_users_next_change() {
        let directory = tempfile::tempdir().expect("a temporary directory");
        let data_dir = directory.path();
        let find = |configured| JoinRedirection::find(data_dir, Some(configured)).expect("read");
        assert!(find("old").is_none());

        JoinRedirection::request(data_dir, "new", "SECRET").expect("written");
        assert!(JoinRedirection::is_pending(data_dir).expect("read"));
        find("old").expect("it is pending").complete(data_dir).expect("written");

        assert!(!std::fs::read_to_string(path(data_dir)).expect("read").contains("SECRET"));
        assert_eq!(find("old").expect("it lasts").server, "new");
        assert!(find("edited").is_none());
    }
}
