//! Flags for the resources of a node and the rules for its containers. Names and meanings are the kubelet's.

use std::time::Duration;

use anyhow::Context as _;
use clap::{Args, ValueEnum};
use kubelet_base::cpu_set::CpuSet;
use kubelet_base::reservations::{Reservations, ReservedResources};
use kubelet_base::settings::{ContainerSettings, EvictionSettings, LogLimits, PreflightOptions};
use kubelet_base::sysctls::SysctlPattern;
use kubelet_base::thresholds::{EvictionThresholds, PerSignal, ThresholdAmount, ThresholdError};

use crate::parsers::{parse_duration, parse_size};
use crate::scope::MACHINE;

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum AllocatableEnforcement {
    Pods,
    KubeReserved,
    SystemReserved,
    None,
}

#[derive(Clone, Debug, Args)]
#[command(next_help_heading = "Resources of the node")]
pub struct ResourceOptions {
    /// Maximum number of pods on the node
    #[arg(long, value_name = "COUNT", default_value_t = 110, add = MACHINE)]
    pub max_pods: u32,
    /// Resources that pods leave to Coracle and containerd, such as cpu=500m,memory=1Gi,ephemeral-storage=1Gi,pid=1000
    /// [default: on a new server without --system-reserved, a tenth of the memory, from 192Mi to 512Mi]
    #[arg(long, value_name = "LIST", add = MACHINE)]
    kube_reserved: Option<ReservedResources>,
    /// Resources that pods leave to the rest of the system
    #[arg(long, value_name = "LIST", add = MACHINE)]
    system_reserved: Option<ReservedResources>,
    /// The cgroups that get limits: pods (all pods together), kube-reserved, system-reserved, or none
    #[arg(long, value_name = "LIST", value_delimiter = ',', default_value = "pods", add = MACHINE)]
    enforce_node_allocatable: Vec<AllocatableEnforcement>,
    /// Existing cgroup of Coracle and containerd, such as /system.slice/coracle.service
    #[arg(long, value_name = "PATH", value_parser = parse_cgroup, add = MACHINE)]
    kube_reserved_cgroup: Option<String>,
    /// Existing cgroup of the system's other services
    #[arg(long, value_name = "PATH", value_parser = parse_cgroup, add = MACHINE)]
    system_reserved_cgroup: Option<String>,
    /// CPUs that no container gets for itself, such as 0-1; they replace the cpu of both reservations
    #[arg(long, value_name = "LIST", add = MACHINE)]
    reserved_cpus: Option<CpuSet>,
    /// Eviction thresholds. Below a threshold, the node removes unused images and then evicts pods. Signals:
    /// memory.available, nodefs.available, nodefs.inodesFree, imagefs.available, imagefs.inodesFree, pid.available
    #[arg(long, value_name = "LIST", default_value_t = EvictionThresholds::default(), add = MACHINE)]
    eviction_hard: EvictionThresholds,
    /// Thresholds below which the node evicts pods only after a grace period
    #[arg(long, value_name = "LIST", add = MACHINE)]
    eviction_soft: Option<EvictionThresholds>,
    /// Those grace periods, such as memory.available=1m30s
    #[arg(long, value_name = "LIST", value_parser = parse_grace_periods, add = MACHINE)]
    eviction_soft_grace_period: Option<PerSignal<Duration>>,
    /// Longest time that a pod gets to stop for a soft threshold; 0 means 10 seconds
    #[arg(long, value_name = "SECONDS", default_value_t = 0, add = MACHINE)]
    eviction_max_pod_grace_period: u32,
    /// Amounts above the thresholds at which evictions end, such as memory.available=200Mi
    #[arg(long, value_name = "LIST", value_parser = parse_amounts, add = MACHINE)]
    eviction_minimum_reclaim: Option<PerSignal<ThresholdAmount>>,
    /// Time for which the node still reports pressure after a shortage has ended
    #[arg(long, value_name = "DURATION", default_value = "0s", value_parser = parse_duration, add = MACHINE)]
    eviction_pressure_transition_period: Duration,
}

impl ResourceOptions {
    /// Whether a flag decides how much is reserved, or makes the reservation a limit for Coracle.
    pub fn has_reservation(&self) -> bool {
        self.kube_reserved.is_some() || self.system_reserved.is_some() || self.kube_reserved_cgroup.is_some()
    }

