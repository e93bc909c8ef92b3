//! The directories of a volume on a node. They are the same on every node.
//!
//! | Below the node's directory for volumes | Contents |
//! |---|---|
//! | `DIRECTORY` | The volume. After it has left the node, a file that says so; no pod can mount that |
//! | `_copies/VOLUME/repository` | A restic repository with what another node has sent |
//! | `_copies/VOLUME/copy` | The unpacked copy, which may become the volume |
//! | `_copies/_stage-PURPOSE` | Copies of the files that pods are writing to, while a backup or a standby copy runs |
//! | `_set-aside/VOLUME-ID` | A directory that was the volume |
//! | `_stamps` | A file for each of these directories, which says whose data it has |
//!
//! No namespace begins with an underscore, so no `pathPattern` leads to these names.
//!
//! A [`crate::hand_written`] volume has its directory outside of its root.

use std::path::{Component, Path, PathBuf};

use serde::{Deserialize, Serialize};

pub const COPIES: &str = "_copies";
pub const SET_ASIDE: &str = "_set-aside";
pub const STAMPS: &str = "_stamps";
/// Follows the ID of an operation in that of its activation.
pub const DISPLACED: &str = "-displaced";
/// The root of a hand-written volume, beside its directory.
pub const ROOT: &str = ".coracle";

/// These and all below them.
const SYSTEM_TREES: &str = "/bin /boot /dev /lib /lib64 /proc /run /sbin /sys /usr/bin /usr/lib /usr/sbin /var/run \
                            /etc/coracle /var/lib/coracle/server /var/lib/coracle/agent /var/lib/coracle/snapshots \
                            /var/lib/kubelet /var/lib/containerd /var/lib/docker /var/log/pods /var/log/containers";
/// Only these themselves. So are the parents of the trees.
const SYSTEM_DIRECTORIES: &str = "/home /opt /root /tmp /usr/local /usr/share /var/tmp";

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct VolumeLocation {
    /// The name of the PersistentVolume.
    pub volume: String,
    /// The node's directory for volumes.
    pub root: PathBuf,
    /// Relative to `root`, or the absolute path of a hand-written volume.
    pub directory: PathBuf,
}

impl VolumeLocation {
    pub fn is_hand_written(&self) -> bool {
        self.directory.is_absolute()
    }

    /// Whether all paths stay below the root, or beside it.
    pub fn is_valid(&self) -> bool {
        let is_plain = |part| matches!(part, Component::Normal(_));
        let is_in_place = if self.is_hand_written() {
            is_for_data(&self.directory) && self.root == self.directory.with_file_name(ROOT)
        } else {
            self.directory.components().all(is_plain)
        };
        self.root.is_absolute()
            && self.root.file_name().is_some()
            && self.root.components().skip(1).all(is_plain)
            && self.directory.file_name().is_some()
            && is_in_place
            && apimachinery::validation::is_dns1123_subdomain(&self.volume).is_empty()
    }

    pub fn path(&self) -> PathBuf {
        self.root.join(&self.directory)
    }

    /// The parent of all volumes' copies.
    pub fn all_copies(&self) -> PathBuf {
        self.root.join(COPIES)
    }

    pub fn copies(&self) -> PathBuf {
        self.all_copies().join(&self.volume)
    }

    pub fn repository(&self) -> PathBuf {
        self.copies().join("repository")
    }

    pub fn unpacked(&self) -> PathBuf {
        self.copies().join("copy")
    }

    pub fn set_aside(&self, id: &str) -> PathBuf {
        self.root.join(SET_ASIDE).join(format!("{}-{}", self.volume, id.replace('/', "-")))
    }

    /// The directories between the root and the volume, and the volume's name in the last of them.
    pub fn split(&self) -> (&Path, &Path) {
        (self.directory.parent().unwrap_or(Path::new("")), Path::new(self.directory.file_name().unwrap_or_default()))
    }
}

/// Splits the path of a volume into the node's directory and the volume's own, as the provisioner has joined them.
pub fn split<'a>(path: &'a str, namespace: &str, claim: &str) -> Option<(&'a str, &'a str)> {
    let own = format!("/{namespace}/{claim}");
    let is_whole = |at: &usize| matches!(path.as_bytes().get(at + own.len()), None | Some(b'/'));
    let at = match path.rsplit_once('/') {
        Some((parent, name)) if name.starts_with("pvc-") && name.ends_with(&format!("_{namespace}_{claim}")) => {
            parent.len()
        }
        _ => path.match_indices(&own).map(|(at, _)| at).filter(is_whole).last()?,
    };
    (at > 0).then(|| (&path[..at], &path[at + 1..]))
}

pub fn hand_written(volume: &str, path: &str) -> VolumeLocation {
    let directory: PathBuf = Path::new(path).components().collect();
    VolumeLocation { volume: volume.to_owned(), root: directory.with_file_name(ROOT), directory }
}

/// Whether a backup may read the directory, and a restore replace it.
pub fn is_for_data(path: &Path) -> bool {
    let is_plain = |part| matches!(part, Component::Normal(name) if name != ROOT);
    path.is_absolute()
        && path.components().skip(1).all(is_plain)
        && !SYSTEM_TREES.split_whitespace().any(|tree| path.starts_with(tree) || Path::new(tree).starts_with(path))
        && !SYSTEM_DIRECTORIES.split_whitespace().any(|directory| path == Path::new(directory))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_directory_of_the_system_is_a_volume() {
        for path in ["/data", "/srv/disk/", "/mnt//a", "/var/lib/postgresql", "/home/me/wiki", "/tmp/x", "/library"] {
            assert!(hand_written("v", path).is_valid(), "{path}");
        }
        for path in ["/", "", "data", "/etc", "/var/lib/", "/var/log", "/dev/sdb", "/srv/../etc", "/srv/.coracle/x"] {
            assert!(!hand_written("v", path).is_valid(), "{path}");
        }

        let disk = hand_written("v", "/srv/disk/");
        assert_eq!([disk.path(), disk.set_aside("1")], ["/srv/disk", "/srv/.coracle/_set-aside/v-1"].map(Path::new));
    }

    #[test]
    fn no_path_leaves_the_root() {
        for (volume, root, directory, is_valid) in [
            ("pvc-1", "/data/storage", "shop/db", true),
            ("pvc-1", "/", "etc", false),
            ("pvc-1", "data", "db", false),
            ("pvc-1", "/data/../etc", "db", false),
            ("pvc-1", "/data", "../etc", false),
            ("pvc-1", "/data", "/etc", false),
            ("pvc-1", "/data", "", false),
            ("..", "/data", "db", false),
        ] {
            let location = VolumeLocation { volume: volume.into(), root: root.into(), directory: directory.into() };
            assert_eq!(location.is_valid(), is_valid, "{location:?}");
        }
    }
}
