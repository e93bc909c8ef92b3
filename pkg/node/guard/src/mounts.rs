//! Whether the kernel may still write to a pod's storage. The guard reads only the table of mounts, because a request to storage
//! that cannot be reached never ends.

use std::collections::BTreeSet;
use std::io;
use std::path::Path;

use component_base::files;
use component_base::mountinfo::{self, Mount, mounts};
use serde::{Deserialize, Serialize};

/// File systems that only one machine can have mounted.
const DISKS: [&str; 13] =
    ["bcachefs", "btrfs", "exfat", "ext2", "ext3", "ext4", "f2fs", "ntfs3", "overlay", "ramfs", "vfat", "xfs", "zfs"];
/// File systems that many machines mount at once. After a flush, a mount writes nothing by itself.
const EXPORTS: [&str; 10] =
    ["9p", "ceph", "cifs", "fuse.ceph-fuse", "fuse.glusterfs", "lustre", "nfs", "nfs4", "smb3", "virtiofs"];
/// The directories, below a pod's volumes, of disks that can move to another machine.
const DRIVERS: [&str; 3] = ["kubernetes.io~csi", "kubernetes.io~fc", "kubernetes.io~iscsi"];

/// The machine's mounts, as they concern the pod with the directory `volumes`.
struct PodMounts<'t> {
    /// The oldest comes first.
    all: Vec<Mount<'t>>,
    volumes: &'t Path,
}

impl<'t> PodMounts<'t> {
    fn new(table: &'t str, volumes: &'t Path) -> Self {
        Self { all: mounts(table).collect(), volumes }
    }

    fn writable(&self) -> impl Iterator<Item = &Mount<'t>> {
        self.all.iter().filter(|mount| mount.is_writable && mount.kind != "tmpfs" && mount.at.starts_with(self.volumes))
    }

    /// The pod's mounts whose late writes another machine could see.
    fn shared(&self) -> impl Iterator<Item = &Mount<'t>> {
        self.writable().filter(|mount| self.is_of_driver(mount) || !self.is_on_local_disk(mount))
    }

    fn is_of_driver(&self, mount: &Mount<'_>) -> bool {
        DRIVERS.iter().any(|driver| mount.at.starts_with(self.volumes.join(driver)))
    }

    /// Whether the mount is in this directory of the kubelet's.
    fn is_below(&self, mount: &Mount<'_>, directory: &str) -> bool {
        self.volumes.ancestors().nth(3).is_some_and(|kubelet| mount.at.starts_with(kubelet.join(directory)))
    }

    /// Whether the machine had mounted the disk for itself. A driver may have attached one that it gives away whole.
    fn is_on_local_disk(&self, mount: &Mount<'_>) -> bool {
        let first = self.all.iter().find(|other| other.device == mount.device).unwrap_or(mount);
        let is_for_pods = first == mount || self.is_below(first, "pods") || self.is_below(first, "plugins");
        let may_be_attached = self.is_of_driver(mount) && mount.root == Path::new("/");
        DISKS.contains(&mount.kind) && !is_for_pods && !may_be_attached
    }

    /// Whether this is the machine's or another pod's mount of an export, which no unmount for this pod would end.
    fn keeps_an_export(&self, mount: &Mount<'_>) -> bool {
        EXPORTS.contains(&mount.kind) && !mount.at.starts_with(self.volumes) && !self.is_below(mount, "plugins")
    }
}

