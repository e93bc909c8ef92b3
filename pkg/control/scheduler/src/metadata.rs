//! The metadata of pods, nodes and groups. It is not the shared `ObjectMeta`, because preemption and spreading need a
//! pod's deletion and its controller.

use std::collections::BTreeMap;
use std::sync::Arc;

use serde::de::IgnoredAny;
use serde::{Deserialize, Deserializer};

pub type Labels = BTreeMap<String, String>;

#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Metadata {
    pub name: String,
    pub namespace: String,
    pub uid: String,
    pub resource_version: String,
    pub generation: i64,
    /// Shared by pods with equal labels.
    pub labels: Arc<Labels>,
    #[serde(deserialize_with = "client::null_as_empty")]
    pub annotations: SchedulingAnnotations,
    #[serde(deserialize_with = "is_present")]
    pub deletion_timestamp: bool,
    pub owner_references: Vec<OwnerReference>,
}

/// The annotations that the scheduler reads.
#[derive(Debug, Default, Deserialize)]
pub struct SchedulingAnnotations {
    #[serde(rename = "coracle.io/spare-for")]
    pub spare_for: Option<Box<str>>,
}

/// Whether a field is present; its value is ignored.
fn is_present<'de, D: Deserializer<'de>>(deserializer: D) -> Result<bool, D::Error> {
    Ok(Option::<IgnoredAny>::deserialize(deserializer)?.is_some())
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub struct OwnerReference {
    pub controller: bool,
}
