//! The volumes' part of `coracle snapshot drill`: reads every byte of each volume's newest backup.

use std::fmt;

use anyhow::{Context as _, bail, ensure};
use backup::SnapshotHeader;
use config::offsite::SourceOptions;
use indicatif::{HumanBytes, ProgressBar, ProgressStyle};
use k8s_openapi::api::core::v1::Secret;
use serde::Serialize;
use serde_json::Value;
use volume_api::catalogue::BackupOrigin;
use volume_api::files::{FileError, RepositoryName};
use volume_api::keys;
use volume_api::timelines::TimelineLabel;
use volume_api::volume::LocalVolume;
use volume_copy::{StoredCopy, VolumeRepository};
use volume_relay::{BackupPlace, BackupShelf, ShelfContents};

#[derive(Serialize)]
pub struct DrilledVolume {
    claim: String,
    volume: String,
    /// The instant of the backup.
    time: Option<String>,
    bytes: u64,
    problem: Option<String>,
}

impl fmt::Display for DrilledVolume {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { claim, time, bytes, problem, .. } = self;
        match (problem, time) {
            (None, Some(time)) => {
                write!(f, "The backup of {claim} of {time} is whole: {} match their hashes.", HumanBytes(*bytes))
            }
            _ => write!(f, "The backup of {claim} cannot be restored: {}", problem.as_deref().unwrap_or_default()),
        }
    }
}

/// What a restored cluster knows about its volumes.
pub struct VolumeDrill {
    volumes: Vec<LocalVolume>,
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
        source: &SourceOptions,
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
        let secret = if names.is_empty() { Secret::default() } else { self.passwords(place, source, notes).await? };
        let shelf = BackupShelf {
            place: place.clone(),
            timeline: TimelineLabel::restored_from(header.cluster, &header.earlier),
        };
        let mut contents = shelf.contents(&names, &secret).await?;
        notes.append(&mut contents.warnings);

        for volume in bound {
            let checked = match newest_backup(volume, &contents, place) {
                Ok(Some(copy)) => verify(place, &volume.repository(), &secret, copy).await.map(|()| copy),
                Ok(None) if volume.record.is_excluded || volume.node.is_empty() => continue,
                Ok(None) => {
                    notes.push(format!("the data of the PVC {} has no backup", volume.claim));
                    continue;
                }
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
                problem: checked.err().map(|error| format!("{error:#}")),
            });
        }

        backed_up.extend(results.iter().filter(|it| it.problem.is_none()).map(|it| it.volume.clone()));
        Ok(backed_up)
    }

    async fn passwords(
        &self,
        place: &BackupPlace,
        source: &SourceOptions,
        notes: &mut Vec<String>,
    ) -> anyhow::Result<Secret> {
        if let BackupPlace::Directory(_) = place {
            return self.secret.clone().context("the snapshot is older than the key of the volumes");
        }

        let (secret, warnings) = place.unlock(self.secret.clone().unwrap_or_default(), &source.recovery_key()?).await?;
        notes.extend(warnings);
        Ok(secret)
    }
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
) -> anyhow::Result<Option<&'a StoredCopy>> {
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
    Ok(newest.map(|backup| &backup.copy))
}

async fn verify(place: &BackupPlace, name: &RepositoryName, secret: &Secret, copy: &StoredCopy) -> anyhow::Result<()> {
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
