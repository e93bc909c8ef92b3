//! StorageVersionMigrations.

use apimachinery::field::{Error, ErrorList, Path};
use apimachinery::validation::{is_dns1035_label, is_dns1123_subdomain};
use apimachinery::{Object, meta::ObjectExt};

use crate::conditions::{self, is_true};
use crate::resource::{KindFunctions, ResourceRow, Subresource, TableColumn};
use crate::tree::JsonFields;

pub const ROW: ResourceRow = ResourceRow {
    columns: &[
        TableColumn { format: "", ..TableColumn::NAME },
        TableColumn::text("Resource", "Resource whose objects are rewritten."),
    ],
    cells: |o, _| {
        let resource = o.field("spec").field("resource");
        let parts = ["resource", "version", "group"].map(|f| resource.text(f));
        let parts: Vec<&str> = parts.into_iter().filter(|p| !p.is_empty()).collect();
        vec![o.name().into(), parts.join(".").into()]
    },
    subresources: &[Subresource::STATUS],
    strategy: KindFunctions {
        validate,
        validate_update,
        validate_status_update,
        generation_changed: None,
        allow_unconditional_update: false,
        ..KindFunctions::SPEC_STATUS
    },
    ..ResourceRow::cluster(
        "storagemigration.k8s.io",
        "v1",
        "storageversionmigrations",
        "storageversionmigration",
        "StorageVersionMigration",
    )
};

fn validate(migration: &Object) -> ErrorList {
    let mut errors = ErrorList::new();
    let at = Path::new("spec").child("resource");
    let resource = migration.field("spec").field("resource");
    let plural = resource.text("resource");
    let group = resource.text("group");
    let mut refuse = |field: &str, value: &str, reasons: Vec<String>| {
        if !reasons.is_empty() {
            errors.push(Error::invalid(&at.child(field), value, reasons.join(",")));
        }
    };
    if !plural.is_empty() {
        refuse("resource", plural, is_dns1035_label(plural));
    }
    if !group.is_empty() {
        refuse("group", group, is_dns1123_subdomain(group));
    }
    if plural.is_empty() {
        errors.insert(0, Error::required(&at.child("resource"), "resource is required to be set"));
    }
    errors
}

fn validate_update(new: &Object, old: &Object) -> ErrorList {
    let mut errors = validate(new);
    if new.field("spec") != old.field("spec") {
        errors.push(Error::invalid(&Path::new("spec"), new.field("spec").clone(), "field is immutable"));
    }
    errors
}

fn is_version(text: &str) -> bool {
    !text.starts_with('0') && text.bytes().all(|digit| digit.is_ascii_digit())
}

fn validate_status_update(new: &Object, old: &Object) -> ErrorList {
    let mut errors = ErrorList::new();
    let at = Path::new("status");
    let status = new.field("status");
    let before = old.field("status");
    let version = status.text("resourceVersion");
    let known = before.text("resourceVersion");
    let path = at.child("resourceVersion");
    if !version.is_empty() && !is_version(version) {
        errors.push(Error::invalid(&path, version, format!("resource version is not well formed: {version}")));
    }
    let path_of_conditions = at.child("conditions");
    let list = status.list("conditions");
    let then = before.list("conditions");
    conditions::validate(&mut errors, &path_of_conditions, list);
    if !known.is_empty() && known != version {
        errors.push(Error::invalid(&path, version, "field is immutable"));
    }
    let succeeded = is_true(list, "Succeeded");
    let failed = is_true(list, "Failed");
    let rules = [
        (succeeded && failed, "Both success and failed conditions cannot be true at the same time"),
        (is_true(then, "Succeeded") && !succeeded, "Success condition cannot be set to false once it is true"),
        (is_true(then, "Failed") && !failed, "Failed condition cannot be set to false once it is true"),
    ];
    for (_, why) in rules.into_iter().filter(|(broken, _)| *broken) {
        errors.push(Error::invalid(&path_of_conditions, status.field("conditions").clone(), why));
    }
    errors
}
