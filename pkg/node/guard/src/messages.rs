//! What the kubelet and the guard that it started say to each other, as lines of JSON. Both have the same version.

use std::collections::BTreeMap;
use std::path::PathBuf;

use failover::permit::{FencingMethod, PermitRefusal};
use serde::{Deserialize, Serialize};

/// What the guard must know to stop a pod. Guards of later versions read it from a file.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FencingOrder {
    /// For the log.
    pub name: String,
    /// The id of the record whose reads renew the permit.
    pub record: String,
    pub means: FencingMethod,
    /// Whether rules in the pod's network namespace see its packets.
    pub has_own_network: bool,
    /// The directories of the pod's control group.
    pub groups: Vec<PathBuf>,
    /// The directories with the pod's mounts, and with the links to its block devices.
    pub volumes: PathBuf,
    pub devices: PathBuf,
}

/// The texts are UIDs of pods.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum Request {
    Status,
    /// Guard the pod from now on. It may run already. Until `Settle`, it counts as starting.
    Cover(String, FencingOrder),
    /// May the kubelet mount the pod's volumes and create its sandbox?
    Prepare(String),
    /// May the kubelet start containers in the pod's sandbox?
    Start(String),
    /// The kubelet starts nothing without asking again.
    Settle(String),
    /// Settles, and the pod's volumes are flushed and unmounted.
    Release(String),
    /// The pod has ended, and its volumes are released.
    Leave(String),
    /// The record no longer lists the pod, which goes on without a permit.
    Uncover(String),
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum GuardVerdict {
    Yes,
    NoPermit,
    NotCovered,
    Refused(PermitRefusal),
    /// Another attempt may succeed.
    Failed(String),
}

/// A covered pod.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CoveredPodStatus {
    pub record: String,
    pub is_permitted: bool,
}

#[derive(Serialize, Deserialize)]
pub(crate) struct Reply {
    pub answer: GuardVerdict,
    pub pods: BTreeMap<String, CoveredPodStatus>,
}
