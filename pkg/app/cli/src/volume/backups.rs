//! The backups of volumes. The command reads them itself, because the cluster may have forgotten their claims.

use std::collections::BTreeSet;
use std::path::Path;

use anyhow::{Context as _, bail, ensure};
use backup::directory::snapshot_directory;
use bytesize::ByteSize;
use client::{Api, Client, ObjectKey, raw};
use config::offsite::read_recovery_key;
use config::volumes::BackupPlaceOptions;
use join::protocol::ClusterInfoResponse;
use k8s_openapi::api::core::v1::Secret;
use kube::api::PostParams;
use offsite::RecoveryKey;
use volume_api::catalogue::{BackupListing, KeyedRepository};
use volume_api::files::RepositoryName;
use volume_api::keys;
use volume_api::timelines::TimelineLabel;
use volume_api::volume::LocalVolume;
use volume_relay::{BackupPlace, BackupShelf, ShelvedBackup};

use super::cluster::{VolumeCluster, explain};
use crate::snapshot::volume_place::{elsewhere, place};

pub struct BackupCatalogue {
    pub place: BackupPlace,
    pub repositories: Vec<RepositoryName>,
    /// Says where the backups are, if this machine cannot read them.
    pub elsewhere: Option<String>,
    timeline: TimelineLabel,
    secret: Secret,
    is_rehearsal: bool,
}

/// The volume of a repository, if it gets further backups there.
fn in_use<'a>(cluster: &'a VolumeCluster, name: &RepositoryName) -> Option<&'a LocalVolume> {
    cluster.volume(&name.volume).filter(|it| it.is_bound() && it.claim == name.claim && !it.record.is_excluded)
}

impl BackupCatalogue {
    pub async fn open(cluster: &VolumeCluster, options: &BackupPlaceOptions) -> anyhow::Result<Self> {
        Self::connect(&cluster.client, options).await
    }

    pub async fn connect(client: &Client, options: &BackupPlaceOptions) -> anyhow::Result<Self> {
        let bucket = options.bucket.for_data_dir(&options.data_dir);
        let place = place(&bucket, snapshot_directory(&options.data_dir, options.snapshot_dir.as_deref()))?;
        let repositories = place.repositories().await?;
        let secret = keys::get_or_create(client).await.map_err(explain)?;
        if let (BackupPlace::Directory(directory), Some(home)) = (&place, keys::home(&secret))
            && !place.is_directory_of(home).await
        {
            eprintln!(
                "warning: the server {home} has made the backups, and {} is not its directory; run this on {home}",
                directory.display()
            );
        }

        let info = raw::get(client, admin_api::paths::CONFIG_PATH).await.map_err(explain)?;
        let known = apimachinery::json::from_str::<ClusterInfoResponse>(&info)?.timeline;
        let timeline = TimelineLabel::new(known.cluster, &known.earlier);
        let elsewhere = if repositories.is_empty() { elsewhere(client, &place, &options.data_dir).await } else { None };
        Ok(Self { place, repositories, elsewhere, timeline, secret, is_rehearsal: bucket.is_read_only })
    }

    fn shelf(&self) -> BackupShelf {
        BackupShelf { place: self.place.clone(), timeline: self.timeline.clone() }
    }

    pub async fn listing(&self, claims: &[ObjectKey]) -> anyhow::Result<BackupListing> {
        Ok(self.shelf().listing(claims, &self.secret).await?)
    }

    /// A volume that was bound to another claim has a repository for each.
    fn repositories_of(&self, volume: &str) -> anyhow::Result<Vec<&RepositoryName>> {
        let found: Vec<_> =
            self.repositories.iter().filter(|it| it.volume == volume || it.to_string() == volume).collect();
        ensure!(
            !found.is_empty(),
            "{} has no backups of a volume {volume}; see `coracle backup ls -o json`",
            self.place.location("")
        );
        Ok(found)
    }

    pub fn print_password(&self, volume: &str) -> anyhow::Result<()> {
        let found = self.repositories_of(volume)?;
        let [name] = found[..] else {
            bail!(
                "name one of its repositories: {}",
                found.iter().map(ToString::to_string).collect::<Vec<_>>().join(", ")
            );
        };
        eprintln!("The repository is {}", self.place.location(&name.to_string()));
        println!("{}", keys::password(&self.secret, name)?.0);
        Ok(())
    }

    /// Deletes all backups of a volume. Those of the other PVCs stay.
    pub async fn delete(&self, cluster: &VolumeCluster, volume: &str) -> anyhow::Result<()> {
        let names: Vec<RepositoryName> = self.repositories_of(volume)?.into_iter().cloned().collect();
        self.check_timelines(&self.backups_in(&names).await?).await?;
        for name in &names {
            ensure!(
                in_use(cluster, name).is_none(),
                "the PVC {} still has this volume, and gets further backups; `coracle backup delete` deletes a single one",
                name.claim
            );
            self.shelf().delete_all(&self.keyed(name)).await?;
            println!("{} deleted", self.place.location(&name.to_string()));
        }
        Ok(())
    }

