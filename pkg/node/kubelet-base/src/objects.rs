//! The ConfigMaps, Secrets, claims and volumes that pods refer to. Each has a watch of its own while a pod needs it.
//!
//! A node may watch exactly the claims, volumes and attachments that it may read. So a pod starts as soon as its claim
//! is bound, while upstream's kubelet has to poll.

use std::any::Any;
use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;
use std::time::Duration;

use client::informer::Informer;
use client::{Informers, WatchScope};
use component_base::task;
use k8s_openapi::api::certificates::v1::{ClusterTrustBundle, PodCertificateRequest};
use k8s_openapi::api::core::v1::{ConfigMap, PersistentVolume, PersistentVolumeClaim, Pod, Secret};
use k8s_openapi::api::storage::v1::VolumeAttachment;
use parking_lot::Mutex;
use pod_rules::references::{ReferenceField, ReferenceKind, pod_references};
use serde::Serialize;
use tokio::sync::Notify;
use tokio::time::Instant;
use tokio_util::task::AbortOnDropHandle;

use crate::checkpoint::{PATIENCE_WITH_KEPT, PodObjectCheckpoint};
use crate::pod::PodExt as _;

/// How long a pod waits for an object before it reports a failure and retries.
const FIRST_ANSWER: Duration = Duration::from_secs(10);

