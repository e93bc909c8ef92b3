//! PersistentVolumes with `local` or `hostPath` that the packaged provisioner has not made. Their directories belong to the
//! user. A backup only reads one, and only a restore changes anything at or beside it.
//!
//! Such a volume becomes a [`crate::volume::LocalVolume`] when the controller has found its node and its directory.

use client::ObjectKey;
use k8s_openapi::api::core::v1::PersistentVolume;
use serde::{Deserialize, Serialize};

pub use crate::volume::hand_written_path as path_of;
use crate::volume::{BACKUP_CHOICE, annotation};

/// Annotation with the [`BackupObstacle`].
pub const OBSTACLE: &str = "coracle.io/not-backed-up";

/// Why a hand-written volume gets no backups.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum BackupObstacle {
    #[error("it has opted out of backups")]
    OptedOut,
    #[error("its path is a directory of the system")]
    SystemDirectory,
    #[error("its pods only read it")]
    ReadOnly,
    #[error("no pod has used it since backups are on")]
    Unused,
    #[error("its pods run on several nodes, so it has no single directory")]
    SeveralNodes,
    #[error("its node reports no directory at its path")]
    NoDirectory,
    #[error("it shares its directory with another volume")]
    SharedDirectory,
}

impl BackupObstacle {
    pub fn remedy(self, claim: &ObjectKey) -> String {
        let ObjectKey { namespace, name } = claim;
        let choose = |how| format!("`kubectl -n {namespace} annotate --overwrite pvc {name} {BACKUP_CHOICE}={how}`");
        match self {
            Self::OptedOut => format!("{} turns its backups on", choose("frozen")),
            Self::ReadOnly => format!("{} backs it up all the same", choose("live")),
            Self::Unused => format!("start its pod; if the volume has a nodeAffinity, {} works too", choose("frozen")),
            Self::SeveralNodes => "give its volume a nodeAffinity for one node".to_owned(),
            Self::NoDirectory => {
                "create the directory, or start or upgrade the node; a file or a device needs another tool".to_owned()
            }
            Self::SystemDirectory | Self::SharedDirectory => "give its data a directory of its own".to_owned(),
        }
    }
}

/// The controller's last finding.
pub fn obstacle(volume: &PersistentVolume) -> Option<BackupObstacle> {
    apimachinery::json::from_value(&annotation(volume, OBSTACLE)?.into()).ok()
}