    pub fn reservations(&self) -> anyhow::Result<Reservations> {
        let is_enforced = |what| self.enforce_node_allocatable.contains(&what);
        let cgroup = |what, path: &Option<String>, name: &str| {
            let needed =
                || path.clone().with_context(|| format!("--enforce-node-allocatable {name} needs --{name}-cgroup"));
            is_enforced(what).then(needed).transpose()
        };
        Ok(Reservations {
            kube: self.kube_reserved.unwrap_or_default(),
            system: self.system_reserved.unwrap_or_default(),
            kube_cgroup: cgroup(AllocatableEnforcement::KubeReserved, &self.kube_reserved_cgroup, "kube-reserved")?,
            system_cgroup: cgroup(
                AllocatableEnforcement::SystemReserved,
                &self.system_reserved_cgroup,
                "system-reserved",
            )?,
            cpus: self.reserved_cpus.clone().unwrap_or_default(),
            limits_pods: is_enforced(AllocatableEnforcement::Pods),
        })
    }

    pub fn eviction(&self) -> EvictionSettings {
        EvictionSettings {
            hard: self.eviction_hard.clone(),
            soft: self.eviction_soft.clone().unwrap_or_else(EvictionThresholds::none),
            soft_grace: self.eviction_soft_grace_period.clone().unwrap_or_default(),
            max_pod_grace: Duration::from_secs(self.eviction_max_pod_grace_period.into()),
            minimum_reclaim: self.eviction_minimum_reclaim.clone().unwrap_or_default(),
            transition: self.eviction_pressure_transition_period,
        }
    }
}

#[derive(Clone, Debug, Args)]
#[command(next_help_heading = "Containers")]
pub struct ContainerOptions {
    /// Maximum number of processes and threads in a pod; -1 for no limit
    #[arg(long, value_name = "COUNT", default_value_t = -1, allow_negative_numbers = true, add = MACHINE)]
    pod_max_pids: i64,
    /// With static, containers of Guaranteed pods get the whole CPUs that they request for themselves
    #[arg(long, value_name = "POLICY", default_value = "none", value_parser = ["none", "static"])]
    #[arg(add = MACHINE)]
    cpu_manager_policy: String,
    /// With LimitedSwap, Burstable containers may use swap in proportion to their memory request; needs cgroup v2
    #[arg(long, value_name = "BEHAVIOR", default_value = "NoSwap", value_parser = ["NoSwap", "LimitedSwap"])]
    #[arg(add = MACHINE)]
    swap_behavior: String,
    /// Refuse to start if the machine has swap
    #[arg(long, add = MACHINE)]
    fail_swap_on: bool,
    /// Refuse to start unless the kernel has the parameters for memory, panics and keys that Kubernetes expects
    #[arg(long, add = MACHINE)]
    protect_kernel_defaults: bool,
    /// Further sysctls that pods may set, such as net.core.somaxconn or kernel.msg*
    #[arg(long, value_name = "LIST", value_delimiter = ',', add = MACHINE)]
    allowed_unsafe_sysctls: Vec<SysctlPattern>,
    /// Give containers without a seccomp profile the runtime's default
    #[arg(long, add = MACHINE)]
    seccomp_default: bool,
    /// Size at which the log of a container is rotated
    #[arg(long, value_name = "SIZE", default_value = "10Mi", value_parser = parse_size, add = MACHINE)]
    container_log_max_size: u64,
    /// Number of log files of a container; at least 2
    #[arg(long, value_name = "COUNT", default_value_t = 5, value_parser = clap::value_parser!(u16).range(2..))]
    #[arg(add = MACHINE)]
    container_log_max_files: u16,
}

impl ContainerOptions {
    pub fn rules(&self) -> ContainerSettings {
        ContainerSettings {
            allowed_unsafe_sysctls: self.allowed_unsafe_sysctls.clone(),
            seccomp_default: self.seccomp_default,
            limited_swap: self.swap_behavior == "LimitedSwap",
            static_cpus: self.cpu_manager_policy == "static",
            logs: LogLimits { file_bytes: self.container_log_max_size, files: self.container_log_max_files.into() },
        }
    }

    pub fn pod_pids_max(&self) -> Option<i64> {
        (self.pod_max_pids > 0).then_some(self.pod_max_pids)
    }

    pub fn demands(&self) -> PreflightOptions {
        PreflightOptions { no_swap: self.fail_swap_on, kernel_defaults: self.protect_kernel_defaults }
    }
}

fn parse_grace_periods(text: &str) -> Result<PerSignal<Duration>, ThresholdError> {
    PerSignal::parse(text, parse_duration)
}

fn parse_amounts(text: &str) -> Result<PerSignal<ThresholdAmount>, ThresholdError> {
    PerSignal::parse(text, str::parse)
}

fn parse_cgroup(text: &str) -> Result<String, String> {
    let path = text.trim_matches('/');
    let is_plain = path.split('/').all(|part| !["", ".", ".."].contains(&part));
    if is_plain { Ok(format!("/{path}")) } else { Err("not a cgroup below the root, such as /system.slice".to_owned()) }
}
