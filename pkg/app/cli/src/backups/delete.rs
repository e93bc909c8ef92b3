//! `coracle backup delete`: deletes rows of `coracle backup ls`. It runs the code of `snapshot delete`, `volume delete-backups`
//! and `volume prune`, and so has their guards.

use anyhow::{bail, ensure};
use apimachinery::time::format;
use backup::directory::ListedSnapshot;
use config::backups::BackupDeleteOptions;
use config::volumes::BackupPlaceOptions;
use volume_api::inventory::DataRole;
use volume_plan::{ClusterFacts, survey, versions};
use volume_relay::ShelvedBackup;

use super::list::place_and_name;
use crate::admin;
use crate::output::{print_table, printable};
use crate::snapshot::source::open_bucket;
use crate::snapshot::{ServerSnapshots, format_time};
use crate::volume::backups::BackupCatalogue;
use crate::volume::cluster::VolumeCluster;
use crate::volume::prune::{self, Leftover};

/// The versions of PVCs that the command names.
struct NamedVersions {
    cluster: VolumeCluster,
    catalogue: BackupCatalogue,
    facts: ClusterFacts,
    backups: Vec<ShelvedBackup>,
    directories: Vec<Leftover>,
}

pub async fn run(server: &ServerSnapshots, options: BackupDeleteOptions) -> anyhow::Result<()> {
    let bucket = open_bucket(&options.bucket.for_data_dir(&server.0.data_dir))?;
    let (mut snapshots, of_bucket) = server.all(bucket.as_ref()).await?;
    of_bucket?;
    let kept = Vec::from_iter(snapshots.extract_if(.., |listed| !is_named(&options, listed)));
    check_one_stays(&snapshots, &kept)?;

    let mut ids = options.names.clone();
    ids.retain(|id| snapshots.iter().all(|listed| place_and_name(&listed.name).1 != id));
    let versions = if ids.is_empty() { None } else { Some(NamedVersions::find(server, &options, &ids).await?) };

    let rows = snapshots.iter().map(snapshot_row).chain(versions.iter().flat_map(NamedVersions::rows));
    print_table(["NAME", "DATA", "TIME", "PLACE"], rows);
    if let Some(next) = next_oldest_in_bucket(&snapshots, &kept) {
        eprintln!("note: `coracle recover --to` will then reach back only to {}", format_time(next));
    }
    ensure!(
        options.yes || crate::ask("Delete these for good?"),
        "nothing was deleted; --yes confirms without a question"
    );

    let names: Vec<String> = snapshots.into_iter().map(|listed| listed.name).collect();
    server.delete(&names, bucket).await?;
    match versions {
        Some(versions) => versions.delete().await,
        None => Ok(()),
    }
}

fn is_named(options: &BackupDeleteOptions, listed: &ListedSnapshot) -> bool {
    options.names.iter().any(|name| name == place_and_name(&listed.name).1)
}

/// Without a snapshot, neither the log nor the backups of PVCs recover the cluster. A replaced store is no backup of the
/// present one.
fn check_one_stays(deleted: &[ListedSnapshot], kept: &[ListedSnapshot]) -> anyhow::Result<()> {
    for (place, name) in
        deleted.iter().filter(|listed| !listed.is_replaced()).map(|listed| place_and_name(&listed.name))
    {
        ensure!(
            kept.iter()
                .any(|other| other.problem.is_none() && !other.is_replaced() && place_and_name(&other.name).0 == place),
            "that would leave the {place} without a backup of all objects; keep {name}, or run `coracle backup now` first"
        );
    }
    Ok(())
}

/// The time of the oldest snapshot that stays in the bucket, if an older one goes.
fn next_oldest_in_bucket(deleted: &[ListedSnapshot], kept: &[ListedSnapshot]) -> Option<u64> {
    let next = oldest_in_bucket(kept)?;
    (oldest_in_bucket(deleted)? < next).then_some(next)
}

fn oldest_in_bucket(all: &[ListedSnapshot]) -> Option<u64> {
    all.iter().filter(|it| place_and_name(&it.name).0 == "bucket").map(|it| it.header.created).min()
}

fn snapshot_row(listed: &ListedSnapshot) -> [String; 4] {
    let (place, name) = place_and_name(&listed.name);
    [name.to_owned(), "all objects".to_owned(), format_time(listed.header.created), place.to_owned()]
}

impl NamedVersions {
    /// Fails unless each ID names one backup or one directory that may go.
    async fn find(server: &ServerSnapshots, options: &BackupDeleteOptions, ids: &[String]) -> anyhow::Result<Self> {
        let cluster = VolumeCluster::read(admin::connect(&server.admin()).await?, options.namespace.clone()).await?;
        let data_dir = server.0.data_dir.clone();
        let place =
            BackupPlaceOptions { data_dir, snapshot_dir: Some(server.directory()), bucket: options.bucket.clone() };
        let catalogue = BackupCatalogue::open(&cluster, &place).await?;
        let repositories: Vec<_> =
            catalogue.repositories.iter().filter(|it| cluster.shows(&it.claim)).cloned().collect();
        let mut backups = catalogue.backups_in(&repositories).await?;
        backups.retain(|backup| ids.contains(&backup.id));
        let (facts, mut directories) = prune::find(&cluster, &[]).await?;
        directories.retain(|it| ids.contains(&versions::id_of(&facts, &it.node, &it.held)));

        let found = Self { cluster, catalogue, facts, backups, directories };
        let rows = found.rows();
        for id in ids {
            match rows.iter().filter(|[name, ..]| name == id).count() {
                0 => bail!(
                    "{id:?} is neither a backup nor data that was set aside; check it and -n in `coracle backup ls`. \
                     The present data of a PVC goes with the PVC, after its last backup"
                ),
                1 => {}
                _ if found.directories.iter().all(|it| versions::id_of(&found.facts, &it.node, &it.held) != *id) => {}
                _ => bail!("{id} is a version of several PVCs; name the namespace with -n"),
            }
        }
        for kept in &found.directories {
            if let Some(obstacle) = &kept.obstacle {
                bail!("{} must stay, because {}", printable(&kept.place()), printable(obstacle));
            }
        }
        if !found.backups.is_empty() {
            found.catalogue.check_deletion(&found.cluster, &found.backups).await?;
        }
        Ok(found)
    }

    fn rows(&self) -> Vec<[String; 4]> {
        let backups = self.backups.iter().map(|ShelvedBackup { id, repository, copy, .. }| {
            let place = self.catalogue.place.location("");
            [id.clone(), format!("a backup of {}", repository.claim), format(copy.backup.time), place]
        });
        let directories = self.directories.iter().map(|it| {
            let data = format!("a directory of {}", survey::claim_of(&self.facts, &it.held));
            let time = if let DataRole::SetAside { time, .. } = it.held.role { format(time) } else { "-".to_owned() };
            [versions::id_of(&self.facts, &it.node, &it.held), data, time, it.place()]
        });
        backups.chain(directories).collect()
    }

    async fn delete(self) -> anyhow::Result<()> {
        if !self.backups.is_empty() {
            // Another backup may have become the newest while the question was open.
            let cluster = VolumeCluster::read(self.cluster.client.clone(), None).await?;
            self.catalogue.delete_backups(&cluster, &self.backups).await?;
        }
        if self.directories.is_empty() { Ok(()) } else { prune::delete_all(&self.cluster, &[], self.directories).await }
    }
}
