//! The directory of a server, which shows whether it has joined a cluster.
//!
//! During a join it holds a mark. A refused join leaves no directory behind. A join that fails later, or is cut short by a
//! crash, resumes at the next start with the same store: the cluster may already count on this member, and a cluster of
//! two can do nothing without it.

use std::path::{Path, PathBuf};

use backup::mounted;
use component_base::cleanup::remove_tree;
use component_base::task::spawn_blocking;
use component_base::{durable, files};
use raft::offline::{owner, read};

use crate::start_error::StartError;

/// This file exists while a join is in progress.
const MARK: &str = "joining";

/// The directory `server` in a data directory.
pub struct ServerDirectory(PathBuf);

impl ServerDirectory {
    pub fn of(data_dir: &Path) -> Self {
        Self(data_dir.join("server"))
    }

    pub(crate) fn path(&self) -> &Path {
        &self.0
    }

    pub(crate) fn data_dir(&self) -> &Path {
        self.0.parent().expect("it was joined to one")
    }

    fn mark(&self) -> PathBuf {
        self.0.join(MARK)
    }

    /// The user's files and an empty disk for the store do not count.
    pub fn has_files(&self) -> bool {
        self.0.exists() && !mounted::is_vacant(&self.0)
    }

    /// Whether this server belongs to a cluster.
    pub fn has_joined(&self) -> bool {
        self.has_files() && self.0.join("db").exists() && !self.is_joining()
    }

    /// Whether there is surely no store. A link to a disk that is not mounted may lead to one.
    pub(crate) fn lacks_store(&self) -> bool {
        self.0.join("db").symlink_metadata().is_err_and(|error| error.kind() == std::io::ErrorKind::NotFound)
    }

    /// Whether a join is in progress, or was interrupted.
    pub fn is_joining(&self) -> bool {
        self.mark().exists()
    }

    /// Whether an interrupted join got so far that the cluster with this CA may know the server.
    pub(crate) fn is_known_to(&self, ca_pem: &str) -> Result<bool, StartError> {
        let own = files::read_text(self.0.join("tls/server-ca.crt"))?;
        let same = own.is_some_and(|own| own.trim() == ca_pem.trim());
        Ok(same && self.is_joining() && owner(&self.0.join("db"))?.is_some_and(|own| own.cluster.is_some()))
    }

    /// Completes an interrupted join if this server already has a vote. Without that vote the cluster may have no
    /// quorum to admit anyone.
    pub async fn complete_join_of_voter(&self) -> Result<(), StartError> {
        let db = self.0.join("db");
        if !self.is_joining() || owner(&db)?.is_none_or(|own| own.cluster.is_none()) {
            return Ok(());
        }
        if spawn_blocking(move || read(&db)).await??.learner {
            return Ok(());
        }
        tracing::info!("the interrupted join had made this server a voting member; starting as one");
        Ok(self.complete_join()?)
    }

    /// Removes the mark, so that the next start uses the data as it is.
    pub fn complete_join(&self) -> std::io::Result<()> {
        match std::fs::remove_file(self.mark()) {
            Err(error) if error.kind() != std::io::ErrorKind::NotFound => Err(error),
            _ => Ok(()),
        }
    }

    /// The directory is built here, so that it appears with its mark and all keys.
    fn draft(&self) -> PathBuf {
        self.0.with_extension("joining")
    }

    /// Removes everything that a join has written.
    pub(crate) fn clear(&self) -> std::io::Result<()> {
        for path in [&self.0, &self.draft()] {
            let removed = if mounted::stays_in_place(path)? { mounted::vacate(path) } else { remove_tree(path) };
            match removed {
                Err(error) if error.kind() != std::io::ErrorKind::NotFound => return Err(error),
                _ => {}
            }
        }
        Ok(())
    }

