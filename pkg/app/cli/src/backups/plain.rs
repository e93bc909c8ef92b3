//! The steps of `coracle backup setup` that end a server's plain snapshots on a disk. Such a snapshot has the key for
//! Secrets, and the key from which the passwords of all volumes' backups follow.

use std::path::{Path, PathBuf};

use admin_api::paths::SNAPSHOTS_PATH;
use admin_api::snapshots::SnapshotList;
use anyhow::{Context as _, ensure};
use backup::directory::{self, ListedSnapshot};
use client::raw;
use component_base::programs::shell_word;
use config::joining::AdminOptions;
use config::plain_directory::{self, SETTING};
use offsite::{OffsiteTarget, RecoveryKey};

use super::directory::resolved;
use crate::admin;
use crate::local_server::LocalServer;
use crate::local_service::LocalService;

/// A server that has to take its own snapshots back into its data directory.
pub struct PlainDirectory {
    service: LocalService,
    /// The drop-in files that name the directory. An interrupted setup may have emptied them.
    files: Vec<PathBuf>,
    pub directory: PathBuf,
}

async fn snapshot_directory(admin: &AdminOptions, service: &LocalService) -> anyhow::Result<PathBuf> {
    let SnapshotList { directory, .. }: SnapshotList = admin::get(admin, SNAPSHOTS_PATH).await?;
    resolved(&service.invocation.directory.join(directory))
}

impl PlainDirectory {
    /// `None` if the server can keep its directory. `target` is the directory that gets the encrypted backups.
    pub async fn find(
        admin: &AdminOptions,
        server: &LocalServer,
        target: Option<&Path>,
    ) -> anyhow::Result<Option<Self>> {
        let service = LocalService::of(server.invocation.clone())?;
        let directory = snapshot_directory(admin, &service).await?;
        let files = plain_directory::drop_ins(Path::new(&service.setting("config")))?;
        let shown = directory.display();
        if files.is_empty() {
            if !target.is_some_and(|target| directory.starts_with(target)) {
                return Ok(None);
            }
            ensure!(
                directory != resolved(&backup::directory::snapshot_directory(&server.data_dir, None))?,
                "the server keeps its own snapshots in {shown}, without encryption; give a directory on another disk"
            );
            ensure!(
                !service.is_given(SETTING),
                "the server keeps its own snapshots in {shown}, without encryption. Remove `{SETTING}` from its flags \
                 and files, restart it, and run this again"
            );
        }

        let service = LocalService::only(Some(&server.data_dir))?;
        ensure!(
            service.can_start(),
            "this command cannot restart the server. Remove `{SETTING}` from its files, restart it, and run this again"
        );
        service.check_can_stop()?;
        Ok(Some(Self { service, files, directory }))
    }

    pub async fn leave(&self, admin: &AdminOptions) -> anyhow::Result<()> {
        let shown = self.directory.display();
        println!("The server restarts, to save no more plain snapshots in {shown}. Containers keep running.");
        for file in &self.files {
            plain_directory::remove_from(file).with_context(|| file.display().to_string())?;
        }

        self.service.stop().await?;
        let is_ready = async || Ok(raw::get(&admin::connect(admin).await?, "/readyz").await?);
        self.service.start_until(false, is_ready).await?;
        ensure!(
            snapshot_directory(admin, &self.service).await? != self.directory,
            "the server still uses {shown}; remove `{SETTING}` from its flags and files, and restart it"
        );
        Ok(())
    }
}

/// Replaces the plain snapshots of the clusters `own` by encrypted ones in the same directory. The first ID is the present one.
pub async fn encrypt_all(
    directory: &Path,
    target: &OffsiteTarget,
    key: &RecoveryKey,
    own: &[u64],
) -> anyhow::Result<()> {
    let mut count = 0;
    for snapshot in directory::list(directory)? {
        let Some(cluster) = snapshot.header.cluster.filter(|cluster| own.contains(cluster)) else { continue };
        let name = snapshot.name.clone();
        match encrypt(directory, snapshot, target, key, own.first() != Some(&cluster)).await {
            Ok(()) => count += 1,
            Err(error) => eprintln!("warning: cannot encrypt {name}: {error:#}"),
        }
    }
    if count > 0 {
        println!(
            "The {count} earlier snapshots in {} are encrypted now, and their plain files are deleted.",
            directory.display()
        );
        eprintln!(
            "warning: a copy of those files, or a tool that undeletes them, still opens the Secrets, and the backups of \
             PVCs with the later ones"
        );
    }
    Ok(())
}

/// The plain file goes only after the recovery key has opened its copy.
async fn encrypt(
    directory: &Path,
    snapshot: ListedSnapshot,
    target: &OffsiteTarget,
    key: &RecoveryKey,
    is_late: bool,
) -> anyhow::Result<()> {
    let plain = snapshot.name.clone();
    let name = target.put_snapshot(directory, snapshot, is_late).await?;
    target.bucket.fetch(&name, key).await?;
    Ok(directory::delete(directory, &plain)?)
}

/// Names the files in a directory that still have the cluster's keys, with the command that deletes them.
pub fn warn_of_rest(directory: &Path) -> anyhow::Result<()> {
    let mut files = Vec::from_iter(directory::list(directory)?.into_iter().map(|plain| directory.join(plain.name)));
    // A save that was interrupted leaves such a file.
    let entries = component_base::files::entries(directory)?.into_iter().map(|entry| entry.path());
    files.extend(entries.filter(|file| file.extension() == Some("partial".as_ref())));
    if !files.is_empty() {
        let words = Vec::from_iter(files.iter().map(|file| shell_word(&file.to_string_lossy())));
        eprintln!(
            "warning: {} still has snapshots without encryption. They open all Secrets and the backups of all PVCs, and no \
             other backup has their states. When you no longer need them, run:\n  rm {}",
            directory.display(),
            crate::output::printable(&words.join(" "))
        );
    }
    Ok(())
}
