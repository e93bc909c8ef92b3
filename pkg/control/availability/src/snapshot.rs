//! The objects of a cluster at one moment. Only pods on the nodes in question are kept whole.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;

use apimachinery::json;
use apimachinery::meta::ObjectExt as _;
use client::ObjectKey;
use failover::node_faults::{self, POD_NETWORK_UNAVAILABLE, POD_NETWORK_UNREACHABLE, PODS_UNREACHABLE};
use k8s_openapi::api::apps::v1::Deployment;
use k8s_openapi::api::core::v1::{Namespace, Node, PersistentVolume, Pod};
use k8s_openapi::api::storage::v1::StorageClass;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use scheduler::plugins::{Attachment, PluginState};
use serde::{Deserialize, Serialize};
use serde_json::Value;
use volume_binding::{Claim, Volume};

use crate::services::ServiceEndpoints;

/// The nodes whose loss can be predicted from a snapshot.
#[derive(Clone, Debug, Default)]
pub enum NodeFocus {
    #[default]
    All,
    Nodes(BTreeSet<String>),
}

/// The top controller of a pod, or the pod itself if it has none.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
pub struct Workload {
    pub namespace: String,
    pub kind: String,
    pub name: String,
}

#[derive(Clone, Debug, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct OwnerReference {
    pub api_version: String,
    pub kind: String,
    pub name: String,
    pub uid: String,
}

/// A ReplicaSet, ReplicationController, StatefulSet or Job.
pub struct PodOwner {
    pub controller: Option<OwnerReference>,
    pub replicas: usize,
    pub names_a_node: bool,
    /// A Job that replaces a pod only after its end is confirmed.
    pub waits_for_the_end: bool,
    /// A Job that fails with its next failed pod.
    pub has_no_retries: bool,
}

/// A pod that has not finished.
#[derive(Clone)]
pub struct ActivePod {
    pub scheduled: Arc<scheduler::types::Pod>,
    pub controller: Option<OwnerReference>,
    pub is_ready: bool,
    /// Only on the nodes of the [`NodeFocus`], and for waiting pods with claims.
    pub whole: Option<Box<Pod>>,
}

#[derive(Default)]
pub struct ClusterSnapshot {
    focus: NodeFocus,
    pub(crate) nodes: BTreeMap<String, Arc<Node>>,
    pub(crate) scheduled_nodes: BTreeMap<String, Arc<scheduler::types::Node>>,
    pub(crate) pods: Vec<ActivePod>,
    pub(crate) namespaces: HashMap<String, ObjectMeta>,
    /// By UID.
    pub(crate) owners: HashMap<String, PodOwner>,
    /// By UID.
    pub(crate) deployments: HashMap<String, Deployment>,
    pub(crate) services: ServiceEndpoints,
    pub(crate) quotas: Vec<Value>,
    /// The name of each claim's volume.
    claims: HashMap<ObjectKey, String>,
    volumes: HashMap<String, (PersistentVolume, Arc<Volume>)>,
    pub(crate) classes: HashMap<String, Arc<StorageClass>>,
    /// The names of a volume and of a node that has it attached.
    pub(crate) attachments: BTreeSet<(String, String)>,
    /// What the scheduler's plugins know about storage.
    pub(crate) storage: PluginState,
}

fn controller_of(object: &Value) -> serde_json::Result<Option<OwnerReference>> {
    let owners = object.array_at("metadata/ownerReferences");
    owners.iter().find(|owner| owner["controller"] == true).map(json::from_value).transpose()
}

