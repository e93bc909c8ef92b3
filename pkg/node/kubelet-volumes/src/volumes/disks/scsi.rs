//! Reads SCSI devices from `/sys`.

use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;

use component_base::watcher::{DirectoryWatcher, WatchFlags};

use crate::volumes::VolumeError;
use crate::volumes::tools::HostTools;

/// The sorted names in a directory; empty if the directory does not exist.
pub fn names(directory: &Path) -> Vec<String> {
    let entries = std::fs::read_dir(directory).into_iter().flatten().flatten();
    let mut names: Vec<String> = entries.map(|entry| entry.file_name().to_string_lossy().into_owned()).collect();
    names.sort();
    names
}

/// The content of a file, without its newline.
pub fn text(path: &Path) -> String {
    std::fs::read_to_string(path).map(|text| text.trim().to_owned()).unwrap_or_default()
}

/// Makes a host scan for `what`: channel, target and LUN, or `- - -` for everything.
pub fn scan(root: &Path, host: &str, what: &str) -> io::Result<()> {
    std::fs::write(root.join("sys/class/scsi_host").join(host).join("scan"), what)
}

/// The multipath device that a disk belongs to.
pub fn multipath_of(root: &Path, disk: &str) -> Option<String> {
    let block = root.join("sys/block");
    names(&block)
        .into_iter()
        .find(|name| name.starts_with("dm-") && block.join(name).join("slaves").join(disk).exists())
}

/// The device file: `/dev/<name>`.
pub fn device(name: &str) -> PathBuf {
    Path::new("/dev").join(name)
}

/// Calls `find` now and whenever a device appears, for at most `patience`.
pub async fn wait_for<T>(root: &Path, patience: Duration, find: impl Fn() -> Option<T>) -> Option<T> {
    let watcher = DirectoryWatcher::new(&root.join("dev"), WatchFlags::CREATE).ok();
    let look = async {
        loop {
            if let Some(found) = find() {
                return found;
            }
            match &watcher {
                Some(watcher) if watcher.changed().await.is_ok() => {}
                _ => std::future::pending().await,
            }
        }
    };
    tokio::time::timeout(patience, look).await.ok()
}

/// Removes disks from the kernel, with the multipath device above them. Failures are only logged, because the storage
/// may be gone.
pub async fn forget(tools: &dyn HostTools, disks: &[String]) -> Result<(), VolumeError> {
    let root = tools.root();
    let mut over: Vec<String> = disks.iter().filter_map(|disk| multipath_of(root, disk)).collect();
    over.dedup();
    for name in over {
        let path = device(&name).display().to_string();
        match tools.run("multipath", &["-f", &path]).await {
            Ok(answer) if answer.is_ok() => {}
            Ok(answer) => tracing::warn!(device = path, said = answer.said, "cannot flush multipath device"),
            Err(error) => tracing::warn!(device = path, %error, "cannot flush multipath device"),
        }
    }
    for disk in disks {
        let path = device(disk).display().to_string();
        // Write cached data to the disk first.
        if let Err(error) = tools.run("blockdev", &["--flushbufs", &path]).await {
            tracing::warn!(device = path, %error, "cannot flush disk");
        }
        let file = root.join("sys/block").join(disk).join("device/delete");
        if let Err(error) = std::fs::write(file, "1") {
            tracing::warn!(device = path, %error, "cannot remove disk");
        }
    }
    Ok(())
}
