//! Flushes and unmounts the volumes of a stopped pod in the place of a kubelet that is not running. The next kubelet finds
//! them as after a boot.

use std::io;
use std::path::{Path, PathBuf};

use component_base::cleanup::{Unmount, unmount_below};
use component_base::mountinfo::{self, Mount, mounts};

use crate::mounts::{FileSystems, flush};

#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error("reading the table of mounts: {0}")]
    Table(#[from] io::Error),
    #[error("{} is not in the directory of a pod", .0.display())]
    NoPod(PathBuf),
    #[error("another program has begun to unmount its volumes, which may still be written")]
    Vanished,
    #[error("only its driver can stop the program behind the FUSE volume {}", .0.display())]
    Fuse(PathBuf),
    #[error("unmounting {0}")]
    Unmount(io::Error),
}

/// Blocks for as long as the storage is silent. `known` are the file systems that the kubelet has left below `volumes`.
pub fn release(volumes: &Path, known: &FileSystems) -> Result<(), Error> {
    let places = plan(&mountinfo::read()?, volumes, known)?;
    flush(volumes)?;

    for place in places {
        // A lazy unmount would return before the last write.
        unmount_below(&place, Unmount::Completely).map_err(Error::Unmount)?;
    }
    Ok(())
}

/// The pod's own mounts, and then the drivers' mounts of those file systems that no other pod uses.
fn plan(table: &str, volumes: &Path, known: &FileSystems) -> Result<Vec<PathBuf>, Error> {
    let [_, pod, all_pods, kubelet, ..] = volumes.ancestors().collect::<Vec<_>>()[..] else {
        return Err(Error::NoPod(volumes.to_owned()));
    };
    if !known.are_all_in(table) {
        return Err(Error::Vanished);
    }

    let (own, others): (Vec<_>, Vec<_>) =
        mounts(table).filter(|mount| mount.kind != "tmpfs").partition(|mount| mount.at.starts_with(pod));
    if let Some(fuse) = own.iter().find(|mount| known.has(mount) && mount.kind.starts_with("fuse")) {
        return Err(Error::Fuse(fuse.at.clone()));
    }

    let drivers = kubelet.join("plugins");
    let is_used =
        |mount: &Mount<'_>| others.iter().any(|other| other.device == mount.device && other.at.starts_with(all_pods));
    let staged = others.iter().filter(|mount| mount.at.starts_with(&drivers) && known.has(mount) && !is_used(mount));

    // A mount inside of a volume may be a copy of the machine's, so it goes only with the volume.
    let is_volume = |mount: &Mount<'_>| {
        mount.at.starts_with(pod) || mount.at.starts_with(&drivers) && own.iter().any(|own| own.device == mount.device)
    };
    let mut places = Vec::new();
    for mount in own.iter().rev().chain(staged.rev()) {
        let around = mounts(table).filter(|outer| mount.at.starts_with(&outer.at) && is_volume(outer));
        let outermost = around.map(|outer| outer.at).min().unwrap_or_else(|| mount.at.clone());
        if !places.contains(&outermost) {
            places.push(outermost);
        }
    }
    Ok(places)
}

#[cfg(test)]
mod tests {
    use super::*;

    const MACHINE: &str = "1 0 8:1 / / rw - ext4 a rw\n2 1 0:30 / /k/pods/u/volumes/token rw - tmpfs tmpfs rw\n\
                           3 1 8:32 / /k/plugins/another rw - ext4 c rw\n";
    const DISK: &str = "4 1 8:16 / /k/plugins/disk rw - ext4 b rw\n5 1 8:16 / /k/pods/u/volumes/data rw - ext4 b rw\n\
                        6 1 8:16 /part /k/pods/u/volume-subpaths/0 rw - ext4 b rw\n";

    fn planned(at_the_start: &str, now: &str) -> Result<Vec<PathBuf>, Error> {
        let volumes = Path::new("/k/pods/u/volumes");
        let mut known = FileSystems::default();
        known.observe(&[MACHINE, at_the_start].concat(), volumes);
        plan(&[MACHINE, now].concat(), volumes, &known)
    }

    #[test]
    fn only_the_mounts_of_this_pod_go() {
        let all = ["/k/pods/u/volume-subpaths/0", "/k/pods/u/volumes/data", "/k/plugins/disk"].map(PathBuf::from);
        assert_eq!(planned(DISK, DISK).unwrap(), all);
        assert_eq!(planned(DISK, &[DISK, "7 1 8:16 / /mnt rw - ext4 b rw\n"].concat()).unwrap(), all);
        let inner = "7 6 8:48 / /k/pods/u/volume-subpaths/0/usb rw - vfat d rw\n";
        assert_eq!(planned(DISK, &[DISK, inner].concat()).unwrap(), all);
        let shared = [DISK, "7 1 8:16 / /k/pods/v/volumes/data rw - ext4 b rw\n"].concat();
        assert_eq!(planned(DISK, &shared).unwrap(), all[..2]);
    }

    #[test]
    fn storage_whose_last_write_cannot_be_seen_is_left_to_the_watchdog() {
        assert!(matches!(planned(DISK, ""), Err(Error::Vanished)));
        let fuse = DISK.replace("ext4", "fuse.rclone");
        assert!(matches!(planned(&fuse, &fuse), Err(Error::Fuse(_))));
    }
}