impl ClusterSnapshot {
    /// The collections that a snapshot is made of: the path of the API group, and the resource.
    pub(crate) const RESOURCES: [(&str, &str); 16] = [
        ("/api/v1", "nodes"),
        ("/api/v1", "pods"),
        ("/api/v1", "namespaces"),
        ("/api/v1", "resourcequotas"),
        ("/api/v1", "persistentvolumeclaims"),
        ("/api/v1", "persistentvolumes"),
        ("/api/v1", "replicationcontrollers"),
        ("/apis/apps/v1", "deployments"),
        ("/apis/apps/v1", "replicasets"),
        ("/apis/apps/v1", "statefulsets"),
        ("/apis/batch/v1", "jobs"),
        ("/apis/discovery.k8s.io/v1", "endpointslices"),
        ("/apis/storage.k8s.io/v1", "storageclasses"),
        ("/apis/storage.k8s.io/v1", "csinodes"),
        ("/apis/storage.k8s.io/v1", "csidrivers"),
        ("/apis/storage.k8s.io/v1", "volumeattachments"),
    ];

    pub(crate) fn new(focus: NodeFocus) -> Self {
        Self { focus, ..Self::default() }
    }

    /// Takes in an object of one of the [`Self::RESOURCES`].
    pub(crate) fn add(&mut self, resource: &str, object: &Value) -> serde_json::Result<()> {
        let name = object.name().to_owned();
        match resource {
            "nodes" => {
                self.scheduled_nodes.insert(name.clone(), Arc::new(json::from_value(object)?));
                self.nodes.insert(name, Arc::new(json::from_value(object)?));
            }
            "pods" => self.add_pod(object)?,
            "namespaces" => drop(self.namespaces.insert(name, json::from_value::<Namespace>(object)?.metadata)),
            "endpointslices" => self.services.add(object),
            "resourcequotas" => self.quotas.push(object.clone()),
            "deployments" => drop(self.deployments.insert(object.uid().to_owned(), json::from_value(object)?)),
            "replicationcontrollers" | "replicasets" | "statefulsets" | "jobs" => {
                self.owners.insert(object.uid().to_owned(), PodOwner::of(object)?);
            }
            _ => self.add_storage(resource, object)?,
        }
        Ok(())
    }

    fn add_pod(&mut self, object: &Value) -> serde_json::Result<()> {
        let scheduled: scheduler::types::Pod = json::from_value(object)?;
        if scheduled.is_terminal() {
            return Ok(());
        }
        let waits_with_claims = scheduled.node_name.is_empty() && scheduled.claims().next().is_some();
        let is_kept = waits_with_claims || self.is_in_focus(&scheduled.node_name);
        let whole = is_kept.then(|| json::from_value(object)).transpose()?;
        let conditions = object.array_at("status/conditions");
        let is_ready = conditions.iter().any(|condition| condition["type"] == "Ready" && condition["status"] == "True");
        let controller = controller_of(object)?;
        self.pods.push(ActivePod { scheduled: Arc::new(scheduled), controller, is_ready, whole });
        Ok(())
    }

    fn add_storage(&mut self, resource: &str, object: &Value) -> serde_json::Result<()> {
        let name = object.name();
        let known = &self.storage.volumes;
        match resource {
            "persistentvolumeclaims" => {
                let key = ObjectKey::new(object.namespace(), name);
                let claim = json::from_value::<Claim>(object)?;
                self.claims.insert(key.clone(), claim.volume.to_string());
                known.set_claim(key, Some(Arc::new(claim)));
            }
            "persistentvolumes" => {
                let volume: Arc<Volume> = Arc::new(json::from_value(object)?);
                known.set_volume(name, Some(volume.clone()));
                self.volumes.insert(name.to_owned(), (json::from_value(object)?, volume));
            }
            "storageclasses" => {
                let class: Arc<StorageClass> = Arc::new(json::from_value(object)?);
                known.set_class(name, Some(class.clone()));
                self.classes.insert(name.to_owned(), class);
            }
            "csinodes" => known.set_node(name, Some(Arc::new(json::from_value(object)?))),
            "csidrivers" => known.set_driver(name, Some(Arc::new(json::from_value(object)?))),
            "volumeattachments" => {
                let attachment: Attachment = json::from_value(object)?;
                let spec = &attachment.spec;
                self.attachments.insert((spec.source.persistent_volume_name.to_string(), spec.node_name.clone()));
                known.set_attachment(name, Some(Arc::new(attachment)));
            }
            other => return Err(serde::de::Error::custom(format!("a snapshot has no {other}"))),
        }
        Ok(())
    }

