//! Which directory outside the data directory has the backups, and which server has its disk.

use backup::directory::snapshot_directory;
use backup::disk::SnapshotDisk;
use config::ServerOptions;

/// The server's `snapshot-dir`. `None` for the usual one, which is part of the data directory, and for a rehearsal, which
/// only reads.
pub fn chosen_disk(options: &ServerOptions) -> Option<SnapshotDisk> {
    let data_dir = &options.common.data_dir;
    let directory = options.snapshots.snapshot_dir.as_deref().filter(|_| !options.is_rehearsal)?;
    (directory != snapshot_directory(data_dir, None)).then(|| SnapshotDisk::new(directory, data_dir))
}

/// The server that has the disk of the cluster's backups, unless that is `own`.
pub fn other_server(options: &ServerOptions, own: &str) -> Option<String> {
    options.offsite.bucket.disk()?.other_server(own).map(str::to_owned)
}
