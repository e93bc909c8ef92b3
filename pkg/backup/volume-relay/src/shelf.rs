//! Lists the backups of claims, for the controller and for commands.

use std::collections::BTreeSet;

use apimachinery::{json, tree};
use client::ObjectKey;
use futures::future::BoxFuture;
use futures::{FutureExt as _, StreamExt as _, stream};
use jiff::Timestamp;
use k8s_openapi::api::core::v1::Secret;
use volume_api::catalogue::{BackupEntry, BackupListing, BackupOrigin};
use volume_api::files::{FileError, RepositoryName};
use volume_api::keys;
use volume_api::timelines::{TimelineLabel, TimelineView};
use volume_copy::{StoredCopies, StoredCopy};

use crate::place::{BackupPlace, from_bucket};

const PARALLEL_REPOSITORIES: usize = 8;

/// The backups as one cluster sees them.
#[derive(Clone)]
pub struct BackupShelf {
    pub place: BackupPlace,
    pub timeline: TimelineLabel,
}

/// One PVC's part of a backup.
pub struct ShelvedBackup {
    /// See [`BackupEntry::id`].
    pub id: String,
    pub repository: RepositoryName,
    pub copy: StoredCopy,
    pub origin: BackupOrigin,
}

#[derive(Default)]
pub struct ShelfContents {
    /// By claim, the oldest first.
    pub backups: Vec<ShelvedBackup>,
    pub unreadable: Vec<(RepositoryName, String)>,
    pub warnings: Vec<String>,
}

impl BackupShelf {
    pub fn timelines(&self) -> BoxFuture<'_, Result<TimelineView, FileError>> {
        Box::pin(async move {
            let mut view = TimelineView::new(&self.timeline, Timestamp::now());
            let BackupPlace::Bucket(folder) = &self.place else { return Ok(view) };

            let timelines = folder.timelines().await.map_err(from_bucket)?;
            view.current = timelines.current().iter().map(|timeline| timeline.id.to_string()).collect();
            view.branches = timelines.branches().map(|timeline| timeline.id.to_string()).collect();
            view.dropped = timelines.all().iter().filter(|it| it.is_dropped).map(|it| it.id.to_string()).collect();
            view.began =
                timelines.all().iter().map(|timeline| (timeline.id.to_string(), timeline.began_at())).collect();
            Ok(view)
        })
    }

    pub(crate) async fn copies(
        &self,
        name: &RepositoryName,
        secret: &Secret,
    ) -> Result<StoredCopies, volume_copy::Error> {
        let password = keys::password(secret, name)?;
        Ok(self.place.in_repository(name, password, |repository| repository.copies()).await?.unwrap_or_default())
    }

    /// Reads these repositories. One that does not open hides no other.
    pub fn contents<'a>(
        &'a self,
        names: &'a [RepositoryName],
        secret: &'a Secret,
    ) -> BoxFuture<'a, Result<ShelfContents, FileError>> {
        Box::pin(async move {
            let reads: Vec<_> = names.iter().map(|name| self.copies(name, secret).boxed()).collect();
            let found: Vec<_> = stream::iter(reads).buffered(PARALLEL_REPOSITORIES).collect().await;
            let mut contents = ShelfContents::default();
            for (name, copies) in names.iter().zip(found) {
                match copies {
                    Ok(copies) => contents.add(name, copies),
                    // The repository may have the newest backup, so nobody may plan without it.
                    Err(volume_copy::Error::Files(error @ FileError::Unavailable(_))) => return Err(error),
                    Err(error) => contents.unreadable.push((name.clone(), error.to_string())),
                }
            }

            if !contents.backups.is_empty() {
                contents.judge(&self.timelines().await?);
            }
            Ok(contents)
        })
    }

    /// Needs only one request if the claims have no repository.
    pub fn listing<'a>(
        &'a self,
        claims: &'a [ObjectKey],
        secret: &'a Secret,
    ) -> BoxFuture<'a, Result<BackupListing, FileError>> {
        Box::pin(async move {
            let mut names = self.place.repositories().await?;
            names.retain(|name| claims.contains(&name.claim));
            Ok(self.contents(&names, secret).await?.into())
        })
    }
}

