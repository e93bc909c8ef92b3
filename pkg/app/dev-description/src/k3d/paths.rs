//! k3d's volumes and files. What they put into the directories of k3s also goes to those of Coracle.

use std::path::{Path, PathBuf};

use config::dev::HostMount;

use super::filters;
use crate::field::FileField;
use crate::request::{ClusterRequest, FileContext, read_named};
use crate::{foreign, own_file};

const MANIFESTS: &str = "/var/lib/rancher/k3s/server/manifests";
const SHORTCUTS: [(&str, &str); 5] = [
    ("k3s-storage", "/var/lib/rancher/k3s/storage"),
    ("k3s-manifests", MANIFESTS),
    ("k3s-manifests-custom", "/var/lib/rancher/k3s/server/manifests/custom"),
    ("k3s-containerd", "/var/lib/rancher/k3s/agent/etc/containerd/config.toml.tmpl"),
    ("k3s-registry-config", "/etc/rancher/k3s/registries.yaml"),
];
const COUNTERPARTS: [(&str, &str); 5] = [
    ("/etc/rancher/k3s", "/etc/coracle"),
    (MANIFESTS, "/var/lib/coracle/server/manifests"),
    ("/var/lib/rancher/k3s/storage", "/var/lib/coracle/storage"),
    ("/var/lib/rancher/k3s/agent/images", "/var/lib/coracle/agent/images"),
    ("/var/lib/rancher/credentialprovider", "/var/lib/coracle/credentialprovider"),
];

fn replace_start(path: &Path, table: &[(&str, &str)]) -> Option<PathBuf> {
    table.iter().find_map(|(from, to)| Some(Path::new(to).join(path.strip_prefix(from).ok()?).components().collect()))
}

/// The path itself stays among them, because settings and pods may name it.
fn targets(text: &str, field: &FileField<'_>) -> Vec<PathBuf> {
    let path = replace_start(text.as_ref(), &SHORTCUTS).unwrap_or_else(|| text.into());
    let counterpart = replace_start(&path, &COUNTERPARTS);
    if counterpart.is_none() && path.starts_with("/var/lib/rancher") {
        field.note(format!("Coracle uses {} only if a setting names it", path.display()));
    }
    [path].into_iter().chain(counterpart).collect()
}

pub(super) fn read_volume(item: &FileField<'_>, context: &FileContext, request: &mut ClusterRequest) {
    let [volume, filters] = item.keys(["volume", "nodeFilters"]);
    let Some(text) = volume.required().text() else { return };
    let (source, target, modes) = match text.split(':').collect::<Vec<_>>()[..] {
        [path] => (path, path, ""),
        [source, target] if !source.is_empty() => (source, target, ""),
        [source, target, modes] if !source.is_empty() && !modes.contains('/') => (source, target, modes),
        _ => return volume.refuse("expected SOURCE:TARGET or SOURCE:TARGET:ro, with paths of Linux"),
    };
    let mut source = source.to_owned();
    if !source.contains('/') && !source.starts_with('.') {
        source = context.volumes_directory.join(source).display().to_string();
        volume.note(format!("this volume is the directory {source}, which outlasts the cluster"));
    }

    for target in targets(target, &volume) {
        let Some(mut mount) = foreign::docker_mount(&source, &target.to_string_lossy(), &volume, context, request)
        else {
            return;
        };
        apply_modes(&mut mount, modes, &volume);
        for node in filters::chosen(&filters, &mut request.description.nodes) {
            node.add_mount(mount.clone(), &volume);
        }
    }
}

fn apply_modes(mount: &mut HostMount, modes: &str, volume: &FileField<'_>) {
    for mode in modes.split(',') {
        match mode {
            "" | "rw" | "private" | "rprivate" | "cached" | "delegated" | "consistent" => {}
            "ro" => mount.is_read_only = true,
            "slave" | "rslave" => foreign::follow_host(mount, false, volume),
            "shared" | "rshared" => foreign::follow_host(mount, true, volume),
            "z" | "Z" => volume.note("Coracle does not change the labels of your files"),
            other => volume.refuse(format!("unknown option {other}")),
        }
    }
}

pub(super) fn read_file(item: &FileField<'_>, context: &FileContext, request: &mut ClusterRequest) {
    let [source, destination, _comment, filters] = item.keys(["source", "destination", "description", "nodeFilters"]);
    let (Some(given), Some(path)) = (source.required().text(), destination.required().text()) else { return };
    let text = if given.contains('\n') {
        Some(given.to_owned())
    } else {
        read_named(&context.file_directory.join(given), &source)
    };
    let Some(text) = text else { return };

    let targets = targets(path, &destination);
    for node in filters::chosen(&filters, &mut request.description.nodes) {
        for target in &targets {
            own_file::add_file(node, target, &text, &destination);
        }
    }
}
