//! Whether the kernel may still write to a pod's storage. The guard reads only the table of mounts, because a request to storage
//! that cannot be reached never ends.

use std::collections::BTreeSet;
use std::io;
use std::path::Path;

use component_base::mountinfo::{self, Mount, mounts};
use serde::{Deserialize, Serialize};
use sorting::CollectTree as _;

/// The writable mounts below the directory `volumes`.
fn of_pod<'t>(table: &'t str, volumes: &Path) -> Vec<Mount<'t>> {
    mounts(table).filter(|mount| mount.is_writable && mount.kind != "tmpfs" && mount.at.starts_with(volumes)).collect()
}

/// Waits until the file systems below the directory have written their pages. An unmount does not wait if another mount
/// namespace has a copy. It blocks for as long as the storage is silent, so the guard's main thread never calls it.
pub fn flush(volumes: &Path) -> io::Result<()> {
    for mount in of_pod(&mountinfo::read()?, volumes) {
        // After an error, the kernel has dropped the pages. A directory that root may not open is left to the unmount.
        let _ = std::fs::File::open(mount.at).map(rustix::fs::syncfs);
    }
    Ok(())
}

/// The file systems of a pod's volumes, by device and type. Drivers mount them in other places too, and only the last
/// unmount ends their writes.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct FileSystems(BTreeSet<(String, String)>);

fn name(mount: &Mount<'_>) -> (String, String) {
    (mount.device.to_owned(), mount.kind.to_owned())
}

impl FileSystems {
    pub fn has(&self, mount: &Mount<'_>) -> bool {
        self.0.contains(&name(mount))
    }

    pub fn are_all_in(&self, table: &str) -> bool {
        self.0.iter().all(|system| mounts(table).any(|mount| name(&mount) == *system))
    }

    /// Adds those below the directory `volumes`, and forgets those that are mounted nowhere. `table` is the kernel's
    /// `mountinfo`. Returns whether anything is still mounted.
    pub fn observe(&mut self, table: &str, volumes: &Path) -> bool {
        let of_pod = of_pod(table, volumes);
        self.0.extend(of_pod.iter().map(name));
        // The machine's own file systems stay.
        let own: BTreeSet<_> =
            mounts(table).filter(|mount| volumes.starts_with(&mount.at)).map(|it| name(&it)).collect_tree();
        let mounted: BTreeSet<_> = mounts(table).map(|mount| name(&mount)).collect_tree();
        self.0.retain(|system| mounted.contains(system) && !own.contains(system));
        !of_pod.is_empty() || !self.0.is_empty()
    }
}

/// Whether the directory with one directory for each kind of volume still has a block device.
pub fn has_devices(devices: &Path) -> bool {
    let entries = |directory: &Path| std::fs::read_dir(directory).into_iter().flatten().flatten();
    entries(devices).any(|kind| entries(&kind.path()).next().is_some())
}

#[cfg(test)]
mod tests {
    use super::*;

    const ROOT: &str =
        "1 0 8:1 / / rw - ext4 /dev/sda1 rw\n2 1 0:30 / /k\\040d/pods/u/volumes/token rw - tmpfs tmpfs rw\n";
    const STAGED: &str = "3 1 8:16 / /k\\040d/plugins/disk rw shared:4 - ext4 /dev/sdb rw\n";
    const PUBLISHED: &str = "4 1 8:16 / /k\\040d/pods/u/volumes/csi/data rw - ext4 /dev/sdb rw\n";
    const OF_ROOT: &str = "5 1 8:1 /srv /k\\040d/pods/u/volumes/csi/folder rw - ext4 /dev/sda1 rw\n";

    #[test]
    fn a_volume_counts_until_its_last_mount_is_gone() {
        let mut systems = FileSystems::default();
        let mut is_mounted = |lines: &[&str]| systems.observe(&lines.concat(), Path::new("/k d/pods/u/volumes"));
        assert!(!is_mounted(&[ROOT, STAGED]));
        assert!(is_mounted(&[ROOT, STAGED, PUBLISHED]));
        assert!(is_mounted(&[ROOT, STAGED]));
        assert!(is_mounted(&[ROOT, OF_ROOT]));
        assert!(!is_mounted(&[ROOT]));
    }
}
