//! Validation of PersistentVolumes.

use apimachinery::field::{Error, ErrorList, Path};
use apimachinery::validation::is_dns1123_subdomain;
use apimachinery::{Object, meta::ObjectExt};
use serde_json::{Map, Value};

use super::claim_update::basic_quantity;
use crate::check;
use crate::claim::{CLASS_ANNOTATION, VOLUME_MODES, access_modes, annotation_warning, positive};
use crate::podspec::warnings::{new_node_label, node_terms, source_warnings};
use crate::podspec::{affinity, volume_sources};
use crate::tree::JsonFields;

/// In the order of the checks: of two sources, the later one is refused.
const SOURCES: &[&str] = &[
    "hostPath",
    "gcePersistentDisk",
    "awsElasticBlockStore",
    "glusterfs",
    "flocker",
    "nfs",
    "rbd",
    "quobyte",
    "cephfs",
    "iscsi",
    "cinder",
    "fc",
    "flexVolume",
    "azureFile",
    "vsphereVolume",
    "photonPersistentDisk",
    "portworxVolume",
    "azureDisk",
    "scaleIO",
    "local",
    "storageos",
    "csi",
];

fn sources(spec: &Value) -> impl Iterator<Item = (&'static str, &Value)> {
    SOURCES.iter().map(|kind| (*kind, spec.field(kind))).filter(|(_, source)| !source.is_null())
}

pub fn validate(volume: &Object) -> ErrorList {
    let mut errors = ErrorList::new();
    let at = Path::new("spec");
    let spec = volume.field("spec");
    if spec.list("accessModes").is_empty() {
        errors.push(Error::required(&at.child("accessModes"), ""));
    }
    access_modes(&mut errors, &at, spec);
    capacity(&mut errors, &at.child("capacity"), spec);
    const POLICY: &str = "persistentVolumeReclaimPolicy";
    check::optional_choice(&mut errors, &at, spec, POLICY, &["Delete", "Recycle", "Retain"]);
    node_affinity(&mut errors, &at.child("nodeAffinity"), spec.field("nodeAffinity"));
    source(&mut errors, &at, volume);
    let path = spec.field("hostPath").field("path").as_str();
    if path.is_some_and(is_root) && spec.text(POLICY) == "Recycle" {
        errors.push(Error::forbidden(&at.child(POLICY), "may not be 'recycle' for a hostPath mount of '/'"));
    }
    check::optional_text(&mut errors, &at, spec, "storageClassName", is_dns1123_subdomain);
    check::optional_choice(&mut errors, &at, spec, "volumeMode", VOLUME_MODES);
    attributes_class(&mut errors, &at, spec);
    errors
}

/// Whether a path is equivalent to `/`, like `//` or `/.`.
fn is_root(path: &str) -> bool {
    path.starts_with('/') && path.split('/').all(|part| matches!(part, "" | "." | ".."))
}

fn capacity(errors: &mut ErrorList, at: &Path, spec: &Value) {
    let capacity = spec.field("capacity");
    let count = capacity.as_object().map_or(0, Map::len);
    if count == 0 {
        errors.push(Error::required(at, ""));
    }
    if count != 1 || !capacity.has("storage") {
        errors.push(Error::not_supported(at, capacity.clone(), &["storage"]));
    }
    for (name, value) in spec.entries("capacity") {
        basic_quantity(errors, || at.key(name), value);
        positive(errors, || at.key(name), value);
    }
}

fn node_affinity(errors: &mut ErrorList, at: &Path, affinity: &Value) {
    if affinity.is_null() {
        return;
    }
    match affinity.field("required") {
        Value::Null => errors.push(Error::required(&at.child("required"), "must specify required node constraints")),
        required => affinity::node_selector(errors, &at.child("required"), required),
    }
}

fn source(errors: &mut ErrorList, at: &Path, volume: &Object) {
    let spec = volume.field("spec");
    let mut count = 0;
    for (kind, source) in sources(spec) {
        // Upstream accepts this one as a second source.
        if count > 0 && kind != "flexVolume" {
            errors.push(Error::forbidden(&at.child(shown(kind)), "may not specify more than 1 volume type"));
            continue;
        }
        count += 1;
        let owner = volume_sources::VolumeSourceOwner::Persistent(volume.name());
        volume_sources::validate_common(errors, &at.child(kind), kind, source, owner);
        if kind == "local" && !spec.has("nodeAffinity") {
            errors.push(Error::required(&at.child("nodeAffinity"), "Local volume requires node affinity"));
        }
    }
    if count == 0 {
        errors.push(Error::required(at, "must specify a volume type"));
    }
}

/// The name of a source in upstream's errors, which differs for one of them.
fn shown(kind: &str) -> &str {
    if kind == "cephfs" { "cephFS" } else { kind }
}

fn attributes_class(errors: &mut ErrorList, at: &Path, spec: &Value) {
    const FIELD: &str = "volumeAttributesClassName";
    let Some(class) = spec.field(FIELD).as_str() else { return };
    if class.is_empty() {
        errors.push(Error::required(&at.child(FIELD), "an empty string is disallowed"));
    } else {
        check::text(errors, at, FIELD, class, is_dns1123_subdomain);
    }
    if !spec.has("csi") {
        let why = "has to be specified when using volumeAttributesClassName";
        errors.push(Error::required(&at.child("csi"), why));
    }
}

