//! The metadata and the conditions of all views.
//! Follows <https://kubernetes.io/docs/reference/kubernetes-api/common-definitions/object-meta/>.

use std::collections::BTreeMap;

use client::{ObjectKey, ObjectReference};
use serde::de::IgnoredAny;
use serde::{Deserialize, Serialize};

/// All labels or annotations of an object.
pub type StringMap = BTreeMap<String, String>;

/// The metadata that a cache needs, and the parts that a view asks for. `IgnoredAny` takes no memory, a struct keeps the
/// keys that it names, and [`StringMap`] keeps all.
#[derive(Clone, Debug, Default, Deserialize, PartialEq, Serialize)]
#[serde(rename_all = "camelCase", default)]
pub struct ObjectMeta<Labels = IgnoredAny, Annotations = IgnoredAny, Uid = IgnoredAny> {
    pub uid: Uid,
    pub name: String,
    pub namespace: String,
    pub resource_version: String,
    pub labels: Labels,
    #[serde(skip_serializing)]
    pub annotations: Annotations,
}

/// The metadata of an object that label selectors choose. Network policies save it to disk in this form.
pub type LabelledMeta = ObjectMeta<StringMap, IgnoredAny, String>;

/// The metadata of an object whose status a loop writes. It is several times as large as [`ObjectMeta`].
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct DetailedMeta {
    pub uid: String,
    pub name: String,
    pub namespace: String,
    pub resource_version: String,
    /// Counts the changes of the specification.
    pub generation: i64,
    /// RFC 3339 in UTC and whole seconds, so that texts are in the order of times.
    pub creation_timestamp: String,
    pub deletion_timestamp: Option<IgnoredAny>,
    pub labels: StringMap,
    pub annotations: StringMap,
    pub managed_fields: Vec<ManagedFieldsEntry>,
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
pub struct ManagedFieldsEntry {
    manager: String,
    subresource: String,
}

impl DetailedMeta {
    pub fn key(&self) -> ObjectKey {
        ObjectKey::new(&self.namespace, &self.name)
    }

    /// Sorts the oldest object first, and those of the same second by name.
    pub fn creation_order(&self) -> (&str, &str, &str) {
        (&self.creation_timestamp, &self.namespace, &self.name)
    }

    /// Whether this field manager owns a part of the status.
    pub fn has_status_manager(&self, manager: &str) -> bool {
        self.managed_fields.iter().any(|entry| entry.manager == manager && entry.subresource == "status")
    }

    pub fn reference(&self, api_version: &str, kind: &str) -> ObjectReference {
        ObjectReference {
            api_version: Some(api_version.to_owned()),
            kind: Some(kind.to_owned()),
            namespace: Some(self.namespace.clone()),
            name: Some(self.name.clone()),
            uid: Some(self.uid.clone()),
            resource_version: Some(self.resource_version.clone()),
            field_path: None,
        }
    }
}

/// An object of any resource, of which only the existence matters. Watch it with `Informers::get_at`.
#[derive(Debug, Deserialize)]
pub struct PartialObjectMetadata {
    metadata: ObjectMeta,
}

client::cached!(PartialObjectMetadata, "", "", "", at metadata);

#[derive(Clone, Debug, Default, Deserialize, PartialEq, Serialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Condition {
    #[serde(rename = "type")]
    pub kind: String,
    pub status: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub observed_generation: Option<i64>,
    #[serde(deserialize_with = "client::null_as_empty")]
    pub last_transition_time: String,
    pub reason: String,
    pub message: String,
}

/// A condition without its times and texts, so that a heartbeat leaves it equal.
#[derive(Clone, Debug, Default, Deserialize, PartialEq)]
#[serde(default)]
pub struct ConditionState {
    #[serde(rename = "type")]
    kind: String,
    status: String,
}

impl ConditionState {
    pub fn is(&self, kind: &str, status: &str) -> bool {
        self.kind == kind && self.status == status
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ignored_parts_take_no_memory() {
        assert_eq!(size_of::<ObjectMeta>(), 3 * size_of::<String>());
    }

    #[test]
    fn the_saved_form_stays() {
        let fields = r#""uid":"u","name":"a","namespace":"b","resourceVersion":"1","labels":{"k":"v"}"#;
        let read: LabelledMeta = serde_json::from_str(&format!(r#"{{{fields},"annotations":null}}"#)).unwrap();
        assert_eq!(serde_json::to_string(&read).unwrap(), format!("{{{fields}}}"));
    }
}
