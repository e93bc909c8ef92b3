//! The volumes' part of `coracle backup test`: reads every byte of each volume's newest backup.

use std::collections::BTreeMap;
use std::fmt;

use anyhow::{Context as _, bail, ensure};
use apimachinery::meta::ObjectExt as _;
use backup::SnapshotHeader;
use backup_coverage::CoverageGap;
use bytesize::ByteSize;
use client::ObjectKey;
use indicatif::{ProgressBar, ProgressStyle};
use jiff::Timestamp;
use k8s_openapi::api::core::v1::Secret;
use offsite::RecoveryKey;
use serde::Serialize;
use serde_json::Value;
use volume_api::catalogue::{BackupListing, BackupOrigin};
use volume_api::files::{FileError, RepositoryName};
use volume_api::keys;
use volume_api::record::BackupDescription;
use volume_api::timelines::TimelineLabel;
use volume_api::volume::LocalVolume;
use volume_copy::{StoredCopy, VolumeRepository};
use volume_relay::{BackupPlace, BackupShelf, ShelfContents, ShelvedBackup};

#[derive(Serialize)]
pub struct DrilledVolume {
    claim: String,
    volume: String,
    /// The instant of the backup.
    time: Option<String>,
    bytes: u64,
    problem: Option<String>,
    /// The same instant, if the schedule should bring further backups.
    #[serde(skip)]
    scheduled: Option<Timestamp>,
}

impl DrilledVolume {
    /// The PVC with the time of its newest backup, unless it gets no more of them on purpose.
    pub fn newest_scheduled(&self) -> Option<(&str, Timestamp)> {
        Some((&self.claim, self.scheduled?))
    }
}

impl fmt::Display for DrilledVolume {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { claim, time, bytes, problem, .. } = self;
        match (problem, time) {
            (None, Some(time)) => {
                write!(f, "The backup of {claim} of {time} is whole: {} match their hashes.", ByteSize(*bytes))
            }
            _ => write!(f, "The backup of {claim} cannot be restored: {}", problem.as_deref().unwrap_or_default()),
        }
    }
}

/// What a restored cluster knows about its volumes.
pub struct VolumeDrill {
    volumes: Vec<LocalVolume>,
    claims: Vec<ObjectKey>,
    secret: Option<Secret>,
}

impl VolumeDrill {
    /// `objects_of` returns the objects of a resource.
    pub fn of(objects_of: impl Fn(&str) -> Vec<Value>) -> Self {
        let local = |object| {
            let object = apimachinery::json::from_value(&object).ok()?;
            // A hand-written volume may have got its first backup after this state.
            volume_plan::hand_written::candidate(&object).or_else(|| LocalVolume::of(object).ok())
        };
        let is_key =
            |it: &Value| it["metadata"]["namespace"] == keys::NAMESPACE && it["metadata"]["name"] == keys::SECRET;
        Self {
            volumes: objects_of("persistentvolumes").into_iter().filter_map(local).collect(),
            claims: objects_of("persistentvolumeclaims")
                .iter()
                .map(|it| ObjectKey::new(it.namespace(), it.name()))
                .collect(),
            secret: objects_of("secrets")
                .into_iter()
                .find(is_key)
                .and_then(|object| apimachinery::json::from_value(&object).ok()),
        }
    }

    /// Returns the names of the volumes that have a backup.
    pub async fn run(
        &self,
        header: &SnapshotHeader,
        place: &BackupPlace,
        key: Option<&RecoveryKey>,
        results: &mut Vec<DrilledVolume>,
        notes: &mut Vec<String>,
    ) -> anyhow::Result<Vec<String>> {
        if self.volumes.is_empty() {
            return Ok(Vec::new());
        }

        let mut names = place.repositories().await?;
        let (bound, released): (Vec<_>, Vec<_>) = self.volumes.iter().partition(|volume| volume.is_bound());
        let released = released.into_iter().filter(|volume| names.contains(&volume.repository()));
        let mut backed_up = Vec::from_iter(released.map(|volume| volume.name.clone()));

        names.retain(|name| bound.iter().any(|volume| volume.claim == name.claim));
        let secret = if names.is_empty() { Secret::default() } else { self.passwords(place, key, notes).await? };
        let shelf = shelf_of(header, place);
        let mut contents = shelf.contents(&names, &secret).await?;
        notes.append(&mut contents.warnings);

        for volume in bound {
            let checked = match newest_backup(volume, &contents, place) {
                Ok(Some(backup)) => self.verify(&shelf, &secret, backup).await.map(|()| &backup.copy),
                // The coverage names such a PVC.
                Ok(None) => continue,
                Err(error) => Err(error),
            };
            if checked.as_ref().is_err_and(is_temporary) {
                return checked.map(|_| Vec::new());
            }

            results.push(DrilledVolume {
                claim: volume.claim.to_string(),
                volume: volume.name.clone(),
                time: checked.as_ref().ok().map(|copy| apimachinery::time::format(copy.backup.time)),
                bytes: checked.as_ref().map_or(0, |copy| copy.bytes),
                scheduled: checked
                    .as_ref()
                    .ok()
                    .filter(|_| volume.record.backup.is_expected)
                    .map(|copy| copy.backup.time),
                problem: checked.err().map(|error| format!("{error:#}")),
            });
        }

        backed_up.extend(results.iter().filter(|it| it.problem.is_none()).map(|it| it.volume.clone()));
        Ok(backed_up)
    }

