//! The backups of volumes. The command reads them itself, because the cluster may have forgotten their claims.

use std::path::Path;

use anyhow::{Context as _, bail, ensure};
use backup::keeper::snapshot_directory;
use client::{Api, Client, ObjectKey, raw};
use component_base::task::spawn_blocking;
use config::offsite::read_recovery_key;
use config::snapshots::ListFormat;
use config::volumes::BackupPlaceOptions;
use indicatif::HumanBytes;
use join::protocol::ClusterInfoResponse;
use k8s_openapi::api::core::v1::Secret;
use kube::api::PostParams;
use offsite::RecoveryKey;
use serde_json::json;
use volume_api::catalogue::{BackupListing, BackupOrigin};
use volume_api::files::RepositoryName;
use volume_api::keys;
use volume_api::timelines::{BackupLabel, TimelineLabel};
use volume_copy::{LockMode, RepositoryLock};
use volume_relay::{BackupPlace, BackupShelf, ShelvedBackup};

use super::cluster::{VolumeCluster, explain};
use crate::output::print_table;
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

fn kind(backup: &ShelvedBackup) -> Option<&'static str> {
    backup.copy.backup.label.as_ref().map(BackupLabel::kind)
}

fn state(backup: &ShelvedBackup) -> &'static str {
    match backup.origin {
        _ if backup.copy.backup.is_damaged => "damaged",
        BackupOrigin::Own => "own",
        BackupOrigin::Foreign => "other-cluster",
        BackupOrigin::Dropped => "other-line",
    }
}

fn table_row(backup: &ShelvedBackup) -> [String; 9] {
    let ShelvedBackup { repository, copy, .. } = backup;
    [
        repository.claim.namespace.to_string(),
        repository.claim.name.to_string(),
        apimachinery::time::format(copy.backup.time),
        HumanBytes(copy.bytes).to_string(),
        copy.method.as_str().to_owned(),
        repository.volume.clone(),
        copy.id.clone(),
        kind(backup).unwrap_or("-").to_owned(),
        state(backup).to_owned(),
    ]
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

    pub async fn print(&self, cluster: &VolumeCluster, claim: Option<&str>, output: ListFormat) -> anyhow::Result<()> {
        let mut names = self.repositories.clone();
        names.retain(|name| cluster.shows(&name.claim) && claim.is_none_or(|it| name.claim.name == it));
        let found = self.shelf().contents(&names, &self.secret).await?;
        for warning in &found.warnings {
            eprintln!("warning: {warning}");
        }
        for (name, why) in &found.unreadable {
            eprintln!("warning: PVC {}: {why}", name.claim);
        }

        if let Some(elsewhere) = &self.elsewhere {
            eprintln!("warning: {elsewhere}");
        }

        if output == ListFormat::Json {
            let rows: Vec<_> = found.backups.iter().map(|backup| self.json_row(backup)).collect();
            println!("{}", serde_json::to_string_pretty(&rows)?);
        } else if self.elsewhere.is_none() {
            let head = ["NAMESPACE", "CLAIM", "TIME", "SIZE", "METHOD", "VOLUME", "ID", "KIND", "STATE"];
            print_table(head, found.backups.iter().map(table_row));
        }
        ensure!(found.unreadable.is_empty(), "the backups of {} volumes cannot be read", found.unreadable.len());
        Ok(())
    }

    fn json_row(&self, backup: &ShelvedBackup) -> serde_json::Value {
        let ShelvedBackup { repository: name, copy, .. } = backup;
        let label = copy.backup.label.as_ref();
        json!({"namespace": *name.claim.namespace, "claim": *name.claim.name, "volume": name.volume,
               "repository": self.place.location(&name.to_string()), "id": copy.id, "time": copy.backup.time,
               "method": copy.method, "files": copy.files, "bytes": copy.bytes, "kind": kind(backup),
               "state": state(backup), "line": label.map(|it| &it.timeline.id), "epoch": label.map(|it| it.epoch)})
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

    /// Deletes the backup with this ID, or all of the volume.
    pub async fn delete(&self, cluster: &VolumeCluster, volume: &str, id: Option<&str>) -> anyhow::Result<()> {
        ensure!(!self.is_rehearsal, "this machine is a rehearsal, so it deletes no backup");
        let names: Vec<RepositoryName> = self.repositories_of(volume)?.into_iter().cloned().collect();
        let mut backups = self.shelf().contents(&names, &self.secret).await?.backups;
        backups.retain(|backup| id.is_none_or(|id| backup.copy.id == id));

        let timelines = self.shelf().timelines().await?;
        if let Some(other) = backups.iter().find(|backup| !timelines.lets_person_delete(&backup.copy.backup)) {
            bail!(
                "the backup {} belongs to another copy of this cluster that still counts; see `coracle status`",
                other.copy.id
            );
        }

        let in_use = |name: &RepositoryName| {
            cluster.volume(&name.volume).filter(|it| it.is_bound() && it.claim == name.claim && !it.record.is_excluded)
        };
        let Some(id) = id else {
            for name in &names {
                let advice = "--id deletes a single one";
                ensure!(
                    in_use(name).is_none(),
                    "the PVC {} still has this volume, and gets further backups; {advice}",
                    name.claim
                );
                self.check_locks(name).await?;
                self.place.delete(name).await?;
                println!("{} deleted", self.place.location(&name.to_string()));
            }
            return Ok(());
        };

        let [ShelvedBackup { repository: name, copy, .. }] = &backups[..] else {
            bail!("the volume {volume} has no backup {id}; see `coracle volume backups`");
        };
        let time = copy.backup.time;
        let newest = in_use(name).and_then(|volume| volume.record.backup.last.as_ref());
        ensure!(
            newest.is_none_or(|it| it.time != time),
            "this is the newest backup of {}; make another one first",
            name.claim
        );
        self.check_locks(name).await?;
        self.place.in_repository(name, keys::password(&self.secret, name)?, move |it| it.delete(time)).await?;
        println!("The backup {id} of {} is deleted.", name.claim);
        Ok(())
    }

    /// Fails while restic, a backup or a restore uses the repository.
    async fn check_locks(&self, name: &RepositoryName) -> anyhow::Result<()> {
        let files = self.place.blocking();
        let password = keys::password(&self.secret, name)?;
        let name = name.to_string();
        let check = move || RepositoryLock::take(files, &name, &password, "command", LockMode::Write)?.make_exclusive();
        Ok(spawn_blocking(check).await??)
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
