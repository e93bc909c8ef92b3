//! Objects of a listing, and the results of downloading them.

use std::collections::HashMap;

use backup::directory::ListedSnapshot;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};

use crate::checksum::Checksum;

/// More than the segments of a day.
const REMEMBERED_MAX: usize = 20_000;

/// An object in a listing.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct BucketObject {
    /// The path below the bucket's folder.
    pub name: String,
    pub size: u64,
    pub etag: Option<String>,
    /// Unix time in milliseconds, by the bucket's clock.
    pub modified: i64,
}

/// The contents of `NAME.json`.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct SnapshotDescription {
    #[serde(flatten)]
    pub listed: ListedSnapshot,
    /// Version 0.2.0 wrote none.
    #[serde(default)]
    pub checksum: Option<Checksum>,
    /// The server belonged to another cluster by the time of the upload, so this is no sign that the snapshot's went on.
    #[serde(default)]
    pub late: bool,
    /// The fingerprints of the recovery keys that open it. Version 0.4.0 wrote none.
    #[serde(default)]
    pub keys: Option<Vec<String>>,
}

/// Results of downloads. Each holds only while the listing shows the object unchanged.
#[derive(Default)]
pub(crate) struct DownloadCache {
    pub descriptions: CachedDownloads<SnapshotDescription>,
    pub is_intact: CachedDownloads<bool>,
}

pub(crate) struct CachedDownloads<T>(Mutex<HashMap<String, (BucketObject, T)>>);

impl<T> Default for CachedDownloads<T> {
    fn default() -> Self {
        Self(Mutex::default())
    }
}

impl<T: Clone> CachedDownloads<T> {
    pub fn get(&self, object: &BucketObject) -> Option<T> {
        self.0.lock().get(&object.name).filter(|(seen, _)| seen == object).map(|(_, value)| value.clone())
    }

    pub fn set(&self, object: &BucketObject, value: T) {
        let mut all = self.0.lock();
        if all.len() >= REMEMBERED_MAX {
            all.clear();
        }
        all.insert(object.name.clone(), (object.clone(), value));
    }
}
