//! The names that people give objects, and the parts of an object that a recovery compares.

use std::fmt;

use apimachinery::meta::ObjectExt as _;
use apimachinery::tree::text;
use backup_coverage::unfinished::MARK;
use backup_coverage::{RunningWorkload, WorkloadName};
use component_base::programs::shell_word;
use export::built_in_kind;
use import::switch;
use jiff::Timestamp;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use sha2::{Digest as _, Sha256};
pub use workload_needs::{pod_template, uses_claim};

pub use super::object_set::{ObjectSet, SavedObject};

/// The annotation of a workload that waits for its data.
pub const STOPPED: &str = "coracle.io/stopped-by-recovery";

pub const RELEASE: &str = "release";
pub const CLAIM: &str = "pvc";
pub const VOLUME: &str = "persistentvolume";
pub const NAMESPACE: &str = "namespace";
pub const DEFINITION: &str = "customresourcedefinition";

const WORKLOADS: [&str; 8] =
    ["deployment", "statefulset", "daemonset", "cronjob", "job", "pod", "replicaset", "replicationcontroller"];
const OTHER_NAMES: [(&str, &str); 11] = [
    ("helm", RELEASE),
    ("claim", CLAIM),
    ("persistentvolumeclaim", CLAIM),
    ("deploy", "deployment"),
    ("sts", "statefulset"),
    ("ds", "daemonset"),
    ("cj", "cronjob"),
    ("cm", "configmap"),
    ("svc", "service"),
    ("secrets", "secret"),
    ("ing", "ingress"),
];
/// Most of their fields cannot change, or others depend on them.
const NEVER_SET_BACK: [&str; 7] = ["job", "pod", "resourceclaim", NAMESPACE, CLAIM, VOLUME, DEFINITION];
const COUNTERS: [&str; 2] = ["deployment.kubernetes.io/revision", "deprecated.daemonset.template.generation"];

/// An object or a Helm release. It prints as `deployment/wiki`.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct ObjectName {
    /// Empty for a cluster-wide object.
    pub namespace: String,
    /// In lower case. That of a custom resource ends with its group.
    pub kind: String,
    pub name: String,
}

impl ObjectName {
    pub fn new(namespace: &str, kind: &str, name: &str) -> Self {
        Self { namespace: namespace.to_owned(), kind: kind.to_owned(), name: name.to_owned() }
    }

    /// The annotation that the namespace has during the recovery of this application.
    pub fn recovery_mark(&self) -> String {
        format!("{MARK}{}", hex::encode(&Sha256::digest(self.to_string())[..8]))
    }

    pub fn of(object: &Value) -> Self {
        Self::new(object.namespace(), &kind_of(object), object.name())
    }

    /// Reads `KIND/NAME`. Without a namespace it takes only the common kinds, because the text may be a mistyped path.
    pub fn parse(namespace: Option<&str>, text: &str) -> Option<Self> {
        let (word, name) = text.split_once('/').filter(|(_, name)| !name.is_empty() && !name.contains('/'))?;
        let word = word.to_lowercase();
        let word = word.trim_end_matches(".apps").trim_end_matches(".batch");
        let is_it = |known: &str| word == known || word.strip_suffix('s') == Some(known);

        let mut kinds = OTHER_NAMES.into_iter().chain(WORKLOADS.map(|kind| (kind, kind)));
        let common = kinds.find(|(other, kind)| is_it(other) || is_it(kind)).map(|(_, kind)| kind);
        let other = (namespace.is_some() && word.starts_with(char::is_alphabetic)).then_some(word);
        Some(Self::new(namespace.unwrap_or("default"), common.or(other)?, name))
    }

    /// The namespace that it is, or is in.
    pub fn home(&self) -> &str {
        if self.kind == NAMESPACE { &self.name } else { &self.namespace }
    }

    pub fn is_workload(&self) -> bool {
        WORKLOADS.contains(&self.kind.as_str())
    }

    /// Whether it ends by itself, so that its deletion is usually no mistake.
    pub fn is_short_lived(&self) -> bool {
        self.kind == "job" || self.kind == "pod"
    }

    pub fn can_be_set_back(&self) -> bool {
        !NEVER_SET_BACK.contains(&self.kind.as_str())
    }

    /// This workload, if it is expected to have pods.
    pub fn running(&self, pods: i64) -> Option<RunningWorkload> {
        let Self { namespace, kind, name } = self.clone();
        let ready = usize::try_from(pods).ok().filter(|ready| *ready > 0)?;
        Some(RunningWorkload { workload: WorkloadName { namespace, kind, name }, ready })
    }

    /// The command that recovers it.
    pub fn command(&self) -> String {
        if self.kind == NAMESPACE {
            return format!("coracle recover -n {}", self.name);
        }
        format!("coracle recover -n {} {}", self.namespace, shell_word(&self.to_string()))
    }
}

