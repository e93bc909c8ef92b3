//! Writes the scheduler's results to the API: bindings, conditions, nominations, evictions and Events.

mod claims;

use std::collections::HashMap;
use std::sync::Arc;

use client::{Client, EventType, ObjectKey, ObjectReference, Recorder};
use compact_str::CompactString;
use futures::{StreamExt as _, stream};
use http::Request;
use serde_json::{Value, json};
use volume_binding::{BOUND_BY_CONTROLLER, SELECTED_NODE};

use crate::groups::{PodGroup, SCHEDULED};
use crate::plugins::{VolumeReservation, WrittenVersions};
use crate::preemption::Nomination;
use crate::types::{Metadata, Pod};

/// Cheap to clone into tasks.
#[derive(Clone)]
pub struct ApiWriter {
    client: Client,
    /// By the scheduler's name, which is the reporting component.
    recorders: Arc<HashMap<String, Recorder>>,
}

/// The number of victims that are deleted at a time.
const EVICTIONS: usize = 16;

/// What happens to the field `nominatedNodeName` of a pod.
#[derive(Debug, PartialEq, Eq)]
pub enum NominationChange {
    Unchanged,
    Nowhere,
    Node(String),
}

/// A patch of a volume or a claim.
pub struct VolumeBindingPatch {
    of: PatchTarget,
    patch: Value,
}

enum PatchTarget {
    Volume(CompactString),
    Claim(ObjectKey),
}

pub fn reference(pod: &Pod) -> ObjectReference {
    ObjectReference {
        api_version: Some("v1".into()),
        kind: Some("Pod".into()),
        name: Some(pod.metadata.name.clone()),
        namespace: Some(pod.metadata.namespace.clone()),
        uid: Some(pod.metadata.uid.clone()),
        resource_version: Some(pod.metadata.resource_version.clone()),
        field_path: None,
    }
}

impl ApiWriter {
    pub fn new(client: Client, recorders: HashMap<String, Recorder>) -> Self {
        Self { client, recorders: Arc::new(recorders) }
    }

    /// Writes an Event about `regarding` on behalf of the scheduler of `pod`.
    fn event(&self, pod: &Pod, regarding: &Pod, kind: EventType, (reason, action): (&str, &str), text: &str) {
        let Some(recorder) = self.recorders.get(&pod.spec.scheduler_name) else { return };
        let related = (pod.metadata.uid != regarding.metadata.uid).then(|| reference(pod));
        recorder.event_with(&reference(regarding), related.as_ref(), kind, reason, action, text);
    }

    /// Binds `pod` to `node`. Succeeds if the pod is gone, since there is nothing left to do.
    pub async fn bind(&self, pod: &Arc<Pod>, node: &str) -> Result<(), kube::Error> {
        let meta = &pod.metadata;
        let binding = json!({
            "apiVersion": "v1", "kind": "Binding",
            "metadata": {"name": meta.name, "namespace": meta.namespace, "uid": meta.uid},
            "target": {"apiVersion": "v1", "kind": "Node", "name": node},
        });
        let request = post(&format!("{}/binding", pod.path()), &binding)?;
        match client::request::<Value>(&self.client, request).unread().await {
            Ok(()) => {
                self.scheduled(pod, node);
                Ok(())
            }
            Err(kube::Error::Api(status)) if status.code == 404 => Ok(()),
            Err(error) => Err(error),
        }
    }

    /// Reports that the pod is bound.
    pub fn scheduled(&self, pod: &Pod, node: &str) {
        let text = format!("Successfully assigned {}/{} to {node}", pod.metadata.namespace, pod.metadata.name);
        self.event(pod, pod, EventType::Normal, ("Scheduled", "Binding"), &text);
    }

    /// The patches that a reservation needs: of volumes to bind, and of claims that need new volumes. Each patch
    /// applies only to the object version that the decision was based on.
    pub fn requests(&self, reservation: &VolumeReservation) -> Vec<VolumeBindingPatch> {
        let bindings = reservation.bindings.iter().map(|(claim, volume)| {
            let mut metadata = json!({"resourceVersion": volume.resource_version});
            if !volume.is_bound_to(claim) {
                metadata["annotations"] = json!({BOUND_BY_CONTROLLER: "yes"});
            }
            let patch = json!({"metadata": metadata, "spec": {"claimRef": claim.reference()}});
            VolumeBindingPatch { of: PatchTarget::Volume(volume.name.clone()), patch }
        });
        let node = &reservation.node.metadata.name;
        let provisions = reservation.provisions.iter().map(|claim| {
            let metadata = json!({"resourceVersion": claim.resource_version, "annotations": {SELECTED_NODE: node}});
            VolumeBindingPatch { of: PatchTarget::Claim(claim.key()), patch: json!({"metadata": metadata}) }
        });
        bindings.chain(provisions).collect()
    }

    /// Writes the patches, which the volume controller and the provisioners then act on.
    pub async fn ask_for_volumes(&self, requests: Vec<VolumeBindingPatch>) -> Result<WrittenVersions, kube::Error> {
        let mut written = WrittenVersions::default();
        for VolumeBindingPatch { of, patch } in requests {
            let path = match &of {
                PatchTarget::Volume(name) => format!("/api/v1/persistentvolumes/{name}"),
                PatchTarget::Claim(key) => {
                    format!("/api/v1/namespaces/{}/persistentvolumeclaims/{}", key.namespace, key.name)
                }
            };
            let request = Request::patch(path).header("content-type", "application/merge-patch+json");
            let request = request.body(patch.to_string().into_bytes()).map_err(kube::Error::HttpError)?;
            let answer: Value = client::request(&self.client, request).await?;
            let version = answer["metadata"]["resourceVersion"].as_str().unwrap_or_default().to_owned();
            match of {
                PatchTarget::Volume(name) => drop(written.volumes.insert(name, version)),
                PatchTarget::Claim(key) => drop(written.claims.insert(key, version)),
            }
        }
        Ok(written)
    }