impl ShelfContents {
    fn add(&mut self, name: &RepositoryName, copies: StoredCopies) {
        for id in &copies.unreadable {
            self.warnings.push(format!(
                "PVC {}: a backup is skipped, because its file {name}/snapshots/{id} is damaged",
                name.claim
            ));
        }
        // A plan must not take this for a claim that never had a backup.
        if copies.readable.is_empty() && !copies.unreadable.is_empty() {
            self.unreadable.push((name.clone(), "all its backups are damaged".to_owned()));
        }
        for copy in copies.readable {
            let id = copy.id.clone();
            self.backups.push(ShelvedBackup { id, repository: name.clone(), copy, origin: BackupOrigin::Own });
        }
    }

    fn judge(&mut self, timelines: &TimelineView) {
        self.backups.sort_by_key(|it| (it.repository.claim.clone(), it.copy.backup.counter()));
        for of_claim in self.backups.chunk_by_mut(|a, b| a.repository.claim == b.repository.claim) {
            let origins = timelines.origins(&of_claim.iter().map(|it| it.copy.backup.clone()).collect::<Vec<_>>());
            for (backup, origin) in of_claim.iter_mut().zip(origins) {
                backup.origin = origin;
            }
            name_by_run(of_claim);
        }
    }
}

/// Gives the backups of one claim, the oldest first, the IDs of their runs.
///
/// A new leader repeats a run that has left no record. Only the repetition gets the ID, so that it names one version.
fn name_by_run(of_claim: &mut [ShelvedBackup]) {
    let mut taken = BTreeSet::new();
    for backup in of_claim.iter_mut().rev() {
        if let Some(run) = run_of(&backup.copy)
            && taken.insert(run.clone())
        {
            backup.id = run;
        }
    }
}

fn run_of(copy: &StoredCopy) -> Option<String> {
    Some(tree::parse_text(&copy.description).ok()?["run"].as_str()?.to_owned())
}

impl From<ShelfContents> for BackupListing {
    fn from(ShelfContents { backups, unreadable, mut warnings }: ShelfContents) -> Self {
        let mut entries = Vec::new();
        let mut skipped = BTreeSet::new();
        for ShelvedBackup { id, repository, copy, origin } in backups {
            let claim = &repository.claim;
            if let (BackupOrigin::Dropped, Some(timeline)) = (origin, copy.backup.timeline()) {
                let why = "that one was dropped, or ran beside this one";
                skipped
                    .insert(format!("PVC {claim}: backups of the cluster {} are skipped, because {why}", timeline.id));
            }

            let Ok(description) = json::from_str(&copy.description) else {
                skipped.insert(format!(
                    "PVC {claim}: the backup {id} is skipped, because it does not describe its volume"
                ));
                continue;
            };
            entries.push(BackupEntry {
                repository,
                id,
                time: copy.backup.time,
                bytes: copy.bytes,
                timeline: copy.backup.timeline().cloned(),
                origin,
                is_damaged: copy.backup.is_damaged,
                description,
            });
        }

        warnings.extend(skipped);
        Self { entries, unreadable, warnings }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn shelved(id: &str, description: &str) -> ShelvedBackup {
        let copy = StoredCopy {
            id: id.to_owned(),
            backup: Default::default(),
            method: Default::default(),
            files: 0,
            bytes: 0,
            description: description.to_owned(),
        };
        let repository = RepositoryName::parse("a_b_c").unwrap();
        ShelvedBackup { id: id.to_owned(), repository, copy, origin: BackupOrigin::Own }
    }

    #[test]
    fn the_id_of_a_run_names_one_version_and_older_backups_keep_theirs() {
        let mut all = [shelved("1", "{}"), shelved("2", r#"{"run": "a"}"#), shelved("3", r#"{"run": "a"}"#)];
        name_by_run(&mut all);
        assert_eq!(all.map(|backup| backup.id), ["1", "2", "a"]);
    }
}
