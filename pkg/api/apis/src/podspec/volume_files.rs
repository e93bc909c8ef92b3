//! The files of ConfigMap, Secret, downward API and projected volumes.

use apimachinery::field::{Error, ErrorList, Path};
use serde_json::Value;

use super::env;
use crate::check;
use crate::tree::JsonFields;

/// Checks a file mode, 0 to 0777.
pub fn mode(errors: &mut ErrorList, at: &Path, owner: &Value, field: &str) {
    if let Some(mode) = owner.int(field)
        && !(0..=0o777).contains(&mode)
    {
        let why = "must be a number between 0 and 0777 (octal), both inclusive";
        errors.push(Error::invalid(&at.child(field), mode, why));
    }
}

/// The relative path of a file in a volume.
pub fn file_path(errors: &mut ErrorList, at: &Path, item: &Value) {
    match item.text("path") {
        "" => errors.push(Error::required(&at.child("path"), "")),
        path => check::local_nonreserved_path(errors, &at.child("path"), path),
    }
}

pub fn keys_to_paths(errors: &mut ErrorList, at: &Path, source: &Value) {
    for (i, item) in source.list("items").iter().enumerate() {
        let at = at.child("items").index(i);
        check::required(errors, &at, item, "key");
        file_path(errors, &at, item);
        mode(errors, &at, item, "mode");
    }
}

/// Checks the files of a downwardAPI source. Upstream reports errors at the list, not at the item.
pub fn downward_files(errors: &mut ErrorList, list_at: &Path, source: &Value) {
    for item in source.list("items") {
        let at = list_at;
        file_path(errors, at, item);
        match (item.has("fieldRef"), item.has("resourceFieldRef")) {
            (true, both) => {
                env::field_ref(errors, &at.child("fieldRef"), item.field("fieldRef"), env::VOLUME_FIELDS);
                if both {
                    let why = "fieldRef and resourceFieldRef can not be specified simultaneously";
                    errors.push(Error::invalid(at, "resource", why));
                }
            }
            (false, true) => {
                env::resource_ref(errors, &at.child("resourceFieldRef"), item.field("resourceFieldRef"), true);
            }
            (false, false) => {
                errors.push(Error::required(at, "one of fieldRef and resourceFieldRef is required"));
            }
        }
        mode(errors, at, item, "mode");
    }
}
