//! VolumeAttachments.

use apimachinery::field::{Error, ErrorList, Path};
use apimachinery::validation::{inclusive_range_error, is_dns1123_subdomain};
use apimachinery::{Object, meta::ObjectExt};
use serde_json::Value;

use super::GROUP;
use crate::cells::age;
use crate::check;
use crate::names;
use crate::podspec::volume_sources::driver_name;
use crate::resource::{KindFunctions, ResourceRow, Subresource, TableColumn};
use crate::tree::JsonFields;

pub const ROW: ResourceRow = ResourceRow {
    answers_deleted: true,
    columns: &[
        TableColumn::NAME,
        TableColumn { format: "name", ..TableColumn::text("Attacher", "Driver that attaches the volume.") },
        TableColumn::text("PV", "Attached volume."),
        TableColumn::text("Node", "Node to which the volume is attached."),
        TableColumn { type_: "boolean", ..TableColumn::text("Attached", "Whether the volume is attached.") },
        TableColumn::AGE,
    ],
    cells: |o, now| {
        let spec = o.field("spec");
        vec![
            o.name().into(),
            spec.text("attacher").into(),
            spec.field("source").text("persistentVolumeName").into(),
            spec.text("nodeName").into(),
            o.field("status").flag("attached").into(),
            age(o, now),
        ]
    },
    subresources: &[Subresource::STATUS],
    strategy: KindFunctions {
        validate: |o| {
            let mut errors = validate(o);
            new_names(&mut errors, o.field("spec"));
            errors
        },
        validate_update: update,
        validate_status_update: update,
        generation_changed: None,
        prepare_for_status_update: crate::strategy::keep_metadata_too,
        status_reset_fields: crate::reset_fields::SPEC_AND_METADATA,
        allow_unconditional_update: false,
        ..KindFunctions::SPEC_STATUS
    },
    ..ResourceRow::cluster(GROUP, "v1", "volumeattachments", "volumeattachment", "VolumeAttachment")
};

const METADATA_MAX: usize = 256 * 1024;
const MESSAGE_MAX: usize = 1024;

fn validate(attachment: &Object) -> ErrorList {
    let mut errors = ErrorList::new();
    let at = Path::new("spec");
    let spec = attachment.field("spec");
    check::required(&mut errors, &at, spec, "attacher");
    source(&mut errors, &at.child("source"), spec.field("source"));
    check::text(&mut errors, &at, "nodeName", spec.text("nodeName"), is_dns1123_subdomain);
    status(&mut errors, attachment.field("status"));
    errors
}

/// Requirements that objects from before `v1` may not meet.
fn new_names(errors: &mut ErrorList, spec: &Value) {
    let at = Path::new("spec");
    driver_name(errors, &at.child("attacher"), spec.text("attacher"));
    if let Some(volume) = spec.field("source").field("persistentVolumeName").as_str() {
        check::text(errors, &at.child("source"), "persistentVolumeName", volume, is_dns1123_subdomain);
    }
}

fn source(errors: &mut ErrorList, at: &Path, source: &Value) {
    const ONE_OF: &str = "must specify exactly one of inlineVolumeSpec and persistentVolumeName";
    match (source.has("persistentVolumeName"), source.has("inlineVolumeSpec")) {
        (true, true) => errors.push(Error::forbidden(at, ONE_OF)),
        (false, false) => errors.push(Error::required(at, ONE_OF)),
        (true, false) if source.text("persistentVolumeName").is_empty() => {
            let why = "must specify non empty persistentVolumeName";
            errors.push(Error::required(&at.child("persistentVolumeName"), why));
        }
        (true, false) => {}
        (false, true) => inline(errors, &at.child("inlineVolumeSpec"), source.field("inlineVolumeSpec")),
    }
}

/// Checks an inline volume that was migrated to a CSI driver: such a spec has a CSI source and no claim.
fn inline(errors: &mut ErrorList, at: &Path, spec: &Value) {
    const CONTEXT: &str = "in the context of inline volumes";
    for field in ["claimRef", "capacity"].into_iter().filter(|f| spec.has(f)) {
        errors.push(Error::forbidden(&at.child(field), format!("may not be specified {CONTEXT}")));
    }
    if !spec.has("csi") {
        errors.push(Error::required(&at.child("csi"), format!("has to be specified {CONTEXT}")));
    }
    if spec.list("accessModes").is_empty() {
        errors.push(Error::required(&at.child("accessModes"), ""));
    }
}

fn status(errors: &mut ErrorList, status: &Value) {
    let at = Path::new("status");
    if names::map_size(status.field("attachmentMetadata")) > METADATA_MAX {
        errors.push(Error::too_long(&at.child("attachmentMetadata"), METADATA_MAX));
    }
    for field in ["attachError", "detachError"] {
        let at = at.child(field);
        let error = status.field(field);
        if error.text("message").len() > MESSAGE_MAX {
            // Upstream reports the limit of the metadata here, too.
            errors.push(Error::too_long(&at.child("message"), METADATA_MAX));
        }
        if let Some(code) = error.int("errorCode").filter(|c| *c < 0) {
            let why = inclusive_range_error(0, i32::MAX.into());
            errors.push(Error::invalid(&at.child("errorCode"), code, why));
        }
    }
}

fn update(new: &Object, old: &Object) -> ErrorList {
    let mut errors = validate(new);
    check::immutable(&mut errors, &Path::default(), new, old, "spec");
    errors
}
