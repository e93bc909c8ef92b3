//! What a machine must have before anything is started on it.

use std::path::Path;

use anyhow::bail;

/// The free space that a joining machine needs. Less would be used up before anyone notices.
const JOIN_FREE_MIN: u64 = 256 << 20;

/// Refuses to join from a full disk, before the cluster is contacted.
pub fn check_space_to_join(data_dir: &Path) -> anyhow::Result<()> {
    match free_bytes(data_dir) {
        Some(free) if free < JOIN_FREE_MIN => bail!(
            "--data-dir {}: only {} MiB are free, joining needs {} MiB; free some space, or give another --data-dir",
            data_dir.display(),
            free >> 20,
            JOIN_FREE_MIN >> 20
        ),
        _ => Ok(()),
    }
}

/// Free space where the directory is or will be; `None` if unknown.
pub fn free_bytes(data_dir: &Path) -> Option<u64> {
    let existing = data_dir.ancestors().find(|dir| dir.exists()).unwrap_or(Path::new("/"));
    rustix::fs::statvfs(existing).ok().map(|stat| stat.f_bavail * stat.f_frsize)
}
