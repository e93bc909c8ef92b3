//! Ends the pods of this node, and removes their control groups and network namespaces. Another kubelet may use the same
//! places, so a pod is ours only if we have its directory.

use std::fs;
use std::path::{Component, Path, PathBuf};

use component_base::cleanup::{Unmount, unmount_below};
use component_base::programs::answer;
use rustix::process::Signal;
use serde_json::Value;

use super::processes::{Process, stop, terminate, with_descendants};
use crate::directories::NodeDirectories;
use crate::service::ServiceManager;
use crate::{entries, remove_file};

/// The runtime's CNI library keeps a file for each pod here.
const CNI_RESULTS: &str = "/var/lib/cni/results";

/// The shims of the node's private containerd. Each pod has one.
pub fn shims(run_dir: &Path) -> anyhow::Result<Vec<i32>> {
    let socket = run_dir.join("containerd/containerd.sock");
    Process::matching(|process| {
        process.name().starts_with("containerd-shim") && process.has_option("-address", &socket)
    })
}

/// Pods first: without containers, shims end by themselves, but containers do not end without a shim.
pub fn stop_all(directories: &NodeDirectories) -> anyhow::Result<()> {
    stop(&with_descendants(shims(&directories.run)?)?, Signal::KILL, 5);

    let pods = directories.pods()?;
    let groups = cgroups_below(host::cgroups::ROOT.as_ref());
    for group in groups.iter().filter(|group| pod_of(group).is_some_and(|uid| pods.contains(&uid))) {
        empty_and_remove(group);
    }

    let config = directories.data.join("agent/containerd/config.toml");
    terminate(
        &Process::matching(|process| process.is_named("containerd") && process.has_option("--config", &config))?,
        5,
    );

    stop_empty_slices();
    let is_parent_of_pods = |group: &&PathBuf| {
        ["kubepods", "kubepods/besteffort", "kubepods/burstable"].iter().any(|end| group.ends_with(end))
    };
    for group in groups.iter().filter(is_parent_of_pods) {
        let _ = fs::remove_dir(group);
    }
    Ok(())
}

/// Children come first. A group may vanish meanwhile.
fn cgroups_below(directory: &Path) -> Vec<PathBuf> {
    let mut found = Vec::new();
    for entry in fs::read_dir(directory).into_iter().flatten().flatten() {
        if entry.file_type().is_ok_and(|kind| kind.is_dir()) {
            found.extend(cgroups_below(&entry.path()));
            found.push(entry.path());
        }
    }
    found
}

/// The UID of the pod that has this group, with either cgroup driver.
fn pod_of(group: &Path) -> Option<String> {
    let mut names = group.iter().filter_map(|name| name.to_str());
    names.find(|name| ["kubepods", "kubepods.slice"].contains(name))?;
    names.find_map(|name| match name.strip_suffix(".slice") {
        Some(slice) => Some(slice.split_once("-pod")?.1.replace('_', "-")),
        None => name.strip_prefix("pod").map(str::to_owned),
    })
}

/// For containers without a shim.
fn empty_and_remove(group: &Path) {
    // Processes that a killed runc left frozen would never end.
    for (file, thawed) in [("freezer.state", "THAWED"), ("cgroup.freeze", "0")] {
        if group.join(file).exists() {
            let _ = fs::write(group.join(file), thawed);
        }
    }

    let members = fs::read_to_string(group.join("cgroup.procs")).unwrap_or_default();
    stop(&Vec::from_iter(members.lines().filter_map(|id| id.parse().ok())), Signal::KILL, 5);
    let _ = fs::remove_dir(group);
}

/// systemd keeps them. A slice with processes belongs to another kubelet.
fn stop_empty_slices() {
    if ServiceManager::running() != Some(ServiceManager::Systemd) {
        return;
    }

    let listing = answer("systemctl", &["list-units", "--all", "--plain", "--no-legend", "--type=slice", "kubepods*"]);
    for slice in listing.unwrap_or_default().lines().filter_map(|line| line.split_whitespace().next()) {
        let Some(group) = answer("systemctl", &["show", "--property=ControlGroup", "--value", slice]) else { continue };
        let events = fs::read_to_string(format!("{}{}/cgroup.events", host::cgroups::ROOT, group.trim()));
        if !events.is_ok_and(|events| events.contains("populated 1")) {
            answer("systemctl", &["--quiet", "stop", slice]);
        }
    }
}

/// The network namespaces of pods are outside of our directories.
pub fn remove_networks(directories: &NodeDirectories) -> anyhow::Result<()> {
    let pods = directories.pods()?;
    for file in entries(CNI_RESULTS.as_ref())? {
        let Some(name) = file.file_name().and_then(|name| name.to_str()?.strip_prefix("coracle-")) else { continue };
        let result: Value = apimachinery::json::from_slice(&fs::read(&file).unwrap_or_default()).unwrap_or_default();
        if !owner_of(&result).is_some_and(|uid| pods.iter().any(|pod| pod == uid)) {
            continue;
        }

        if let Some(namespace) = namespace_of(&result) {
            let _ = unmount_below(namespace, Unmount::Lazily);
            let _ = fs::remove_file(namespace);
        }
        let sandbox = name.rsplit_once('-').map_or(name, |(sandbox, _)| sandbox);
        remove_file(&file.with_file_name(format!("cni-loopback-{sandbox}-lo")))?;
        remove_file(&file)?;
    }

    for directory in Path::new(CNI_RESULTS).ancestors().take(2) {
        let _ = fs::remove_dir(directory);
    }
    Ok(())
}

fn owner_of(result: &Value) -> Option<&str> {
    result["cniArgs"].as_array()?.iter().find(|pair| pair[0] == "K8S_POD_UID")?[1].as_str()
}

fn namespace_of(result: &Value) -> Option<&Path> {
    let path = Path::new(result["result"]["interfaces"].as_array()?.iter().find_map(|it| it["sandbox"].as_str())?);
    let is_plain = matches!(path.components().next_back(), Some(Component::Normal(_)));
    (is_plain && ["/run/netns", "/var/run/netns"].map(Path::new).contains(&path.parent()?)).then_some(path)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_group_names_its_pod_with_either_driver() {
        for (group, expected) in [
            ("/sys/fs/cgroup/cpu/kubepods/burstable/poda-b/123", Some("a-b")),
            (
                "/sys/fs/cgroup/kubepods.slice/kubepods-burstable.slice/kubepods-burstable-poda_b.slice/c.scope",
                Some("a-b"),
            ),
            ("/sys/fs/cgroup/kubepods.slice/kubepods-poda_b.slice", Some("a-b")),
            ("/sys/fs/cgroup/kubepods.slice/kubepods-burstable.slice", None),
            ("/sys/fs/cgroup/machine.slice/poda-b", None),
        ] {
            assert_eq!(pod_of(group.as_ref()).as_deref(), expected, "{group}");
        }
    }

    #[test]
    fn only_a_file_among_the_network_namespaces_is_removed() {
        let is_removed = |path| namespace_of(&json!({"result": {"interfaces": [{}, {"sandbox": path}]}})).is_some();
        let paths = ["/var/run/netns/cni-1", "/run/netns/..", "/run/netns/../x", "/run/netns/", "/proc/1/ns/net"];
        assert_eq!(paths.map(is_removed), [true, false, false, false, false]);
    }
}
