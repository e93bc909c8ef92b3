//! Checks a configuration against the machine, before anything starts.

use kubelet_base::cpu_set::CpuSet;
use kubelet_base::machine::MachineInfo;
use kubelet_base::settings::PreflightOptions;

use crate::cgroups::{CgroupManager, CgroupVersion};
use crate::config::Config;

/// The kernel parameters that Kubernetes expects, and sets unless it is told to protect them.
const KERNEL_DEFAULTS: [(&str, &str); 6] = [
    ("vm.overcommit_memory", "1"),
    ("vm.panic_on_oom", "0"),
    ("kernel.panic", "10"),
    ("kernel.panic_on_oops", "1"),
    ("kernel.keys.root_maxkeys", "1000000"),
    ("kernel.keys.root_maxbytes", "25000000"),
];

/// A setting that cannot work here. The messages name the flags.
#[derive(Debug, thiserror::Error)]
pub enum PreflightError {
    #[error("--kube-reserved, --system-reserved and --eviction-hard leave no {0} for pods")]
    NothingLeft(&'static str),
    #[error("the cgroup {0} for a reservation does not exist")]
    NoCgroup(String),
    #[error("--reserved-cpus {reserved}: this machine has the CPUs {online}")]
    NoSuchCpus { reserved: CpuSet, online: CpuSet },
    #[error("--cpu-manager-policy static needs CPUs for the system: give --reserved-cpus, or cpu in --kube-reserved")]
    NoReservedCpus,
    #[error("--eviction-soft has {0}, but --eviction-soft-grace-period does not")]
    NoGracePeriod(&'static str),
    #[error("--image-gc-low-threshold must be below --image-gc-high-threshold")]
    ImageThresholds,
    #[error(
        "--image-maximum-gc-age (imageMaximumGCAge) must be longer than --minimum-image-ttl-duration, 2m by default"
    )]
    ImageAges,
    #[error("--swap-behavior LimitedSwap needs cgroup v2")]
    SwapWithoutV2,
    #[error("--fail-swap-on: this machine has swap; turn it off with swapoff -a")]
    SwapIsOn,
    #[error("--protect-kernel-defaults: {name} is {found}, expected {expected}")]
    KernelDefault { name: &'static str, found: String, expected: &'static str },
}

/// Checks the cgroups of the reservations. That of Coracle's own service exists only while the service runs.
pub fn check_cgroups(config: &Config) -> Result<(), PreflightError> {
    let cgroups = CgroupManager::detect(false);
    let mut groups = config.reservations.kube_cgroup.iter().chain(&config.reservations.system_cgroup);
    groups.find(|group| !cgroups.exists(group)).map_or(Ok(()), |group| Err(PreflightError::NoCgroup(group.clone())))
}

/// Returns all other settings that cannot work.
pub fn unmet(config: &Config, machine: &MachineInfo, demands: PreflightOptions) -> Vec<PreflightError> {
    let cgroups = CgroupManager::detect(false);
    let reservations = &config.reservations;
    let eviction = &config.eviction;
    let online = CpuSet::online();
    let reserved = reservations.total();
    let left = config.allocatable(machine);
    let mut all = Vec::new();
    for (name, reserved, left) in [
        ("cpu", reserved.cpu_milli, left.cpu_milli),
        ("memory", reserved.memory, left.memory),
        ("ephemeral-storage", reserved.ephemeral_storage, left.ephemeral_storage),
    ] {
        all.extend((reserved > 0 && left == 0).then_some(PreflightError::NothingLeft(name)));
    }
    if !reservations.cpus.is_subset(&online) {
        all.push(PreflightError::NoSuchCpus { reserved: reservations.cpus.clone(), online });
    }
    let without_grace = eviction.soft.0.keys().filter(|signal| !eviction.soft_grace.0.contains_key(signal));
    all.extend(without_grace.map(|signal| PreflightError::NoGracePeriod(signal.name())));
    let rules = [
        (config.containers.static_cpus && reserved.cpu_milli == 0, PreflightError::NoReservedCpus),
        (config.image_gc.low_threshold >= config.image_gc.high_threshold, PreflightError::ImageThresholds),
        (config.image_gc.max_age.is_some_and(|age| age <= config.image_gc.min_age), PreflightError::ImageAges),
        (config.containers.limited_swap && cgroups.version() == CgroupVersion::V1, PreflightError::SwapWithoutV2),
        (demands.no_swap && machine.swap > 0, PreflightError::SwapIsOn),
    ];
    all.extend(rules.into_iter().filter_map(|(is_unmet, unmet)| is_unmet.then_some(unmet)));
    for (name, expected) in KERNEL_DEFAULTS.into_iter().filter(|_| demands.kernel_defaults) {
        let found = std::fs::read_to_string(format!("/proc/sys/{}", name.replace('.', "/")));
        let found = found.map_or_else(|_| "unreadable".to_owned(), |text| text.trim().to_owned());
        all.extend((found != expected).then_some(PreflightError::KernelDefault { name, found, expected }));
    }
    all
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn all_problems_are_reported_together() {
        let mut config = Config::for_tests();
        let machine = MachineInfo::read(&config.root_dir).unwrap();
        assert!(unmet(&config, &machine, PreflightOptions::default()).is_empty());
        config.reservations.kube = "memory=1Ei".parse().expect("an amount");
        config.reservations.system_cgroup = Some("/no-such-group".to_owned());
        config.eviction.soft = "memory.available<1Gi".parse().expect("a threshold");
        config.containers.static_cpus = true;
        assert!(matches!(check_cgroups(&config), Err(PreflightError::NoCgroup(_))));
        let found = unmet(&config, &machine, PreflightOptions::default());
        assert!(
            matches!(
                found[..],
                [
                    PreflightError::NothingLeft("memory"),
                    PreflightError::NoGracePeriod(_),
                    PreflightError::NoReservedCpus
                ]
            ),
            "{found:?}"
        );
    }
}
