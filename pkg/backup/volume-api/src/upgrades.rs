//! The part of a volume's record that follows the upgrades in its namespace. A new leader goes on from it.

use std::collections::{BTreeMap, BTreeSet};

use jiff::Timestamp;
use serde::{Deserialize, Serialize};

use crate::stamp::is_default;

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct UpgradeState {
    /// The last finished version of each Helm release and workload. Names and versions are short hashes.
    /// It is `None` until the controller has looked at the namespace.
    #[serde(skip_serializing_if = "is_default")]
    pub versions: Option<BTreeMap<String, String>>,
    /// Those of the names whose upgrade has no backup yet.
    #[serde(skip_serializing_if = "is_default")]
    pub awaiting_backup: BTreeSet<String>,
    /// When the last of those upgrades finished.
    #[serde(skip_serializing_if = "is_default")]
    pub finished: Option<Timestamp>,
    /// The number of backups after upgrades since the last scheduled backup.
    #[serde(skip_serializing_if = "is_default")]
    pub backups: u32,
    /// When the last of those backups began.
    #[serde(skip_serializing_if = "is_default")]
    pub last_backup: Option<Timestamp>,
}
