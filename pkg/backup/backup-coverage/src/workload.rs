//! A Deployment or the like, or a pod that has no such controller.

use std::fmt;

use apimachinery::meta::ObjectExt as _;
use jiff::Timestamp;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use volume_api::volume::BACKUP_CHOICE;
use workload_needs::{PodNeeds, is_system_daemon};

use crate::pods::PodState;

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct WorkloadName {
    pub namespace: String,
    /// In lower case, as kubectl takes it.
    pub kind: String,
    pub name: String,
}

impl WorkloadName {
    pub(crate) fn of(kind: &str, object: &Value) -> Self {
        Self { namespace: object.namespace().to_owned(), kind: kind.to_owned(), name: object.name().to_owned() }
    }

    pub(crate) fn of_controller(object: &Value) -> Option<Self> {
        let owner = object.array_at("metadata/ownerReferences").iter().find(|owner| owner["controller"] == true)?;
        Some(Self { name: owner.str_at("name").to_owned(), ..Self::of(&owner.kind().to_lowercase(), object) })
    }

    /// Such as `-n shop deployment/web`.
    pub(crate) fn arguments(&self) -> String {
        format!("-n {} {}/{}", self.namespace, self.kind, self.name)
    }
}

impl fmt::Display for WorkloadName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {}/{}", self.kind, self.namespace, self.name)
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RunningWorkload {
    pub workload: WorkloadName,
    /// The number of its ready pods.
    pub ready: usize,
}

#[derive(Default)]
pub(crate) struct Workload {
    pub needs: PodNeeds,
    pub pods: Vec<PodState>,
    /// The number of pods that it wants, if its kind has one.
    pub replicas: Option<usize>,
    pub created: Option<Timestamp>,
    pub has_opted_out: bool,
    /// It serves the nodes, and builds its files on each new one.
    pub is_system_daemon: bool,
    /// Its manifest is a file on a node.
    pub is_static: bool,
}

impl Workload {
    /// A pod is its own `template`.
    pub fn of(kind: &str, object: &Value, template: &Value) -> Self {
        Self {
            needs: PodNeeds::of(template),
            replicas: object.i64_at("spec/replicas").and_then(|count| count.try_into().ok()),
            created: object.meta_str("creationTimestamp").parse().ok(),
            has_opted_out: opts_out(object) || opts_out(template),
            is_system_daemon: kind == "daemonset" && is_system_daemon(object),
            ..Self::default()
        }
    }

    pub fn ready(&self) -> usize {
        self.pods.iter().filter(|pod| pod.is_ready).count()
    }
}

pub(crate) fn opts_out(object: &Value) -> bool {
    object["metadata"]["annotations"][BACKUP_CHOICE] == "none"
}
