//! `coracle backup setup DIR`: backups on a disk or a share that this server mounts. The directory has the cluster's keys,
//! so it needs no recovery file.

use std::path::{Path, PathBuf};

use admin_api::paths::{SERVERS_PATH, SNAPSHOTS_PATH};
use admin_api::servers::ServerList;
use admin_api::snapshots::SnapshotList;
use anyhow::{Context as _, bail, ensure};
use backup::disk::SnapshotDisk;
use client::{Api, raw};
use cluster_settings::{SettingValue, SettingsChange, SettingsReport};
use component_base::programs::shell_word;
use config::backups::{BackupNowOptions, SetupOptions};
use config::joining::AdminOptions;
use config::recovery_file::SECRETS_KEYS;
use k8s_openapi::api::core::v1::Secret;
use kube::api::{Patch, PatchParams};
use serde_json::json;
use volume_api::keys;

use super::now;
use super::setup::own_clusters;
use crate::local_server::LocalServer;
use crate::local_service::LocalService;
use crate::{admin, shared_settings};

const SETTING: &str = "snapshot-dir";
const DROP_IN: &str = "80-backups.yaml";

/// The directory that the argument of a setup names, unless that is a URL.
pub fn named_by(options: &SetupOptions) -> Option<PathBuf> {
    let word = options.url.as_deref()?;
    let path = Path::new(word.strip_prefix("file://").unwrap_or(word));
    let is_path = path.is_absolute() || path.starts_with(".") || path.starts_with("..") || path.is_dir();
    is_path.then(|| path.canonicalize().or_else(|_| std::path::absolute(path)).ok())?
}

struct DirectoryPlan {
    server: LocalServer,
    disk: SnapshotDisk,
    /// The directory that the running server uses.
    present: PathBuf,
    settings: SettingsReport,
}

pub async fn set_up(admin: &AdminOptions, options: &SetupOptions, directory: &Path) -> anyhow::Result<()> {
    let plan = plan(admin, options, directory).await.context("nothing was changed")?;
    let is_new = !is_same(&plan.present, directory);
    let service = is_new.then(|| configure(&plan)).transpose().context("the server keeps its directory")?;
    plan.disk.mark()?;

    let again = "the setup is not complete, and the same command goes on from here";
    keep_volumes_here(admin, &plan.server.name).await.context(again)?;
    if let Some(service) = service {
        restart(admin, &service).await.context(again)?;
        eprintln!("note: the earlier backups stay in {}", plan.present.display());
    }
    turn_on(admin, &plan.settings).await.context(again)?;

    // A repeated setup must not push older backups out.
    let taken = now::run(admin, &BackupNowOptions { expire: is_new, ..Default::default() }).await.context(again)?;
    print_result(&plan)?;
    taken.volumes
}

fn is_same(first: &Path, second: &Path) -> bool {
    first == second || first.canonicalize().is_ok_and(|first| first == second)
}

async fn plan(admin: &AdminOptions, options: &SetupOptions, directory: &Path) -> anyhow::Result<DirectoryPlan> {
    ensure!(options.region.is_none() && options.ca_file.is_none(), "--region and --ca-file need a bucket");
    let servers: ServerList = admin::get(admin, SERVERS_PATH).await?;
    ensure!(!servers.rehearsal, "this cluster is a rehearsal, which makes no backups");
    let server = LocalServer::of(admin).context("run this as root on the server that has the directory")?;

    let settings = shared_settings::read(admin).await?;
    ensure!(
        settings.value_of("etcd-s3") != Some("true"),
        "the backups go to a bucket. To give that up for a directory, first run \
         `coracle settings unset etcd-s3 log-archive snapshot-recipient`"
    );

    let SnapshotList { directory: present, .. }: SnapshotList = admin::get(admin, SNAPSHOTS_PATH).await?;
    let present = server.invocation.directory.join(present);
    let is_in_use = is_same(&present, directory);
    if !is_in_use {
        check_is_free(admin, directory).await?;
    }
    let disk = SnapshotDisk::new(if is_in_use { &present } else { directory }, &server.data_dir);
    ensure!(
        !disk.has_lost_its_disk()?,
        "the disk of {} is not mounted. Mount it or a new one, or give another directory",
        directory.display()
    );
    Ok(DirectoryPlan { server, disk, present, settings })
}

