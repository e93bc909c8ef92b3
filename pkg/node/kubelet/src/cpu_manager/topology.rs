//! Chooses CPUs that are close to each other.

use std::collections::BTreeSet;

use kubelet_base::cpu_set::CpuSet;

/// The CPUs of each socket, and the threads of each core.
pub struct CpuTopology {
    sockets: BTreeSet<CpuSet>,
    cores: BTreeSet<CpuSet>,
}

impl CpuTopology {
    pub fn read() -> Self {
        let online = CpuSet::online();
        let groups = |file: &str| {
            let group = |cpu: &u32| {
                let listed = CpuSet::read(&format!("/sys/devices/system/cpu/cpu{cpu}/topology/{file}"));
                listed.intersection(&online).copied().chain([*cpu]).collect()
            };
            online.iter().map(group).collect()
        };
        Self { sockets: groups("core_siblings_list"), cores: groups("thread_siblings_list") }
    }

    pub fn all(&self) -> CpuSet {
        self.cores.iter().flat_map(|core| core.iter().copied()).collect()
    }

    /// Takes whole cores, then single threads of cores that are already in use. It stays on the fullest socket that has
    /// room. `None` if too few are `free`.
    pub fn take(&self, free: &CpuSet, count: usize) -> Option<CpuSet> {
        let on_sockets = self.sockets.iter().map(|socket| socket.intersection(free).copied().collect::<CpuSet>());
        let fitting = on_sockets.filter(|cpus| cpus.len() >= count).min_by_key(|cpus| cpus.len());
        let free = fitting.as_ref().unwrap_or(free);
        let mut taken = CpuSet::default();
        for core in self.cores.iter().filter(|core| core.is_subset(free)) {
            if taken.len() + core.len() <= count {
                taken.extend(core.iter().copied());
            }
        }
        let rest = free.without(&taken);
        let mut cores: Vec<Vec<u32>> =
            self.cores.iter().map(|core| core.intersection(&rest).copied().collect()).collect();
        cores.sort_by_key(Vec::len);
        let missing = count - taken.len();
        taken.extend(cores.into_iter().flatten().take(missing));
        (taken.len() == count).then_some(taken)
    }
}

#[cfg(test)]
pub(super) mod tests {
    use super::*;

    /// Two sockets with two cores of two threads each.
    pub fn two_sockets() -> CpuTopology {
        let sets = |texts: &[&str]| texts.iter().map(|text| text.parse().expect("a set")).collect();
        CpuTopology { sockets: sets(&["0-1,4-5", "2-3,6-7"]), cores: sets(&["0,4", "1,5", "2,6", "3,7"]) }
    }

    #[test]
    fn cores_and_sockets_stay_together() {
        for (free, count, expected) in [
            ("0-7", 2, Some("0,4")),
            ("1-7", 1, Some("4")),
            ("1-7", 4, Some("2-3,6-7")),
            ("1-7", 5, Some("1-2,4-6")),
            ("1-2", 3, None),
        ] {
            let taken = two_sockets().take(&free.parse().expect("a set"), count).map(|cpus| cpus.to_string());
            assert_eq!(taken.as_deref(), expected, "{count} of {free}");
        }
    }
}
