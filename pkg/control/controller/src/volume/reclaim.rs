//! Decides what to do with a volume, and what happens to it after its claim is gone. Without I/O; the texts are
//! upstream's.

use k8s_openapi::api::core::v1::PersistentVolume;
use volume_binding::{Claim, ReclaimPolicy, SourceKind, Volume, VolumePhase};

use super::{EventNote, migration};

/// Finalizer that keeps a volume of a built-in provisioner until its data are removed.
const BUILT_IN_FINALIZER: &str = "kubernetes.io/pv-controller";
/// The same for external provisioners, which remove it themselves.
const OUTSIDE_FINALIZER: &str = "external-provisioner.volume.kubernetes.io/finalizer";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum VolumeStep {
    Phase(VolumePhase),
    /// The claim's side of the binding is missing.
    BindClaim,
    /// The volume and the claim it was created for are incompatible: one is a file system, the other a block device.
    Mismatch,
    /// The claim is gone, or has another volume.
    Release,
    /// The claim has another volume, and this one can serve others.
    Unbind,
}

/// `claim` is the existing claim with the name that the volume refers to.
pub fn volume(volume: &Volume, claim: Option<&Claim>) -> VolumeStep {
    let Some(owner) = volume.claim.as_ref().filter(|owner| !owner.uid.is_empty()) else {
        return VolumeStep::Phase(VolumePhase::Available);
    };
    let Some(claim) = claim.filter(|claim| claim.uid == owner.uid) else { return VolumeStep::Release };
    if claim.volume == volume.name {
        return VolumeStep::Phase(VolumePhase::Bound);
    }
    if claim.volume.is_empty() {
        return if claim.is_block == volume.is_block { VolumeStep::BindClaim } else { VolumeStep::Mismatch };
    }
    // Created for this claim, which got another volume: nobody else will want it.
    match !volume.provisioner.is_empty() && volume.reclaim == ReclaimPolicy::Delete {
        true => VolumeStep::Release,
        false => VolumeStep::Unbind,
    }
}

/// The Events of [`VolumeStep::Mismatch`]: for the volume, and for the claim.
pub fn mismatch(volume: &str, claim: &str) -> [EventNote; 2] {
    let to_volume = format!(
        "Cannot bind PersistentVolume to requested PersistentVolumeClaim {claim:?} due to incompatible volumeMode."
    );
    let to_claim = format!(
        "Cannot bind PersistentVolume {volume:?} to requested PersistentVolumeClaim due to incompatible volumeMode."
    );
    [to_volume, to_claim].map(|text| EventNote::warning("VolumeMismatch", text))
}

/// The effect of the policy on a released volume.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ReclaimAction {
    /// It stays, or its provisioner deletes it.
    Left,
    Recycled,
    /// Nobody here can do it.
    Failed(EventNote),
}

pub fn fate(volume: &Volume, live: &PersistentVolume) -> ReclaimAction {
    let failed = |reason, text: String| ReclaimAction::Failed(EventNote::warning(reason, text));
    match volume.reclaim {
        _ if volume.is_migrated => ReclaimAction::Left,
        ReclaimPolicy::Retain => ReclaimAction::Left,
        ReclaimPolicy::Recycle if matches!(volume.source, SourceKind::HostPath | SourceKind::Nfs) => {
            ReclaimAction::Recycled
        }
        ReclaimPolicy::Recycle => failed("VolumeFailedRecycle", "No recycler plugin found for the volume!".into()),
        ReclaimPolicy::Delete => {
            undeletable(volume, live).map_or(ReclaimAction::Left, |text| failed("VolumeFailedDelete", text))
        }
        ReclaimPolicy::Unknown => {
            failed("VolumeUnknownReclaimPolicy", "Volume has unrecognized PersistentVolumeReclaimPolicy".into())
        }
    }
}

/// Why nobody deletes the volume; `None` if its provisioner does.
fn undeletable(volume: &Volume, live: &PersistentVolume) -> Option<String> {
    if !volume.provisioner.is_empty() {
        let is_gone =
            migration::is_built_in(&volume.provisioner) && migration::driver_of(&volume.provisioner).is_none();
        return is_gone.then(|| format!("no volume plugin matched name: {}", volume.provisioner));
    }
    let path = live.spec.as_ref().and_then(|spec| spec.host_path.as_ref()).map_or("", |source| source.path.as_str());
    let why = match volume.source {
        SourceKind::Csi => return None,
        SourceKind::HostPath if !path.starts_with("/tmp/") => {
            return Some(format!("host_path deleter only supports /tmp/.+ but received provided {path}"));
        }
        // Upstream removes directories below /tmp on the controllers' machine, which is not where the pods' data are.
        SourceKind::HostPath | SourceKind::Nfs => "no deletable volume plugin matched",
        SourceKind::Other => "no volume plugin matched",
    };
    Some(format!("error getting deleter volume plugin for volume {:?}: {why}", volume.name))
}

/// The finalizers that the volume should have; `None` if they are right.
pub fn finalizers(volume: &Volume) -> Option<Vec<String>> {
    if !migration::is_built_in(&volume.provisioner) {
        return None;
    }
    let is_migrated = migration::driver_of(&volume.provisioner).is_some();
    let held = !is_migrated && volume.reclaim == ReclaimPolicy::Delete;
    let keeps = |one: &str| match one {
        BUILT_IN_FINALIZER => held,
        OUTSIDE_FINALIZER => is_migrated,
        _ => true,
    };
    let mut wanted: Vec<String> = volume.finalizers.iter().map(ToString::to_string).filter(|one| keeps(one)).collect();
    if held && !wanted.iter().any(|one| one == BUILT_IN_FINALIZER) {
        wanted.push(BUILT_IN_FINALIZER.to_owned());
    }
    (!wanted.iter().eq(volume.finalizers.iter())).then_some(wanted)
}

#[cfg(test)]
#[path = "reclaim_tests.rs"]
mod tests;
