//! The list of everything that uses a directory or a remote volume.
//!
//! It comes from all PersistentVolumes, pod templates and pods. So it also has a volume that gets no backups, a CronJob
//! between its runs, and a workload that is scaled to 0.

use std::collections::BTreeMap;
use std::fmt;
use std::path::{Path, PathBuf};

use apimachinery::meta::ObjectExt as _;
use client::ObjectKey;
use serde_json::Value;

use crate::nodes::{NodeConstraint, NodeTraits};
use crate::pod_volume::PodVolume;
use crate::storage::{Storage, normalize};
use crate::template::{MountedClaims, is_system_daemon, pod_template};

/// The groups, resources and kinds that can use storage. The list keeps this order, so a message names a Deployment
/// rather than its pod.
pub(crate) const KINDS: [(&str, &str, &str); 9] = [
    ("core", "persistentvolumes", "PersistentVolume"),
    ("apps", "deployments", "Deployment"),
    ("apps", "statefulsets", "StatefulSet"),
    ("apps", "daemonsets", "DaemonSet"),
    ("batch", "cronjobs", "CronJob"),
    ("batch", "jobs", "Job"),
    ("apps", "replicasets", "ReplicaSet"),
    ("core", "replicationcontrollers", "ReplicationController"),
    ("core", "pods", "Pod"),
];
/// A DaemonSet that mounts this directory or a parent looks after the machine, and keeps no data in other volumes.
const MACHINE_STATE: &str = "/var/lib";

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum UserName {
    /// A PersistentVolume, with its PVC if it is bound.
    Volume {
        name: String,
        claim: Option<ObjectKey>,
    },
    Workload {
        kind: &'static str,
        key: ObjectKey,
    },
}

impl fmt::Display for UserName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Volume { name, claim: Some(claim) } => write!(f, "the PVC {claim} (PersistentVolume {name})"),
            Self::Volume { name, claim: None } => write!(f, "the PersistentVolume {name}"),
            Self::Workload { kind, key } => write!(f, "the {kind} {key}"),
        }
    }
}

/// A PersistentVolume, or one mount of a workload.
#[derive(Clone, Debug)]
pub struct StorageUser {
    pub name: UserName,
    pub storage: Storage,
    is_read_only: bool,
    is_daemon: bool,
    is_system_daemon: bool,
    nodes: NodeConstraint,
    claims: MountedClaims,
}

/// A directory that a step is about to replace or delete.
pub struct Directory<'a> {
    pub path: &'a Path,
    pub node: &'a str,
    pub traits: &'a NodeTraits,
    /// The PersistentVolume whose directory it is.
    pub volume: &'a str,
    /// The PVC of that volume. A workload that mounts it is no other user.
    pub claim: &'a ObjectKey,
    /// Nobody can lose a file in an empty directory, so only a mount of the directory itself is in the way.
    pub is_empty: bool,
}

#[derive(Clone, Debug, Default)]
pub struct StorageUsers {
    users: Vec<StorageUser>,
    /// For each PVC that a pod or a template mounts, whether any of them can write to it.
    written_claims: BTreeMap<ObjectKey, bool>,
}

