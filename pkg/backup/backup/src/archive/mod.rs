//! The format of a snapshot, a single file.
//!
//! | Bytes | Contents |
//! |---|---|
//! | 16 | `coracle-snapshot` |
//! | 4 | the format's version, little-endian like all numbers |
//! | frames | one [`SnapshotHeader`], one with keys, any number with records, one end |
//!
//! A frame has a kind (1 byte), the length of its contents, their compressed length, a CRC-32 of the rest of the frame
//! (4 bytes each), and the contents, compressed with zstd. Records are key and value, each after its length, as in a
//! checkpoint. The end has the number of records and the SHA-256 of all bytes before it; nothing follows it. So a
//! checksum covers every byte, and damage is located to a quarter of a megabyte.
//!
//! Writing and checking need the memory of one frame.

mod frame;
mod part;
mod read;
pub mod segment;
mod write;

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;

use serde::{Deserialize, Serialize};
use timeline::Timeline;

pub use part::{ALL_KEYS, KeyFilter, OmittedRecords};
pub use read::{check, read, read_header, read_part};
pub use write::write;

/// The only format that this version writes and reads.
const FORMAT: u32 = 1;
const MAGIC: &[u8; 16] = b"coracle-snapshot";

/// Describes a snapshot.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct SnapshotHeader {
    /// The Kubernetes version of the server, such as `v1.37.0`.
    pub version: String,
    /// The server that saved it.
    pub node: String,
    /// Unix time in seconds.
    pub created: u64,
    /// The revision of the state.
    pub revision: u64,
    /// The number of objects.
    pub objects: u64,
    /// The cluster's id.
    pub cluster: Option<u64>,
    /// The ids that the cluster had before it was restored or reset, newest first.
    pub earlier: Vec<u64>,
    /// The restore or reset with which the cluster began.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub start: Option<crate::start::TimelineStart>,
    /// The settings that all servers of the cluster share, by flag.
    pub settings: BTreeMap<String, String>,
}

impl SnapshotHeader {
    pub fn timeline(&self) -> Timeline {
        Timeline::new(self.cluster.unwrap_or_default(), &self.earlier).at(self.revision)
    }

    /// Whether no running server has saved it, because it was made from a store that was replaced.
    pub fn is_of_stopped_store(&self) -> bool {
        self.node.is_empty()
    }
}

/// Files by name: the keys that the cluster's servers share, and their token.
pub type Files = Vec<(String, String)>;

/// The contents of a new snapshot.
pub struct SnapshotContents {
    /// `revision` and `objects` are ignored and taken from the state.
    pub header: SnapshotHeader,
    /// Secret.
    pub files: Files,
    /// All objects.
    pub state: mvcc::Snapshot,
}

/// A snapshot that was read.
#[derive(Clone)]
pub struct Archive {
    pub header: SnapshotHeader,
    /// Secret.
    pub files: Files,
    /// The objects that the reader has kept. The header counts all.
    pub state: mvcc::Snapshot,
    /// The records that the reader has left out of the snapshot itself, before any replay.
    pub omitted: Arc<OmittedRecords>,
}

impl Archive {
    /// Whether the state has all objects of the cluster.
    pub fn is_whole(&self) -> bool {
        self.state.len() as u64 >= self.header.objects
    }
}

/// Why a snapshot cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum ArchiveError {
    /// The file is not a snapshot.
    #[error("this is not a Coracle snapshot")]
    Foreign,
    /// The format has another version.
    #[error("it has format {0}, this version reads only {FORMAT}: use the version that saved it")]
    Format(u32),
    /// The contents changed after they were saved.
    #[error("it is damaged at byte {offset}: {detail}")]
    Damaged {
        /// The offset of the unusable frame.
        offset: u64,
        /// The problem.
        detail: String,
    },
    /// The file system failed.
    #[error(transparent)]
    Io(#[from] io::Error),
}

/// The last frame.
#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
struct EndFrame {
    records: u64,
    /// Of all bytes before this frame, in hexadecimal digits.
    sha256: String,
}

#[cfg(test)]
pub(crate) mod tests;
