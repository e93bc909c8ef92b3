//! What a pod needs besides its own object.

use std::collections::BTreeSet;

use apimachinery::image::stored_name;
use apimachinery::meta::ObjectExt as _;
use pod_rules::references::{ReferenceField, ReferenceKind, pod_references};
use serde_json::Value;
use volume_api::volume::HOSTNAME;

use crate::host_paths;
use crate::pods::containers;

/// A recovered server has these without anybody's help.
const USUAL_LABELS: [&str; 7] = [
    "kubernetes.io/os",
    "kubernetes.io/arch",
    "beta.kubernetes.io/os",
    "beta.kubernetes.io/arch",
    "node-role.kubernetes.io/control-plane",
    "node-role.kubernetes.io/master",
    "node-role.kubernetes.io/etcd",
];
/// The kinds of volumes whose data is on another system. A `csi` volume within a pod ends with it.
const REMOTE_SOURCES: [&str; 15] = [
    "nfs",
    "iscsi",
    "fc",
    "rbd",
    "cephfs",
    "glusterfs",
    "cinder",
    "flexVolume",
    "azureDisk",
    "azureFile",
    "awsElasticBlockStore",
    "gcePersistentDisk",
    "portworxVolume",
    "storageos",
    "vsphereVolume",
];
const REQUIRED: &str = "requiredDuringSchedulingIgnoredDuringExecution";

#[derive(Default)]
pub(crate) struct PodNeeds {
    /// The resource, such as `secrets`, and the name.
    pub objects: BTreeSet<(&'static str, String)>,
    pub host_paths: BTreeSet<String>,
    pub remote_volumes: BTreeSet<String>,
    pub images: BTreeSet<String>,
    /// The images with the pull policy `Never`.
    pub never_pulled: BTreeSet<String>,
    pub nodes: BTreeSet<NodeNeed>,
}

/// A label that a blank machine lacks. The name of a Node counts as the label [`HOSTNAME`].
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct NodeNeed {
    pub key: String,
    /// Empty if any value will do.
    pub values: Vec<String>,
}

pub(crate) const CLAIMS: &str = "persistentvolumeclaims";

impl PodNeeds {
    pub fn of(pod: &Value) -> Self {
        let mut needs = Self::default();
        needs.add(pod);
        needs.nodes.extend(node_needs(&pod["spec"]));
        needs
    }

    /// A pod can need more than its template: the claims of a StatefulSet, or the container of a webhook.
    pub fn add(&mut self, pod: &Value) {
        self.objects.extend(required_objects(pod));
        self.host_paths.extend(host_paths::with_data(pod));
        self.remote_volumes.extend(pod.array_at("spec/volumes").iter().filter_map(remote_source));
        for container in containers(pod) {
            let image = stored_name(container.str_at("image"));
            if container["imagePullPolicy"] == "Never" {
                self.never_pulled.extend(image.clone());
            }
            self.images.extend(image);
        }
    }

    pub fn claims(&self) -> impl Iterator<Item = &str> {
        self.objects.iter().filter(|(resource, _)| *resource == CLAIMS).map(|(_, name)| name.as_str())
    }
}

/// Describes the storage of a pod's volume, or of the spec of a PersistentVolume.
pub(crate) fn remote_source(volume: &Value) -> Option<String> {
    Some(match *REMOTE_SOURCES.iter().find(|source| volume[source].is_object())? {
        "nfs" => format!("the NFS share {}:{}", volume.str_at("nfs/server"), volume.str_at("nfs/path")),
        source => format!("storage of the type {source}"),
    })
}

fn required_objects(pod: &Value) -> Vec<(&'static str, String)> {
    let mut required = Value::Null;
    required["spec"] = pod["spec"].clone();
    drop_optional(&mut required);

    let mut objects = Vec::new();
    for reference in pod_references(&required) {
        let resource = match reference.kind {
            _ if reference.field == ReferenceField::ImagePullSecrets => continue,
            ReferenceKind::Secret => "secrets",
            ReferenceKind::ConfigMap => "configmaps",
            ReferenceKind::Claim => CLAIMS,
        };
        objects.push((resource, reference.name.into_owned()));
    }

    let account = pod.str_at("spec/serviceAccountName");
    if !matches!(account, "" | "default") {
        objects.push(("serviceaccounts", account.to_owned()));
    }
    objects
}

/// Also drops ephemeral volumes, whose claims come with each pod.
fn drop_optional(value: &mut Value) {
    if value["optional"] == true || value["ephemeral"].is_object() {
        *value = Value::Null;
    }
    match value {
        Value::Array(items) => items.iter_mut().for_each(drop_optional),
        Value::Object(fields) => fields.values_mut().for_each(drop_optional),
        _ => {}
    }
}

impl NodeNeed {
    pub fn of_name(name: &str) -> Self {
        Self { key: HOSTNAME.to_owned(), values: vec![name.to_owned()] }
    }

    fn of(key: &str, values: &[Value]) -> Option<Self> {
        let key = if key == "metadata.name" { HOSTNAME } else { key };
        let is_usual = USUAL_LABELS.contains(&key) || key == HOSTNAME && values.is_empty();
        let values = values.iter().filter_map(Value::as_str).map(str::to_owned).collect();
        (!is_usual).then(|| Self { key: key.to_owned(), values })
    }

    pub fn is_met_by(&self, name: &str, labels: &Value) -> bool {
        let fits = |value: &str| self.values.is_empty() || self.values.iter().any(|wanted| wanted == value);
        labels[&self.key].as_str().is_some_and(fits) || self.key == HOSTNAME && fits(name)
    }
}

fn node_needs(spec: &Value) -> Vec<NodeNeed> {
    let selector = spec["nodeSelector"].as_object().into_iter().flatten();
    let mut needs = Vec::from_iter(selector.filter_map(|(key, value)| NodeNeed::of(key, std::slice::from_ref(value))));

    // One of the terms is enough.
    let terms = spec["affinity"]["nodeAffinity"][REQUIRED].array_at("nodeSelectorTerms");
    needs.extend(terms.iter().map(needs_of_term).min_by_key(Vec::len).unwrap_or_default());

    let spreads = spec.array_at("topologySpreadConstraints").iter();
    let strict = spreads.filter(|spread| spread["whenUnsatisfiable"] == "DoNotSchedule");
    let topologies = strict.chain(spec["affinity"]["podAffinity"].array_at(REQUIRED));
    needs.extend(topologies.filter_map(|topology| NodeNeed::of(topology.str_at("topologyKey"), &[])));
    needs
}

fn needs_of_term(term: &Value) -> Vec<NodeNeed> {
    let need = |requirement: &Value| match requirement.str_at("operator") {
        "NotIn" | "DoesNotExist" => None,
        "In" => NodeNeed::of(requirement.str_at("key"), requirement.array_at("values")),
        _ => NodeNeed::of(requirement.str_at("key"), &[]),
    };
    term.array_at("matchExpressions").iter().chain(term.array_at("matchFields")).filter_map(need).collect()
}
