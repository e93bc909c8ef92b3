//! Tells the host paths with an application's data from those that every machine has.

use std::path::Path;

use apimachinery::meta::ObjectExt as _;
use serde_json::Value;

use crate::pods::containers;

/// The kernel, the system or a node fills these on each machine.
const OF_EVERY_MACHINE: [&str; 17] = [
    "/proc",
    "/sys",
    "/dev",
    "/run",
    "/var/run",
    "/var/log",
    "/boot",
    "/lib/modules",
    "/etc/cni",
    "/opt/cni",
    "/etc/localtime",
    "/etc/timezone",
    "/etc/machine-id",
    "/var/lib/cni",
    "/var/lib/containerd",
    "/var/lib/kubelet",
    "/var/lib/coracle/agent",
];
/// A pod that only reads here reads the system's own files.
const OF_THE_SYSTEM: [&str; 5] = ["/etc", "/usr", "/lib", "/lib64", "/bin"];

/// The paths that the pod writes, and those without which it does not start.
pub(crate) fn with_data(pod: &Value) -> impl Iterator<Item = String> {
    let volumes = pod.array_at("spec/volumes").iter().filter(|volume| has_data(pod, volume));
    volumes.map(|volume| volume.str_at("hostPath/path").to_owned())
}

fn has_data(pod: &Value, volume: &Value) -> bool {
    let path = Path::new(volume.str_at("hostPath/path"));
    let kind = volume.str_at("hostPath/type");
    let is_in = |directories: &[&str]| directories.iter().any(|directory| path.starts_with(directory));
    let is_socket = kind == "Socket" || path.extension().is_some_and(|end| end == "sock" || end == "socket");
    let is_disk = kind == "BlockDevice" || path.starts_with("/run/media");
    if path.parent().is_none() || is_socket || is_in(&OF_EVERY_MACHINE) && !is_disk {
        return false;
    }

    let mut mounts = containers(pod).flat_map(|container| container.array_at("volumeMounts"));
    let is_written = mounts.any(|mount| mount["name"] == volume["name"] && mount["readOnly"] != true);
    is_written || matches!(kind, "Directory" | "File") && !is_in(&OF_THE_SYSTEM)
}
