//! The view of CustomResourceDefinitions, for loops whose kinds users install at any time, or never.

use serde::Deserialize;
use serde::de::IgnoredAny;

use crate::meta::{ConditionState, ObjectMeta};

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
pub struct CustomResourceDefinition {
    pub metadata: ObjectMeta<IgnoredAny, CrdAnnotations>,
    spec: CrdSpec,
    status: CrdStatus,
}

client::cached!(CustomResourceDefinition, "apiextensions.k8s.io", "v1", "customresourcedefinitions", at metadata);

impl CustomResourceDefinition {
    /// Whether the API server serves the kind in this version.
    pub fn serves(&self, version: &str) -> bool {
        self.status.conditions.iter().any(|condition| condition.is("Established", "True"))
            && self.spec.versions.iter().any(|one| one.served && one.name == version)
    }
}

/// The annotations that loops read. That of `kubectl apply` repeats the whole schema.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
pub struct CrdAnnotations {
    #[serde(rename = "gateway.networking.k8s.io/bundle-version")]
    pub bundle_version: String,
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
struct CrdSpec {
    versions: Vec<CrdVersion>,
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
struct CrdVersion {
    name: String,
    served: bool,
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
struct CrdStatus {
    #[serde(deserialize_with = "client::null_as_empty")]
    conditions: Vec<ConditionState>,
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    #[test]
    fn only_an_established_crd_serves_its_versions() {
        let served = |conditions: Value| {
            let versions = json!([{"name": "v1", "served": true}, {"name": "v2", "served": false}]);
            let crd = json!({"spec": {"versions": versions}, "status": {"conditions": conditions}});
            let crd: CustomResourceDefinition = serde_json::from_value(crd).unwrap();
            ["v1", "v2", "v3"].map(|version| crd.serves(version))
        };
        assert_eq!(served(Value::Null), [false; 3]);
        assert_eq!(served(json!([{"type": "Established", "status": "True"}])), [true, false, false]);
    }
}
