//! The beginning of a restored or reset cluster, as the store and the header of a snapshot record it.

use serde::{Deserialize, Serialize};

/// The restore or reset with which a cluster began.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TimelineStart {
    /// The last revision of the previous cluster that this one contains.
    pub revision: u64,
    /// Unix time in seconds.
    pub time: u64,
    /// The clusters that this one takes over from. `None` until it has seen the bucket.
    pub replaces: Option<Vec<ReplacedCluster>>,
}

/// A cluster that counts as ended as long as it has no backup beyond this revision.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReplacedCluster {
    pub cluster: u64,
    pub revision: u64,
}