/// Waits until the file systems below the directory have written their pages. An unmount does not wait if another mount
/// namespace has a copy. It blocks for as long as the storage is silent, so the guard's main thread never calls it.
pub fn flush(volumes: &Path) -> io::Result<()> {
    for mount in PodMounts::new(&mountinfo::read()?, volumes).shared() {
        // After an error, the kernel has dropped the pages. A directory that root may not open is left to the unmount.
        let _ = std::fs::File::open(&mount.at).map(rustix::fs::syncfs);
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
    /// `mountinfo`. Returns whether a mount is left that must go before the pod may start elsewhere.
    pub fn observe(&mut self, table: &str, volumes: &Path) -> bool {
        let pod = PodMounts::new(table, volumes);
        self.0.extend(pod.writable().map(name));
        let mounted: BTreeSet<_> = pod.all.iter().map(name).collect();
        self.0.retain(|system| mounted.contains(system));

        // The machine's own file systems stay.
        let above = pod.all.iter().filter(|mount| volumes.starts_with(&mount.at));
        for own in above.chain(pod.writable().filter(|mount| pod.is_on_local_disk(mount))) {
            self.0.remove(&name(own));
        }

        // The flush before the pod's own unmount has ended its writes to these.
        let kept: BTreeSet<_> = pod.all.iter().filter(|mount| pod.keeps_an_export(mount)).map(name).collect();
        pod.shared().next().is_some() || !self.0.is_subset(&kept)
    }
}

/// Whether the directory with one directory for each kind of volume still has a block device. In doubt, it has.
pub fn has_devices(devices: &Path) -> bool {
    let is_empty = |kind| files::entries(kind).is_ok_and(|devices| devices.is_empty());
    !files::subdirectories(devices).is_ok_and(|kinds| kinds.into_iter().all(is_empty))
}

#[cfg(test)]
mod tests {
    use super::*;

    const ROOT: &str =
        "1 0 8:1 / / rw - ext4 /dev/sda1 rw\n2 1 0:30 / /k\\040d/pods/u/volumes/token rw - tmpfs tmpfs rw\n";
    const STAGED: &str = "3 1 8:16 / /k\\040d/plugins/disk rw shared:4 - ext4 /dev/sdb rw\n";
    const PUBLISHED: &str = "4 1 8:16 / /k\\040d/pods/u/volumes/kubernetes.io~csi/data rw - ext4 /dev/sdb rw\n";
    const OF_ROOT: &str = "5 1 8:1 /srv /k\\040d/pods/u/volumes/kubernetes.io~csi/folder rw - ext4 /dev/sda1 rw\n";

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

    #[test]
    fn other_mounts_count_only_for_a_disk_that_can_move() {
        // The type, its other mounts, the pod's part and plugin, and whether it counts before and after the pod's unmount.
        for (kind, others, part, plugin, wanted) in [
            ("xfs", &["/data"][..], "/claim", "local-volume", [false, false]),
            ("xfs", &["/data"], "/", "local-volume", [false, false]),
            ("xfs", &["/data", "/k/plugins/d"], "/claim", "csi", [true, false]),
            ("xfs", &["/var/lib/driver"], "/", "csi", [true, true]),
            ("xfs", &["/k/plugins/d", "/mnt"], "/", "iscsi", [true, true]),
            ("xfs", &["/k/plugins/d", "/k/pods/v/volumes/d"], "/", "iscsi", [true, true]),
            ("nfs4", &["/mnt"], "/", "nfs", [true, false]),
            ("nfs4", &["/k/plugins/d", "/k/pods/v/volumes/d"], "/", "csi", [true, false]),
            ("nfs4", &["/k/plugins/d"], "/", "csi", [true, true]),
            ("fuse.rclone", &["/mnt"], "/claim", "csi", [true, true]),
        ] {
            let line = |part: &str, at: &str| format!("9 1 8:16 {part} {at} rw - {kind} source rw\n");
            let after: String = others.iter().map(|at| line("/", at)).collect();
            let before = after.clone() + &line(part, &format!("/k/pods/u/volumes/kubernetes.io~{plugin}/data"));

            let mut systems = FileSystems::default();
            let found = [before, after].map(|table| systems.observe(&table, Path::new("/k/pods/u/volumes")));
            assert_eq!(found, wanted, "{kind} {others:?} {plugin}");
        }
    }
}
