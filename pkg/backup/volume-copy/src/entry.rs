//! One file of a volume, and its form in a restic tree.

use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt as _;
use std::path::Path;

use apimachinery::json;
use jiff::Timestamp;
use rustic_core::repofile::{Metadata, Node, NodeType};
use rustix::fs::{FileType, Stat};
use serde::{Deserialize, Serialize};

use crate::repository::TOP;

/// restic has Go's modes: the setuid, setgid and sticky bits of Unix, each with its place there.
/// See <https://pkg.go.dev/io/fs#FileMode>.
const SPECIAL_BITS: [(u32, u32); 3] = [(0o4000, 1 << 23), (0o2000, 1 << 22), (0o1000, 1 << 20)];

/// Every change of a file changes its stamp, with the exceptions that [`crate::save::frozen`] describes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct FileStamp {
    pub mode: u32,
    pub owner: (u32, u32),
    pub device: u64,
    pub inode: u64,
    pub links: u64,
    pub size: u64,
    pub special_device: u64,
    /// Nanoseconds since 1970.
    pub modified: i128,
    pub changed: i128,
}

impl FileStamp {
    // The types of these fields differ between architectures.
    #[allow(clippy::useless_conversion)]
    pub fn of(stat: &Stat) -> Self {
        Self {
            mode: stat.st_mode,
            owner: (stat.st_uid, stat.st_gid),
            device: stat.st_dev,
            inode: stat.st_ino,
            links: stat.st_nlink.into(),
            size: stat.st_size.unsigned_abs(),
            special_device: stat.st_rdev,
            modified: i128::from(stat.st_mtime) * 1_000_000_000 + i128::from(stat.st_mtime_nsec),
            changed: i128::from(stat.st_ctime) * 1_000_000_000 + i128::from(stat.st_ctime_nsec),
        }
    }

    pub fn identity(&self) -> (u64, u64) {
        (self.device, self.inode)
    }

    pub fn kind(&self) -> FileType {
        FileType::from_raw_mode(self.mode)
    }

    pub fn is_file(&self) -> bool {
        self.kind() == FileType::RegularFile
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct FileEntry {
    /// Relative to the volume; empty for the volume itself. Names need not be UTF-8.
    pub path: Vec<u8>,
    pub stamp: FileStamp,
    /// Of a symbolic link.
    pub target: Vec<u8>,
    pub attributes: Vec<(String, Vec<u8>)>,
    /// A regular file that may change without a change of its stamp, or that the repository lacks.
    pub is_hot: bool,
}

impl FileEntry {
    pub fn path(&self) -> &Path {
        Path::new(OsStr::from_bytes(&self.path))
    }

    /// A hot file gets `instant` as its ctime. No later run then takes it for unchanged.
    pub fn node(&self, instant: Timestamp) -> serde_json::Result<Node> {
        let stamp = &self.stamp;
        let (kind, type_bits) = match stamp.kind() {
            FileType::Directory => (NodeType::Dir, 1 << 31),
            FileType::Symlink => (NodeType::from_link(Path::new(OsStr::from_bytes(&self.target))), 1 << 27),
            FileType::BlockDevice => (NodeType::Dev { device: stamp.special_device }, 1 << 26),
            FileType::CharacterDevice => (NodeType::Chardev { device: stamp.special_device }, 1 << 26 | 1 << 21),
            FileType::Fifo => (NodeType::Fifo, 1 << 25),
            _ => (NodeType::File, 0),
        };
        let special = SPECIAL_BITS.iter().filter(|(unix, _)| stamp.mode & unix != 0).map(|(_, go)| go).sum::<u32>();
        let is_linked = stamp.is_file() && stamp.links > 1;
        let mut meta = Metadata {
            mode: Some(type_bits | special | stamp.mode & 0o777),
            mtime: Some(time(stamp.modified)),
            // Reading must not make a tree differ.
            atime: Some(time(stamp.modified)),
            ctime: Some(if self.is_hot { instant } else { time(stamp.changed) }),
            uid: Some(stamp.owner.0),
            gid: Some(stamp.owner.1),
            inode: stamp.inode,
            device_id: if is_linked { stamp.device } else { 0 },
            size: if stamp.is_file() { stamp.size } else { 0 },
            links: if stamp.is_file() { stamp.links } else { 0 },
            ..Metadata::default()
        };
        for (name, value) in &self.attributes {
            // rustic does not export the type.
            meta.extended_attributes.push(json::from_value(&serde_json::json!({"name": name, "value": null}))?);
            meta.extended_attributes.iter_mut().last().into_iter().for_each(|last| last.value = Some(value.clone()));
        }
        Ok(Node::new_node(self.path().file_name().unwrap_or(OsStr::new(TOP)), kind, meta))
    }
}

/// restic cannot read a year outside of 0 to 9999.
fn time(nanoseconds: i128) -> Timestamp {
    const YEAR_ONE: i128 = -62_135_596_800 * 1_000_000_000;
    Timestamp::from_nanosecond(nanoseconds.clamp(YEAR_ONE, Timestamp::MAX.as_nanosecond())).unwrap_or_default()
}

/// The bits for `chmod`.
pub(crate) fn permissions(go_mode: u32) -> u32 {
    SPECIAL_BITS.iter().filter(|(_, go)| go_mode & go != 0).map(|(unix, _)| unix).sum::<u32>() | go_mode & 0o777
}
