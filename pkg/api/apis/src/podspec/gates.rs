//! Drops the fields of alpha features, which are off, like upstream.

use serde_json::{Map, Value};

use crate::tree::FillFields;

type Fields = Map<String, Value>;

/// Drops such fields from a pod spec itself.
pub fn drop_of_spec(spec: &mut Fields) {
    spec.remove("evictionResponders");
}

/// The same for a volume mount.
pub fn drop_of_mount(mount: &mut Fields) {
    mount.remove("bindMountOptions");
}

/// The same for one source of a volume, or of a projected volume. These include the owner of files, for all or for
/// single items.
pub fn drop_of_source(source: &str, fields: &mut Fields) {
    match source {
        "emptyDir" => drop(fields.remove("mode")),
        "serviceAccountToken" | "clusterTrustBundle" | "podCertificate" => drop(fields.remove("user")),
        "secret" | "configMap" | "downwardAPI" | "projected" => {
            fields.remove("defaultUser");
            fields.each("items", |item| drop(item.remove("user")));
            fields.each("sources", |part| part.each_object(drop_of_source));
        }
        _ => {}
    }
}
