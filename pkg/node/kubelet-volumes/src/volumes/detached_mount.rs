//! Creates mounts that become visible only when they are complete. So every visible mount is complete, even after a
//! crash.

use std::io;
use std::os::fd::{AsRawFd as _, OwnedFd};
use std::path::{Path, PathBuf};

use rustix::fs::CWD;
use rustix::mount::{MoveMountFlags, OpenTreeFlags, move_mount, open_tree};

use super::ownership::{self, FsGroup};
use super::{VolumeError, io_error};

/// A detached mount, which no path leads to yet. Dropping it removes it, unless it was attached.
#[derive(Debug)]
pub struct DetachedMount(OwnedFd);

impl DetachedMount {
    /// The files at `from`, without other mounts below it.
    pub fn bind(from: &Path) -> io::Result<Self> {
        let flags = OpenTreeFlags::OPEN_TREE_CLONE | OpenTreeFlags::OPEN_TREE_CLOEXEC;
        Ok(Self(open_tree(CWD, from, flags)?))
    }

    /// A path to the files while the mount is detached.
    pub fn path(&self) -> PathBuf {
        // With the dot, the path refers to the directory itself instead of the link.
        PathBuf::from(format!("/proc/self/fd/{}/.", self.0.as_raw_fd()))
    }

    pub fn show(self, at: &Path) -> io::Result<()> {
        Ok(move_mount(&self.0, "", CWD, at, MoveMountFlags::MOVE_MOUNT_F_EMPTY_PATH)?)
    }
}

/// Bind-mounts `from` at `at` for a pod, after applying the pod's fsGroup.
pub fn bind_for_pod(from: &Path, at: &Path, group: Option<FsGroup>) -> Result<(), VolumeError> {
    std::fs::create_dir_all(at).map_err(io_error("making the mount point"))?;
    let directory = DetachedMount::bind(from).map_err(io_error("binding the volume"))?;
    if let Some(group) = group {
        ownership::apply(&directory.path(), group).map_err(io_error("giving it to the fsGroup"))?;
    }
    directory.show(at).map_err(io_error("mounting the volume"))
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::MetadataExt as _;

    use component_base::cleanup::{Unmount, unmount_below};

    use super::super::mount_table::{binds_of, is_mounted};
    use super::*;

    #[test]
    fn a_volume_that_its_group_did_not_get_is_not_there() {
        if !rustix::process::geteuid().is_root() {
            eprintln!("SKIPPED: this test needs root");
            return;
        }
        let root = tempfile::tempdir().expect("a directory");
        let from = root.path().join("from");
        let at = root.path().join("pods/at");
        std::fs::create_dir(&from).expect("a directory");
        std::fs::write(from.join("file"), "x").expect("written");
        let group = |id| Some(FsGroup { id, only_on_mismatch: false, read_only: false });
        for _ in 0..2 {
            bind_for_pod(&from, &at, group(-1)).expect_err("there is no such group");
            assert!(!is_mounted(&at));
        }
        bind_for_pod(&from, &at, group(7)).expect("mounted");
        let gid = |path: PathBuf| std::fs::metadata(path).expect("it is there").gid();
        let found = (is_mounted(&at), gid(at.clone()), gid(at.join("file")));
        let binds = binds_of(&from, &root.path().join("pods"));
        unmount_below(&at, Unmount::Lazily).expect("unmounted");
        assert_eq!((found, binds.expect("read")), ((true, 7, 7), vec![at]));
        assert_eq!(binds_of(&from, root.path()).expect("read"), Vec::<PathBuf>::new());
    }
}
