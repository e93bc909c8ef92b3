//! The checks of the Pod Security Standards. Each returns a short reason and a detail, in upstream's words.
//!
//! `hostUsers: false` relaxes none of them. Upstream lets such pods run as root and unmask `/proc` since 1.35, because
//! all kubelets that it then supports either give a pod its own users or fail it. Agents of Coracle's first release
//! ignore the field: root in the pod is root on their node. The relaxation would require proof that the cluster has no
//! such agent.

use super::level::{Level, LevelVersion, Version};
use super::visit::{Finding, Pod};
use super::{baseline, restricted};

/// A check, the level that it belongs to, and the minor version that introduced it.
struct Check {
    level: Level,
    since: u32,
    run: fn(&Pod<'_>, Version) -> Option<Finding>,
}

const CHECKS: &[Check] = &[
    Check { level: Level::Baseline, since: 0, run: baseline::apparmor },
    Check { level: Level::Baseline, since: 0, run: baseline::baseline_capabilities },
    Check { level: Level::Baseline, since: 0, run: baseline::host_namespaces },
    Check { level: Level::Baseline, since: 0, run: baseline::host_path_volumes },
    Check { level: Level::Baseline, since: 0, run: baseline::host_ports },
    Check { level: Level::Baseline, since: 34, run: baseline::host_probes_and_lifecycle },
    Check { level: Level::Baseline, since: 0, run: baseline::privileged },
    Check { level: Level::Baseline, since: 0, run: baseline::proc_mount },
    Check { level: Level::Baseline, since: 0, run: baseline::seccomp_baseline },
    Check { level: Level::Baseline, since: 0, run: baseline::selinux },
    Check { level: Level::Baseline, since: 0, run: baseline::sysctls },
    Check { level: Level::Baseline, since: 0, run: baseline::windows_host_process },
    Check { level: Level::Restricted, since: 8, run: restricted::allow_privilege_escalation },
    Check { level: Level::Restricted, since: 22, run: restricted::restricted_capabilities },
    Check { level: Level::Restricted, since: 0, run: restricted::restricted_volumes },
    Check { level: Level::Restricted, since: 0, run: restricted::run_as_non_root },
    Check { level: Level::Restricted, since: 23, run: restricted::run_as_user },
    Check { level: Level::Restricted, since: 19, run: restricted::seccomp_restricted },
];

/// Returns all violations of `wanted` as one text; `None` if there are none.
pub fn violations(pod: &Pod<'_>, wanted: LevelVersion) -> Option<String> {
    let applies = |check: &&Check| wanted.level >= check.level && wanted.version.at_least(check.since);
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