/// The command that recovers these names of one namespace together.
pub fn command_for<'a>(names: impl IntoIterator<Item = &'a ObjectName>) -> String {
    let mut names = names.into_iter();
    let first = names.next().map(ObjectName::command).unwrap_or_default();
    names.fold(first, |command, name| format!("{command} {}", shell_word(&name.to_string())))
}

/// Such as `release/wiki, release/db`.
pub fn listed<'a>(names: impl IntoIterator<Item = &'a ObjectName>) -> String {
    Vec::from_iter(names.into_iter().map(ToString::to_string)).join(", ")
}

/// One state of the cluster's objects: that of a snapshot, of a step in the log, or of a backup.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct StatePoint {
    pub revision: u64,
    pub time: Timestamp,
}

impl fmt::Display for ObjectName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.kind, self.name)
    }
}

pub fn group_of(object: &Value) -> &str {
    object.api_version().split_once('/').map_or("", |(group, _)| group)
}

/// The kind of an object or of an owner reference, as [`ObjectName`] has it.
pub fn kind_of(object: &Value) -> String {
    match built_in_kind(object) {
        "PersistentVolumeClaim" => CLAIM.to_owned(),
        "" => format!("{}.{}", object.kind().to_lowercase(), group_of(object)),
        kind => kind.to_lowercase(),
    }
}

/// The custom resource that controls an object of its namespace.
pub fn operator_of(object: &Value) -> Option<ObjectName> {
    let owner = export::controller_of(object).filter(|owner| built_in_kind(owner).is_empty())?;
    Some(ObjectName::new(object.namespace(), &kind_of(owner), text(&owner["name"])))
}

pub fn annotation<'a>(object: &'a Value, key: &str) -> &'a str {
    text(&object["metadata"]["annotations"][key])
}

pub fn remove_annotation(object: &mut Value, key: &str) {
    if let Some(annotations) = object.pointer_mut("/metadata/annotations").and_then(Value::as_object_mut) {
        annotations.remove(key);
    }
}

pub fn created(object: &Value) -> Option<Timestamp> {
    object.meta_str("creationTimestamp").parse().ok()
}

/// The object without the fields that the cluster or a recovery has set.
pub fn as_written(object: &Value) -> Value {
    let mut written = object.clone();
    if let Some(patch) = switch::start_patch_with(object, STOPPED) {
        // It fails only for a patch that is no object.
        let _ = apimachinery::patch::merge_patch(&mut written, &patch);
    }
    export::remove_assigned(&mut written);
    if let Some(annotations) = written.pointer_mut("/metadata/annotations").and_then(Value::as_object_mut) {
        annotations.retain(|key, _| !key.starts_with(MARK));
    }
    written
}

/// The parts that a recovery sets back, in a form that can be compared.
pub fn contents(object: &Value) -> Value {
    let mut contents = as_written(object);
    for counter in COUNTERS {
        remove_annotation(&mut contents, counter);
    }
    contents.metadata_mut().retain(|part, value| {
        ["labels", "annotations"].contains(&part.as_str()) && value.as_object().is_some_and(|map| !map.is_empty())
    });
    if built_in_kind(object) == "Service" {
        contents["spec"]["clusterIP"] = Value::Null;
        contents["spec"]["clusterIPs"] = Value::Null;
    }

    remove_unset(&mut contents);
    contents
}

/// The store leaves out some nulls that the API serves, and the start of a DaemonSet leaves an empty selector.
fn remove_unset(value: &mut Value) {
    match value {
        Value::Object(fields) => fields.retain(|name, field| {
            remove_unset(field);
            !(field.is_null() || name == "nodeSelector" && field.as_object().is_some_and(|map| map.is_empty()))
        }),
        Value::Array(items) => items.iter_mut().for_each(remove_unset),
        _ => {}
    }
}

/// The contents whose change counts as a change of the application. Scaling, pauses, restarts and the notes of controllers do not.
pub fn substance(object: &Value) -> Value {
    let mut substance = contents(object);
    if built_in_kind(object) != "Ingress" {
        substance["metadata"] = Value::Null;
    }
    if let Some(spec) = substance.get_mut("spec").and_then(Value::as_object_mut) {
        spec.retain(|field, _| !["replicas", "paused", "suspend"].contains(&field.as_str()));
    }
    if let Some(template) = substance.pointer_mut("/spec/template/metadata").filter(|it| it.is_object()) {
        apimachinery::meta::object_mut(&mut template["annotations"]).remove("kubectl.kubernetes.io/restartedAt");
    }
    substance
}

/// Whether two forms of a workload have pods with the same spec.
pub fn has_same_pods(one: &Value, other: &Value) -> bool {
    workload_needs::pod_spec(&substance(one)) == workload_needs::pod_spec(&substance(other))
}