    pub async fn backups_in(&self, names: &[RepositoryName]) -> anyhow::Result<Vec<ShelvedBackup>> {
        Ok(self.shelf().contents(names, &self.secret).await?.backups)
    }

    fn keyed(&self, name: &RepositoryName) -> KeyedRepository {
        KeyedRepository { name: name.clone(), keys: self.secret.clone() }
    }

    async fn check_timelines(&self, backups: &[ShelvedBackup]) -> anyhow::Result<()> {
        ensure!(!self.is_rehearsal, "this machine is a rehearsal, so it deletes no backup");
        let timelines = self.shelf().timelines().await?;
        if let Some(other) = backups.iter().find(|backup| !timelines.lets_person_delete(&backup.copy.backup)) {
            bail!(
                "the backup {} belongs to another copy of this cluster that still counts; see `coracle status`",
                other.id
            );
        }
        Ok(())
    }

    /// Fails if one of these backups must stay.
    pub async fn check_deletion(&self, cluster: &VolumeCluster, backups: &[ShelvedBackup]) -> anyhow::Result<()> {
        self.check_timelines(backups).await?;
        for ShelvedBackup { id, repository, copy, .. } in backups {
            let newest = in_use(cluster, repository).and_then(|volume| volume.record.backup.last.as_ref());
            ensure!(
                newest.is_none_or(|it| it.time != copy.backup.time),
                "{id} is the newest backup of {}; make another one first, with `coracle backup now --expire`",
                repository.claim
            );
        }
        Ok(())
    }

    /// Deletes these backups, and frees their room.
    pub async fn delete_backups(&self, cluster: &VolumeCluster, backups: &[ShelvedBackup]) -> anyhow::Result<()> {
        self.check_deletion(cluster, backups).await?;
        for name in backups.iter().map(|backup| &backup.repository).collect::<BTreeSet<_>>() {
            let copies: Vec<_> = backups.iter().filter(|it| it.repository == *name).map(|it| it.copy.clone()).collect();
            let recorded = cluster.volume(&name.volume).and_then(|volume| volume.record.objects.as_deref());
            let freed = self.shelf().delete(&self.keyed(name), &copies, recorded).await?;
            for backup in backups.iter().filter(|it| it.repository == *name) {
                println!("The backup {} of {} is deleted.", backup.id, name.claim);
            }
            match freed {
                Ok(bytes) => println!("That has freed {}.", ByteSize(bytes)),
                Err(error) => eprintln!("warning: some of the room is not free yet: {error}"),
            }

            let left = self.shelf().contents(std::slice::from_ref(name), &self.secret).await?;
            if cluster.volume(&name.volume).is_none() && left.backups.is_empty() && left.unreadable.is_empty() {
                self.shelf().delete_all(&self.keyed(name)).await?;
            }
        }
        Ok(())
    }

    /// Adds the passwords that do not follow from the cluster's key to its Secret. Returns their number.
    pub async fn add_passwords(&mut self, client: &Client, key: &RecoveryKey) -> anyhow::Result<usize> {
        let (secret, warnings) = self.place.unlock(self.secret.clone(), key).await?;
        for warning in warnings {
            eprintln!("warning: {warning}");
        }

        let is_new =
            |name: &&RepositoryName| keys::password(&secret, name).ok() != keys::password(&self.secret, name).ok();
        let added = self.repositories.iter().filter(is_new).count();
        if secret != self.secret {
            let secrets: Api<Secret> = Api::namespaced(client.clone(), keys::NAMESPACE);
            let written = secrets.replace(keys::SECRET, &PostParams::default(), &secret).await;
            self.secret = written.map_err(explain).context("cannot store the passwords")?;
        }
        Ok(added)
    }

    pub async fn unlock(mut self, cluster: &VolumeCluster, recovery_key: &Path) -> anyhow::Result<()> {
        ensure!(
            matches!(self.place, BackupPlace::Bucket(_)),
            "no bucket is set; only the key of their own cluster opens the backups in a directory"
        );
        let added = self.add_passwords(&cluster.client, &read_recovery_key(recovery_key)?).await?;
        let closed = self.shelf().contents(&self.repositories, &self.secret).await?.unreadable.len();
        println!(
            "The cluster opens the backups of {} volumes; it lacked {added} passwords.",
            self.repositories.len() - closed
        );
        ensure!(closed == 0, "the backups of {closed} volumes cannot be read; `coracle backup ls` says why");
        Ok(())
    }
}
