//! Finds the desired sizes of the workloads that own a budget's pods.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;

use client::{Client, Index, Informers, WatchScope};
use k8s_openapi::api::apps::v1::{Deployment, ReplicaSet, StatefulSet};
use k8s_openapi::api::autoscaling::v1::Scale;
use k8s_openapi::api::core::v1::ReplicationController;

use crate::discovery;
use crate::owner;
use crate::packed::Packed;
use crate::pod::{PodOwner, SlimPod};
use crate::skeleton::{Error, is_not_found};

/// Total size of the workloads that own some pods.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct ExpectedScale {
    pub pods: i32,
    /// Some pods have no controller; they do not count.
    pub unmanaged: bool,
}

/// Looks up sizes, in caches for our own kinds and through `scale` for all others.
pub(super) struct ScaleFinder {
    deployments: Index<Packed<Deployment>>,
    replica_sets: Index<Packed<ReplicaSet>>,
    replication_controllers: Index<Packed<ReplicationController>>,
    stateful_sets: Index<Packed<StatefulSet>>,
    client: Client,
}

/// A workload's UID and size.
type Sized = (String, i32);

impl ScaleFinder {
    pub(super) fn new(informers: &Informers, client: Client) -> Self {
        Self {
            deployments: owner::by_uid(&informers.get(WatchScope::all()).store()),
            replica_sets: owner::by_uid(&informers.get(WatchScope::all()).store()),
            replication_controllers: owner::by_uid(&informers.get(WatchScope::all()).store()),
            stateful_sets: owner::by_uid(&informers.get(WatchScope::all()).store()),
            client,
        }
    }

    /// Adds up the workloads of `pods`. [`Error::Invalid`] names a pod whose workload has no known size.
    pub(super) async fn expected(&self, pods: &[Arc<SlimPod>]) -> Result<ExpectedScale, Error> {
        let mut seen = HashSet::new();
        let mut sizes = HashMap::new();
        let mut unmanaged = false;
        for pod in pods {
            let Some(owner) = pod.controller() else {
                unmanaged = true;
                continue;
            };
            if seen.insert(&owner.uid) {
                let found = match self.cached(owner) {
                    Some(found) => Some(found),
                    None => self.live(owner, &pod.namespace).await?,
                };
                let unknown = || Error::Invalid(format!("found no controllers for pod {:?}", pod.name.as_str()));
                sizes.extend([found.ok_or_else(unknown)?]);
            }
        }
        Ok(ExpectedScale { pods: sizes.values().sum(), unmanaged })
    }

    /// A ReplicaSet counts as its Deployment, if it has one.
    fn cached(&self, owner: &PodOwner) -> Option<Sized> {
        let (uid, size) = match (owner.api_version.as_str(), owner.kind.as_str()) {
            ("apps/v1", "ReplicaSet") => {
                let set = self.replica_sets.get(&owner.uid).pop()?;
                let parent = owner::controller_of(&set.metadata).filter(|parent| parent.kind == "Deployment");
                match parent.and_then(|parent| self.deployments.get(&parent.uid).pop()) {
                    Some(deployment) => (deployment.metadata.uid.clone(), deployment.spec.replicas),
                    None => (set.metadata.uid.clone(), set.spec.replicas),
                }
            }
            ("apps/v1", "StatefulSet") => {
                let set = self.stateful_sets.get(&owner.uid).pop()?;
                (set.metadata.uid.clone(), set.spec.replicas)
            }
            ("v1", "ReplicationController") => {
                let set = self.replication_controllers.get(&owner.uid).pop()?;
                (set.metadata.uid.clone(), set.spec.as_ref().and_then(|spec| spec.replicas))
            }
            _ => return None,
        };
        Some((uid.unwrap_or_default(), size.unwrap_or(1)))
    }

    /// Requests the workload's `scale`; `None` if the workload is gone.
    async fn live(&self, owner: &PodOwner, namespace: &str) -> Result<Option<Sized>, Error> {
        let found = discovery::scalable(&self.client, &owner.api_version, &owner.kind).await?;
        let Some((resource, scales)) = found else {
            let kind = owner.kind.as_str();
            let version = owner.api_version.as_str();
            return Err(Error::Invalid(format!("no matches for kind {kind:?} in version {version:?}")));
        };
        if !scales {
            let dot = if resource.group.is_empty() { "" } else { "." };
            let name = format!("{}{dot}{}", resource.plural, resource.group);
            return Err(Error::Invalid(format!("{name} does not implement the scale subresource")));
        }
        let path = format!("{}/{}/scale", resource.path(namespace), owner.name);
        let scale: Scale = match discovery::get(&self.client, &path).await {
            Err(Error::Client(error)) if is_not_found(&error) => return Ok(None),
            answer => answer?,
        };
        let uid = scale.metadata.uid.filter(|uid| *uid == owner.uid.as_str());
        Ok(uid.map(|uid| (uid, scale.spec.and_then(|spec| spec.replicas).unwrap_or(0))))
    }
}
