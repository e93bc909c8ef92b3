//! PersistentVolumes and PersistentVolumeClaims.

use apimachinery::{Object, meta::ObjectExt, meta::object_mut};
use serde_json::{Value, json};

use super::{claim_update, volume};
use crate::cells::age;
use crate::claim::{self, ACCESS_MODES};
use crate::podspec::defaults::{default_claim_volume, default_remote_volume};
use crate::quantity::canonical_quantities;
use crate::resource::{KindFunctions, ResourceRow, Subresource, TableColumn};
use crate::tree::{FillFields, JsonFields, spec_mut};

const CAPACITY: TableColumn = TableColumn::text("Capacity", "Size of the volume.");
const MODES: TableColumn = TableColumn::text("Access Modes", "How the volume can be mounted.");
const CLASS: TableColumn = TableColumn::text("StorageClass", "Storage class of the volume.");
const ATTRIBUTES: TableColumn =
    TableColumn::text("VolumeAttributesClass", "Class of the volume's modifiable attributes.");
const VOLUME_MODE: TableColumn = TableColumn::text("VolumeMode", "File system or raw block device.").wide();

/// The time of a volume's last change of phase.
const TRANSITION: &str = "lastPhaseTransitionTime";

pub const VOLUME: ResourceRow = ResourceRow {
    answers_deleted: true,
    short_names: &["pv"],
    columns: &[
        TableColumn::NAME,
        CAPACITY,
        MODES,
        TableColumn::text("Reclaim Policy", "What happens to the volume when its claim is deleted."),
        TableColumn::text("Status", "Phase of the volume."),
        TableColumn::text("Claim", "Claim to which the volume is bound."),
        CLASS,
        ATTRIBUTES,
        TableColumn::text("Reason", "Reason of the volume's state."),
        TableColumn::AGE,
        VOLUME_MODE,
    ],
    cells: volume_cells,
    subresources: &[Subresource::STATUS],
    strategy: KindFunctions {
        default: default_volume,
        prepare_for_create: |volume| {
            pending(volume);
            stamp_phase(volume);
        },
        prepare_for_status_update: prepare_volume_status,
        validate: volume::validate,
        validate_update: volume::validate_update,
        warnings: volume::warnings,
        generation_changed: None,
        ..KindFunctions::SPEC_STATUS
    },
    ..ResourceRow::cluster("", "v1", "persistentvolumes", "persistentvolume", "PersistentVolume")
};

pub const CLAIM: ResourceRow = ResourceRow {
    answers_deleted: true,
    short_names: &["pvc"],
    columns: &[
        TableColumn::NAME,
        TableColumn::text("Status", "Phase of the claim."),
        TableColumn::text("Volume", "Volume to which the claim is bound."),
        CAPACITY,
        MODES,
        CLASS,
        ATTRIBUTES,
        TableColumn::AGE,
        VOLUME_MODE,
    ],
    cells: claim_cells,
    subresources: &[Subresource::STATUS],
    strategy: KindFunctions {
        default: default_claim,
        prepare_for_create: |claim| {
            pending(claim);
            align_sources(claim, None);
        },
        prepare_for_update: |new, old| {
            crate::strategy::keep_status(new, old);
            align_sources(new, Some(old.field("spec")));
        },
        validate: claim::validate,
        validate_update: claim_update::validate,
        validate_status_update: claim_update::validate_status,
        warnings: claim::warnings,
        generation_changed: None,
        ..KindFunctions::SPEC_STATUS
    },
    ..ResourceRow::namespaced("", "v1", "persistentvolumeclaims", "persistentvolumeclaim", "PersistentVolumeClaim")
};

fn pending(object: &mut Object) {
    object_mut(object).insert("status".to_owned(), json!({ "phase": "Pending" }));
}

fn stamp_phase(volume: &mut Object) {
    let now = apimachinery::time::now_rfc3339();
    object_mut(volume).sub_or_new("status").insert(TRANSITION.to_owned(), now.into());
}

/// Sets the time of a new phase, unless the writer of the status provides one.
fn prepare_volume_status(new: &mut Object, old: &Object) {
    crate::strategy::keep_all_but_status(new, old);
    let after = new.field("status");
    let before = old.field("status");
    let told = after.text(TRANSITION);
    if after.text("phase") != before.text("phase") && (told.is_empty() || told == before.text(TRANSITION)) {
        stamp_phase(new);
    }
}

