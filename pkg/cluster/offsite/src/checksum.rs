//! Tells without the recovery key whether an object is still the one that was uploaded.
//!
//! A listing has each object's size and ETag, so the usual case needs no further request. An object with another ETag,
//! as in a copy of the bucket, is downloaded once and compared with its SHA-256.

use std::collections::HashMap;
use std::fmt;

use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use sha2::{Digest as _, Sha256};

use crate::bucket::Object;
use crate::snapshots::Description;
use crate::{Bucket, Error};

/// More than the segments of a day.
const REMEMBERED_MAX: usize = 20_000;

/// Describes an encrypted object as it was read back.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Checksum {
    pub size: u64,
    sha256: String,
    /// A short hash of the ETag, which may have any characters.
    tag: String,
}

fn hex(hash: Sha256) -> String {
    hash.finalize().iter().map(|byte| format!("{byte:02x}")).collect()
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

/// Results of downloads. Each holds only while the listing shows the object unchanged.
#[derive(Default)]
pub(crate) struct Memory {
    pub descriptions: Remembered<Description>,
    pub is_intact: Remembered<bool>,
}

pub(crate) struct Remembered<T>(Mutex<HashMap<String, (Object, T)>>);

impl<T> Default for Remembered<T> {
    fn default() -> Self {
        Self(Mutex::default())
    }
}

impl<T: Clone> Remembered<T> {
    pub fn get(&self, object: &Object) -> Option<T> {
        self.0.lock().get(&object.name).filter(|(seen, _)| seen == object).map(|(_, value)| value.clone())
    }

    pub fn set(&self, object: &Object, value: T) {
        let mut all = self.0.lock();
        if all.len() >= REMEMBERED_MAX {
            all.clear();
        }
        all.insert(object.name.clone(), (object.clone(), value));
    }
}

impl Bucket {
    pub(crate) fn damaged(&self, object: &Object, why: impl ToString) -> Error {
        Error::Damaged { location: self.location(&object.name), why: why.to_string() }
    }

    pub(crate) fn compare_size(&self, object: &Object, size: u64) -> Result<(), Error> {
        match object.size == size {
            true => Ok(()),
            false => Err(self.damaged(object, format!("it has {} bytes instead of {size}", object.size))),
        }
    }

    /// With `rereads`, it downloads the object even if the listing shows no change.
    pub(crate) async fn verify(&self, object: &Object, checksum: &Checksum, rereads: bool) -> Result<(), Error> {
        self.compare_size(object, checksum.size)?;
        let has_same_etag = object.etag.as_deref().is_some_and(|etag| tag(etag) == checksum.tag);
        if !rereads && self.memory.is_intact.get(object).unwrap_or(has_same_etag) {
            return Ok(());
        }
        let outcome = self.hash(&object.name).await.and_then(|hash| match checksum.matches(hash) {
            true => Ok(()),
            false => Err(self.damaged(object, "it does not match its checksum")),
        });
        self.memory.is_intact.set(object, outcome.is_ok());
        outcome
    }
}
