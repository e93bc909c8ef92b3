//! Disks that a pod names itself, without a PersistentVolume. Their name in a node's status stands in for the name of
//! that object.

use compact_str::CompactString;
use k8s_openapi::api::core::v1::PersistentVolumeSpec;
use volume_binding::{CsiSource, Volume};

use crate::pod::SlimPod;

fn name(spec: &PersistentVolumeSpec) -> Option<CompactString> {
    spec.csi.as_ref().map(|csi| csi::in_use(&csi.driver, &csi.volume_handle).into())
}

pub fn names(pod: &SlimPod) -> Vec<CompactString> {
    pod.disks.iter().filter_map(name).collect()
}

pub fn spec<'a>(pod: &'a SlimPod, volume: &str) -> Option<&'a PersistentVolumeSpec> {
    pod.disks.iter().find(|spec| name(spec).is_some_and(|name| name == volume))
}

/// The volume with this name, if it is one of these. `spec` is that of a pod that uses it.
pub fn volume(name: &CompactString, spec: Option<&PersistentVolumeSpec>) -> Option<Volume> {
    let (driver, handle) = name.strip_prefix("kubernetes.io/csi/")?.split_once('^')?;
    let csi = Some(Box::new(CsiSource { driver: driver.into(), volume_handle: handle.into() }));
    let modes = spec.iter().flat_map(|spec| spec.access_modes.iter().flatten()).map(String::as_str).collect();
    Some(Volume { name: name.clone(), csi, modes, ..Volume::default() })
}
