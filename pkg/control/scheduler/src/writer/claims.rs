//! Writes the devices of ResourceClaims, and the pods for which claims are reserved.
//!
//! All are strategic merge patches, which add or remove one pod whatever others write at the same time. The server
//! refuses to change an existing allocation.

use apimachinery::json;
use client::{Api, EventType};
use http::Request;
use k8s_openapi::api::resource::v1::{AllocationResult, ResourceClaim};
use kube::api::{DeleteParams, PostParams, Preconditions};
use serde_json::{Value, json};

use super::ApiWriter;
use crate::plugins::{ClaimAllocation, ClusterDevices, DeviceReservation};
use crate::types::Pod;

/// Keeps a claim with devices until no pod uses it.
const FINALIZER: &str = "resource.kubernetes.io/delete-protection";

fn path(claim: &ResourceClaim) -> String {
    let key = client::ObjectKey::of(claim);
    format!("/apis/resource.k8s.io/v1/namespaces/{}/resourceclaims/{}", key.namespace, key.name)
}

impl ApiWriter {
    /// Gives a pod's claims their devices, and reserves them for the pod.
    pub async fn allot(
        &self,
        pod: &Pod,
        device_reservation: &DeviceReservation,
        devices: &ClusterDevices,
    ) -> Result<(), kube::Error> {
        if let Some(own) = &device_reservation.extended {
            let claims: Api<ResourceClaim> = Api::namespaced(self.client.clone(), &pod.metadata.namespace);
            let name = claims.create(&PostParams::default(), &own.claim).await?.metadata.name;
            let status = json!({ "extendedResourceClaimStatus": { "resourceClaimName": name, "requestMappings": own.mappings } });
            let patch = json!({ "metadata": { "uid": pod.metadata.uid }, "status": status });
            self.patch(format!("{}/status", pod.path()), &patch).await?;
        }
        for share in &device_reservation.shares {
            let version = self.reserve_claim(pod, share).await?;
            if share.allocation.is_some() {
                devices.written(share, &version);
            }
        }
        Ok(())
    }

    /// Returns the claim's new resourceVersion.
    async fn reserve_claim(
        &self,
        pod: &Pod,
        ClaimAllocation { claim, allocation }: &ClaimAllocation,
    ) -> Result<String, kube::Error> {
        let user = json!({ "resource": "pods", "name": pod.metadata.name, "uid": pod.metadata.uid });
        let mut status = json!({ "reservedFor": [user] });
        if let Some(allocation) = allocation {
            if !claim.metadata.finalizers.iter().flatten().any(|known| known == FINALIZER) {
                self.patch_claim(claim, "", json!({ "metadata": { "finalizers": [FINALIZER] } })).await?;
            }
            status["allocation"] = json::to_value::<AllocationResult>(allocation).map_err(kube::Error::SerdeError)?;
            status["allocation"]["allocationTimestamp"] =
                jiff::Timestamp::now().strftime("%Y-%m-%dT%H:%M:%SZ").to_string().into();
        }
        let answer = self.patch_claim(claim, "/status", json!({ "status": status })).await?;
        Ok(answer["metadata"]["resourceVersion"].as_str().unwrap_or_default().to_owned())
    }

    /// Deletes a claim that the scheduler created for a pod that did not get its node.
    pub async fn delete_claim(&self, claim: &ResourceClaim) {
        let key = client::ObjectKey::of(claim);
        let deletion = async {
            self.patch_claim(claim, "", json!({ "metadata": { "$deleteFromPrimitiveList/finalizers": [FINALIZER] } }))
                .await?;
            let preconditions = Some(Preconditions { uid: claim.metadata.uid.clone(), resource_version: None });
            let claims: Api<ResourceClaim> = Api::namespaced(self.client.clone(), &key.namespace);
            claims.delete(&key.name, &DeleteParams { preconditions, ..DeleteParams::default() }).await
        };
        log_failure(claim, deletion.await, "cannot delete the claim");
    }

    /// Removes the pod from the users of its claims. The next attempt deletes the one for its extended resources.
    pub async fn release(&self, pod: &Pod, device_reservation: &DeviceReservation) {
        for ClaimAllocation { claim, .. } in
            device_reservation.shares.iter().filter(|share| share.claim.metadata.uid.is_some())
        {
            let user = json!({ "$patch": "delete", "uid": pod.metadata.uid });
            let patch = json!({ "status": { "reservedFor": [user] } });
            self.try_patch(claim, patch, "cannot release the claim").await;
        }
    }

    /// Takes the devices from a claim that nobody uses.
    pub async fn deallocate(&self, claim: &ResourceClaim) {
        let metadata = json!({ "resourceVersion": claim.metadata.resource_version });
        let status = json!({ "allocation": null, "reservedFor": null, "devices": null });
        self.try_patch(claim, json!({ "metadata": metadata, "status": status }), "cannot deallocate the claim").await;
    }

    /// Reports that drivers prepare the pod's devices.
    pub fn waits_for_devices(&self, pod: &Pod, node: &str) {
        let text = format!("waiting for binding conditions for device on node {node}");
        self.event(pod, pod, EventType::Normal, ("BindingConditionsPending", "Scheduling"), &text);
    }

    async fn try_patch(&self, claim: &ResourceClaim, patch: Value, failure: &str) {
        log_failure(claim, self.patch_claim(claim, "/status", patch).await.map(drop), failure);
    }

    /// Patches the claim if it is still the same one. A claim that the scheduler has just created has no known UID.
    async fn patch_claim(&self, claim: &ResourceClaim, part: &str, mut patch: Value) -> Result<Value, kube::Error> {
        if let Some(uid) = &claim.metadata.uid {
            patch["metadata"]["uid"] = json!(uid);
        }
        self.patch(format!("{}{part}", path(claim)), &patch).await
    }

    async fn patch(&self, path: String, patch: &Value) -> Result<Value, kube::Error> {
        let request = Request::patch(path)
            .header("content-type", "application/strategic-merge-patch+json")
            .body(patch.to_string().into_bytes())
            .map_err(kube::Error::HttpError)?;
        client::request(&self.client, request).await
    }
}

/// Logs an error, unless the claim has changed or is gone.
fn log_failure(claim: &ResourceClaim, outcome: Result<(), kube::Error>, failure: &str) {
    match outcome {
        Ok(()) => {}
        Err(kube::Error::Api(status)) if status.code == 404 || status.code == 409 => {}
        Err(error) => tracing::warn!(claim = %client::ObjectKey::of(claim), %error, "{failure}"),
    }
}
