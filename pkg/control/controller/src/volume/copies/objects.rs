//! Saves the objects of a namespace for its volumes: with each backup, and alone after each change of its applications.
//!
//! The objects are gone by the time that a deleted PVC gets its last backup. So a PVC keeps those that were last saved for it
//! as soon as its application begins to go.

use client::EventType::Warning;
use k8s_openapi::api::core::v1::Secret;
use volume_api::backup_objects::ClaimUsage;
use volume_api::catalogue::KeyedRepository;
use volume_api::copy_rules::CopyObstacle;
use volume_api::keys;
use volume_api::record::VolumeRecord;
use volume_api::volume::LocalVolume;

use super::VolumeCopyController;
use super::backup_run::{BackupRun, RunObjects};
use super::jobs::{StepError, failed};
use super::object_listing::{ListedObjects, list_objects};
use super::object_selection::usage_by_pod;
use super::rollouts::{NamespaceRollouts, short_hash};
use super::workloads::GATHERING;
use crate::skeleton::{Error, SyncResult};

/// The objects of one volume's backup.
pub struct ChosenObjects {
    pub id: String,
    /// They were listed for this backup.
    pub are_fresh: bool,
}

pub fn keyed(volume: &LocalVolume, keys: &Secret) -> KeyedRepository {
    KeyedRepository { name: volume.repository(), keys: keys.clone() }
}

/// See [`volume_api::backup_objects::ObjectsState::saved_for`].
fn digest_of(record: &VolumeRecord) -> String {
    let data = record.version.as_ref().map(|version| format!("{}/{}", version.cluster, version.since));
    let versions = record.upgrades.versions.iter().flatten().map(|(name, version)| format!("{name}={version}"));
    short_hash(&Vec::from_iter(data.into_iter().chain(versions)).join(" "))
}

/// Whether the present objects, which have this use for the PVC, take the place of those that were saved before.
fn replaces_saved(record: &VolumeRecord, usage: Option<ClaimUsage>) -> bool {
    // A record without an ID may have lost it, and the backups may have the objects of an uninstalled application.
    let least = if record.objects.is_some() { record.objects_state.usage } else { ClaimUsage::Workload };
    usage >= Some(least)
}

impl VolumeCopyController {
    pub(super) fn rollouts_in(&self, namespace: &str) -> NamespaceRollouts {
        self.workloads.as_ref().map(|caches| caches.rollouts(namespace)).unwrap_or_default()
    }

    fn has_outdated_objects(&self, volume: &LocalVolume) -> bool {
        let record = &volume.record;
        let pods = self.pods_of(volume);
        let usages = pods.iter().map(|pod| usage_by_pod(pod.controller().map(|owner| owner.kind.as_str())));
        let is_outdated =
            record.objects_state.saved_for != digest_of(record) || usages.max() > Some(record.objects_state.usage);
        is_outdated && !record.awaits_objects && CopyObstacle::of(volume, &self.settings.cluster).is_none()
    }

    /// Takes a bound volume that gets backups.
    pub(super) fn keep_objects_current(&self, volume: &LocalVolume) {
        if volume.record.upgrades.versions.is_none() || self.has_outdated_objects(volume) {
            self.queues.namespaces.add_after(volume.claim.namespace.clone(), GATHERING);
        }
    }

    /// Notes the finished upgrades in the records of the namespace's volumes, and saves the objects for those that need it.
    pub(super) async fn sync_namespace(&self, namespace: &str) -> SyncResult {
        let mut volumes = self.backed_up_in(namespace);
        if volumes.is_empty() {
            return Ok(None);
        }

        let rollouts = self.rollouts_in(namespace);
        let now = self.context.now();
        for volume in &mut volumes {
            let mut observed = volume.record.upgrades.clone();
            rollouts.observe(&mut observed, now);
            if observed != volume.record.upgrades {
                let observe = |live: &mut LocalVolume| {
                    rollouts.observe(&mut live.record.upgrades, now);
                    live.clone()
                };
                *volume = self.update(&volume.name, observe).await?;
            } else if !observed.awaiting_backup.is_empty() {
                // The rollout for which its backup has waited may have ended.
                self.backups.add(&volume.name);
            }
        }

        volumes.retain(|volume| self.has_outdated_objects(volume));
        match self.save_objects_alone(namespace, &volumes).await {
            Ok(()) => Ok(None),
            Err(StepError::Api(error)) => Err(error),
            // The volume's next backup reports the cause.
            Err(StepError::Job(_) | StepError::Outdated) => Err(Error::Wait("the objects cannot be saved yet")),
        }
    }

    async fn save_objects_alone(&self, namespace: &str, volumes: &[LocalVolume]) -> Result<(), StepError> {
        if volumes.is_empty() {
            return Ok(());
        }

        let listed = self.list_objects(namespace).await?;
        let secret = keys::get_or_create(&self.context.client).await.map_err(Error::from)?;
        for then in volumes {
            // The end of a running backup brings the next sync.
            let Some(_turn) = self.backups.take_turn(std::slice::from_ref(then)) else { continue };
            let state = &then.record.objects_state;
            let has_news = state.saved_for != digest_of(&then.record)
                || listed.users.usage_of(&then.claim.name) > Some(state.usage);
            if has_news && self.live(&then.name).await?.is_some_and(|live| live.record.objects_state == *state) {
                let chosen = self.choose_objects(then, Some(&listed), &secret).await?;
                self.sweep_objects(keyed(then, &secret), chosen.map(|it| it.id)).await;
            }
        }
        Ok(())
    }