    /// Reads the data of a backup, and the objects that go with it. Those open only with the key of their own cluster.
    async fn verify(&self, shelf: &BackupShelf, secret: &Secret, backup: &ShelvedBackup) -> anyhow::Result<()> {
        let ShelvedBackup { repository, copy, origin, .. } = backup;
        let description = apimachinery::json::from_str::<BackupDescription>(&copy.description).ok();
        let has_key = *origin == BackupOrigin::Own && self.secret.is_some();
        if let Some(id) = description.and_then(|description| description.objects).filter(|_| has_key) {
            shelf.objects(repository, &id, secret).await.context("its objects are damaged")?;
        }
        verify_data(&shelf.place, repository, secret, copy).await
    }

    /// Names each PVC that the state lacks, and that has a later backup.
    pub async fn later_backups(
        &self,
        header: &SnapshotHeader,
        place: &BackupPlace,
        key: Option<&RecoveryKey>,
    ) -> anyhow::Result<Vec<CoverageGap>> {
        let mut names = place.repositories().await?;
        names.retain(|name| !self.claims.contains(&name.claim));
        if names.is_empty() {
            return Ok(Vec::new());
        }

        let secret = self.passwords(place, key, &mut Vec::new()).await?;
        let listing = BackupListing::from(shelf_of(header, place).contents(&names, &secret).await?);
        let later = listing.entries.iter().filter(|it| it.origin != BackupOrigin::Dropped);
        let later = later.filter(|it| it.time.as_second() >= header.created.cast_signed());
        // The backups of a PVC come oldest first.
        let newest = BTreeMap::from_iter(later.map(|it| (&it.repository.claim, it)));
        let gaps =
            newest.into_iter().map(|(claim, it)| CoverageGap::of_later_backup(claim, it.time, it.description.is_last));
        Ok(gaps.collect())
    }

    async fn passwords(
        &self,
        place: &BackupPlace,
        key: Option<&RecoveryKey>,
        notes: &mut Vec<String>,
    ) -> anyhow::Result<Secret> {
        let (BackupPlace::Bucket(_), Some(key)) = (place, key) else {
            return self.secret.clone().context("the snapshot is older than the key of the volumes");
        };

        let (secret, warnings) = place.unlock(self.secret.clone().unwrap_or_default(), key).await?;
        notes.extend(warnings);
        Ok(secret)
    }
}

fn shelf_of(header: &SnapshotHeader, place: &BackupPlace) -> BackupShelf {
    BackupShelf { place: place.clone(), timeline: TimelineLabel::restored_from(header.cluster, &header.earlier) }
}

/// Such an error says nothing about the backups.
pub fn is_temporary(error: &anyhow::Error) -> bool {
    let of_files = match error.downcast_ref() {
        Some(volume_copy::Error::Files(inner)) => Some(inner),
        _ => error.downcast_ref(),
    };
    matches!(of_files, Some(FileError::Unavailable(_)))
        || error.downcast_ref().is_some_and(offsite::Error::is_temporary)
}

pub fn check_whole(results: &[DrilledVolume]) -> anyhow::Result<()> {
    let damaged: Vec<&str> = results.iter().filter(|it| it.problem.is_some()).map(|it| it.claim.as_str()).collect();
    ensure!(
        damaged.is_empty(),
        "the data of these PVCs cannot be restored: {}; `coracle backup now --verify` stores it anew",
        damaged.join(", ")
    );
    Ok(())
}

/// The backup that a restore would take. `None` if the volume has none, and should have none.
fn newest_backup<'a>(
    volume: &LocalVolume,
    contents: &'a ShelfContents,
    place: &BackupPlace,
) -> anyhow::Result<Option<&'a ShelvedBackup>> {
    let name = volume.repository();
    if let Some((_, why)) = contents.unreadable.iter().find(|(other, _)| *other == name) {
        bail!("{why}");
    }

    let own = || contents.backups.iter().filter(|it| it.repository == name && it.origin != BackupOrigin::Dropped);
    let newest = own().max_by_key(|it| it.copy.backup.counter());
    let state = &volume.record.backup;
    if !volume.record.is_excluded {
        if let Some(recorded) = &state.last {
            let mut stored = own().map(|it| &it.copy.backup);
            let has_it_or_later = stored.any(|it| it.time == recorded.time || it.counter() >= recorded.counter());
            ensure!(has_it_or_later, "{} lacks it", place.location(""));
        }
        ensure!(newest.is_some() || !state.is_expected, "the volume is without a backup");
    }
    Ok(newest)
}

async fn verify_data(
    place: &BackupPlace,
    name: &RepositoryName,
    secret: &Secret,
    copy: &StoredCopy,
) -> anyhow::Result<()> {
    let style = ProgressStyle::with_template("{msg} {bar:32} {bytes}/{total_bytes}, {elapsed}")?;
    let bar = ProgressBar::new(copy.bytes).with_style(style).with_message(name.claim.to_string());
    let time = copy.backup.time;
    let read = move |repository: VolumeRepository| {
        let outcome = repository.verify(time, |bytes| bar.inc(bytes));
        bar.finish_and_clear();
        outcome
    };
    place
        .in_repository(name, keys::password(secret, name)?, read)
        .await?
        .context("its repository was deleted meanwhile")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_busy_bucket_is_no_verdict() {
        let busy = || FileError::Unavailable("SlowDown".to_owned());
        let of_log = offsite::Error::Unavailable { location: "log".to_owned(), why: "SlowDown".to_owned() };
        let errors: [anyhow::Error; 3] = [busy().into(), volume_copy::Error::Files(busy()).into(), of_log.into()];
        assert!(errors.map(|error| error.context("reading")).iter().all(is_temporary));

        assert!(!is_temporary(&volume_copy::Error::Files(FileError::NotFound("pack".to_owned())).into()));
    }
}
