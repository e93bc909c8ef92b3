//! Splits patches of containerd's configuration. Mirrors and logins go to `registries.yaml`, because containerd refuses
//! them beside the directory of hosts that Coracle uses. The rest becomes a drop-in.

use serde_json::json;
use toml::{Table, Value};

use crate::field::{FileField, parse_yaml};
use crate::foreign;
use crate::request::ClusterRequest;

/// The plugins that have had the section `registry`.
const PLUGINS: [&str; 3] = ["cri", "io.containerd.grpc.v1.cri", "io.containerd.cri.v1.images"];

pub(super) fn apply(patches: &FileField<'_>, request: &mut ClusterRequest) {
    for patch in patches.items() {
        let Some(mut table) = patch.toml() else { continue };

        for plugin in PLUGINS {
            let section =
                table.get_mut("plugins").and_then(|all| all.get_mut(plugin)?.get_mut("registry")?.as_table_mut());
            if let Some(section) = section {
                take_registries(section, &patch, request);
            }
        }
        if table.values().any(has_values) {
            request.description.containerd.push(table.to_string());
        }
    }
    foreign::redirect_container_mirrors(request, patches);
}

fn take_registries(section: &mut Table, patch: &FileField<'_>, request: &mut ClusterRequest) {
    let description = &mut request.description;
    for key in ["mirrors", "configs", "auths"] {
        // All scalars become texts, as in every other file.
        let entries = patch.accept(parse_yaml(&json!(section.remove(key)).to_string())).unwrap_or_default();
        for (registry, entry) in patch.holding(&entries).entries() {
            description.registries[key][registry] = entry.value.clone();
        }
    }

    // Without a mount, a script of the project fills this directory through `docker exec`.
    let Some(directory) = section.get("config_path").and_then(Value::as_str) else { return };
    let mut mounts = description.nodes.iter().flat_map(|node| &node.mounts);
    if !mounts
        .any(|mount| mount.target.starts_with(directory) || std::path::Path::new(directory).starts_with(&mount.target))
    {
        patch.note(format!(
            "config_path is left out, because no mount fills {directory}; the cluster has its own registry"
        ));
        section.remove("config_path");
    }
}

fn has_values(value: &Value) -> bool {
    value.as_table().is_none_or(|table| table.values().any(has_values))
}
