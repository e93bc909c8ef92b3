//! The objects of a snapshot as YAML for `kubectl apply`, so that a deleted namespace returns without a rollback of the rest.
//!
//! It leaves out the objects and fields that the cluster creates itself. It must not know HTTP, flags or files.

use serde_json::Value;
use sorting::Sort as _;
use storage::Encryption;

mod fields;

pub use fields::{is_finished, is_transient, remove_assigned};

/// Kinds that others need, in the order in which they must be applied.
const FIRST: [&str; 11] = [
    "CustomResourceDefinition",
    "Namespace",
    "StorageClass",
    "PriorityClass",
    "RuntimeClass",
    "PersistentVolume",
    "ServiceAccount",
    "Secret",
    "ConfigMap",
    "PersistentVolumeClaim",
    "Service",
];
/// They would refuse objects that existed before them, or that their own servers need.
const LAST: [&str; 7] = [
    "LimitRange",
    "ResourceQuota",
    "APIService",
    "MutatingAdmissionPolicyBinding",
    "ValidatingAdmissionPolicyBinding",
    "MutatingWebhookConfiguration",
    "ValidatingWebhookConfiguration",
];

/// Objects must be created in the order of this number.
pub fn apply_order(kind: &str) -> usize {
    let place = |kinds: &[&str]| kinds.iter().position(|one| *one == kind);
    place(&FIRST).unwrap_or_else(|| FIRST.len() + place(&LAST).map_or(0, |at| at + 1))
}

pub fn is_applied_last(kind: &str) -> bool {
    LAST.contains(&kind)
}

#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error("the snapshot has no namespace {0:?}")]
    NoNamespace(String),
    #[error("{0} cannot be decrypted with the keys at hand")]
    Unreadable(String),
    #[error("cannot write YAML: {0}")]
    Yaml(String),
}

pub struct Export {
    pub yaml: String,
    /// Steps that the user may have to take.
    pub notes: Vec<String>,
}

/// Exports one namespace, or the whole cluster.
pub fn export(state: &mvcc::Snapshot, keys: pki::SecretKeys, namespace: Option<&str>) -> Result<Export, Error> {
    let encryption = Encryption { prefix: "", keys };
    let mut objects = Vec::new();
    for record in state.range(b"/", None) {
        let stored = encryption.open(record);
        let is_near =
            |name| stored.key().contains("/persistentvolumes/") || stored.key().split('/').any(|part| part == name);
        if namespace.is_none_or(is_near) {
            objects.push(
                apimachinery::tree::parse(stored.body()).map_err(|_| Error::Unreadable(stored.key().to_owned()))?,
            );
        }
    }
    render(objects, namespace)
}

/// Reads every object of a state as a server would. Returns the keys of those that do not decrypt or parse.
pub fn unreadable(state: &mvcc::Snapshot, keys: pki::SecretKeys) -> Vec<String> {
    let encryption = Encryption { prefix: "", keys };
    let objects = state.range(b"", None).map(|record| encryption.open(record));
    objects.filter(|stored| !stored.decode().is_object()).map(|stored| stored.key().to_owned()).collect()
}

/// The readable objects of a resource of the core group, such as `persistentvolumes`.
pub fn objects_of(state: &mvcc::Snapshot, keys: pki::SecretKeys, resource: &str) -> Vec<Value> {
    let encryption = Encryption { prefix: "", keys };
    let prefix = format!("/registry/core/{resource}/");
    let objects = state.range(prefix.as_bytes(), None).map(|record| encryption.open(record));
    objects.take_while(|stored| stored.key().starts_with(&prefix)).map(|stored| stored.decode()).collect()
}

fn render(all: Vec<Value>, namespace: Option<&str>) -> Result<Export, Error> {
    let is_the_namespace =
        |object: &Value| object["kind"] == "Namespace" && object["metadata"]["name"].as_str() == namespace;
    if let Some(name) = namespace.filter(|_| !all.iter().any(is_the_namespace)) {
        return Err(Error::NoNamespace(name.to_owned()));
    }
    let is_wanted = |object: &Value| {
        namespace.is_none() || object["metadata"]["namespace"].as_str() == namespace || is_the_namespace(object)
    };
    let mut notes = Vec::new();
    let wanted = all.iter().filter(|object| is_wanted(object) && !fields::is_generated(object));
    let (finished, wanted): (Vec<_>, Vec<_>) = wanted.partition(|object| fields::is_finished(object));
    for object in finished {
        let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
        let [kind, namespace, name] =
            [&object["kind"], &object["metadata"]["namespace"], &object["metadata"]["name"]].map(text);
        notes
            .push(format!("the {kind} {namespace}/{name} had finished and is left out, so that it does not run again"));
    }
    let mut objects: Vec<Value> =
        wanted.into_iter().map(|object| fields::cleaned(object.clone(), &all, &mut notes)).collect();
    objects.sort_stable_by_key(|object| apply_order(object["kind"].as_str().unwrap_or_default()));
    let documents = objects.iter().map(|object| serde_saphyr::to_string(object).map(|text| format!("---\n{text}")));
    Ok(Export { yaml: documents.collect::<Result<_, _>>().map_err(|error| Error::Yaml(error.to_string()))?, notes })
}

