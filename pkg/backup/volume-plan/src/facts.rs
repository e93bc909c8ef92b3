//! The observations on which a plan rests.

use std::collections::BTreeMap;

use client::{Cached as _, ObjectKey};
use failover::permit::PermitRecord;
use failover::suspicion::is_lost;
use jiff::Timestamp;
use k8s_openapi::api::core::v1::{Node, PersistentVolumeClaim, VolumeNodeAffinity};
use volume_api::catalogue::BackupListing;
use volume_api::inventory::{self, HeldData};
use volume_api::placement::Misfits;
use volume_api::volume::{LocalVolume, affinity_to, repels_pods};
use volume_api::volume_operation::VolumeOperation;
use workload_needs::{NodeTraits, StorageUsers};

/// Read the volumes before the nodes' reports. A write of a volume fails if the object has changed since, so an outdated
/// report changes no record.
#[derive(Clone, Debug, Default)]
pub struct ClusterFacts {
    pub now: Timestamp,
    /// The cluster's ID.
    pub cluster: String,
    /// The controller has just started, so a silent node may be about to answer.
    pub is_starting: bool,
    pub nodes: BTreeMap<String, NodeFacts>,
    pub volumes: Vec<LocalVolume>,
    pub claims: Vec<PersistentVolumeClaim>,
    pub users: Vec<ClaimUser>,
    /// Everything in the cluster that uses a directory. [`crate::operation::needs_storage_users`] says when a step reads it.
    pub storage_users: StorageUsers,
    pub operations: Vec<VolumeOperation>,
    pub backups: BackupListing,
    /// By claim.
    pub misfits: BTreeMap<ObjectKey, Misfits>,
    /// The name under which `coracle recover` knows the user of a claim, such as `release/wiki`. Only a survey reads it, and
    /// only for the namespaces in which a volume began empty.
    pub applications: BTreeMap<ObjectKey, String>,
}

#[derive(Clone, Debug, Default)]
pub struct NodeFacts {
    pub is_lost: bool,
    pub is_cordoned: bool,
    pub repels_pods: bool,
    /// The affinity of a volume on this node.
    pub affinity: VolumeNodeAffinity,
    pub traits: NodeTraits,
    /// The UIDs of the pods that the node stops by itself.
    pub permits: Vec<String>,
    /// The permits date from the machine's present boot.
    pub are_permits_current: bool,
    /// See [`inventory::run_of`].
    pub run: String,
    pub report: NodeReport,
}

#[derive(Clone, Debug, Default, PartialEq)]
pub enum NodeReport {
    #[default]
    Silent,
    /// The node runs Kubernetes' own kubelet. Nothing waits for its report, and no operation may use it.
    Unsupported,
    Held(Vec<HeldData>),
}

/// Claims that must stay together: those of a pod, or of a pod that a workload would create.
#[derive(Clone, Debug, Default)]
pub struct ClaimUser {
    pub namespace: String,
    pub claims: Vec<String>,
    pub pod: Option<PodFacts>,
}

/// A pod that has not finished.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct PodFacts {
    pub key: ObjectKey,
    pub uid: String,
    /// Empty while it waits for the scheduler.
    pub node: String,
    pub has_started: bool,
    pub has_controller: bool,
    pub is_deleting: bool,
    pub is_evicted: bool,
    pub asks_for_permit: bool,
}

impl NodeFacts {
    pub fn of(node: &Node, report: NodeReport) -> Self {
        let addresses = node.status.iter().flat_map(|status| status.addresses.iter().flatten());
        Self {
            traits: NodeTraits {
                labels: node.metadata.labels.clone().unwrap_or_default(),
                addresses: addresses.map(|address| address.address.clone()).collect(),
            },
            is_lost: is_lost(node),
            is_cordoned: node.spec.as_ref().is_some_and(|spec| spec.unschedulable == Some(true)),
            repels_pods: repels_pods(node),
            affinity: affinity_to(node),
            permits: PermitRecord::of(&node.metadata).into_iter().flat_map(|it| it.pods.into_keys()).collect(),
            are_permits_current: PermitRecord::of_this_boot(node).is_some(),
            run: inventory::run_of(node).to_owned(),
            report,
        }
    }

