//! The parts of the kubelet's configuration that flags fill in.

use std::time::Duration;

use crate::sysctls::SysctlPattern;
use crate::thresholds::{EvictionThresholds, PerSignal, ThresholdAmount};

/// The rules for the containers of a node.
#[derive(Clone, Debug, Default)]
pub struct ContainerSettings {
    pub allowed_unsafe_sysctls: Vec<SysctlPattern>,
    /// Containers without a seccomp profile get the runtime's default.
    pub seccomp_default: bool,
    /// Burstable containers may use a part of the node's swap.
    pub limited_swap: bool,
    /// Containers of Guaranteed pods get whole CPUs for themselves.
    pub static_cpus: bool,
    pub logs: LogLimits,
}

/// How much of its log a container keeps.
#[derive(Clone, Copy, Debug)]
pub struct LogLimits {
    /// The size at which a file is rotated.
    pub file_bytes: u64,
    /// The number of files, with the current one.
    pub files: usize,
}

impl Default for LogLimits {
    fn default() -> Self {
        Self { file_bytes: 10 << 20, files: 5 }
    }
}

/// When to remove unused images.
#[derive(Clone, Copy, Debug)]
pub struct ImageGc {
    /// Usage of the image file system in percent.
    pub high_threshold: u8,
    pub low_threshold: u8,
    pub min_age: Duration,
    /// An image that was unused for so long goes, however much space is free.
    pub max_age: Option<Duration>,
    pub interval: Duration,
}

impl Default for ImageGc {
    fn default() -> Self {
        Self {
            high_threshold: 85,
            low_threshold: 80,
            min_age: Duration::from_secs(120),
            max_age: None,
            interval: Duration::from_secs(300),
        }
    }
}

/// When the node evicts pods.
#[derive(Clone, Debug)]
pub struct EvictionSettings {
    /// Below these, a pod goes at once.
    pub hard: EvictionThresholds,
    /// Below these, a pod goes after the grace period of the signal.
    pub soft: EvictionThresholds,
    pub soft_grace: PerSignal<Duration>,
    /// The longest time to stop that a pod gets for a soft threshold; zero for the default.
    pub max_pod_grace: Duration,
    /// How far a signal must rise above its threshold to end a shortage.
    pub minimum_reclaim: PerSignal<ThresholdAmount>,
    /// How long a condition of the node outlasts its shortage.
    pub transition: Duration,
}

impl Default for EvictionSettings {
    fn default() -> Self {
        Self {
            hard: EvictionThresholds::default(),
            soft: EvictionThresholds::none(),
            soft_grace: PerSignal::default(),
            max_pod_grace: Duration::ZERO,
            minimum_reclaim: PerSignal::default(),
            transition: Duration::ZERO,
        }
    }
}

/// The time that pods get during a shutdown. Upstream's `shutdownGracePeriod` and `shutdownGracePeriodCriticalPods`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ShutdownGrace {
    /// For all pods together.
    pub total: Duration,
    /// The part that is reserved for critical pods, which stop last.
    pub critical: Duration,
}

/// Checks that the user asks for.
#[derive(Clone, Copy, Debug, Default)]
pub struct PreflightOptions {
    pub no_swap: bool,
    pub kernel_defaults: bool,
}