pub fn validate_update(new: &Object, old: &Object) -> ErrorList {
    let mut errors = validate(new);
    let at = Path::new("spec");
    let spec = new.field("spec");
    let before = old.field("spec");
    if !sources(&with_old_secret(spec, before)).eq(sources(before)) {
        let mut difference = String::new();
        apimachinery::diff::describe(&mut difference, "spec", before, spec);
        let why = format!("spec.persistentvolumesource is immutable after creation\n{difference}");
        errors.push(Error::forbidden(&at.child("persistentvolumesource"), why));
    }
    // Upstream names these fields without their owner.
    check::immutable(&mut errors, &Path::default(), spec, before, "volumeMode");
    if before.has("nodeAffinity") && spec.field("nodeAffinity") != before.field("nodeAffinity") {
        let affinity = spec.field("nodeAffinity");
        if !renamed(before.field("nodeAffinity"), affinity) && !begins_an_epoch(new, old) {
            let why = "field is immutable, except for updating from beta label to GA";
            errors.push(Error::invalid(&Path::new("nodeAffinity"), affinity.clone(), why));
        }
    }
    const CLASS: &str = "volumeAttributesClassName";
    if before.has(CLASS) && !spec.has(CLASS) {
        errors.push(Error::forbidden(&at.child(CLASS), "update from non-nil value to nil is forbidden"));
    }
    errors
}

/// A directory of the packaged provisioner can move to another node. Each change of its affinity raises its epoch by one,
/// so that no ordinary edit moves it by mistake.
fn begins_an_epoch(new: &Object, old: &Object) -> bool {
    let annotation = |volume: &Object, key: &str| {
        volume.field("metadata").field("annotations").field(key).as_str().map(str::to_owned)
    };
    let epoch = |volume| annotation(volume, "coracle.io/epoch").map_or(Some(0), |text| text.parse::<u64>().ok());
    let next = epoch(old).and_then(|epoch| epoch.checked_add(1));
    let is_packaged = annotation(old, "pv.kubernetes.io/provisioned-by").as_deref() == Some("rancher.io/local-path");
    // A restore can also take a hand-written volume with backups to another node.
    (is_packaged || annotation(old, "coracle.io/data-node").is_some())
        && new.field("spec").has("nodeAffinity")
        && next.is_some_and(|next| epoch(new) == Some(next))
}

/// The secret for expanding a CSI volume may be added later.
fn with_old_secret(spec: &Value, before: &Value) -> Value {
    let mut spec = spec.clone();
    if before.has("csi")
        && !before.field("csi").has("controllerExpandSecretRef")
        && let Some(csi) = spec.get_mut("csi").and_then(Value::as_object_mut)
    {
        csi.remove("controllerExpandSecretRef");
    }
    spec
}

/// Whether the only change is that deprecated node labels were replaced by their new names.
fn renamed(before: &Value, after: &Value) -> bool {
    match (before, after) {
        (Value::Object(before), Value::Object(after)) => {
            before.len() == after.len()
                && before.iter().all(|(field, old)| match after.get(field) {
                    Some(new) if field == "key" => old == new || new_node_label(old) == new.as_str(),
                    Some(new) => renamed(old, new),
                    None => false,
                })
        }
        (Value::Array(before), Value::Array(after)) => {
            before.len() == after.len() && before.iter().zip(after).all(|(old, new)| renamed(old, new))
        }
        _ => before == after,
    }
}

pub fn warnings(volume: &Object, _old: Option<&Object>) -> Vec<String> {
    let mut warnings = Vec::new();
    annotation_warning(&mut warnings, volume, CLASS_ANNOTATION, "v1.8", "storageClassName");
    let options = "volume.beta.kubernetes.io/mount-options";
    annotation_warning(&mut warnings, volume, options, "v1.31", "mountOptions");
    let at = Path::new("spec");
    let spec = volume.field("spec");
    if spec.text("persistentVolumeReclaimPolicy") == "Recycle" {
        let at = at.child("persistentVolumeReclaimPolicy");
        warnings.push(format!(
            "{at}: The Recycle reclaim policy is deprecated. Instead, the recommended approach is to use dynamic \
             provisioning."
        ));
    }
    let terms = spec.field("nodeAffinity").field("required").list("nodeSelectorTerms");
    node_terms(&mut warnings, &at.child("nodeAffinity").child("required").child("nodeSelectorTerms"), terms);
    source_warnings(&mut warnings, || at.clone(), spec);
    warnings
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn only_the_next_epoch_moves_a_directory_of_the_packaged_provisioner() {
        let volume = |provisioner: &str, epoch: Option<&str>, node: &str| {
            let term =
                json!({"matchExpressions": [{"key": "kubernetes.io/hostname", "operator": "In", "values": [node]}]});
            let mut annotations = json!({"pv.kubernetes.io/provisioned-by": provisioner});
            epoch.into_iter().for_each(|epoch| annotations["coracle.io/epoch"] = epoch.into());
            json!({"metadata": {"name": "v", "annotations": annotations},
                   "spec": {"local": {"path": "/a"}, "nodeAffinity": {"required": {"nodeSelectorTerms": [term]}}}})
        };
        let ours = "rancher.io/local-path";
        for (provisioner, before, after, moves) in [
            (ours, None, Some("1"), true),
            (ours, Some("1"), Some("2"), true),
            (ours, None, None, false),
            (ours, Some("1"), Some("1"), false),
            (ours, Some("1"), Some("3"), false),
            (ours, Some("x"), Some("x"), false),
            ("other", None, Some("1"), false),
        ] {
            let errors = validate_update(&volume(provisioner, after, "b"), &volume(provisioner, before, "a"));
            let is_refused = errors.iter().any(|error| error.to_string().contains("field is immutable"));
            assert_eq!(is_refused, !moves, "{provisioner} {before:?} {after:?}");
        }
    }
}
