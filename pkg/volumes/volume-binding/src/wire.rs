//! The common wire format of claims and volumes, as far as it is read.

use std::collections::BTreeMap;

use apimachinery::quantity::Quantity;
use compact_str::CompactString;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::OwnerReference;
use serde::de::IgnoredAny;
use serde::{Deserialize, Deserializer};

pub type Map = BTreeMap<CompactString, CompactString>;

#[derive(Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Metadata {
    pub namespace: CompactString,
    pub name: CompactString,
    pub uid: CompactString,
    pub resource_version: CompactString,
    pub labels: Option<Map>,
    pub annotations: Option<Map>,
    pub finalizers: Option<Vec<CompactString>>,
    pub owner_references: Option<Vec<OwnerReference>>,
    pub deletion_timestamp: Option<IgnoredAny>,
}

impl Metadata {
    pub fn annotation(&self, key: &str) -> Option<&CompactString> {
        self.annotations.as_ref()?.get(key)
    }

    /// The class in an old annotation, which takes precedence over the newer field.
    pub fn old_class(&self) -> Option<CompactString> {
        self.annotation("volume.beta.kubernetes.io/storage-class").cloned()
    }
}

/// Quantities of which only the storage matters.
#[derive(Default, Deserialize)]
pub struct StorageAmounts {
    #[serde(default)]
    pub storage: StorageAmount,
}

/// Bytes, if given.
#[derive(Clone, Copy, Default, PartialEq)]
pub struct StorageAmount(pub Option<i64>);

impl<'de> Deserialize<'de> for StorageAmount {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let value = serde_json::Value::deserialize(deserializer)?;
        Ok(Self(Quantity::from_value(&value).ok().map(|quantity| quantity.value())))
    }
}

/// A set of access modes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub struct AccessModes(u8);

impl AccessModes {
    const NAMES: [&'static str; 4] = ["ReadWriteOnce", "ReadOnlyMany", "ReadWriteMany", "ReadWriteOncePod"];

    pub fn contains(self, others: Self) -> bool {
        self.0 & others.0 == others.0
    }

    pub fn count(self) -> u32 {
        self.0.count_ones()
    }

    /// Whether a single pod in the whole cluster may use it.
    pub fn is_for_one_pod(self) -> bool {
        self.contains(["ReadWriteOncePod"].into_iter().collect())
    }
}

impl<T: AsRef<str>> FromIterator<T> for AccessModes {
    fn from_iter<I: IntoIterator<Item = T>>(modes: I) -> Self {
        let bit = |mode: T| Self::NAMES.iter().position(|name| *name == mode.as_ref()).map_or(0, |at| 1 << at);
        Self(modes.into_iter().fold(0, |set, mode| set | bit(mode)))
    }
}

impl<'de> Deserialize<'de> for AccessModes {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        Ok(Option::<Vec<CompactString>>::deserialize(deserializer)?.into_iter().flatten().collect())
    }
}