    /// Creates the directory of a join with the files that `fill` writes, or no directory if that fails.
    pub(crate) fn create(&self, fill: impl FnOnce(&Path) -> Result<(), StartError>) -> Result<(), StartError> {
        let draft = self.draft();
        self.clear().map_err(|cause| StartError::file(&self.0, cause))?;
        std::fs::create_dir_all(&draft).map_err(|cause| StartError::file(&draft, cause))?;
        durable::write_private(&draft.join(MARK), b"")?;
        fill(&draft)?;
        let stays = mounted::stays_in_place(&self.0).map_err(|cause| StartError::file(&self.0, cause))?;
        let put = if stays { mounted::replace } else { durable::rename };
        put(&draft, &self.0).map_err(|cause| StartError::file(&self.0, cause))
    }
}

#[cfg(test)]
mod tests {
    use storage::Storage;

    use super::*;

    #[test]
    fn a_join_interrupted_while_writing_keys_leaves_no_directory() {
        let dir = tempfile::tempdir().expect("a temporary directory");
        let directory = ServerDirectory::of(dir.path());
        let interrupted = |directory: &Path| {
            std::fs::write(directory.join("token"), "")?;
            Err(std::io::Error::other("killed").into())
        };
        directory.create(interrupted).expect_err("interrupted");
        assert!(!directory.0.exists(), "the next start would take it for a cluster of its own");
        directory.create(|_| Ok(())).expect("created in spite of the leftovers");
        assert!(directory.0.exists() && directory.mark().exists() && !directory.0.join("token").exists());
        directory.clear().expect("cleared");
        assert_eq!(std::fs::read_dir(dir.path()).expect("listed").count(), 0);
    }

    #[tokio::test]
    async fn an_interrupted_join_is_known_to_its_cluster() {
        let dir = tempfile::tempdir().expect("a temporary directory");
        let directory = ServerDirectory::of(dir.path());
        let known = |ca: &str| directory.is_known_to(ca).expect("read");
        let keys = |directory: &Path| {
            std::fs::create_dir(directory.join("tls"))?;
            Ok(std::fs::write(directory.join("tls/server-ca.crt"), "ours\n")?)
        };
        directory.create(keys).expect("created");
        assert!(!known("ours"), "there is no store yet");
        let open = |join: bool| {
            let mut config = storage::Config::new(dir.path().join("server/db"));
            config.join = join;
            Storage::open(config)
        };
        open(true).await.expect("opened").shutdown().await;
        directory.complete_join_of_voter().await.expect("left alone");
        assert!(!directory.has_joined() && !known("ours"), "the store has no cluster id yet");
        // A store that was not opened to join has a cluster id, as one has after contact with the cluster.
        open(false).await.expect("opened").shutdown().await;
        assert!(known("ours") && !known("others"));
        directory.complete_join_of_voter().await.expect("completed");
        assert!(directory.has_joined(), "it votes");
        assert!(!known("ours"), "the join is complete");
    }

    #[test]
    fn a_join_and_its_failure_keep_the_manifests() {
        let dir = tempfile::tempdir().expect("a temporary directory");
        let directory = ServerDirectory::of(dir.path());
        let manifest = directory.0.join("manifests/shop.yaml");
        std::fs::create_dir_all(directory.0.join("manifests")).expect("created");
        assert!(!directory.has_files());
        std::fs::write(&manifest, "").expect("written");
        assert!(!directory.has_files());

        directory.create(|draft| Ok(std::fs::write(draft.join("token"), "")?)).expect("created");
        assert!(directory.is_joining() && manifest.exists());
        directory.clear().expect("cleared");
        assert!(!directory.has_files() && manifest.exists());
    }

    #[test]
    fn a_server_has_joined_when_the_mark_is_gone() {
        let dir = tempfile::tempdir().expect("a temporary directory");
        let directory = ServerDirectory::of(dir.path());
        assert!(!directory.has_joined());
        std::fs::create_dir_all(dir.path().join("server/db")).expect("created");
        std::fs::write(dir.path().join("server/db/FORMAT"), "").expect("written");
        assert!(directory.has_joined());
        std::fs::write(directory.mark(), "").expect("written");
        assert!(!directory.has_joined());
        directory.complete_join().expect("completed");
        assert!(directory.has_joined());
        directory.complete_join().expect("completing twice is fine");
        directory.clear().expect("cleared");
        assert!(!dir.path().join("server").exists());
        directory.clear().expect("clearing twice is fine");
    }
}
