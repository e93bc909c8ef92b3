//! One volume of a pod, with the mounts of its containers.

use std::path::Path;

use apimachinery::meta::ObjectExt as _;
use serde_json::Value;

use crate::storage::Storage;
use crate::template::containers;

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

#[derive(Clone, Copy)]
pub struct PodVolume<'a> {
    pod: &'a Value,
    /// The entry of `spec.volumes`.
    pub spec: &'a Value,
}

/// The view that one container has of a volume.
pub(crate) struct Mount<'a> {
    /// Empty for the whole volume, and if only the node can tell the path.
    pub sub_path: &'a str,
    pub is_writable: bool,
}

impl<'a> PodVolume<'a> {
    /// The volumes of a pod or a template.
    pub fn all(pod: &'a Value) -> impl Iterator<Item = Self> {
        pod.array_at("spec/volumes").iter().map(move |spec| Self { pod, spec })
    }

    pub fn storage(&self) -> Option<Storage> {
        Storage::of(self.spec)
    }

    pub fn host_path(&self) -> Option<&'a str> {
        self.spec["hostPath"]["path"].as_str()
    }

    pub(crate) fn mounts(&self) -> Vec<Mount<'a>> {
        let mut sources = self.spec.as_object().into_iter().flatten();
        let is_read_only = sources.any(|(_, source)| source["readOnly"] == true);

        let mut mounts = Vec::new();
        for container in containers(self.pod).chain(self.pod.array_at("spec/ephemeralContainers")) {
            let all = container.array_at("volumeMounts").iter().chain(container.array_at("volumeDevices"));
            for mount in all.filter(|mount| mount["name"] == self.spec["name"]) {
                let is_writable = !is_read_only && mount["readOnly"] != true;
                mounts.push(Mount { sub_path: mount.str_at("subPath"), is_writable });
            }
        }
        mounts
    }

    pub fn is_written(&self) -> bool {
        self.mounts().iter().any(|mount| mount.is_writable)
    }

    /// Whether it is a socket on the node, through which even a read-only mount can send commands.
    pub fn is_socket(&self) -> bool {
        let extension = self.host_path().and_then(|path| Path::new(path).extension());
        self.spec["hostPath"]["type"] == "Socket" || extension.is_some_and(|end| end == "sock" || end == "socket")
    }

    /// Whether it is a host path that every machine fills by itself.
    pub fn is_of_every_machine(&self) -> bool {
        let is_disk = self.spec["hostPath"]["type"] == "BlockDevice" || self.is_in(&["/run/media"]);
        let is_root = self.host_path().is_some_and(|path| Path::new(path).parent().is_none());
        is_root || self.is_socket() || self.is_in(&OF_EVERY_MACHINE) && !is_disk
    }

    /// Whether it is a host path that the pod writes, or without which the pod does not start.
    pub(crate) fn has_host_data(&self) -> bool {
        let must_exist = matches!(self.spec.str_at("hostPath/type"), "Directory" | "File");
        self.host_path().is_some()
            && !self.is_of_every_machine()
            && (self.is_written() || must_exist && !self.is_in(&OF_THE_SYSTEM))
    }

    /// Whether it is a host path at or below one of these.
    pub fn is_in(&self, directories: &[&str]) -> bool {
        self.host_path().is_some_and(|path| directories.iter().any(|directory| Path::new(path).starts_with(directory)))
    }
}
