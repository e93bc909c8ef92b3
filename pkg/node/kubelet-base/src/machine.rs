//! The resources of this machine.

use std::collections::BTreeMap;
use std::path::Path;
use std::{fs, io};

use component_base::files;
use procfs::{Current as _, Meminfo};

use crate::cpu_set::CpuSet;

/// Resources of a node: CPU in thousandths, the rest in bytes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct NodeResources {
    pub cpu_milli: i64,
    pub memory: i64,
    pub ephemeral_storage: i64,
}

/// The facts about the node that admission and volumes need.
#[derive(Clone, Debug)]
pub struct NodeView {
    pub name: String,
    pub labels: BTreeMap<String, String>,
    pub allocatable: NodeResources,
    pub max_pods: u32,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FileSystem {
    pub capacity: u64,
    pub available: u64,
    pub inodes: u64,
    pub inodes_free: u64,
}

/// Facts that are read once at startup.
#[derive(Clone, Debug, Default)]
pub struct MachineInfo {
    pub cpus: i64,
    pub memory: i64,
    pub swap: i64,
    pub ephemeral_storage: i64,
    pub machine_id: String,
    pub system_uuid: String,
    pub boot_id: String,
    pub kernel_version: String,
    pub os_image: String,
    /// Page size in bytes → amount in bytes.
    pub hugepages: Vec<(u64, i64)>,
}

impl MachineInfo {
    pub fn read(root_dir: &Path) -> io::Result<Self> {
        let memory = Meminfo::current().map_err(io::Error::other)?;
        let text = |path: &str| {
            let bytes = files::or_problem(path.as_ref(), fs::read(path)).unwrap_or_default();
            String::from_utf8_lossy(&bytes).trim().to_owned()
        };
        let boot_id = procfs::sys::kernel::random::boot_id().map_err(io::Error::other)?;
        let machine_id = [text("/etc/machine-id"), boot_id.replace('-', "")].into_iter().find(|t| !t.is_empty());
        let machine_id = machine_id.unwrap_or_default();
        let system_uuid = [text("/sys/class/dmi/id/product_uuid"), machine_id.clone()];
        Ok(Self {
            cpus: i64::try_from(CpuSet::online().len()).unwrap_or(1).max(1),
            memory: memory.mem_total.cast_signed(),
            swap: memory.swap_total.cast_signed(),
            ephemeral_storage: file_system(root_dir).map_or(0, |f| i64::try_from(f.capacity).unwrap_or(i64::MAX)),
            system_uuid: system_uuid.into_iter().find(|t| !t.is_empty()).unwrap_or_default(),
            machine_id,
            boot_id,
            kernel_version: rustix::system::uname().release().to_string_lossy().into_owned(),
            os_image: os_image(&text("/etc/os-release")),
            hugepages: hugepages(),
        })
    }

    pub fn capacity(&self) -> NodeResources {
        NodeResources { cpu_milli: self.cpus * 1000, memory: self.memory, ephemeral_storage: self.ephemeral_storage }
    }

    /// The capacity without the `withheld` amounts and without huge pages, which pods request separately.
    pub fn allocatable(&self, withheld: NodeResources) -> NodeResources {
        let huge_pages: i64 = self.hugepages.iter().map(|(_, bytes)| bytes).sum();
        self.capacity().without(withheld).without(NodeResources { memory: huge_pages, ..NodeResources::default() })
    }
}

impl NodeResources {
    /// The difference, but not less than nothing.
    #[must_use]
    pub fn without(self, other: Self) -> Self {
        let rest = |all: i64, part: i64| all.saturating_sub(part).max(0);
        Self {
            cpu_milli: rest(self.cpu_milli, other.cpu_milli),
            memory: rest(self.memory, other.memory),
            ephemeral_storage: rest(self.ephemeral_storage, other.ephemeral_storage),
        }
    }
}

fn os_image(text: &str) -> String {
    let pretty = text.lines().find_map(|l| l.strip_prefix("PRETTY_NAME="));
    pretty.map_or_else(|| "Linux".to_owned(), |name| name.trim_matches('"').to_owned())
}

fn hugepages() -> Vec<(u64, i64)> {
    let entries = fs::read_dir("/sys/kernel/mm/hugepages").into_iter().flatten().flatten();
    entries
        .filter_map(|entry| {
            let name = entry.file_name().to_string_lossy().into_owned();
            let kib: u64 = name.strip_prefix("hugepages-")?.strip_suffix("kB")?.parse().ok()?;
            let count: i64 = fs::read_to_string(entry.path().join("nr_hugepages")).ok()?.trim().parse().ok()?;
            Some((kib * 1024, count * i64::try_from(kib * 1024).ok()?))
        })
        .collect()
}

/// The file system of `path`, or of its nearest existing parent.
pub fn file_system(path: &Path) -> Option<FileSystem> {
    let existing = path.ancestors().find(|p| p.exists())?;
    let stat = rustix::fs::statvfs(existing).ok()?;
    Some(FileSystem {
        capacity: stat.f_blocks * stat.f_frsize,
        available: stat.f_bavail * stat.f_frsize,
        inodes: stat.f_files,
        inodes_free: stat.f_ffree,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_name_of_the_system_has_no_quotes() {
        assert_eq!(os_image("NAME=x\nPRETTY_NAME=\"Debian 12\"\n"), "Debian 12");
    }
}
