//! The part of a StorageClass that matters for binding.

use std::cmp::Reverse;
use std::sync::Arc;

use k8s_openapi::api::storage::v1::StorageClass;

/// The provisioner of classes whose volumes are created manually.
pub const NO_PROVISIONER: &str = "kubernetes.io/no-provisioner";

const DEFAULT: [&str; 2] =
    ["storageclass.kubernetes.io/is-default-class", "storageclass.beta.kubernetes.io/is-default-class"];

/// Whether claims are bound only when a pod that uses them gets its node.
pub fn waits_for_consumer(class: &StorageClass) -> bool {
    class.volume_binding_mode.as_deref() == Some("WaitForFirstConsumer")
}

pub fn is_default(class: &StorageClass) -> bool {
    let annotations = class.metadata.annotations.as_ref();
    DEFAULT.iter().any(|key| annotations.and_then(|all| all.get(*key)).is_some_and(|value| value == "true"))
}

/// The class of claims that leave the choice to the cluster: the newest default class.
pub fn default_class(classes: &[Arc<StorageClass>]) -> Option<&Arc<StorageClass>> {
    let created = |class: &StorageClass| class.metadata.creation_timestamp.as_ref().map(|time| time.0);
    classes
        .iter()
        .filter(|class| is_default(class))
        .min_by(|a, b| (Reverse(created(a)), &a.metadata.name).cmp(&(Reverse(created(b)), &b.metadata.name)))
}

/// Whether volumes of the class may be created for a node with these labels.
pub fn allows<'a>(class: &StorageClass, label: &impl Fn(&str) -> Option<&'a str>) -> bool {
    let terms = class.allowed_topologies.as_deref().unwrap_or_default();
    terms.is_empty()
        || terms.iter().any(|term| {
            let expressions = term.match_label_expressions.as_deref().unwrap_or_default();
            let holds =
                |value: Option<&str>, values: &[String]| value.is_some_and(|v| values.iter().any(|one| one == v));
            !expressions.is_empty() && expressions.iter().all(|wanted| holds(label(&wanted.key), &wanted.values))
        })
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn class(metadata: Value, more: Value) -> Arc<StorageClass> {
        let mut class = json!({ "metadata": metadata, "provisioner": "p" });
        class.as_object_mut().unwrap().extend(more.as_object().unwrap().clone());
        Arc::new(serde_json::from_value(class).unwrap())
    }

    #[test]
    fn the_newest_default_counts() {
        let made = |name: &str, key: &str, value: &str, second: u32| {
            let at = format!("2026-01-01T00:00:{second:02}Z");
            class(json!({ "name": name, "creationTimestamp": at, "annotations": { key: value } }), json!({}))
        };
        let classes = [
            made("old", DEFAULT[0], "true", 1),
            made("new-b", DEFAULT[0], "true", 2),
            made("new-a", DEFAULT[1], "true", 2),
            made("newest", DEFAULT[0], "false", 3),
        ];
        assert_eq!(default_class(&classes).unwrap().metadata.name.as_deref(), Some("new-a"));
        assert!(default_class(&classes[3..]).is_none());
    }

    #[test]
    fn nodes_of_a_topology() {
        let label = |key: &str| (key == "zone").then_some("a");
        let term =
            |key: &str, value: &str| json!({ "matchLabelExpressions": [{ "key": key, "values": [value, "c"] }] });
        for (terms, expected) in [
            (json!(null), true),
            (json!([]), true),
            (json!([{}]), false),
            (json!([term("zone", "a")]), true),
            (json!([term("zone", "b")]), false),
            (json!([term("rack", "a"), term("zone", "a")]), true),
        ] {
            let class = class(json!({ "name": "c" }), json!({ "allowedTopologies": terms }));
            assert_eq!(allows(&class, &label), expected, "{terms}");
        }
    }
}
