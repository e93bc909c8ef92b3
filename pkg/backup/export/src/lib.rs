//! The objects of a snapshot as YAML for `kubectl apply`, so that a deleted namespace returns without a rollback of the rest.
//!
//! It leaves out the objects and fields that the cluster creates itself. It must not know HTTP, flags or files.

use std::io::{self, Write};
use std::sync::Arc;

use apimachinery::meta::ObjectExt as _;
use mvcc::Record;
use serde_json::Value;
use storage::Encryption;

mod fields;
mod selection;

pub use fields::remove_assigned;
pub use selection::{Omission, built_in_kind, controller_of, is_finished, is_transient, omission};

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
    #[error("cannot write the export: {0}")]
    Output(#[from] io::Error),
}

/// An object as the snapshot has it.
#[derive(Clone, Debug, PartialEq)]
pub struct SavedObject {
    /// The name of its resource.
    pub plural: String,
    pub object: Value,
}

/// Whether an export of `namespace` reads the record with this key.
pub fn needs_key(namespace: Option<&str>, key: &[u8]) -> bool {
    is_in(namespace, key) || key.starts_with(b"/registry/core/persistentvolumes/")
}

/// Whether the key is of a namespace or of an object in it. `None` stands for the whole cluster.
fn is_in(namespace: Option<&str>, key: &[u8]) -> bool {
    let Some(namespace) = namespace else { return true };
    // A key is /registry/GROUP/PLURAL/[NAMESPACE/]NAME.
    let mut parts = key.split(|byte| *byte == b'/').skip(4);
    parts.next() == Some(namespace.as_bytes())
        && (parts.next().is_some() || key.starts_with(b"/registry/core/namespaces/"))
}

/// Writes one namespace, or the whole cluster. Returns notes about steps that the user may have to take.
///
/// A parsed object is many times larger than its record. So each is parsed once to order it and once to write it, and
/// none is kept. The first pass also finds an unreadable object before anything is written.
pub fn export(
    state: &mvcc::Snapshot,
    keys: pki::SecretKeys,
    namespace: Option<&str>,
    mut output: impl Write,
) -> Result<Vec<String>, Error> {
    if let Some(name) = namespace
        && namespace_in(state, name).is_none()
    {
        return Err(Error::NoNamespace(name.to_owned()));
    }
    let encryption = Encryption { prefix: "", keys };
    let mut notes = Vec::new();
    let mut ordered = Vec::new();
    for record in state.range(b"/registry/", None).filter(|record| is_in(namespace, record.key())) {
        let object = parse(&encryption, record.clone())?;
        let service = (built_in_kind(&object) == "Endpoints")
            .then(|| core_object(state, "services", &format!("{}/{}", object.namespace(), object.name())))
            .flatten();
        match omission(&object, || service.as_ref()) {
            None => ordered.push((apply_order(built_in_kind(&object)), record)),
            Some(Omission::Finished) => notes.push(finished_note(&object)),
            Some(Omission::Generated) => {}
        }
    }
    ordered.sort_by_key(|(order, _)| *order);

    for (_, record) in ordered {
        let object = parse(&encryption, record)?;
        // An owner gets a new UID, and the garbage collector would delete an object that names the old one.
        if controller_of(&object).is_some() {
            notes.push(format!("the {} loses its owner; `coracle recover` keeps owners", describe(&object)));
        }
        let yaml = serde_saphyr::to_string(&fields::cleaned(object, state, &mut notes));
        write!(output, "---\n{}", yaml.map_err(|error| Error::Yaml(error.to_string()))?)?;
    }
    output.flush()?;
    Ok(notes)
}

fn parse(encryption: &Encryption, record: Arc<Record>) -> Result<Value, Error> {
    let stored = encryption.open(record);
    apimachinery::tree::parse(stored.body()).map_err(|_| Error::Unreadable(stored.key().to_owned()))
}

/// The object of a namespace itself.
pub fn namespace_in(state: &mvcc::Snapshot, name: &str) -> Option<Value> {
    core_object(state, "namespaces", name)
}

/// An object of the core group that is stored without encryption. `path` is `NAME` or `NAMESPACE/NAME`.
fn core_object(state: &mvcc::Snapshot, resource: &str, path: &str) -> Option<Value> {
    apimachinery::tree::parse(state.get(format!("/registry/core/{resource}/{path}").as_bytes())?.body()).ok()
}

/// Reads every object of a state as a server would. Returns the keys of those that do not decrypt or parse.
pub fn unreadable(state: &mvcc::Snapshot, keys: pki::SecretKeys) -> Vec<String> {
    let encryption = Encryption { prefix: "", keys };
    let objects = state.range(b"", None).map(|record| encryption.open(record));
    objects.filter(|stored| !stored.decode().is_object()).map(|stored| stored.key().to_owned()).collect()
}

