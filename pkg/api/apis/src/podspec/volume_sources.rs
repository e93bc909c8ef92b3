//! Volume sources on the node; `volume_remote` has the others.

use apimachinery::field::{Error, ErrorList, Path};
use apimachinery::validation::is_dns1123_subdomain;
use serde_json::Value;

use super::volume_files::{downward_files, keys_to_paths, mode};
pub use super::volume_remote::{VolumeSourceOwner, driver_name};
use super::{projected, volume_remote};
use crate::check;
use crate::claim;
use crate::tree::JsonFields;

/// Rules for local sources that pods and persistent volumes have in common, and for remote ones.
pub fn validate_common(errors: &mut ErrorList, at: &Path, kind: &str, source: &Value, owner: VolumeSourceOwner<'_>) {
    match kind {
        "hostPath" => host_path(errors, at, source),
        "local" => {
            check::required(errors, at, source, "path");
            check::no_backsteps(errors, &at.child("path"), source.text("path"));
        }
        kind => volume_remote::validate(errors, at, kind, source, owner),
    }
}

/// Checks the source `kind` of the pod's volume `name` at `volume_at`.
pub fn validate(errors: &mut ErrorList, volume_at: &Path, kind: &str, source: &Value, name: &str, pod_name: &str) {
    let at = volume_at.child(shown(kind));
    match kind {
        "emptyDir" => empty_dir(errors, &at, source),
        "gitRepo" => {
            check::required(errors, &at, source, "repository");
            check::descending_path(errors, &at.child("directory"), source.text("directory"));
        }
        "persistentVolumeClaim" => check::required(errors, &at, source, "claimName"),
        "secret" | "configMap" => {
            check::required(errors, &at, source, if kind == "secret" { "secretName" } else { "name" });
            mode(errors, &at, source, "defaultMode");
            keys_to_paths(errors, &at, source);
        }
        "downwardAPI" => {
            mode(errors, &at, source, "defaultMode");
            downward_files(errors, &at, source);
        }
        "projected" => projected::validate(errors, &at, source),
        "ephemeral" => ephemeral(errors, volume_at, source, name, pod_name),
        "image" => {
            check::required(errors, &at, source, "reference");
            check::choice(errors, &at, source, "pullPolicy", &["Always", "IfNotPresent", "Never"]);
        }
        "iscsi" => {
            validate_common(errors, &at, kind, source, VolumeSourceOwner::Pod(name));
            volume_remote::iscsi_length(errors, || volume_at.child("name"), name, name, source);
        }
        kind => validate_common(errors, &at, kind, source, VolumeSourceOwner::Pod(name)),
    }
}

/// The name of a source in errors, if it differs from its field.
pub fn shown(kind: &str) -> &str {
    match kind {
        "gcePersistentDisk" => "persistentDisk",
        kind => kind,
    }
}

fn empty_dir(errors: &mut ErrorList, at: &Path, source: &Value) {
    if crate::quantity::parse(source.field("sizeLimit")).is_some_and(|q| q.is_negative()) {
        let why = "SizeLimit field must be a valid resource quantity";
        errors.push(Error::forbidden(&at.child("sizeLimit"), why));
    }
}

fn host_path(errors: &mut ErrorList, at: &Path, source: &Value) {
    const TYPES: &[&str] =
        &["", "BlockDevice", "CharDevice", "Directory", "DirectoryOrCreate", "File", "FileOrCreate", "Socket"];
    if source.text("path").is_empty() {
        errors.push(Error::required(&at.child("path"), ""));
        return;
    }
    check::no_backsteps(errors, &at.child("path"), source.text("path"));
    check::optional_choice(errors, at, source, "type", TYPES);
}

fn ephemeral(errors: &mut ErrorList, volume_at: &Path, source: &Value, name: &str, pod_name: &str) {
    let at = volume_at.child("ephemeral").child("volumeClaimTemplate");
    if !source.has("volumeClaimTemplate") {
        errors.push(Error::required(&at, ""));
        return;
    }
    let template = source.field("volumeClaimTemplate");
    template_metadata(errors, &at.child("metadata"), template.field("metadata"));
    claim::validate_spec(errors, &at.child("spec"), template.field("spec"));
    if !pod_name.is_empty() && !name.is_empty() {
        let claim = format!("{pod_name}-{name}");
        for reason in is_dns1123_subdomain(&claim) {
            errors.push(Error::invalid(&volume_at.child("name"), name, format!("PVC name {claim:?}: {reason}")));
        }
    }
}

/// Only labels and annotations of a claim template are used; anything else would be lost silently.
fn template_metadata(errors: &mut ErrorList, at: &Path, metadata: &Value) {
    check::annotations(errors, &at.child("annotations"), metadata.field("annotations"));
    check::labels(errors, &at.child("labels"), metadata.field("labels"));
    for field in metadata.as_object().into_iter().flat_map(serde_json::Map::keys) {
        if !matches!(&**field, "annotations" | "labels" | "creationTimestamp") {
            errors.push(Error::forbidden(&at.child(field), "cannot be set"));
        }
    }
}
