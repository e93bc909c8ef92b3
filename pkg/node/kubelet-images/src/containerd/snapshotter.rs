//! Chooses between overlayfs and copies, by a trial mount where the images will be.

use std::ffi::CString;
use std::fs;
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};

use component_base::cleanup::{Unmount, unmount_below};
use rustix::io::Errno;
use rustix::mount::MountFlags;

pub const OVERLAYFS: &str = "overlayfs";
pub const NATIVE: &str = "native";

/// Why overlayfs does not work, with the remedy.
#[derive(Debug, thiserror::Error)]
#[error("a trial mount in {} failed: {cause}; {}", directory.display(), remedy(cause))]
pub struct OverlayError {
    directory: PathBuf,
    cause: io::Error,
}

fn is_disk_full(cause: &io::Error) -> bool {
    matches!(cause.kind(), ErrorKind::StorageFull | ErrorKind::QuotaExceeded)
}

fn remedy(cause: &io::Error) -> &'static str {
    if Errno::from_io_error(cause) == Some(Errno::NODEV) {
        "run `modprobe overlay`, or use a kernel with CONFIG_OVERLAY_FS"
    } else if cause.kind() == ErrorKind::PermissionDenied {
        "run as root, and give a container the privilege to mount"
    } else if is_disk_full(cause) {
        "free some disk space"
    } else {
        "put --data-dir on a writable ext4, btrfs or XFS with ftype=1 (in a container: on a volume)"
    }
}

/// Mounts and changes an overlay on the file system of `root`, which need not exist yet. It leaves nothing behind.
pub fn try_overlay(root: &Path) -> Result<(), OverlayError> {
    // This directory may be a mount of its own.
    let snapshots = directory_of(root, OVERLAYFS);
    let directory = snapshots.ancestors().find(|directory| directory.is_dir()).unwrap_or(Path::new("."));
    mount_in(directory).map_err(|cause| OverlayError { directory: directory.to_owned(), cause })
}

fn mount_in(directory: &Path) -> io::Result<()> {
    let trial = tempfile::Builder::new().prefix(".overlay-trial-").tempdir_in(directory)?;
    let [lower, upper, work, merged] = ["lower", "upper", "work", "merged"].map(|name| trial.path().join(name));
    [&lower, &upper, &work, &merged].into_iter().try_for_each(fs::create_dir)?;
    fs::write(lower.join("old"), "x")?;
    // The kernel only warns about this, but containerd refuses it.
    let mut entries = rustix::fs::Dir::new(fs::File::open(&lower)?)?.flatten();
    if entries.any(|entry| entry.file_name() == c"old" && entry.file_type() == rustix::fs::FileType::Unknown) {
        return Err(io::Error::other("the file system lacks d_type"));
    }
    let options =
        CString::new(format!("lowerdir={},upperdir={},workdir={}", lower.display(), upper.display(), work.display()))?;
    rustix::mount::mount("overlay", &merged, "overlay", MountFlags::empty(), options.as_c_str())?;
    // Some file systems mount, and then fail to copy a file up or to hide one.
    let changed = fs::write(merged.join("old"), "y").and_then(|()| fs::remove_file(merged.join("old")));
    unmount_below(&merged, Unmount::Lazily)?;
    changed
}

fn directory_of(root: &Path, snapshotter: &str) -> PathBuf {
    root.join(format!("io.containerd.snapshotter.v1.{snapshotter}"))
}

/// The snapshotter that has this node's images. If both have some, it is the one that was `configured` last.
pub(super) fn in_use(root: &Path, configured: Option<&str>) -> Option<&'static str> {
    let has_images = |name: &&str| {
        fs::read_dir(directory_of(root, name).join("snapshots")).is_ok_and(|mut all| all.next().is_some())
    };
    [OVERLAYFS, NATIVE].into_iter().filter(|name| configured.is_none_or(|last| last == *name)).find(has_images)
}

/// The snapshotter for a node whose settings name none.
pub(super) fn default(in_use: Option<&'static str>, trial: &Result<(), OverlayError>) -> &'static str {
    let is_unfit = trial.as_ref().is_err_and(|error| !is_disk_full(&error.cause));
    in_use.unwrap_or(if is_unfit { NATIVE } else { OVERLAYFS })
}

/// Logs what the administrator should know about the `chosen` snapshotter.
pub(super) fn explain(chosen: &str, before: Option<&str>, trial: &Result<(), OverlayError>) {
    if let Some(before) = before.filter(|before| *before != chosen) {
        tracing::warn!(before, chosen, "the snapshotter changes; images are unpacked again when pods need them");
    }
    match (chosen, trial) {
        (OVERLAYFS, Err(error)) => {
            tracing::error!(%error, "this node uses overlayfs, which does not work here; repair that, or set --snapshotter=native");
        }
        (NATIVE, Err(error)) => {
            tracing::warn!(%error, "overlayfs does not work here; the native snapshotter copies images, which takes more time and space");
        }
        (NATIVE, Ok(())) => {
            tracing::info!("this node uses the native snapshotter; --snapshotter=overlayfs works here and is faster")
        }
        _ => {}
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_trial_decides_only_on_a_node_without_images() {
        let root = tempfile::tempdir().expect("a directory");
        let failed = |errno: Errno| Err(OverlayError { directory: PathBuf::new(), cause: errno.into() });
        let chosen = |configured, trial| default(in_use(root.path(), configured), &trial);
        assert_eq!(chosen(Some(NATIVE), Ok(())), OVERLAYFS);
        assert_eq!(chosen(Some(OVERLAYFS), failed(Errno::INVAL)), NATIVE);
        assert_eq!(chosen(None, failed(Errno::NOSPC)), OVERLAYFS);
        for name in [NATIVE, OVERLAYFS] {
            fs::create_dir_all(directory_of(root.path(), name).join("snapshots/1")).expect("made");
            assert_eq!(chosen(None, Ok(())), name);
        }
        assert_eq!(chosen(Some(NATIVE), Ok(())), NATIVE);
        assert_eq!(chosen(Some(OVERLAYFS), failed(Errno::NODEV)), OVERLAYFS);
    }
}
