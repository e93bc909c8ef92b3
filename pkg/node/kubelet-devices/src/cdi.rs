//! The Container Device Interface, for runtimes that do not know it: reads the files in which drivers describe what comes
//! with a device. Newer runtimes get only the devices' names.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use apimachinery::decode::{self, ContentType};
use apimachinery::json;
use component_base::files;
use cri::v1;
use serde::Deserialize;
use serde_json::{Map, Value};

use crate::devices::{DeviceFile, DeviceGrant, DeviceMount};

/// The directories of the files. A device in a later one counts more.
pub const DIRECTORIES: [&str; 2] = ["/etc/cdi", "/var/run/cdi"];
/// The first version of containerd that knows the interface.
const CONTAINERD: (u32, u32) = (1, 7);

#[derive(Debug, thiserror::Error)]
pub enum CdiError {
    #[error("CDI device injection failed: unresolvable CDI devices {0}")]
    Unresolvable(String),
    #[error("CDI device {device} needs containerd {}.{} or later on this node, because of its {field}", CONTAINERD.0, CONTAINERD.1)]
    TooNew { device: String, field: String },
}

/// Whether the runtime is known not to support the interface.
pub fn is_unknown_to(runtime: &v1::VersionResponse) -> bool {
    let mut numbers = runtime.runtime_version.trim_start_matches('v').split('.').map(|part| part.parse::<u32>().ok());
    let found = numbers.next().flatten().zip(numbers.next().flatten());
    runtime.runtime_name == "containerd" && found.is_some_and(|found| found < CONTAINERD)
}

