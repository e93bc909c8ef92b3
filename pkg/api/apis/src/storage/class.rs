//! StorageClasses and VolumeAttributesClasses.

use apimachinery::field::{Error, ErrorList, Path};
use apimachinery::validation::is_qualified_name;
use apimachinery::{Object, meta::ObjectExt, meta::object_mut};
use serde_json::Value;

use super::GROUP;
use crate::cells::age;
use crate::check;
use crate::names;
use crate::podspec::warnings::deprecated_node_label;
use crate::resource::{KindFunctions, ResourceRow, TableColumn};
use crate::tree::{FillFields, JsonFields};

use std::collections::BTreeSet;

pub const STORAGE: ResourceRow = ResourceRow {
    answers_deleted: true,
    short_names: &["sc"],
    columns: &[
        TableColumn::NAME,
        TableColumn::text("Provisioner", "Provisioner of the class's volumes."),
        TableColumn::text("ReclaimPolicy", "What happens to a volume when its claim is deleted."),
        TableColumn::text("VolumeBindingMode", "When claims are bound and volumes provisioned."),
        TableColumn::text("AllowVolumeExpansion", "Whether volumes of the class can be expanded."),
        TableColumn::AGE,
    ],
    cells: |o, now| {
        let prefixes = &["storageclass.kubernetes.io", "storageclass.beta.kubernetes.io"];
        vec![
            name_cell(o, prefixes),
            o.text("provisioner").into(),
            o.text("reclaimPolicy").into(),
            o.text("volumeBindingMode").into(),
            o.flag("allowVolumeExpansion").into(),
            age(o, now),
        ]
    },
    strategy: KindFunctions {
        default: |o| {
            let root = object_mut(o);
            root.default_value("reclaimPolicy", || "Delete".into());
            root.default_value("volumeBindingMode", || "Immediate".into());
        },
        validate,
        validate_update: |new, old| {
            let mut errors = validate(new);
            forbid_changes(&mut errors, new, old, &["parameters", "provisioner", "reclaimPolicy"]);
            check::immutable(&mut errors, &Path::default(), new, old, "volumeBindingMode");
            errors
        },
        warnings: |new, _| topology_warnings(new.list("allowedTopologies")),
        ..KindFunctions::PLAIN
    },
    ..ResourceRow::cluster(GROUP, "v1", "storageclasses", "storageclass", "StorageClass")
};

pub const ATTRIBUTES: ResourceRow = ResourceRow {
    answers_deleted: true,
    short_names: &["vac"],
    columns: &[
        TableColumn::NAME,
        TableColumn::text("DriverName", "Driver that applies the attributes."),
        TableColumn::AGE,
    ],
    cells: |o, now| {
        let prefixes = &["volumeattributesclass.alpha.kubernetes.io"];
        vec![name_cell(o, prefixes), o.text("driverName").into(), age(o, now)]
    },
    strategy: KindFunctions {
        validate: validate_attributes,
        validate_update: |new, old| {
            let mut errors = ErrorList::new();
            forbid_changes(&mut errors, new, old, &["driverName", "parameters"]);
            errors.extend(validate_attributes(new));
            errors
        },
        ..KindFunctions::PLAIN
    },
    ..ResourceRow::cluster(GROUP, "v1", "volumeattributesclasses", "volumeattributesclass", "VolumeAttributesClass")
};

/// The name, with a mark if an annotation `<prefix>/is-default-class` makes it the default.
fn name_cell(object: &Object, prefixes: &[&str]) -> Value {
    let holds = |prefix: &&str| {
        let key = format!("{prefix}/is-default-class");
        object.annotations().and_then(|a| a.get(&key)).is_some_and(|v| v == "true")
    };
    if prefixes.iter().any(holds) { format!("{} (default)", object.name()).into() } else { object.name().into() }
}

