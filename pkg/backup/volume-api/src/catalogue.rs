//! The backups of claims, as a plan sees them, and the server's own work on them.

use async_trait::async_trait;
use client::ObjectKey;
use jiff::Timestamp;
use k8s_openapi::api::core::v1::Secret;

use crate::backup_objects::PackedObjects;
use crate::counter::CopyCounter;
use crate::files::RepositoryName;
use crate::job::JobError;
use crate::record::BackupDescription;
use crate::retention::Retention;
pub use crate::timelines::BackupOrigin;
use crate::timelines::TimelineLabel;

#[derive(Clone, Debug)]
pub struct BackupEntry {
    pub repository: RepositoryName,
    /// The ID of the backup, which is the same for all its PVCs. Without [`BackupDescription::run`], it is restic's.
    pub id: String,
    /// Names the instant within the repository. [`Self::counter`] orders backups.
    pub time: Timestamp,
    pub bytes: u64,
    pub timeline: Option<TimelineLabel>,
    pub origin: BackupOrigin,
    /// A check has found that some of its data is lost.
    pub is_damaged: bool,
    pub description: BackupDescription,
}

impl BackupEntry {
    pub fn counter(&self) -> CopyCounter {
        self.description.counter.unwrap_or(CopyCounter::at(self.time))
    }
}

#[derive(Clone, Debug, Default)]
pub struct BackupListing {
    pub entries: Vec<BackupEntry>,
    /// Repositories that do not open at all, each with the reason.
    pub unreadable: Vec<(RepositoryName, String)>,
    /// One line for each backup that was skipped.
    pub warnings: Vec<String>,
}

#[async_trait]
pub trait BackupReader: Send + Sync {
    /// Lists the backups of all volumes that these claims have had. `keys` is the Secret of [`crate::keys`].
    async fn list(&self, claims: &[ObjectKey], keys: &Secret) -> Result<BackupListing, JobError>;
}

/// A repository, with the Secret of [`crate::keys`] that opens it.
#[derive(Clone)]
pub struct KeyedRepository {
    pub name: RepositoryName,
    pub keys: Secret,
}

/// The changes of a repository that need no node. The caller keeps the backups of that volume away meanwhile.
#[async_trait]
pub trait RepositoryUpkeep: Send + Sync {
    /// Returns the ID of the new file.
    async fn save_objects(&self, repository: KeyedRepository, objects: PackedObjects) -> Result<String, JobError>;

    /// Returns `recorded` if that file exists, and otherwise the objects of the newest backup that has some.
    /// A restored store may have lost the ID of the last file.
    async fn find_objects(
        &self,
        repository: KeyedRepository,
        recorded: Option<String>,
    ) -> Result<Option<String>, JobError>;

    /// Sets `has_changed_meanwhile` in a file.
    async fn mark_objects_changed(&self, repository: KeyedRepository, id: String) -> Result<(), JobError>;

    /// Deletes the files of objects that neither a backup nor the volume's record names.
    async fn sweep_objects(&self, repository: KeyedRepository, recorded: Option<String>) -> Result<(), JobError>;

    /// Applies the retention as of the backup of `last`, and deletes all unused data at once. Returns the freed bytes.
    async fn free_room(
        &self,
        repository: KeyedRepository,
        retention: Retention,
        last: Timestamp,
    ) -> Result<u64, JobError>;
}
