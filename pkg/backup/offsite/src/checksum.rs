//! The size, SHA-256 and ETag of an uploaded object.

use std::fmt;

use serde::{Deserialize, Serialize};
use sha2::{Digest as _, Sha256};

/// Describes an encrypted object as it was read back.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Checksum {
    pub size: u64,
    sha256: String,
    /// A short hash of the ETag, which may have any characters.
    tag: String,
}

fn hex(hash: Sha256) -> String {
    hex::encode(hash.finalize())
}

fn tag(etag: &str) -> String {
    hex(Sha256::new_with_prefix(etag.trim_matches('"')))[..16].to_owned()
}

impl Checksum {
    pub fn new(size: u64, hash: Sha256, etag: Option<&str>) -> Self {
        Self { size, sha256: hex(hash), tag: etag.map(tag).unwrap_or_default() }
    }

    pub fn matches(&self, hash: Sha256) -> bool {
        self.sha256 == hex(hash)
    }

    pub fn has_etag(&self, etag: &str) -> bool {
        tag(etag) == self.tag
    }

    /// Reads the text of [`fmt::Display`].
    pub fn parse(text: &str) -> Option<Self> {
        let [size, sha256, tag] = text.split('-').collect::<Vec<_>>()[..] else { return None };
        Some(Self { size: size.parse().ok()?, sha256: sha256.to_owned(), tag: tag.to_owned() })
    }
}

impl fmt::Display for Checksum {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}-{}-{}", self.size, self.sha256, self.tag)
    }
}
