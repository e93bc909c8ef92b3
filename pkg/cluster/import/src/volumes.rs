//! The volumes that an import copies, and the nodes that get them.

use std::collections::BTreeMap;

use apimachinery::meta::ObjectExt as _;
use apimachinery::tree::{items, text};
use client::ObjectKey;
use serde_json::{Value, json};
use volume_api::volume::{HOSTNAME, NODE};
use volume_binding::{LOCAL_PATH, PROVISIONED_BY};

use crate::cluster::{ClusterApi, member};
use crate::error::ImportError;
use crate::inventory::Inventory;
use crate::selection::{annotation, label};

/// The annotation of a new claim: [`WAITING`], [`COPYING`], and then the checksum of the copy. The namespace `kube-system` is
/// [`WAITING`] while objects are missing.
pub const STATE: &str = addons::manifests::IMPORT_STATE;
pub const WAITING: &str = "waiting";
/// The contents are the import's own, and a second run may delete them.
pub const COPYING: &str = "copying";
/// The state of `kube-system` between the end of an import and the start of its workloads.
pub const COMPLETE: &str = "complete";

pub fn is_incomplete(object: &Value) -> bool {
    [WAITING, COPYING].contains(&annotation(object, STATE))
}

pub async fn set_state(cluster: &ClusterApi, path: &str, state: Option<&str>) -> Result<(), ImportError> {
    cluster.send("PATCH", path, &json!({"metadata": {"annotations": {STATE: state}}})).await.map(drop)
}

pub fn claim_path(claim: &ObjectKey) -> String {
    member(&format!("/api/v1/namespaces/{}/persistentvolumeclaims", claim.namespace), &claim.name)
}

#[derive(Clone, Debug)]
pub struct VolumeCopy {
    pub claim: ObjectKey,
    pub old_node: String,
    pub directory: String,
    pub new_node: String,
}

/// The directory of a local volume.
pub fn directory(volume: &Value) -> Option<&str> {
    let path = volume["spec"]["local"]["path"].as_str().or(volume["spec"]["hostPath"]["path"].as_str());
    path.filter(|_| volume["spec"]["volumeMode"] != "Block")
}

/// The new cluster's provisioner makes another one in its place.
pub fn is_provisioned(volume: &Value) -> bool {
    annotation(volume, PROVISIONED_BY) == LOCAL_PATH && directory(volume).is_some()
}

pub fn claim_of(volume: &Value) -> Option<ObjectKey> {
    let claim = &volume["spec"]["claimRef"];
    (volume["status"]["phase"] == "Bound").then(|| ObjectKey::new(text(&claim["namespace"]), text(&claim["name"])))
}

pub fn pod_labels(workload: &Value) -> &Value {
    let template = workload.pointer("/spec/jobTemplate").unwrap_or(workload);
    &template["spec"]["template"]["metadata"]["labels"]
}

/// An empty selector selects nothing.
pub fn has_labels(labels: &Value, wanted: &Value) -> bool {
    wanted
        .as_object()
        .is_some_and(|wanted| !wanted.is_empty() && wanted.iter().all(|(key, value)| labels[key] == *value))
}

pub fn is_ready(node: &Value) -> bool {
    node.array_at("status/conditions").iter().any(|one| one["type"] == "Ready" && one["status"] == "True")
}

pub fn host_name(node: &Value) -> &str {
    Some(label(node, HOSTNAME)).filter(|name| !name.is_empty()).unwrap_or(node.name())
}

/// The name of the one node that has the directory of a volume.
pub fn node_of<'a>(volume: &'a Value, nodes: &'a [Value]) -> Option<&'a str> {
    let terms = volume.array_at("spec/nodeAffinity/required/nodeSelectorTerms");
    let expressions =
        terms.iter().flat_map(|term| items(&term["matchExpressions"]).iter().chain(items(&term["matchFields"])));
    let by_name =
        expressions.filter(|one| one["operator"] == "In" && (one["key"] == HOSTNAME || one["key"] == "metadata.name"));
    match (&by_name.flat_map(|one| items(&one["values"])).collect::<Vec<_>>()[..], nodes) {
        ([host], _) => Some(nodes.iter().find(|node| *host == host_name(node)).map_or(text(host), |node| node.name())),
        (_, [only]) => Some(only.name()),
        _ => Some(annotation(volume, NODE)).filter(|name| !name.is_empty()),
    }
}

/// The new node of each old one. Volumes that were together stay together, because their pods may need that.
pub struct NodeMap<'a> {
    chosen: BTreeMap<String, &'a Value>,
}

impl<'a> NodeMap<'a> {
    pub fn new(
        old: &Inventory,
        new_nodes: &'a [Value],
        wanted: &[(String, String)],
        is_same_machine: bool,
    ) -> Result<Self, ImportError> {
        let old_nodes = old.of("nodes");
        let local = old.of("persistentvolumes").iter().filter(|volume| directory(volume).is_some());
        let mut names: Vec<_> = local.filter_map(|volume| node_of(volume, old_nodes)).collect();
        names.sort();
        names.dedup();
        let find = |name: &str| new_nodes.iter().find(|node| node.name() == name);
        let mut chosen = BTreeMap::new();
        for (from, to) in wanted {
            let unknown = |cluster, name: &String| ImportError::UnknownNode { cluster, name: name.clone() };
            old.get("nodes", "", from).ok_or_else(|| unknown("old", from))?;
            chosen.insert(from.clone(), find(to).ok_or_else(|| unknown("new", to))?);
        }
        let takes_pods =
            |node: &&Value| node.array_at("spec/taints").iter().all(|taint| taint["effect"] == "PreferNoSchedule");
        let mut in_turn = new_nodes.iter().filter(|node| is_ready(node) && !is_same_machine).filter(takes_pods).cycle();
        for name in names {
            if !chosen.contains_key(name) {
                let node = find(name).or_else(|| in_turn.next()).ok_or_else(|| ImportError::NoNode(name.to_owned()))?;
                chosen.insert(name.to_owned(), node);
            }
        }
        Ok(Self { chosen })
    }

    pub fn get(&self, old_node: &str) -> Option<&'a Value> {
        self.chosen.get(old_node).copied()
    }
}
