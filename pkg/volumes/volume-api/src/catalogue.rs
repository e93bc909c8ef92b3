//! The backups of claims, as a plan sees them.

use async_trait::async_trait;
use client::ObjectKey;
use jiff::Timestamp;
use k8s_openapi::api::core::v1::Secret;

use crate::counter::CopyCounter;
use crate::files::RepositoryName;
use crate::job::JobError;
use crate::record::BackupDescription;
pub use crate::timelines::BackupOrigin;
use crate::timelines::TimelineLabel;

#[derive(Clone, Debug)]
pub struct BackupEntry {
    pub repository: RepositoryName,
    /// As restic shows it.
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
