//! The problems of backups in a directory: its disk is gone, it is the system disk, or it gives the cluster's keys away.

use std::path::Path;
use std::time::Duration;

use admin_api::problem::{Problem, area};
use backup::disk::{self, SnapshotDisk};
use component_base::programs::shell_word;
use component_base::task::spawn_blocking;
use config::ServerOptions;
use config::plain_directory::{self, SETUP_DROP_IN};
use tokio::time::timeout;

use crate::backup_disk::chosen_disk;
use crate::context::ServerContext;

/// Less than another server waits for the answer.
const LIMIT: Duration = Duration::from_secs(4);
const NOT_MOUNTED: &str = "BackupDiskNotMounted";

/// The problem of a disk whose server is none of these. Nobody makes backups then.
pub fn abandoned<'a>(options: &ServerOptions, mut servers: impl Iterator<Item = &'a str>) -> Option<Problem> {
    let disk = options.offsite.bucket.disk().filter(|_| !options.is_rehearsal)?;
    let home = disk.server.filter(|home| !servers.any(|server| server == home))?;
    let message =
        format!("the backups go to {} on {home}, which is no server of this cluster", disk.directory.display());
    let remedy = format!("Mount the disk on a server, and run {} there.", setup_command(&disk.directory));
    Some(Problem::new(area::BACKUPS, NOT_MOUNTED, "", message, &remedy).failing_status())
}

/// The problems of this server's directories.
pub async fn problems(context: &ServerContext) -> Vec<Problem> {
    let options = context.current_options();
    if options.is_rehearsal || (options.offsite.bucket.disk().is_none() && chosen_disk(&options).is_none()) {
        return Vec::new();
    }

    let server = context.node_name.clone();
    let what = format!("the directory for backups of {server}");
    let why = match timeout(LIMIT, spawn_blocking(move || judge(&options, &server))).await {
        Ok(Ok(Ok(problems))) => return problems,
        Ok(Ok(Err(error))) => format!("{error:#}"),
        _ => "its disk does not answer".to_owned(),
    };
    vec![Problem::unchecked(area::BACKUPS, &what, &why)]
}

fn judge(options: &ServerOptions, server: &str) -> anyhow::Result<Vec<Problem>> {
    let bucket = &options.offsite.bucket;
    let mut problems = Vec::from_iter(judge_snapshot_dir(options, server)?);
    if let Some(address) = bucket.disk().filter(|address| address.other_server(server).is_none()) {
        let disk = SnapshotDisk::new(&address.directory, &options.common.data_dir);
        let is_mounted = disk.check().is_ok() && (disk.is_known()? || disk::has_backups(disk.directory()));
        problems.extend(judge_mount(&disk, is_mounted, server));
        if is_mounted && !backup::directory::list(disk.directory())?.is_empty() {
            problems.push(not_encrypted(disk.directory(), server, &setup_command(disk.directory())));
        }
    } else if let Some(disk) = chosen_disk(options).filter(|_| !bucket.etcd_s3) {
        problems.extend(judge_mount(&disk, disk.check().is_ok(), server));
    }
    problems.dedup_by(|a, b| a.message == b.message);
    Ok(problems)
}

/// A recovery from a copy of the usual directory gives no more away than that directory, if it lies on the system disk.
fn judge_snapshot_dir(options: &ServerOptions, server: &str) -> anyhow::Result<Option<Problem>> {
    let Some(disk) = chosen_disk(options) else { return Ok(None) };
    let files = plain_directory::drop_ins(
        options.common.config.as_deref().unwrap_or(Path::new(plain_directory::DEFAULT_PATH)),
    )?;
    let is_exposed = files.iter().any(|file| file.ends_with(SETUP_DROP_IN) || !disk.is_on_system_disk());
    let command = match options.offsite.bucket.etcd_s3 {
        true => "`coracle backup setup`".to_owned(),
        false => setup_command(disk.directory()),
    };
    Ok(is_exposed.then(|| not_encrypted(disk.directory(), server, &command)))
}

fn judge_mount(disk: &SnapshotDisk, is_mounted: bool, server: &str) -> Option<Problem> {
    let directory = disk.directory().display();
    if !is_mounted {
        let message = format!("server {server}: the disk of {directory} is not mounted, so it gets no backups");
        let remedy =
            format!("Mount the disk on {server}. To start a new one, run {}.", setup_command(disk.directory()));
        return Some(Problem::new(area::BACKUPS, NOT_MOUNTED, server, message, &remedy).failing_status());
    }

    let message = format!("server {server}: {directory} is on the system disk, so its backups end with the machine");
    let remedy = "Mount another disk there, or run `coracle backup setup` with a bucket or with another directory.";
    disk.is_on_system_disk().then(|| Problem::new(area::BACKUPS, "BackupsOnSystemDisk", server, message, remedy))
}

fn not_encrypted(directory: &Path, server: &str, command: &str) -> Problem {
    let message = format!(
        "server {server}: the snapshots in {} are not encrypted, so whoever has that disk reads all Secrets and PVCs",
        directory.display()
    );
    let remedy = format!("Run {command} on {server}, and keep its recovery file.");
    Problem::new(area::BACKUPS, "BackupsNotEncrypted", server, message, &remedy).failing_status()
}

fn setup_command(directory: &Path) -> String {
    format!("`coracle backup setup {}`", shell_word(&directory.to_string_lossy()))
}
