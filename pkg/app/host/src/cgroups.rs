//! Checks the cgroup controllers that containers use.

use std::path::Path;

use crate::finding::HostCheckResult;

pub const ROOT: &str = "/sys/fs/cgroup";

/// The controllers of each version, with what fails without one. `None` means that no container starts.
type Controllers = &'static [(&'static str, Option<&'static str>)];
const CPUSET: (&str, Option<&str>) = ("cpuset", Some("--cpu-manager-policy static"));
const PIDS: (&str, Option<&str>) = ("pids", Some("limits of processes"));
const V2: Controllers = &[("cpu", None), ("memory", None), CPUSET, PIDS];
const V1: Controllers = &[
    ("cpu", None),
    ("devices", None),
    ("memory", Some("limits and metrics of memory")),
    ("cpuacct", Some("metrics of CPU")),
    ("freezer", Some("pausing containers")),
    CPUSET,
    PIDS,
];

/// One finding for each missing controller, or one that says that all are there.
pub fn check(root: &Path) -> Vec<HostCheckResult> {
    findings(root, &["memory"])
}

/// The first missing controller without which no container starts. With version 1, they start without that for memory.
pub fn fatal(root: &Path) -> Option<HostCheckResult> {
    findings(root, &[]).into_iter().find(|finding| finding.needed && finding.remedy.is_some())
}

fn findings(root: &Path, also_needed: &[&str]) -> Vec<HostCheckResult> {
    let unified = std::fs::read_to_string(root.join("cgroup.controllers")).ok();
    let (version, controllers) = if unified.is_some() { ("v2", V2) } else { ("v1", V1) };
    let has = |name: &str| match &unified {
        Some(names) => names.split_whitespace().any(|found| found == name),
        None => root.join(name).join("cgroup.procs").exists(),
    };
    let finding = |(name, purpose): &(&str, Option<&str>)| HostCheckResult {
        what: format!(
            "the cgroup controller {name} ({version}){}",
            purpose.map(|it| format!(", for {it}")).unwrap_or_default()
        ),
        remedy: Some(remedy(name)),
        needed: purpose.is_none() || also_needed.contains(name),
    };
    let missing: Vec<HostCheckResult> = controllers.iter().filter(|(name, _)| !has(name)).map(finding).collect();
    let is_unmounted = unified.is_none() && missing.len() == controllers.len();
    if missing.is_empty() || is_unmounted {
        let remedy = is_unmounted.then(|| format!("mount cgroup2 on {ROOT}"));
        return vec![HostCheckResult { what: format!("control groups ({version})"), remedy, needed: true }];
    }
    missing
}

fn remedy(controller: &str) -> String {
    let on_machine = match controller {
        "memory" => "add cgroup_enable=memory to the kernel's command line (Raspberry Pi OS: /boot/firmware/cmdline.txt) and reboot".to_owned(),
        _ => format!("boot a kernel that has it, without cgroup_disable={controller}"),
    };
    format!("{on_machine}; in a container, let the host delegate it")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn missing_controllers_are_named() {
        for (is_unified, present, what, remedy, needed) in [
            (true, "cpuset cpu io memory pids", "control groups (v2)", None, true),
            (true, "cpuset cpu io pids", "memory (v2)", Some("cgroup_enable=memory"), true),
            (true, "cpuset memory pids", "cpu (v2)", Some("delegate"), true),
            (true, "cpu memory pids", "cpuset (v2)", Some("delegate"), false),
            (false, "cpu cpuacct cpuset freezer memory pids", "devices (v1)", Some("kernel"), true),
            (false, "cpu cpuacct cpuset devices freezer pids", "memory (v1)", Some("cmdline.txt"), true),
            (false, "", "control groups", Some("mount"), true),
        ] {
            let root = tempfile::tempdir().unwrap();
            if is_unified {
                std::fs::write(root.path().join("cgroup.controllers"), present).unwrap();
            }
            for name in present.split_whitespace() {
                std::fs::create_dir_all(root.path().join(name).join("cgroup.procs")).unwrap();
            }
            assert_eq!(fatal(root.path()).is_some(), needed && remedy.is_some() && what != "memory (v1)", "{present}");
            let [found] = &check(root.path())[..] else { panic!("several findings for {present}") };
            assert!(found.what.contains(what) && found.needed == needed, "{present}: {}", found.what);
            assert_eq!(
                found.remedy.as_ref().map(|text| remedy.is_some_and(|part| text.contains(part))),
                remedy.map(|_| true)
            );
        }
    }
}
