//! ResourceClaims of pods, and taints of devices. The scheduler allocates the devices.
//! Follows `k8s.io/kubernetes/pkg/controller/resourceclaim`.

pub mod claims;
pub mod eviction;
mod generate;
mod release;
mod rule_status;
mod taints;

use client::{Index, ObjectKey, Store};
use k8s_openapi::api::resource::v1::{ResourceClaim, ResourceClaimConsumerReference};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::OwnerReference;

use crate::pod::SlimPod;

fn pods_by_claim(pods: &Store<SlimPod>) -> Index<SlimPod> {
    pods.index("resource claim", |pod| {
        let names = claim_names(pod);
        names.map(|name| ObjectKey::new(&pod.namespace, name).to_string().into()).collect()
    })
}

/// The ResourceClaims that a pod uses, as far as they have a name.
fn claim_names(pod: &SlimPod) -> impl Iterator<Item = &str> {
    pod.device_claims.iter().filter_map(|claim| claim.claim.as_deref()).filter(|name| !name.is_empty())
}

/// The pod for which a claim was created.
fn owner(claim: &ResourceClaim) -> Option<&OwnerReference> {
    let mut owners = claim.metadata.owner_references.iter().flatten();
    owners.find(|owner| owner.controller == Some(true) && owner.api_version == "v1" && owner.kind == "Pod")
}

/// The consumers that may use the claim's devices.
fn users(claim: &ResourceClaim) -> &[ResourceClaimConsumerReference] {
    claim.status.as_ref().and_then(|status| status.reserved_for.as_deref()).unwrap_or_default()
}

fn is_pod(user: &ResourceClaimConsumerReference) -> bool {
    user.api_group.as_deref().unwrap_or_default().is_empty() && user.resource == "pods"
}

fn is_reserved_for(claim: &ResourceClaim, pod: &SlimPod) -> bool {
    users(claim).iter().any(|user| is_pod(user) && user.uid == pod.uid)
}