    async fn list_objects(&self, namespace: &str) -> Result<ListedObjects, StepError> {
        let _permit = self.listings.acquire().await;
        list_objects(&self.context.client, namespace, self.context.now()).await.map_err(failed)
    }

    async fn list_for_run(&self, namespace: &str) -> Result<RunObjects, StepError> {
        let rollouts = self.rollouts_in(namespace);
        Ok(RunObjects { listed: self.list_objects(namespace).await?, rollouts })
    }

    /// Whether an upgrade has begun since the run has listed its objects.
    pub(super) fn has_changed_since(&self, run: &BackupRun, namespace: &str) -> bool {
        run.objects.get().is_some_and(|objects| self.rollouts_in(namespace).has_versions_beyond(&objects.rollouts))
    }

    /// Returns the objects for the backup of each volume. `wants_present` ignores the earlier ones, and does not replace them.
    pub(super) async fn objects_for_backup(
        &self,
        run: &BackupRun,
        volumes: &[LocalVolume],
        mut wants_present: bool,
        secret: &Secret,
    ) -> Result<Vec<Option<ChosenObjects>>, StepError> {
        let mut listed = None;
        if let Some(volume) = volumes.iter().find(|volume| !volume.is_released()) {
            let namespace = &volume.claim.namespace;
            // The volume may have got newer objects while it has waited for its turn.
            wants_present |= self.has_changed_since(run, namespace);
            let objects = run.objects.get_or_try_init(|| self.list_for_run(namespace)).await?;
            let unlisted = &listed.insert(&objects.listed).unlisted;
            if !unlisted.is_empty() {
                let text =
                    format!("The backup lacks objects that are too large or cannot be listed: {}", unlisted.join(", "));
                self.tell(volume, Warning, "BackupLacksObjects", &text);
            }
        }

        let mut all = Vec::new();
        for volume in volumes {
            all.push(match listed {
                Some(listed) if wants_present => Some(self.save_objects(volume, listed, secret).await?),
                _ => self.choose_objects(volume, listed, secret).await?,
            });
        }
        Ok(all)
    }

    async fn save_objects(
        &self,
        volume: &LocalVolume,
        listed: &ListedObjects,
        secret: &Secret,
    ) -> Result<ChosenObjects, StepError> {
        let id = self.settings.upkeep.save_objects(keyed(volume, secret), listed.packed.clone()).await?;
        Ok(ChosenObjects { id, are_fresh: true })
    }

    /// Saves the listed objects or keeps the earlier ones, and notes that in the volume's record.
    async fn choose_objects(
        &self,
        volume: &LocalVolume,
        listed: Option<&ListedObjects>,
        secret: &Secret,
    ) -> Result<Option<ChosenObjects>, StepError> {
        let record = &volume.record;
        let usage = listed.and_then(|listed| listed.users.usage_of(&volume.claim.name));
        let mut earlier = None;
        if !replaces_saved(record, usage) {
            earlier = self.settings.upkeep.find_objects(keyed(volume, secret), record.objects.clone()).await?;
        }
        let (chosen, usage) = match (earlier, listed) {
            (Some(id), _) if record.objects.is_none() => (ChosenObjects { id, are_fresh: false }, ClaimUsage::Workload),
            (Some(id), _) => (ChosenObjects { id, are_fresh: false }, record.objects_state.usage),
            (None, Some(listed)) => (self.save_objects(volume, listed, secret).await?, usage.unwrap_or_default()),
            (None, None) => return Ok(None),
        };

        let note = |now: &mut LocalVolume| {
            now.record.objects = Some(chosen.id.clone());
            now.record.objects_state.usage = usage;
            now.record.objects_state.saved_for = digest_of(record);
        };
        self.update(&volume.name, note).await?;
        Ok(Some(chosen))
    }

    /// Deletes the files that neither `recorded` nor a backup names. The next backup tries again after a failure.
    pub(super) async fn sweep_objects(&self, repository: KeyedRepository, recorded: Option<String>) {
        if let Err(error) = self.settings.upkeep.sweep_objects(repository, recorded).await {
            tracing::debug!(%error, "cannot delete the objects of expired backups");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::ClaimUsage::{Occasional, Unused, Workload};
    use super::*;

    #[test]
    fn only_objects_that_use_the_pvc_as_much_replace_the_saved_ones() {
        for (saved, now, replaces) in [
            (Some(Workload), Some(Workload), true),
            (Some(Workload), Some(Occasional), false),
            (Some(Occasional), Some(Occasional), true),
            (Some(Unused), Some(Unused), true),
            (Some(Unused), None, false),
            (None, Some(Unused), false),
        ] {
            let mut record = VolumeRecord { objects: saved.map(|_| "1".to_owned()), ..VolumeRecord::default() };
            record.objects_state.usage = saved.unwrap_or_default();
            assert_eq!(replaces_saved(&record, now), replaces, "{saved:?} {now:?}");
        }
    }
}