fn validate(class: &Object) -> ErrorList {
    let mut errors = ErrorList::new();
    let root = Path::default();
    qualified(&mut errors, class, "provisioner");
    parameters(&mut errors, class);
    if !class.text("reclaimPolicy").is_empty() {
        check::one_of(&mut errors, &root, class, "reclaimPolicy", &["Delete", "Retain"]);
    }
    check::choice(&mut errors, &root, class, "volumeBindingMode", &["Immediate", "WaitForFirstConsumer"]);
    topologies(&mut errors, &Path::new("allowedTopologies"), class.list("allowedTopologies"));
    errors
}

fn validate_attributes(class: &Object) -> ErrorList {
    let mut errors = ErrorList::new();
    qualified(&mut errors, class, "driverName");
    parameters(&mut errors, class);
    if class.entries("parameters").next().is_none() {
        errors.push(Error::required(&Path::new("parameters"), "must contain at least one key/value pair"));
    }
    errors
}

/// Checks the name of a provisioner or driver: a qualified name in upper or lower case.
fn qualified(errors: &mut ErrorList, class: &Object, field: &str) {
    match class.text(field) {
        "" => errors.push(Error::required(&Path::new(field), "")),
        name => check::text(errors, &Path::default(), field, &name.to_lowercase(), is_qualified_name),
    }
}

fn forbid_changes(errors: &mut ErrorList, new: &Object, old: &Object, fields: &[&str]) {
    for field in fields.iter().filter(|f| new.field(f) != old.field(f)) {
        errors.push(Error::forbidden(&Path::new(field), format!("updates to {field} are forbidden.")));
    }
}

fn parameters(errors: &mut ErrorList, class: &Object) {
    const COUNT_MAX: usize = 512;
    const SIZE_MAX: usize = 256 * 1024;
    let at = Path::new("parameters");
    if class.entries("parameters").count() > COUNT_MAX {
        errors.push(Error::too_long(&at, COUNT_MAX));
        return;
    }
    if class.entries("parameters").any(|(key, _)| key.is_empty()) {
        errors.push(Error::invalid(&at, "", "field can not be empty."));
    }
    if names::map_size(class.field("parameters")) > SIZE_MAX {
        errors.push(Error::too_long(&at, SIZE_MAX));
    }
}

/// Checks where volumes can be created; no two terms may be equal.
fn topologies(errors: &mut ErrorList, at: &Path, terms: &[Value]) {
    let mut seen = BTreeSet::new();
    for (i, term) in terms.iter().enumerate() {
        let list_at = at.index(i).child("matchLabelExpressions");
        let mut said = BTreeSet::new();
        let mut keys = BTreeSet::new();
        for (j, expression) in term.list("matchLabelExpressions").iter().enumerate() {
            let at = list_at.index(j);
            let key = expression.text("key");
            let mut values = BTreeSet::new();
            if expression.list("values").is_empty() {
                errors.push(Error::required(&at.child("values"), ""));
            }
            for (k, value) in expression.texts("values").enumerate() {
                if !values.insert(value) {
                    errors.push(Error::duplicate(&at.child("values").index(k), value));
                }
            }
            check::text(errors, &at, "key", key, is_qualified_name);
            if !keys.insert(key) {
                errors.push(Error::duplicate(&at.child("key"), key));
            }
            said.insert((key, values));
        }
        if !seen.insert(said) {
            errors.push(Error::duplicate(&list_at, ""));
        }
    }
}

fn topology_warnings(terms: &[Value]) -> Vec<String> {
    let mut warnings = Vec::new();
    for (i, term) in terms.iter().enumerate() {
        for (j, expression) in term.list("matchLabelExpressions").iter().enumerate() {
            if let Some(why) = deprecated_node_label(expression.text("key")) {
                let at = Path::new("allowedTopologies").index(i).child("matchLabelExpressions").index(j).child("key");
                warnings.push(format!("{at}: {why}"));
            }
        }
    }
    warnings
}