    pub fn has_namespace(&self, name: &str) -> bool {
        self.namespaces.contains_key(name)
    }

    pub(crate) fn is_in_focus(&self, node: &str) -> bool {
        match &self.focus {
            NodeFocus::All => !node.is_empty(),
            NodeFocus::Nodes(nodes) => nodes.contains(node),
        }
    }

    /// The volume that a claim is bound to, whole and as the scheduler sees it.
    pub(crate) fn bound(&self, namespace: &str, claim: &str) -> Option<&(PersistentVolume, Arc<Volume>)> {
        self.volumes.get(self.volume_name(namespace, claim)?)
    }

    pub(crate) fn volume_name(&self, namespace: &str, claim: &str) -> Option<&str> {
        self.claims.get(&ObjectKey::new(namespace, claim)).map(String::as_str)
    }

    /// The node of a pod. A pod that waits for a local volume on a drained node belongs to that node.
    pub(crate) fn home<'a>(&'a self, pod: &'a ActivePod) -> &'a str {
        if !pod.scheduled.node_name.is_empty() {
            return &pod.scheduled.node_name;
        }
        let volumes = pod.scheduled.claims().filter_map(|(key, _)| self.bound(&key.namespace, &key.name));
        let mut nodes = volumes.filter_map(|(volume, _)| volume_api::volume::node_of(volume));
        nodes.find(|name| self.scheduled_nodes.get(*name).is_some_and(|it| it.spec.unschedulable)).unwrap_or_default()
    }

    pub(crate) fn is_lost(&self, node: &str) -> bool {
        self.nodes.get(node).is_none_or(|node| failover::suspicion::is_lost(node))
    }

    /// Whether the clients on other machines reach the node's pods.
    pub(crate) fn can_serve(&self, node: &str) -> bool {
        let Some(node) = self.nodes.get(node) else { return false };
        let is_of_pod_network =
            |kind| [POD_NETWORK_UNREACHABLE, POD_NETWORK_UNAVAILABLE, PODS_UNREACHABLE].contains(&kind);
        !failover::suspicion::strands_pods(node)
            && !node_faults::of(node).any(|(fault, _)| is_of_pod_network(fault.condition))
    }

    pub(crate) fn owner(&self, pod: &ActivePod) -> Option<&PodOwner> {
        self.owners.get(&pod.controller.as_ref()?.uid)
    }

    pub(crate) fn deployment(&self, pod: &ActivePod) -> Option<&Deployment> {
        self.deployments.get(&self.owner(pod)?.controller.as_ref()?.uid)
    }

    pub(crate) fn workload(&self, pod: &ActivePod) -> Workload {
        let metadata = &pod.scheduled.metadata;
        let of_deployment = self.deployment(pod).and(self.owner(pod)).and_then(|owner| owner.controller.as_ref());
        // The "controller" of a static pod is its node.
        let top = of_deployment.or(pod.controller.as_ref()).filter(|top| top.kind != "Node");
        let (kind, name) = top.map_or(("Pod", &metadata.name), |top| (&top.kind, &top.name));
        Workload { namespace: metadata.namespace.clone(), kind: kind.to_owned(), name: name.clone() }
    }
}

impl PodOwner {
    fn of(object: &Value) -> serde_json::Result<Self> {
        let failed = object.i64_at("status/failed").unwrap_or(0);
        Ok(Self {
            controller: controller_of(object)?,
            replicas: object.i64_at("spec/replicas").and_then(|count| count.try_into().ok()).unwrap_or(1),
            names_a_node: !object.str_at("spec/template/spec/nodeName").is_empty(),
            // The API server sets this policy for every Job with a `podFailurePolicy`.
            waits_for_the_end: object.str_at("spec/podReplacementPolicy") == "Failed",
            has_no_retries: object.i64_at("spec/backoffLimit").is_some_and(|limit| failed >= limit),
        })
    }
}