/// The readable objects of a resource of the core group, such as `persistentvolumes`.
pub fn objects_of(state: &mvcc::Snapshot, keys: pki::SecretKeys, resource: &str) -> Vec<Value> {
    objects_in_group(state, keys, "core", resource)
}

pub fn objects_in_group(state: &mvcc::Snapshot, keys: pki::SecretKeys, group: &str, resource: &str) -> Vec<Value> {
    let encryption = Encryption { prefix: "", keys };
    let prefix = format!("/registry/{group}/{resource}/");
    let objects = state.range(prefix.as_bytes(), None).map(|record| encryption.open(record));
    objects.take_while(|stored| stored.key().starts_with(&prefix)).map(|stored| stored.decode()).collect()
}

/// The state with a changed object of the core group that has no namespace. Its labels and selectable fields must be the same.
pub fn with_object(state: &mvcc::Snapshot, resource: &str, object: &Value) -> mvcc::Snapshot {
    let mut changed = mvcc::SnapshotBuilder::from(state.clone());
    if let Some(record) = state.get(format!("/registry/core/{resource}/{}", object.name()).as_bytes()) {
        let new = storage::NewObject::encode(object, storage::SelectorAttributes::default());
        changed.push(record.rewritten(record.attributes(), &new.body, new.stamp_at as usize));
    }
    changed.finish(state.revision().get())
}

fn describe(object: &Value) -> String {
    let separator = if object.namespace().is_empty() { "" } else { "/" };
    format!("{} {}{separator}{}", object.kind(), object.namespace(), object.name())
}

pub fn finished_note(object: &Value) -> String {
    format!("the {} had finished and is left out, so that it does not run again", describe(object))
}

#[cfg(test)]
#[allow(clippy::unwrap_used)] // A failed expectation is what a test is for.
mod tests {
    use std::time::Instant;

    use mvcc::{HistoryLimits, Operation, Store, Transaction};
    use serde_json::json;
    use storage::{NewObject, SelectorAttributes};

    use super::*;

    fn object(kind: &str, name: &str, mut rest: Value) -> Value {
        (rest["apiVersion"], rest["kind"], rest["metadata"]["name"]) = (json!("v1"), json!(kind), json!(name));
        if !["Namespace", "PersistentVolume"].contains(&kind) {
            rest["metadata"]["namespace"] = json!("shop");
        }
        rest
    }

    fn put(object: &Value) -> Operation {
        let path = format!("{}s/{}/{}", object.kind().to_lowercase(), object.namespace(), object.name());
        let NewObject { body, stamp_at, .. } = NewObject::encode(object, SelectorAttributes::default());
        let key = format!("/registry/core/{}", path.replace("//", "/")).into();
        Operation::Put { key, body, stamp_at, attributes: "".into() }
    }

    fn state_of(objects: &[Value]) -> mvcc::Snapshot {
        let store = Store::new(HistoryLimits::default());
        let operations = objects.iter().map(put).collect();
        store.apply(&Transaction { preconditions: Vec::new(), operations }, Instant::now());
        store.snapshot()
    }

    fn exported(mut all: Vec<Value>) -> (Vec<Value>, Vec<String>) {
        all.extend(["shop", "other"].map(|name| object("Namespace", name, json!({}))));
        let mut yaml = Vec::new();
        let notes = export(&state_of(&all), pki::SecretKeys::default(), Some("shop"), &mut yaml).unwrap();
        let yaml = String::from_utf8(yaml).unwrap();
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
            object("PersistentVolume", "shop", json!({})),
            object("ConfigMap", "kube-root-ca.crt", json!({})),
            object("Service", "web", service),
        ]);
        let bare = |kind, name| object(kind, name, json!({"spec": {}}));
        let namespace = object("Namespace", "shop", json!({}));
        let quota = object("ResourceQuota", "quota", json!({}));
        assert_eq!(objects, [namespace, bare("Service", "web"), bare("Pod", "bare"), quota]);
        let missing = export(&state_of(&[]), pki::SecretKeys::default(), Some("shop"), io::sink());
        assert!(matches!(missing, Err(Error::NoNamespace(_))));
    }

    #[test]
    fn an_operators_secret_returns_without_the_uid_of_its_old_owner() {
        let owner = json!({"apiVersion": "example.com/v1", "kind": "Database", "uid": "old", "controller": true});
        let (objects, notes) =
            exported(vec![object("Secret", "db", json!({"metadata": {"ownerReferences": [owner]}}))]);
        assert_eq!(objects[1], object("Secret", "db", json!({})));
        assert!(notes[0].contains("Secret shop/db loses its owner"), "{notes:?}");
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