/// The content of a file.
#[derive(Debug, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct CdiSpec {
    kind: String,
    devices: Vec<CdiDevice>,
    /// What comes with each of the devices.
    container_edits: ContainerEdits,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct CdiDevice {
    name: String,
    container_edits: ContainerEdits,
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct ContainerEdits {
    env: Vec<String>,
    device_nodes: Vec<DeviceNode>,
    mounts: Vec<SpecMount>,
    /// What only a runtime can do, such as hooks.
    #[serde(flatten)]
    others: Map<String, Value>,
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct DeviceNode {
    path: String,
    host_path: String,
    permissions: String,
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct SpecMount {
    host_path: String,
    container_path: String,
    options: Vec<String>,
    r#type: String,
}

/// Returns what a container gets with `devices`, which have names like `vendor.com/gpu=0`.
pub fn resolve(devices: &[String], directories: &[&Path]) -> Result<DeviceGrant, CdiError> {
    let mut known: BTreeMap<String, Vec<ContainerEdits>> = BTreeMap::new();
    for spec in directories.iter().flat_map(|directory| files(directory)).filter_map(|file| read(&file)) {
        for device in spec.devices {
            let edits = vec![spec.container_edits.clone(), device.container_edits];
            known.insert(format!("{}={}", spec.kind, device.name), edits);
        }
    }
    let missing: Vec<&str> = devices.iter().filter(|id| !known.contains_key(*id)).map(String::as_str).collect();
    if !missing.is_empty() {
        return Err(CdiError::Unresolvable(missing.join(", ")));
    }
    let mut all = DeviceGrant::default();
    for (device, edits) in devices.iter().filter_map(|id| Some((id, known.get(id)?))) {
        for edits in edits {
            let grant = granted(edits).map_err(|field| CdiError::TooNew { device: device.clone(), field });
            add(&mut all, grant?);
        }
    }
    Ok(all)
}

/// The edits of a file come with each of its devices, but only once.
fn add(all: &mut DeviceGrant, mut more: DeviceGrant) {
    more.mounts.retain(|mount| !all.mounts.contains(mount));
    more.devices.retain(|device| !all.devices.contains(device));
    all.add(more);
}

fn files(directory: &Path) -> Vec<PathBuf> {
    let entries = files::or_problem(directory, std::fs::read_dir(directory))
        .into_iter()
        .flatten()
        .flatten()
        .map(|entry| entry.path());
    let mut files: Vec<PathBuf> =
        entries.filter(|path| path.extension().is_some_and(|end| end == "json" || end == "yaml")).collect();
    files.sort();
    files
}

fn read(file: &Path) -> Option<CdiSpec> {
    let kind = if file.extension().is_some_and(|end| end == "json") { ContentType::Json } else { ContentType::Yaml };
    // It may have been removed since.
    let text = files::or_problem(file, std::fs::read(file))?;
    let decoded = decode::decode(&text, kind).map_err(|error| error.to_string());
    let spec = decoded.and_then(|of| json::from_value(&of.object).map_err(|error| error.to_string()));
    spec.map_err(|error| tracing::warn!(file = %file.display(), error, "skipping an unreadable file of CDI devices"))
        .ok()
}

/// Returns the name of a field that only a runtime can handle as the error.
fn granted(edits: &ContainerEdits) -> Result<DeviceGrant, String> {
    let is_empty = |value: &Value| value.is_null() || value.as_array().is_some_and(Vec::is_empty);
    if let Some((field, _)) = edits.others.iter().find(|(_, value)| !is_empty(value)) {
        return Err(field.clone());
    }
    if let Some(mount) = edits.mounts.iter().find(|mount| !matches!(mount.r#type.as_str(), "" | "none" | "bind")) {
        return Err(format!("mount of type {}", mount.r#type));
    }
    let or = |text: &str, default: &str| if text.is_empty() { default.to_owned() } else { text.to_owned() };
    let environment = edits.env.iter().filter_map(|text| text.split_once('='));
    let mount = |mount: &SpecMount| DeviceMount {
        container: mount.container_path.clone(),
        host: mount.host_path.clone(),
        is_read_only: mount.options.iter().any(|option| option == "ro"),
    };
    let device = |node: &DeviceNode| DeviceFile {
        container: node.path.clone(),
        host: or(&node.host_path, &node.path),
        permissions: or(&node.permissions, "rwm"),
    };
    Ok(DeviceGrant {
        environment: environment.map(|(name, value)| (name.to_owned(), value.to_owned())).collect(),
        mounts: edits.mounts.iter().map(mount).collect(),
        devices: edits.device_nodes.iter().map(device).collect(),
        ..DeviceGrant::default()
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    const GPU: &str = "
cdiVersion: 0.6.0
kind: vendor.com/gpu
devices:
- name: '0'
  containerEdits:
    env: [GPU=0]
    deviceNodes: [{path: /dev/gpu0}, {path: /dev/ctl, hostPath: /dev/gpu-ctl, permissions: r}]
- name: '1'
  containerEdits:
    env: [GPU=1]
    hooks: [{hookName: createContainer, path: /usr/bin/hook}]
containerEdits:
  env: [DRIVER=7]
  mounts: [{hostPath: /lib/gpu, containerPath: /lib/gpu, options: [ro, bind]}]
";

    #[test]
    fn devices_are_resolved_from_files_and_the_last_directory_counts() {
        let directories = [tempfile::tempdir().expect("a directory"), tempfile::tempdir().expect("a directory")];
        let paths = [directories[0].path(), directories[1].path()];
        std::fs::write(paths[0].join("gpu.yaml"), GPU).expect("written");
        std::fs::write(paths[0].join("broken.json"), "{").expect("written");
        let resolve = |id: &str| resolve(&[id.to_owned()], &paths);

        let grant = resolve("vendor.com/gpu=0").expect("it is there");
        let variables: Vec<String> = grant.environment.iter().map(|(name, value)| format!("{name}={value}")).collect();
        assert_eq!(variables, ["DRIVER=7", "GPU=0"]);
        let devices: Vec<String> =
            grant.devices.iter().map(|one| [&*one.container, &one.host, &one.permissions].join(" ")).collect();
        assert_eq!(devices, ["/dev/gpu0 /dev/gpu0 rwm", "/dev/ctl /dev/gpu-ctl r"]);
        assert!(grant.mounts.len() == 1 && grant.mounts[0].is_read_only);

        let message = resolve("vendor.com/gpu=1").expect_err("hooks").to_string();
        assert_eq!(
            message,
            "CDI device vendor.com/gpu=1 needs containerd 1.7 or later on this node, because of its hooks"
        );
        let message = resolve("vendor.com/gpu=2").expect_err("unknown").to_string();
        assert_eq!(message, "CDI device injection failed: unresolvable CDI devices vendor.com/gpu=2");

        let newer = r#"{"kind": "vendor.com/gpu", "devices": [{"name": "0", "containerEdits": {"env": ["GPU=new"]}}]}"#;
        std::fs::write(paths[1].join("gpu.json"), newer).expect("written");
        assert_eq!(resolve("vendor.com/gpu=0").expect("it is there").environment["GPU"], "new");
    }

    #[test]
    fn runtimes_that_do_not_know_the_interface_are_known_by_their_version() {
        for (name, version, is_unknown) in [
            ("containerd", "1.6.20~ds1", true),
            ("containerd", "v1.7.0", false),
            ("containerd", "2.1.4", false),
            ("containerd", "unknown", false),
            ("cri-o", "1.20.0", false),
        ] {
            let runtime_name = name.to_owned();
            let runtime_version = version.to_owned();
            let runtime = v1::VersionResponse { runtime_name, runtime_version, ..Default::default() };
            assert_eq!(is_unknown_to(&runtime), is_unknown, "{name} {version}");
        }
    }
}
