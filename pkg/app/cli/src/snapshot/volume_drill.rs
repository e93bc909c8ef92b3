//! The volumes' part of `coracle snapshot drill`: reads every byte of each volume's newest backup.

use std::fmt;

use anyhow::{Context as _, ensure};
use config::offsite::SourceOptions;
use indicatif::{HumanBytes, ProgressBar, ProgressStyle};
use k8s_openapi::api::core::v1::Secret;
use serde::Serialize;
use serde_json::Value;
use volume_api::files::RepositoryName;
use volume_api::keys::{self, Password};
use volume_api::volume::LocalVolume;
use volume_copy::{StoredCopy, VolumeRepository};
use volume_relay::BackupPlace;

use super::volume_place::in_repository;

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
        let local =
            |object| LocalVolume::of(apimachinery::json::from_value(&object).ok()?).ok().filter(LocalVolume::is_bound);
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

    pub async fn run(
        &self,
        place: &BackupPlace,
        source: &SourceOptions,
        results: &mut Vec<DrilledVolume>,
        notes: &mut Vec<String>,
    ) -> anyhow::Result<()> {
        if self.volumes.is_empty() {
            return Ok(());
        }
        let repositories = place.repositories().await?;
        for volume in &self.volumes {
            let name = volume.repository();
            let checked = match repositories.contains(&name) {
                true => self.check(place, source, &name).await,
                false => Ok(None),
            };
            let was_backed_up = volume.record.backup.last.is_some() && !volume.record.is_excluded;
            let checked =
                checked.transpose().or(was_backed_up.then(|| Err(anyhow::anyhow!("{} lacks it", place.location("")))));
            let Some(checked) = checked else {
                notes.extend(
                    (!volume.record.is_excluded)
                        .then(|| format!("the data of the claim {} has no backup", volume.claim)),
                );
                continue;
            };
            results.push(DrilledVolume {
                claim: volume.claim.to_string(),
                volume: volume.name.clone(),
                time: checked.as_ref().ok().map(|copy| apimachinery::time::format(copy.time)),
                bytes: checked.as_ref().map_or(0, |copy| copy.bytes),
                problem: checked.err().map(|error| format!("{error:#}")),
            });
        }
        let damaged: Vec<&str> = results.iter().filter(|it| it.problem.is_some()).map(|it| it.claim.as_str()).collect();
        ensure!(damaged.is_empty(), "the data of these claims cannot be restored: {}", damaged.join(", "));
        Ok(())
    }

    /// `None` if the repository has no backup.
    async fn check(
        &self,
        place: &BackupPlace,
        source: &SourceOptions,
        name: &RepositoryName,
    ) -> anyhow::Result<Option<StoredCopy>> {
        let password = match place {
            BackupPlace::Bucket(folder) => Password(folder.password(&name.to_string(), &source.recovery_key()?).await?),
            BackupPlace::Directory(_) => keys::password(
                self.secret.as_ref().context("the snapshot is older than the key of the volumes")?,
                name,
            )?,
        };
        let style = ProgressStyle::with_template("{msg} {bar:32} {bytes}/{total_bytes}, {elapsed}")?;
        let bar = ProgressBar::new(0).with_style(style).with_message(name.claim.to_string());
        let verify = move |repository: VolumeRepository| {
            let Some(newest) = repository.copies()?.pop() else { return Ok(None) };
            bar.set_length(newest.bytes);
            let outcome = repository.verify(newest.time, |bytes| bar.inc(bytes));
            bar.finish_and_clear();
            outcome.map(|()| Some(newest))
        };
        Ok(in_repository(place, name, password, verify).await?.flatten())
    }
}