#[cfg(test)]
#[allow(clippy::unwrap_used)] // A failed expectation is what a test is for.
mod tests {
    use serde_json::json;

    use super::*;

    fn object(kind: &str, name: &str, mut rest: Value) -> Value {
        (rest["apiVersion"], rest["kind"], rest["metadata"]["name"]) = (json!("v1"), json!(kind), json!(name));
        if !["Namespace", "PersistentVolume"].contains(&kind) {
            rest["metadata"]["namespace"] = json!("shop");
        }
        rest
    }

    fn exported(mut all: Vec<Value>) -> (Vec<Value>, Vec<String>) {
        all.extend(["shop", "other"].map(|name| object("Namespace", name, json!({}))));
        let Export { yaml, notes } = render(all, Some("shop")).unwrap();
        (apimachinery::decode::decode_yaml_documents(&yaml).unwrap(), notes)
    }

    #[test]
    fn only_the_users_part_of_a_namespace_returns_in_order() {
        let owned = json!({"metadata": {"ownerReferences": [{"controller": true}]}});
        let service =
            json!({"metadata": {"uid": "u"}, "spec": {"clusterIP": "10.43.0.9", "clusterIPs": []}, "status": {}});
        let (objects, _) = exported(vec![
            object("ResourceQuota", "quota", json!({})),
            object("Pod", "bare", json!({"spec": {"nodeName": "n"}})),
            object("Pod", "owned", owned),
            object("Event", "event", json!({})),
            object("ConfigMap", "kube-root-ca.crt", json!({})),
            object("Service", "web", service),
        ]);
        let bare = |kind, name| object(kind, name, json!({"spec": {}}));
        let namespace = object("Namespace", "shop", json!({}));
        let quota = object("ResourceQuota", "quota", json!({}));
        assert_eq!(objects, [namespace, bare("Service", "web"), bare("Pod", "bare"), quota]);
        assert!(matches!(render(Vec::new(), Some("shop")), Err(Error::NoNamespace(_))));
    }

    #[test]
    fn a_claim_keeps_only_a_volume_that_outlives_it() {
        for (policy, volume, note) in [("Delete", Value::Null, "empty volume"), ("Retain", json!("v"), "claimRef")] {
            let (objects, notes) = exported(vec![
                object("PersistentVolume", "v", json!({"spec": {"persistentVolumeReclaimPolicy": policy}})),
                object("PersistentVolumeClaim", "data", json!({"spec": {"volumeName": "v"}})),
            ]);
            assert_eq!((objects.len(), &objects[1]["spec"]["volumeName"]), (2, &volume));
            assert!(notes[0].contains(note), "{notes:?}");
        }
    }

    #[test]
    fn finished_work_does_not_run_again() {
        let job = |name, kind, status| {
            object("Job", name, json!({"status": {"conditions": [{"type": kind, "status": status}]}}))
        };
        let pod = |name, phase| object("Pod", name, json!({"status": {"phase": phase}}));
        let (objects, notes) = exported(vec![
            job("done", "Complete", "True"),
            job("failed", "Failed", "True"),
            job("nearly-done", "SuccessCriteriaMet", "True"),
            job("nearly-failed", "FailureTarget", "True"),
            job("paused", "Suspended", "True"),
            job("running", "Complete", "False"),
            pod("succeeded", "Succeeded"),
            pod("crashed", "Failed"),
            pod("serving", "Running"),
        ]);
        let names: Vec<_> = objects.iter().map(|object| object["metadata"]["name"].as_str().unwrap()).collect();
        assert_eq!(names, ["shop", "paused", "running", "serving"]);
        assert_eq!(notes.iter().filter(|note| note.contains("is left out")).count(), 6);
        assert!(notes[0].starts_with("the Job shop/done had finished"), "{notes:?}");
    }

    #[test]
    fn a_job_that_starts_over_has_a_note() {
        let (objects, notes) = exported(vec![object("Job", "half", json!({"status": {"succeeded": 2, "active": 1}}))]);
        assert_eq!(
            (objects.len(), &notes[..]),
            (2, &["the Job \"half\" had begun, and starts from the beginning".to_owned()][..])
        );
    }

    #[test]
    fn text_stays_text() {
        let texts = [
            "yes",
            "n",
            "on",
            "~",
            "null",
            "0644",
            "0o7",
            "1_000",
            "1e3",
            "1:20",
            "2026-01-01",
            "0x1f",
            ".inf",
            "",
            " a ",
            "a: b",
            "a #b",
            "a\n---\nb",
            " a\nb\n\n",
            "a\r\nb",
            "\t",
            "\u{85}\u{2028}\u{feff}",
            "<<",
            "=",
            "- a",
            "*a",
        ];
        let data: serde_json::Map<_, _> = texts.iter().map(|text| ((*text).to_owned(), json!(text))).collect();
        let map = object("ConfigMap", "texts", json!({"data": data}));
        assert_eq!(exported(vec![map.clone()]).0[1], map);
    }
}