    pub fn held(&self) -> &[HeldData] {
        match &self.report {
            NodeReport::Held(held) => held,
            NodeReport::Silent | NodeReport::Unsupported => &[],
        }
    }
}

impl ClusterFacts {
    pub fn volume(&self, name: &str) -> Option<&LocalVolume> {
        self.volumes.iter().find(|volume| volume.name == name)
    }

    pub fn claim(&self, key: &ObjectKey) -> Option<&PersistentVolumeClaim> {
        self.claims.iter().find(|claim| claim.name() == key.name && claim.namespace() == key.namespace)
    }

    pub fn volume_of(&self, key: &ObjectKey) -> Option<&LocalVolume> {
        let claim = self.claim(key)?;
        self.volumes.iter().find(|volume| volume.belongs_to(claim))
    }

    pub fn claim_of(&self, volume: &LocalVolume) -> Option<&PersistentVolumeClaim> {
        self.claim(&volume.claim).filter(|claim| volume.belongs_to(claim))
    }

    pub fn operation(&self, key: &ObjectKey) -> Option<&VolumeOperation> {
        self.operations.iter().find(|operation| ObjectKey::of(*operation) == *key)
    }

    pub fn users_of<'a>(&'a self, claim: &'a ObjectKey) -> impl Iterator<Item = &'a ClaimUser> {
        let uses =
            |user: &&ClaimUser| user.namespace == claim.namespace && user.claims.iter().any(|it| *it == claim.name);
        self.users.iter().filter(uses)
    }

    pub fn pods_of<'a>(&'a self, volume: &'a LocalVolume) -> Vec<&'a PodFacts> {
        // A later claim of this name may have another volume.
        if self.claim_of(volume).is_none() {
            return Vec::new();
        }
        self.users_of(&volume.claim).filter_map(|user| user.pod.as_ref()).collect()
    }

    /// Whether the volume is deleted with its pod.
    pub fn is_ephemeral(&self, volume: &LocalVolume) -> bool {
        let owners = self.claim_of(volume).and_then(|claim| claim.metadata.owner_references.as_ref());
        owners.into_iter().flatten().any(|owner| owner.kind == "Pod")
    }

    pub fn is_reachable(&self, node: &str) -> bool {
        self.nodes.get(node).is_some_and(|node| !node.is_lost)
    }

    /// Whether the node is lost, but still part of the cluster.
    pub fn is_lost(&self, node: &str) -> bool {
        self.nodes.get(node).is_some_and(|node| node.is_lost)
    }

    pub fn has_reported(&self, node: &str) -> bool {
        self.nodes.get(node).is_some_and(|node| matches!(node.report, NodeReport::Held(_)))
    }

    pub fn is_silent(&self, node: &str) -> bool {
        self.nodes.get(node).is_some_and(|node| node.report == NodeReport::Silent)
    }

    /// A node that may still report after the controller's start.
    pub fn awaited_node(&self) -> Option<&String> {
        self.nodes.keys().find(|node| self.is_starting && self.is_reachable(node) && self.is_silent(node))
    }

    /// All data on the nodes that have reported, each with the name of its node.
    pub fn all_held(&self) -> impl Iterator<Item = (&str, &HeldData)> {
        self.nodes.iter().flat_map(|(name, node)| node.held().iter().map(move |held| (name.as_str(), held)))
    }

    pub fn held<'a>(&'a self, volume: &'a str) -> impl Iterator<Item = (&'a str, &'a HeldData)> {
        self.all_held().filter(move |(_, held)| held.location.volume == volume)
    }
}