/// A recovery takes the newest snapshot of a directory, whichever cluster has saved it.
async fn check_is_free(admin: &AdminOptions, directory: &Path) -> anyhow::Result<()> {
    let Some(newest) = backup::directory::list(directory)?.iter().rev().find_map(|it| it.header.cluster) else {
        return Ok(());
    };
    ensure!(
        own_clusters(admin).await?.contains(&newest),
        "{0} has the backups of another cluster. Choose another directory, or bring that cluster back with \
         `coracle recover {0}`",
        directory.display()
    );
    Ok(())
}

/// Writes the setting for the server's next start, and returns that server.
fn configure(plan: &DirectoryPlan) -> anyhow::Result<LocalService> {
    let service = LocalService::only(Some(&plan.server.data_dir))?;
    ensure!(service.can_start(), "this command cannot restart it; give it `{SETTING}` in its configuration file");
    service.check_can_stop()?;
    let directory = plan.disk.directory();
    tempfile::tempfile_in(directory.ancestors().find(|path| path.exists()).unwrap_or(directory))
        .with_context(|| format!("cannot write to {}", directory.display()))?;

    // A recovery may have named the present directory, in a file that is read later.
    let file = service.drop_in_with(SETTING)?.unwrap_or_else(|| service.drop_in_named(DROP_IN));
    let earlier = component_base::files::read(&file)?;
    service.add_settings(&file, &[(SETTING.to_owned(), directory.display().to_string())].into())?;
    if Path::new(&LocalService::of(service.invocation.clone())?.setting(SETTING)) != directory {
        earlier.map_or_else(|| std::fs::remove_file(&file), |text| std::fs::write(&file, text))?;
        bail!("its flags or its `etcd-{SETTING}` name another one; change that to {}", directory.display());
    }
    println!("{} gets {SETTING}. The server restarts for that, and containers keep running.", file.display());
    Ok(service)
}

async fn restart(admin: &AdminOptions, service: &LocalService) -> anyhow::Result<()> {
    service.stop().await?;
    let is_ready = async || Ok(raw::get(&admin::connect(admin).await?, "/readyz").await?);
    service.start_until(false, is_ready).await.map(drop)
}

/// The backups of all volumes go to the directory of one server, which then runs the controllers.
async fn keep_volumes_here(admin: &AdminOptions, server: &str) -> anyhow::Result<()> {
    let client = admin::connect(admin).await?;
    if keys::home(&keys::get_or_create(&client).await?) != Some(server) {
        let patch = Patch::Merge(json!({"metadata": {"annotations": {keys::HOME: server}}}));
        Api::<Secret>::namespaced(client, keys::NAMESPACE).patch(keys::SECRET, &PatchParams::default(), &patch).await?;
    }
    Ok(())
}

async fn turn_on(admin: &AdminOptions, settings: &SettingsReport) -> anyhow::Result<()> {
    let mut change = SettingsChange { values: Default::default() };
    for (key, is_on) in [("volume-backups", true), ("disable-snapshots", false)] {
        if (settings.value_of(key) == Some("true")) != is_on {
            change.values.insert(key.to_owned(), Some(SettingValue::new(vec![is_on.to_string()])));
        }
    }
    if change.values.is_empty() { Ok(()) } else { shared_settings::change(admin, change).await }
}

fn print_result(plan: &DirectoryPlan) -> anyhow::Result<()> {
    let directory = plan.disk.directory().display().to_string();
    let word = shell_word(&directory);
    println!("\nBackups are on, in {directory}. There is no recovery file: the directory has the cluster's keys.");
    println!("It is not encrypted, so keep the disk safe.");
    println!("  To test the backups:         coracle backup test {word}");
    println!("  Before a risky upgrade:      coracle backup now");
    println!("  To recover a blank machine:  coracle recover {word}");

    let key_file = LocalService::of(plan.server.invocation.clone())?.setting(SECRETS_KEYS);
    if !key_file.is_empty() {
        eprintln!("warning: no backup has {key_file}. Keep a copy, and give it to both commands with --{SECRETS_KEYS}");
    }
    if plan.disk.is_on_system_disk() {
        eprintln!(
            "warning: {directory} is on the system disk, so these backups end with the machine. Is its disk mounted?"
        );
    }
    Ok(())
}