    /// Reports that no node fits, in an Event and in the pod's `PodScheduled` condition. Returns false if the
    /// condition has to be written again.
    pub async fn unschedulable(
        &self,
        pod: &Arc<Pod>,
        reason: &str,
        message: &str,
        nominated: NominationChange,
    ) -> bool {
        self.event(pod, pod, EventType::Warning, ("FailedScheduling", "Scheduling"), message);
        let now = jiff::Timestamp::now().strftime("%Y-%m-%dT%H:%M:%SZ").to_string();
        let mut status = json!({"conditions": [{
            "type": "PodScheduled", "status": "False", "reason": reason, "message": message, "lastTransitionTime": now,
            "observedGeneration": pod.metadata.generation,
        }], "observedGeneration": pod.metadata.generation});
        match nominated {
            NominationChange::Unchanged => {}
            NominationChange::Nowhere => status["nominatedNodeName"] = Value::Null,
            NominationChange::Node(node) => status["nominatedNodeName"] = node.into(),
        }
        self.patch_status(pod, &status).await
    }

    async fn patch_status(&self, pod: &Arc<Pod>, status: &Value) -> bool {
        let patch = json!({"metadata": {"uid": pod.metadata.uid}, "status": status});
        let request = Request::patch(format!("{}/status", pod.path()))
            .header("content-type", "application/strategic-merge-patch+json")
            .body(patch.to_string().into_bytes());
        let Ok(request) = request else { return false };
        match client::request::<Value>(&self.client, request).unread().await {
            Ok(()) => true,
            Err(kube::Error::Api(status)) if status.code == 404 || status.code == 409 => true,
            Err(error) => {
                tracing::warn!(pod = %pod.metadata.name, %error, "cannot write the pod's condition");
                false
            }
        }
    }

    /// Sets the condition that tells whether a PodGroup was scheduled.
    pub async fn group_scheduled(&self, group: &PodGroup, status: &str, reason: &str, message: &str) {
        let Metadata { name, namespace, uid, .. } = &group.metadata;
        let now = jiff::Timestamp::now().strftime("%Y-%m-%dT%H:%M:%SZ").to_string();
        let condition = json!({
            "type": SCHEDULED, "status": status, "reason": reason, "message": message, "lastTransitionTime": now,
        });
        let patch = json!({"metadata": {"uid": uid}, "status": {"conditions": [condition]}});
        let path = format!("/apis/scheduling.k8s.io/v1beta1/namespaces/{namespace}/podgroups/{name}/status");
        let request = Request::patch(path).header("content-type", "application/strategic-merge-patch+json");
        let Ok(request) = request.body(patch.to_string().into_bytes()) else { return };
        match client::request::<Value>(&self.client, request).unread().await {
            Ok(()) => {}
            Err(kube::Error::Api(status)) if status.code == 404 || status.code == 409 => {}
            Err(error) => tracing::warn!(group = %name, %error, "cannot write the group's condition"),
        }
    }

    /// Deletes the victims of a preemption, after setting a condition in their status. Returns false if one stays.
    pub async fn evict(&self, pod: &Arc<Pod>, nomination: &Nomination) -> bool {
        let victims = stream::iter(nomination.victims.clone());
        let evictions = victims.map(|victim| self.evict_one(pod, victim, &nomination.node));
        evictions.buffer_unordered(EVICTIONS).fold(true, |all, gone| async move { all && gone }).await
    }

    async fn evict_one(&self, pod: &Arc<Pod>, victim: Arc<Pod>, node: &str) -> bool {
        let text = format!("Preempted by pod {} on node {node}", pod.metadata.uid);
        self.event(pod, &victim, EventType::Normal, ("Preempted", "Preempting"), &text);
        let now = jiff::Timestamp::now().strftime("%Y-%m-%dT%H:%M:%SZ").to_string();
        let message = format!("{}: preempting to accommodate a higher priority pod", pod.spec.scheduler_name);
        let condition = json!({"conditions": [{
            "type": "DisruptionTarget", "status": "True", "reason": "PreemptionByScheduler", "message": message,
            "lastTransitionTime": now,
        }]});
        self.patch_status(&victim, &condition).await;
        let options = json!({"preconditions": {"uid": victim.metadata.uid}});
        let request = Request::delete(victim.path()).header("content-type", "application/json");
        let Ok(request) = request.body(options.to_string().into_bytes()) else { return false };
        match client::request::<Value>(&self.client, request).unread().await {
            Ok(()) => true,
            // The victim is gone, or another pod has its name.
            Err(kube::Error::Api(status)) if status.code == 404 || status.code == 409 => true,
            Err(error) => {
                tracing::warn!(pod = %victim.metadata.name, %error, "cannot preempt pod");
                false
            }
        }
    }
}

fn post(path: &str, body: &Value) -> Result<Request<Vec<u8>>, kube::Error> {
    Request::post(path)
        .header("content-type", "application/json")
        .body(body.to_string().into_bytes())
        .map_err(kube::Error::HttpError)
}
