//! Decides whether a volume gets a backup or a standby copy.

use k8s_openapi::api::core::v1::PersistentVolumeClaim;

use crate::record::{Beginning, CopyState, DataFault};
use crate::volume::{BACKUP_CHOICE, LocalVolume};

/// Why no copy of a bound volume may begin.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum CopyObstacle {
    #[error("an operation has reserved the volume")]
    Reserved,
    #[error("the volume's directory has gone back to older data; see `coracle status`")]
    WentBack,
    #[error("the volume's directory is missing on its node; `coracle recover` brings its data back")]
    Missing,
    #[error("the volume's node has not put its directory back yet")]
    SetAside,
    #[error("the volume waits for its data")]
    AwaitsRestore,
    #[error("the volume has not been compared with the disks of the nodes yet")]
    Unconfirmed,
    #[error("the search for earlier backups of this PVC has not succeeded yet; see the PVC's Events")]
    Unchecked,
}

impl CopyObstacle {
    pub fn of(volume: &LocalVolume, cluster: &str) -> Option<Self> {
        let record = &volume.record;
        let obstacles = [
            (volume.operation().is_some(), Self::Reserved),
            (record.newer_data.is_some(), Self::WentBack),
            (record.fault == Some(DataFault::Missing), Self::Missing),
            (record.put_back.is_some(), Self::SetAside),
            (record.beginning == Beginning::AwaitsRestore, Self::AwaitsRestore),
            (!volume.is_confirmed_by(cluster), Self::Unconfirmed),
        ];
        obstacles.into_iter().find_map(|(applies, obstacle)| applies.then_some(obstacle))
    }
}

/// Whether the bucket or the recovery key has changed since the last backup. The next one is then due at once, and the
/// status fails until it exists. Version 0.4.0 has noted no destination.
pub fn has_stale_destination(state: &CopyState, current: &str) -> bool {
    state.last.is_some() && state.destination.as_deref().is_some_and(|last| last != current)
}

pub fn backup_choice(claim: &PersistentVolumeClaim) -> Option<&str> {
    claim.metadata.annotations.as_ref()?.get(BACKUP_CHOICE).map(String::as_str)
}

pub fn wants_backups(claim: &PersistentVolumeClaim) -> bool {
    let is_ephemeral = claim.metadata.owner_references.iter().flatten().any(|owner| owner.kind == "Pod");
    backup_choice(claim).map_or(!is_ephemeral, |choice| choice != "none")
}
