//! The backups of volumes. The command reads them itself, because the cluster may have forgotten their claims.

use std::path::Path;

use anyhow::{Context as _, bail, ensure};
use apimachinery::tree::json;
use backup::keeper::snapshot_directory;
use client::{Api, ObjectKey};
use config::offsite::read_recovery_key;
use config::snapshots::ListFormat;
use config::volumes::BackupPlaceOptions;
use indicatif::HumanBytes;
use k8s_openapi::api::core::v1::Secret;
use kube::api::PostParams;
use sorting::Sort as _;
use volume_api::files::RepositoryName;
use volume_api::keys::{self, Password};
use volume_copy::StoredCopy;
use volume_relay::BackupPlace;

use super::cluster::{VolumeCluster, explain};
use crate::output::print_table;
use crate::snapshot::volume_place::{in_repository, place};

pub struct BackupCatalogue {
    pub place: BackupPlace,
    pub repositories: Vec<RepositoryName>,
    secret: Secret,
}

impl BackupCatalogue {
    pub async fn open(cluster: &VolumeCluster, options: &BackupPlaceOptions) -> anyhow::Result<Self> {
        let place = place(&options.bucket, snapshot_directory(&options.data_dir, options.snapshot_dir.as_deref()))?;
        let repositories = place.repositories().await?;
        let secret = keys::get_or_create(&cluster.client).await.map_err(explain)?;
        Ok(Self { place, repositories, secret })
    }

    /// The oldest first.
    pub async fn copies(&self, name: &RepositoryName) -> anyhow::Result<Vec<StoredCopy>> {
        let password = keys::password(&self.secret, name)?;
        Ok(in_repository(&self.place, name, password, |repository| repository.copies()).await?.unwrap_or_default())
    }

    /// A claim that was created again has several volumes.
    pub async fn copies_of(&self, claim: &ObjectKey) -> anyhow::Result<Vec<(RepositoryName, StoredCopy)>> {
        let mut all = Vec::new();
        for name in self.repositories.iter().filter(|name| name.claim == *claim) {
            all.extend(self.copies(name).await?.into_iter().map(|copy| (name.clone(), copy)));
        }
        all.sort_stable_by_key(|(_, copy)| copy.time);
        Ok(all)
    }

    pub async fn print(&self, cluster: &VolumeCluster, claim: Option<&str>, output: ListFormat) -> anyhow::Result<()> {
        let is_shown =
            |name: &&RepositoryName| cluster.shows(&name.claim) && claim.is_none_or(|it| name.claim.name == it);
        let mut rows = Vec::new();
        let mut unreadable = 0;
        for name in self.repositories.iter().filter(is_shown) {
            let copies = self.copies(name).await.inspect_err(|error| eprintln!("warning: {error:#}"));
            unreadable += usize::from(copies.is_err());
            rows.extend(copies.into_iter().flatten().map(|copy| (name, copy)));
        }
        rows.sort_stable_by_key(|(name, copy)| (&name.claim, copy.time));
        if output == ListFormat::Json {
            let row = |(name, copy): &(&RepositoryName, StoredCopy)| {
                json!({"namespace": *name.claim.namespace, "claim": *name.claim.name, "volume": name.volume,
                       "repository": self.place.location(&name.to_string()), "id": copy.id, "time": copy.time,
                       "method": copy.method, "files": copy.files, "bytes": copy.bytes})
            };
            println!("{}", serde_json::to_string_pretty(&rows.iter().map(row).collect::<Vec<_>>())?);
        } else {
            let row = |(name, copy): (&RepositoryName, StoredCopy)| {
                let RepositoryName { claim, volume } = name.clone();
                let time = apimachinery::time::format(copy.time);
                [
                    claim.namespace.into(),
                    claim.name.into(),
                    time,
                    HumanBytes(copy.bytes).to_string(),
                    copy.method,
                    volume,
                ]
            };
            print_table(["NAMESPACE", "CLAIM", "TIME", "SIZE", "METHOD", "VOLUME"], rows.into_iter().map(row));
        }
        ensure!(unreadable == 0, "the backups of {unreadable} volumes cannot be read");
        Ok(())
    }

    /// A volume that was bound to another claim has a repository for each.
    fn repositories_of(&self, volume: &str) -> anyhow::Result<Vec<&RepositoryName>> {
        let found: Vec<_> =
            self.repositories.iter().filter(|it| it.volume == volume || it.to_string() == volume).collect();
        ensure!(
            !found.is_empty(),
            "{} has no backups of a volume {volume}; see `coracle volume backups`",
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

    pub async fn delete(&self, cluster: &VolumeCluster, volume: &str) -> anyhow::Result<()> {
        for name in self.repositories_of(volume)? {
            let is_in_use = cluster
                .volume(&name.volume)
                .is_some_and(|it| it.is_bound() && it.claim == name.claim && !it.record.is_excluded);
            ensure!(!is_in_use, "the claim {} still has this volume, and gets further backups", name.claim);
            self.place.delete(name).await?;
            println!("{} deleted", self.place.location(&name.to_string()));
        }
        Ok(())
    }

    /// Adds the passwords that do not follow from the cluster's key to its Secret.
    pub async fn unlock(mut self, cluster: &VolumeCluster, recovery_key: &Path) -> anyhow::Result<()> {
        let BackupPlace::Bucket(folder) = &self.place else {
            bail!("no bucket is set; only the key of their own cluster opens the backups in a directory");
        };
        let key = read_recovery_key(recovery_key)?;
        let mut added = 0;
        for name in &self.repositories {
            if !folder.has_password(&name.to_string()).await? {
                eprintln!("warning: {} has no password", folder.location(&name.to_string()));
                continue;
            }
            let password = Password(folder.password(&name.to_string(), &key).await?);
            if keys::password(&self.secret, name).ok().as_ref() != Some(&password) {
                keys::import(&mut self.secret, name, &password);
                added += 1;
            }
        }
        let secrets: Api<Secret> = Api::namespaced(cluster.client.clone(), keys::NAMESPACE);
        let written = secrets.replace(keys::SECRET, &PostParams::default(), &self.secret).await;
        written.map_err(explain).context("cannot store the passwords")?;
        println!("The cluster opens the backups of {} volumes; it lacked {added} passwords.", self.repositories.len());
        Ok(())
    }
}
