//! The checks of the Pod Security Standards. Each returns a short reason and a detail, in upstream's words.
//!
//! `hostUsers: false` relaxes none of them. Upstream lets such pods run as root and unmask `/proc` since 1.35. That is
//! safe only if no kubelet of the cluster ignores the field, and an API server has no proof of that.

use super::level::{LevelVersion, PodSecurityLevel, PodSecurityVersion};
use super::visit::{CheckedPod, Finding};
use super::{baseline, restricted};

/// A check, the level that it belongs to, and the minor version that introduced it.
struct PodSecurityCheck {
    level: PodSecurityLevel,
    since: u32,
    run: fn(&CheckedPod<'_>, PodSecurityVersion) -> Option<Finding>,
}

const CHECKS: &[PodSecurityCheck] = &[
    PodSecurityCheck { level: PodSecurityLevel::Baseline, since: 0, run: baseline::apparmor },
    PodSecurityCheck { level: PodSecurityLevel::Baseline, since: 0, run: baseline::baseline_capabilities },
    PodSecurityCheck { level: PodSecurityLevel::Baseline, since: 0, run: baseline::host_namespaces },
    PodSecurityCheck { level: PodSecurityLevel::Baseline, since: 0, run: baseline::host_path_volumes },
    PodSecurityCheck { level: PodSecurityLevel::Baseline, since: 0, run: baseline::host_ports },
    PodSecurityCheck { level: PodSecurityLevel::Baseline, since: 34, run: baseline::host_probes_and_lifecycle },
    PodSecurityCheck { level: PodSecurityLevel::Baseline, since: 0, run: baseline::privileged },
    PodSecurityCheck { level: PodSecurityLevel::Baseline, since: 0, run: baseline::proc_mount },
    PodSecurityCheck { level: PodSecurityLevel::Baseline, since: 0, run: baseline::seccomp_baseline },
    PodSecurityCheck { level: PodSecurityLevel::Baseline, since: 0, run: baseline::selinux },
    PodSecurityCheck { level: PodSecurityLevel::Baseline, since: 0, run: baseline::sysctls },
    PodSecurityCheck { level: PodSecurityLevel::Baseline, since: 0, run: baseline::windows_host_process },
    PodSecurityCheck { level: PodSecurityLevel::Restricted, since: 8, run: restricted::allow_privilege_escalation },
    PodSecurityCheck { level: PodSecurityLevel::Restricted, since: 22, run: restricted::restricted_capabilities },
    PodSecurityCheck { level: PodSecurityLevel::Restricted, since: 0, run: restricted::restricted_volumes },
    PodSecurityCheck { level: PodSecurityLevel::Restricted, since: 0, run: restricted::run_as_non_root },
    PodSecurityCheck { level: PodSecurityLevel::Restricted, since: 23, run: restricted::run_as_user },
    PodSecurityCheck { level: PodSecurityLevel::Restricted, since: 19, run: restricted::seccomp_restricted },
];

/// Returns all violations of `wanted` as one text; `None` if there are none.
pub fn violations(pod: &CheckedPod<'_>, wanted: LevelVersion) -> Option<String> {
    let applies = |check: &&PodSecurityCheck| wanted.level >= check.level && wanted.version.at_least(check.since);
    let findings: Vec<String> = CHECKS
        .iter()
        .filter(applies)
        .filter_map(|check| (check.run)(pod, wanted.version))
        .map(|(reason, detail)| if detail.is_empty() { reason } else { format!("{reason} ({detail})") })
        .collect();
    (!findings.is_empty()).then(|| findings.join(", "))
}

#[cfg(test)]
#[path = "checks_tests.rs"]
mod tests;