#[derive(Debug, thiserror::Error)]
pub enum ObjectError {
    #[error("{kind} \"{name}\" not found")]
    NotFound { kind: &'static str, name: String },
    #[error("failed to sync {kind} cache: timed out waiting for the condition")]
    Unavailable { kind: &'static str },
    #[error("this node has no API server; {kind} \"{name}\" cannot be read")]
    NoServer { kind: &'static str, name: String },
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum ObjectKind {
    ConfigMap,
    Secret,
    Claim,
    Volume,
    Attachment,
    TrustBundle,
    CertificateRequest,
}

impl ObjectKind {
    /// The name in errors and in the checkpoint.
    fn as_str(self) -> &'static str {
        match self {
            Self::ConfigMap => "configmap",
            Self::Secret => "secret",
            Self::Claim => "persistentvolumeclaims",
            Self::Volume => "persistentvolumes",
            Self::Attachment => "volumeattachments",
            Self::TrustBundle => "clustertrustbundles",
            Self::CertificateRequest => "podcertificaterequests",
        }
    }

    /// The name of an object's stored copy.
    fn file(self, name: &str) -> String {
        format!("{}-{name}", self.as_str())
    }
}

type Reference = (ObjectKind, String);

/// An object's informer, whose type depends on the kind, and the task that reports its changes.
struct ObjectWatch {
    informer: Box<dyn Any + Send>,
    _task: AbortOnDropHandle<()>,
}

/// The objects of one pod. Dropping it ends the watches that no other pod needs.
pub struct PodObjects {
    informers: Option<Informers>,
    given: Option<PodObjectCheckpoint>,
    since: Instant,
    changed: Arc<Notify>,
    held: Mutex<HashMap<Reference, ObjectWatch>>,
}

impl PodObjects {
    /// `changed` is notified when an object changes. Objects that were read are also stored in `given`.
    pub fn new(informers: Option<Informers>, given: Option<PodObjectCheckpoint>, changed: Arc<Notify>) -> Self {
        Self { informers, given, since: Instant::now(), changed, held: Mutex::default() }
    }

    /// Starts watching everything that `pod` refers to, so that it is ready when containers start.
    pub fn prefetch(&self, pod: &Pod) {
        for (kind, name) in references(pod) {
            match kind {
                ObjectKind::ConfigMap => drop(self.informer::<ConfigMap>(kind, pod.namespace(), &name)),
                ObjectKind::Secret => drop(self.informer::<Secret>(kind, pod.namespace(), &name)),
                ObjectKind::Claim => drop(self.informer::<PersistentVolumeClaim>(kind, pod.namespace(), &name)),
                // Pods do not refer to these directly.
                ObjectKind::Volume
                | ObjectKind::Attachment
                | ObjectKind::TrustBundle
                | ObjectKind::CertificateRequest => {}
            }
        }
    }

    /// Stores the pod's Secrets as they are now. Those for variables and pulls are read only when a container starts, so a
    /// running pod would otherwise lack their copies on a node that has just begun to keep some.
    pub fn keep_secrets(&self, namespace: &str) {
        let Some(given) = &self.given else { return };
        for ((kind, name), watch) in self.held.lock().iter() {
            let informer = watch.informer.downcast_ref::<Informer<Secret>>();
            if let Some(secret) = informer.and_then(|informer| informer.store().get(namespace, name)) {
                given.keep(&kind.file(name), &*secret);
            }
        }
    }

    pub async fn config_map(
        &self,
        namespace: &str,
        name: &str,
        optional: bool,
    ) -> Result<Option<Arc<ConfigMap>>, ObjectError> {
        optional_or(self.read(ObjectKind::ConfigMap, namespace, name).await, optional)
    }

    pub async fn secret(
        &self,
        namespace: &str,
        name: &str,
        optional: bool,
    ) -> Result<Option<Arc<Secret>>, ObjectError> {
        optional_or(self.read(ObjectKind::Secret, namespace, name).await, optional)
    }

    pub async fn claim(&self, namespace: &str, name: &str) -> Result<Arc<PersistentVolumeClaim>, ObjectError> {
        self.read(ObjectKind::Claim, namespace, name).await
    }

    pub async fn persistent_volume(&self, name: &str) -> Result<Arc<PersistentVolume>, ObjectError> {
        self.read(ObjectKind::Volume, "", name).await
    }

    /// Watches an existing attachment, so that its change wakes the pod.
    pub fn follow_attachment(&self, name: &str) {
        drop(self.informer::<VolumeAttachment>(ObjectKind::Attachment, "", name));
    }

    /// Returns all bundles, because a source may select them by labels.
    pub async fn trust_bundles(&self) -> Result<Vec<Arc<ClusterTrustBundle>>, ObjectError> {
        let kind = ObjectKind::TrustBundle.as_str();
        let informer = self.informer_of::<ClusterTrustBundle>(ObjectKind::TrustBundle, "", WatchScope::all());
        let informer = informer.ok_or_else(|| ObjectError::NoServer { kind, name: String::new() })?;
        let synced = tokio::time::timeout(FIRST_ANSWER, informer.synced()).await;
        synced.map_err(|_| ObjectError::Unavailable { kind })?;
        Ok(informer.store().list())
    }

    /// One of the node's own certificate requests, which share a single watch.
    pub async fn certificate_request(
        &self,
        node: &str,
        namespace: &str,
        name: &str,
    ) -> Result<Option<Arc<PodCertificateRequest>>, ObjectError> {
        let kind = ObjectKind::CertificateRequest.as_str();
        let scope = WatchScope::all().fields(&format!("spec.nodeName={node}"));
        let informer = self.informer_of::<PodCertificateRequest>(ObjectKind::CertificateRequest, "", scope);
        let informer = informer.ok_or_else(|| ObjectError::NoServer { kind, name: name.to_owned() })?;
        let synced = tokio::time::timeout(FIRST_ANSWER, informer.synced()).await;
        synced.map_err(|_| ObjectError::Unavailable { kind })?;
        Ok(informer.store().get(namespace, name))
    }

    /// For requests about objects that are not watched.
    pub fn client(&self) -> Option<&client::Client> {
        self.informers.as_ref().map(Informers::client)
    }

    /// Reads an object from the server, or its stored copy if the server does not respond in time.
    async fn read<T: client::Cached + Serialize>(
        &self,
        kind: ObjectKind,
        namespace: &str,
        name: &str,
    ) -> Result<Arc<T>, ObjectError> {
        let missing = || (kind.as_str(), name.to_owned());
        let Some(informer) = self.informer::<T>(kind, namespace, name) else {
            let (kind, name) = missing();
            return Err(ObjectError::NoServer { kind, name });
        };
        let file = kind.file(name);
        let given = self.given.as_ref().filter(|_| !informer.is_synced());
        let kept = given.and_then(|given| given.recall::<T>(&file));
        let deadline = if kept.is_some() { self.since + PATIENCE_WITH_KEPT } else { Instant::now() + FIRST_ANSWER };
        match tokio::time::timeout_at(deadline, informer.synced()).await {
            Ok(()) => {
                let found = informer.store().get(namespace, name);
                if let (Some(given), Some(found)) = (&self.given, &found) {
                    given.keep(&file, &**found);
                }
                let (kind, name) = missing();
                found.ok_or(ObjectError::NotFound { kind, name })
            }
            Err(_) => kept.map(Arc::new).ok_or(ObjectError::Unavailable { kind: kind.as_str() }),
        }
    }

    fn informer<T: client::Cached>(&self, kind: ObjectKind, namespace: &str, name: &str) -> Option<Informer<T>> {
        // The API does not validate the names in volumes.
        self.informer_of(kind, name, WatchScope::object(namespace, &apimachinery::fields::escape(name)))
    }

    fn informer_of<T: client::Cached>(&self, kind: ObjectKind, name: &str, scope: WatchScope) -> Option<Informer<T>> {
        let informers = self.informers.as_ref()?;
        let mut held = self.held.lock();
        let held = held.entry((kind, name.to_owned())).or_insert_with(|| {
            let informer = informers.get::<T>(scope);
            let task = notify_on_change(&informer, self.changed.clone());
            ObjectWatch { informer: Box::new(informer), _task: task }
        });
        held.informer.downcast_ref::<Informer<T>>().cloned()
    }
}

/// The stored copy of the PersistentVolume to which a claim of the pod is bound.
pub fn saved_volume(given: &PodObjectCheckpoint, claim: &str) -> Option<PersistentVolume> {
    let claim: PersistentVolumeClaim = given.recall(&ObjectKind::Claim.file(claim))?;
    given.recall(&ObjectKind::Volume.file(&claim.spec?.volume_name?))
}

fn optional_or<T>(found: Result<Arc<T>, ObjectError>, optional: bool) -> Result<Option<Arc<T>>, ObjectError> {
    match found {
        Err(ObjectError::NotFound { .. }) if optional => Ok(None),
        found => found.map(Some),
    }
}

fn notify_on_change<T: client::Cached>(informer: &Informer<T>, changed: Arc<Notify>) -> AbortOnDropHandle<()> {
    let mut changes = informer.subscribe();
    AbortOnDropHandle::new(task::spawn(async move {
        while changes.next().await.is_some() {
            changed.notify_one();
        }
    }))
}

/// The objects that the pod's containers and volumes need. A volume's driver gets its Secret only when it asks.
pub fn references(pod: &Pod) -> BTreeSet<Reference> {
    let tree = serde_json::to_value(pod).unwrap_or_default();
    let mut all = BTreeSet::new();
    for reference in pod_references(&tree) {
        let kind = match reference.kind {
            ReferenceKind::Secret => ObjectKind::Secret,
            ReferenceKind::ConfigMap => ObjectKind::ConfigMap,
            ReferenceKind::Claim => ObjectKind::Claim,
        };
        if reference.field != ReferenceField::VolumeDriver {
            all.insert((kind, reference.name.into_owned()));
        }
    }
    all
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn every_way_to_name_an_object_counts() {
        let pod: Pod = serde_json::from_value(json!({"metadata": {"name": "p"}, "spec": {
            "imagePullSecrets": [{"name": "pull"}],
            "volumes": [
                {"name": "a", "configMap": {"name": "vol"}},
                {"name": "b", "secret": {"secretName": "vols"}},
                {"name": "d", "persistentVolumeClaim": {"claimName": "claim"}}, {"name": "e", "ephemeral": {}},
                {"name": "c", "projected": {"sources": [{"secret": {"name": "ps"}}, {"configMap": {"name": "pc"}}]}},
            ],
            "initContainers": [{"name": "i", "envFrom": [{"secretRef": {"name": "from"}}]}],
            "containers": [{"name": "m", "env": [
                {"name": "X", "valueFrom": {"configMapKeyRef": {"name": "key", "key": "k"}}}]}],
            "ephemeralContainers": [{"name": "e", "envFrom": [{"configMapRef": {"name": "debug"}}]}],
        }}))
        .expect("a pod");
        let names: Vec<String> = references(&pod).into_iter().map(|(_, name)| name).collect();
        assert_eq!(names, ["debug", "key", "pc", "vol", "from", "ps", "pull", "vols", "claim", "p-e"]);
    }
}
