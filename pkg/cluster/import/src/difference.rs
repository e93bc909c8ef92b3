//! Tells whether the new cluster has another version of an object, for example from an earlier import.

use apimachinery::meta::ObjectExt as _;
use serde_json::Value;
use sha2::{Digest as _, Sha256};

use crate::switch;

/// Whether the clusters have stopped the object, and the defaults of a newer version of Kubernetes, make no difference.
pub fn is_different(imported: &Value, existing: &Value) -> bool {
    let [imported, existing] = [imported, existing].map(contents);
    !has_all_of(&existing, &imported) || ["data", "annotations"].iter().any(|map| imported[map] != existing[map])
}

/// Changes with the contents and the labels of an object.
pub fn digest(object: &Value) -> String {
    hex::encode(&Sha256::digest(format!("{}{}", contents(object), object["metadata"]["labels"]))[..16])
}

fn contents(object: &Value) -> Value {
    let mut contents = object.clone();
    if let Some(patch) = switch::start_patch(object) {
        // It fails only for a patch that is no object.
        let _ = apimachinery::patch::merge_patch(&mut contents, &patch);
    }
    export::remove_assigned(&mut contents);
    match object.kind() {
        // Those of other kinds are mostly the notes of controllers.
        "Ingress" => contents["annotations"] = contents["metadata"]["annotations"].take(),
        "Service" => ["clusterIP", "clusterIPs"].iter().for_each(|field| contents["spec"][field] = Value::Null),
        _ => {}
    }
    contents["metadata"] = Value::Null;
    contents["status"] = Value::Null;
    contents
}

fn has_all_of(whole: &Value, part: &Value) -> bool {
    match (whole, part) {
        (_, Value::Null) => true,
        (_, Value::Object(fields)) => fields.iter().all(|(name, value)| has_all_of(&whole[name], value)),
        (Value::Array(whole), Value::Array(part)) => {
            whole.len() == part.len() && whole.iter().zip(part).all(|(whole, part)| has_all_of(whole, part))
        }
        _ => whole == part,
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn only_the_changes_of_users_count() {
        let deployment = |spec| json!({"apiVersion": "apps/v1", "kind": "Deployment", "metadata": {}, "spec": spec});
        let mut stopped = deployment(json!({"replicas": 2}));
        let patch = switch::stop_patch(&stopped).unwrap();
        apimachinery::patch::merge_patch(&mut stopped, &patch).unwrap();
        assert!(!is_different(&stopped, &deployment(json!({"replicas": 2, "revisionHistoryLimit": 10}))));
        assert!(is_different(&stopped, &deployment(json!({"replicas": 3}))));
        let secret = |data| json!({"apiVersion": "v1", "kind": "Secret", "metadata": {}, "data": data});
        assert!(is_different(&secret(json!({"a": "MQ=="})), &secret(json!({"a": "MQ==", "b": "Mg=="}))));
    }
}