impl StorageUsers {
    /// Takes objects of any kinds, in any order.
    pub fn of<'a>(objects: impl IntoIterator<Item = &'a Value>) -> Self {
        let objects = Vec::from_iter(objects);
        let mut list = Self::default();
        for (_, _, kind) in KINDS {
            objects.iter().filter(|object| object.kind() == kind).for_each(|object| list.add(kind, object));
        }
        list
    }

    pub fn is_empty(&self) -> bool {
        self.users.is_empty()
    }

    pub(crate) fn add(&mut self, kind: &'static str, object: &Value) {
        if kind == "PersistentVolume" {
            self.add_volume(object);
        } else if can_have_pods(kind, object) {
            self.add_workload(kind, object);
        }
    }

    fn add_volume(&mut self, volume: &Value) {
        let spec = &volume["spec"];
        let is_bound = volume.str_at("status/phase") == "Bound";
        // A volume that is deleted while it is bound stays in use.
        let Some(storage) = Storage::of(spec).filter(|_| is_bound || !volume.is_deleting()) else { return };
        let claim = ObjectKey::new(spec.str_at("claimRef/namespace"), spec.str_at("claimRef/name"));
        self.users.push(StorageUser {
            name: UserName::Volume { name: volume.name().to_owned(), claim: is_bound.then_some(claim) },
            storage,
            is_read_only: false,
            is_daemon: false,
            is_system_daemon: false,
            nodes: NodeConstraint::of_volume(volume),
            claims: MountedClaims::default(),
        });
    }

    fn add_workload(&mut self, kind: &'static str, workload: &Value) {
        let pod = pod_template(workload);
        let is_daemon = kind == "DaemonSet" || controller_kind(workload) == Some("DaemonSet");
        for volume in PodVolume::all(pod) {
            if let Some(claim) = volume.spec["persistentVolumeClaim"]["claimName"].as_str() {
                let claim = ObjectKey::new(workload.namespace(), claim);
                *self.written_claims.entry(claim).or_default() |= volume.is_written();
            }

            let Some(storage) = volume.storage() else { continue };
            for mount in volume.mounts() {
                self.users.push(StorageUser {
                    name: UserName::Workload { kind, key: ObjectKey::new(workload.namespace(), workload.name()) },
                    storage: storage.below(mount.sub_path),
                    is_read_only: !mount.is_writable,
                    is_daemon,
                    is_system_daemon: is_daemon && is_system_daemon(workload),
                    nodes: NodeConstraint::of_pod(&pod["spec"]),
                    claims: MountedClaims::of(workload),
                });
            }
        }
    }

    /// The users that would lose files or a mount with the directory.
    ///
    /// A user of the directory itself, or of one inside it, always counts. A user of a parent directory counts if it may
    /// have written there, unless it is a DaemonSet that looks after the machine.
    pub fn sharing<'a>(&'a self, directory: &'a Directory<'a>) -> impl Iterator<Item = &'a StorageUser> {
        let own = normalize(directory.path);
        self.users.iter().filter(move |user| {
            let is_affected = |path: &PathBuf| {
                path.starts_with(&own)
                    || own.starts_with(path) && !directory.is_empty && self.keeps_data_below(user, path)
            };
            !user.is_owner_of(directory) && user.paths_on(directory.node, directory.traits).iter().any(is_affected)
        })
    }

    /// The first user of this path or of one inside it, on any node.
    pub fn pointing_into(&self, path: &Path) -> Option<&StorageUser> {
        let own = normalize(path);
        self.users.iter().find(|user| matches!(&user.storage, Storage::HostPath(path) if path.starts_with(&own)))
    }

    fn keeps_data_below(&self, user: &StorageUser, path: &Path) -> bool {
        let is_only_read = match &user.name {
            UserName::Volume { claim: Some(claim), .. } => self.written_claims.get(claim) == Some(&false),
            _ => user.is_read_only,
        };
        !(is_only_read || user.is_system_daemon || user.is_daemon && Path::new(MACHINE_STATE).starts_with(path))
    }
}

impl StorageUser {
    fn is_owner_of(&self, directory: &Directory<'_>) -> bool {
        match &self.name {
            UserName::Volume { name, claim } => name == directory.volume || claim.as_ref() == Some(directory.claim),
            UserName::Workload { key, .. } => {
                key.namespace == directory.claim.namespace && self.claims.contains(&directory.claim.name)
            }
        }
    }

    /// The paths of this node that it may use. Pods on every node reach a share that this node serves.
    fn paths_on(&self, node: &str, traits: &NodeTraits) -> &[PathBuf] {
        match &self.storage {
            Storage::Remote(share) if !share.server.is_empty() && names_node(&share.server, node, traits) => {
                &share.paths
            }
            _ if !self.nodes.allows(node, &traits.labels) => &[],
            Storage::HostPath(path) => std::slice::from_ref(path),
            Storage::Remote(unknown) if unknown.server.is_empty() => &unknown.paths,
            Storage::Remote(_) => &[],
        }
    }
}

fn names_node(server: &str, node: &str, traits: &NodeTraits) -> bool {
    let server = server.trim_matches(['[', ']']);
    [node, "localhost", "127.0.0.1", "::1"].contains(&server)
        || server.split('.').next() == Some(node)
        || traits.addresses.iter().any(|address| address == server)
}

fn controller_kind(object: &Value) -> Option<&str> {
    object.array_at("metadata/ownerReferences").iter().find(|owner| owner["controller"] == true).map(Value::kind)
}

/// False for work that has ended or is being deleted, and for the ReplicaSet of a Deployment's earlier revision.
fn can_have_pods(kind: &str, workload: &Value) -> bool {
    let mut conditions = workload.array_at("status/conditions").iter();
    let is_over = match kind {
        "Pod" => matches!(workload.str_at("status/phase"), "Succeeded" | "Failed"),
        "Job" => conditions.any(|it| it["status"] == "True" && matches!(it.str_at("type"), "Complete" | "Failed")),
        "ReplicaSet" => controller_kind(workload).is_some() && workload.i64_at("spec/replicas") == Some(0),
        _ => false,
    };
    !is_over && !workload.is_deleting()
}
