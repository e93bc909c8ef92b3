//! The view of Namespaces.

use serde::{Deserialize, Serialize};

use crate::meta::LabelledMeta;

#[derive(Clone, Debug, Default, Deserialize, PartialEq, Serialize)]
#[serde(default)]
pub struct Namespace {
    pub metadata: LabelledMeta,
}

client::cached!(Namespace, "", "v1", "namespaces", at metadata; shared);