/// Makes `dataSource` and its successor `dataSourceRef` equal. Alone, the old field can only name a claim or a snapshot.
fn align_sources(claim: &mut Object, old: Option<&Value>) {
    let Some(spec) = spec_mut(claim) else { return };
    // Sources in other namespaces are an alpha feature.
    if !spec.field("dataSourceRef").text("namespace").is_empty() {
        spec.remove("dataSourceRef");
    }
    let source = spec.field("dataSource").clone();
    let reference = spec.field("dataSourceRef").clone();
    // The spec is immutable, and stored claims may have only one of the fields.
    let fits = |field: &str| old.is_none_or(|old| old.has(field));
    if reference.is_null() && !source.is_null() {
        let kind = (source.text("apiGroup"), source.text("kind"));
        let is_known = matches!(kind, ("", "PersistentVolumeClaim") | ("snapshot.storage.k8s.io", "VolumeSnapshot"));
        if !is_known && !old.is_some_and(|old| old.has("dataSource") || old.has("dataSourceRef")) {
            spec.remove("dataSource");
        } else if fits("dataSourceRef") {
            spec.insert("dataSourceRef".to_owned(), source);
        }
    } else if source.is_null() && !reference.is_null() && fits("dataSource") {
        let mut source = reference;
        source.as_object_mut().map(|fields| fields.remove("namespace"));
        spec.insert("dataSource".to_owned(), source);
    }
}

fn default_volume(volume: &mut Object) {
    let Some(spec) = spec_mut(volume) else { return };
    spec.default_text("persistentVolumeReclaimPolicy", "Retain");
    spec.default_value("volumeMode", || "Filesystem".into());
    canonical_quantities(spec, "capacity");
    default_remote_volume(spec);
    if let Some(path) = spec.sub("hostPath") {
        path.default_value("type", || "".into());
    }
}

fn default_claim(claim: &mut Object) {
    let root = object_mut(claim);
    if let Some(spec) = root.sub("spec") {
        default_claim_volume(spec);
    }
    if let Some(status) = root.sub("status") {
        canonical_quantities(status, "capacity");
        canonical_quantities(status, "allocatedResources");
    }
}

/// `RWO,RWX`, in the order of the table.
fn modes_cell(owner: &Value) -> Value {
    const SHORT: &[(&str, &str)] =
        &[("ReadWriteOnce", "RWO"), ("ReadOnlyMany", "ROX"), ("ReadWriteMany", "RWX"), ("ReadWriteOncePod", "RWOP")];
    const { assert!(SHORT.len() == ACCESS_MODES.len()) };
    let given = SHORT.iter().filter(|(mode, _)| owner.texts("accessModes").any(|m| m == *mode));
    given.map(|(_, short)| *short).collect::<Vec<_>>().join(",").into()
}

fn phase(object: &Object) -> Value {
    if object.is_deleting() { "Terminating".into() } else { object.str_at("status/phase").into() }
}

fn class(object: &Object) -> Value {
    let annotation = object.annotations().and_then(|a| a.get(claim::CLASS_ANNOTATION)).and_then(Value::as_str);
    annotation.unwrap_or_else(|| object.str_at("spec/storageClassName")).into()
}

fn or_unset(spec: &Value, field: &str) -> Value {
    spec.field(field).as_str().unwrap_or("<unset>").into()
}

fn volume_cells(volume: &Object, now: i64) -> Vec<Value> {
    let spec = volume.field("spec");
    let claim = match spec.field("claimRef") {
        Value::Null => String::new(),
        claim => format!("{}/{}", claim.text("namespace"), claim.text("name")),
    };
    vec![
        volume.name().into(),
        spec.field("capacity").text("storage").into(),
        modes_cell(spec),
        spec.text("persistentVolumeReclaimPolicy").into(),
        phase(volume),
        claim.into(),
        class(volume),
        or_unset(spec, "volumeAttributesClassName"),
        volume.field("status").text("reason").into(),
        age(volume, now),
        or_unset(spec, "volumeMode"),
    ]
}

fn claim_cells(claim: &Object, now: i64) -> Vec<Value> {
    let spec = claim.field("spec");
    let status = claim.field("status");
    let volume = spec.text("volumeName");
    let (capacity, modes) = if volume.is_empty() {
        ("".into(), "".into())
    } else {
        (status.field("capacity").text("storage").into(), modes_cell(status))
    };
    vec![
        claim.name().into(),
        phase(claim),
        volume.into(),
        capacity,
        modes,
        class(claim),
        or_unset(spec, "volumeAttributesClassName"),
        age(claim, now),
        or_unset(spec, "volumeMode"),
    ]
}
