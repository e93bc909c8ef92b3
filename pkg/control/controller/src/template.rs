//! Objects created from templates: pods, their names, and the hash that distinguishes templates.

use component_base::hash::fnv32a;
use k8s_openapi::api::core::v1::{Pod, PodTemplateSpec};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{LabelSelector, ObjectMeta, OwnerReference};
use rand::RngExt as _;
use serde_json::Value;

/// The characters of upstream's random names, from which no words can be formed.
const ALPHABET: &[u8] = b"bcdfghjklmnpqrstvwxz2456789";
const RANDOM_LEN: usize = 5;
/// Generated names are truncated to remain valid DNS labels.
const BASE_MAX: usize = 63 - RANDOM_LEN;

/// `base` and five random characters. The server would do the same for `generateName`, but this way the name is known
/// before the object is created.
pub fn random_name(base: &str) -> String {
    let mut rng = rand::rng();
    let mut name: String = base.chars().take(BASE_MAX).collect();
    name.extend((0..RANDOM_LEN).map(|_| char::from(ALPHABET[rng.random_range(0..ALPHABET.len())])));
    name
}

/// `<owner>-<index>-`, cut so that the index survives in a generated name.
pub fn indexed_prefix(owner: &str, index: i32) -> String {
    with_suffix(owner, &format!("-{index}-"), BASE_MAX)
}

/// `<owner>-<hash>`, cut to the longest valid name.
pub fn hashed_name(owner: &str, hash: &str) -> String {
    with_suffix(owner, &format!("-{hash}"), 253)
}

fn with_suffix(name: &str, suffix: &str, length_max: usize) -> String {
    let kept: String = name.chars().take(length_max - suffix.len()).collect();
    format!("{}{suffix}", kept.trim_end_matches('.'))
}

/// A number in the alphabet of random names, as used in `pod-template-hash`.
pub fn safe_encode(number: u32) -> String {
    number.to_string().bytes().map(|b| char::from(ALPHABET[usize::from(b) % ALPHABET.len()])).collect()
}

/// The hash of a pod template, for the names and labels of objects created from it. Equal templates have equal hashes,
/// however they were written; incrementing `collisions` resolves a collision.
pub fn template_hash(template: &PodTemplateSpec, collisions: Option<i32>) -> String {
    let mut bytes = canonical(template).to_string().into_bytes();
    // A StatefulSet gets the count 0 after its first revision, which must keep its name if it is created again.
    if let Some(collisions @ 1..) = collisions {
        bytes.extend_from_slice(&collisions.to_le_bytes());
    }
    safe_encode(fnv32a(&bytes))
}

/// `object` as a tree with sorted keys and without nulls and empty lists, maps or objects, which are equivalent to
/// missing fields.
pub fn canonical<T: serde::Serialize>(object: &T) -> Value {
    let mut value = serde_json::to_value(object).unwrap_or(Value::Null);
    prune(&mut value);
    value
}

fn prune(value: &mut Value) {
    let is_nothing = |value: &Value| match value {
        Value::Null => true,
        Value::Array(list) => list.is_empty(),
        Value::Object(map) => map.is_empty(),
        _ => false,
    };
    match value {
        Value::Object(map) => {
            map.values_mut().for_each(prune);
            map.retain(|key, v| !is_nothing(v) || (v.is_object() && MEANINGFUL_EMPTY.contains(&key.as_str())));
        }
        Value::Array(list) => list.iter_mut().for_each(prune),
        _ => {}
    }
}

/// Fields for which an empty object has a meaning.
const MEANINGFUL_EMPTY: [&str; 4] = ["emptyDir", "labelSelector", "namespaceSelector", "podSelector"];

/// Whether both are equal, except for the notation of missing values.
pub fn equal<T: serde::Serialize + PartialEq>(a: &T, b: &T) -> bool {
    a == b || canonical(a) == canonical(b)
}

/// A pod from `template`, controlled by `owner`. Its name is `<owner's name>-` and random characters.
pub fn pod(template: &PodTemplateSpec, namespace: &str, owner: OwnerReference) -> Pod {
    let meta = template.metadata.clone().unwrap_or_default();
    // As upstream, a name that is too long omits the dash.
    let prefix = format!("{}-", owner.name);
    let prefix = if prefix.len() > 253 { owner.name.clone() } else { prefix };
    let metadata = ObjectMeta {
        name: Some(random_name(&prefix)),
        generate_name: Some(prefix),
        namespace: Some(namespace.to_owned()),
        labels: meta.labels,
        annotations: meta.annotations,
        finalizers: meta.finalizers,
        owner_references: Some(vec![owner]),
        ..ObjectMeta::default()
    };
    Pod { metadata, spec: template.spec.clone(), status: None }
}

/// A reference that makes `owner` the controller and blocks its foreground deletion.
pub fn controller_ref<K: k8s_openapi::Metadata<Ty = ObjectMeta>>(owner: &K) -> OwnerReference {
    let metadata = owner.metadata();
    OwnerReference {
        api_version: K::API_VERSION.into(),
        kind: K::KIND.into(),
        name: metadata.name.clone().unwrap_or_default(),
        uid: metadata.uid.clone().unwrap_or_default(),
        controller: Some(true),
        block_owner_deletion: Some(true),
    }
}

/// Parses a selector; a missing one selects nothing.
pub fn selector(selector: Option<&LabelSelector>) -> Result<apimachinery::labels::LabelSelector, crate::Error> {
    let Some(selector) = selector else { return Ok(apimachinery::labels::LabelSelector::nothing()) };
    Ok(apimachinery::labels::LabelSelector::from_value(Some(&serde_json::to_value(selector)?))?)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn known_values_of_the_encoding() {
        assert_eq!(safe_encode(0), "4");
    }

    #[test]
    fn a_hash_depends_on_what_is_said_not_on_how() {
        let parse = |v: Value| serde_json::from_value::<PodTemplateSpec>(v).unwrap();
        let a = parse(
            json!({ "metadata": { "labels": { "a": "b" } }, "spec": { "containers": [{ "name": "c", "env": [] }] } }),
        );
        let b = parse(
            json!({ "metadata": { "labels": { "a": "b" }, "annotations": {} }, "spec": { "containers": [{ "name": "c" }] } }),
        );
        let c = parse(json!({ "metadata": { "labels": { "a": "b" } }, "spec": { "containers": [{ "name": "d" }] } }));
        assert!(equal(&a, &b));
        assert_eq!(template_hash(&a, None), template_hash(&b, None));
        assert_ne!(template_hash(&a, None), template_hash(&c, None));
        assert_ne!(template_hash(&a, None), template_hash(&a, Some(1)));
        assert_eq!(template_hash(&a, None), template_hash(&a, Some(0)));
    }

    #[test]
    fn an_empty_volume_source_still_counts() {
        let with = canonical(&json!({ "volumes": [{ "name": "v", "emptyDir": {} }] }));
        let without = canonical(&json!({ "volumes": [{ "name": "v" }] }));
        assert_ne!(with, without);
    }

    #[test]
    fn random_names_are_labels() {
        let name = random_name(&"x".repeat(80));
        assert_eq!(name.len(), 63);
        assert!(random_name("web-").starts_with("web-"));
    }

    #[test]
    fn a_long_name_is_cut_before_its_suffix() {
        assert_eq!(hashed_name("web", "abc"), "web-abc");
        assert_eq!(hashed_name(&"x".repeat(253), "abc"), format!("{}-abc", "x".repeat(249)));
        assert_eq!(indexed_prefix(&"x".repeat(60), 12), format!("{}-12-", "x".repeat(54)));
    }
}
