//! Ends the use of ResourceClaims: pods that are over leave them, and a claim without users loses its devices.

use client::{Api, ObjectKey, Store};
use k8s_openapi::api::core::v1::Pod;
use k8s_openapi::api::resource::v1::{ResourceClaim, ResourceClaimConsumerReference};
use kube::api::{Patch, PatchParams};
use serde_json::{Value, json};

use super::{is_pod, owner, users};
use crate::pod::SlimPod;
use crate::skeleton::{ControllerContext, Error, SyncResult, delete_uid, ignore_not_found};

/// Protects allocated claims. The scheduler adds it.
const FINALIZER: &str = "resource.kubernetes.io/delete-protection";

/// Whether no container of the pod runs or ever will.
pub fn is_done(pod: &SlimPod) -> bool {
    pod.is_finished() || (pod.is_deleting() && pod.node_name.is_empty())
}

pub async fn sync(
    context: &ControllerContext,
    pods: &Store<SlimPod>,
    claims: &Store<ResourceClaim>,
    key: ObjectKey,
) -> SyncResult {
    let Some(claim) = claims.get_key(&key) else { return Ok(None) };
    let mut kept = Vec::new();
    for user in users(&claim) {
        if is_valid(context, pods, &key.namespace, user).await? {
            kept.push(user);
        }
    }
    let api: Api<ResourceClaim> = Api::namespaced(context.client.clone(), &key.namespace);
    let mut version = claim.metadata.resource_version.clone();
    let change = find_change(&claim, &kept);
    if let Some(status) = change.status {
        let patch = json!({ "metadata": { "resourceVersion": version }, "status": status });
        let written = api.patch_status(&key.name, &PatchParams::default(), &Patch::Merge(patch)).await?;
        version = written.metadata.resource_version;
    }
    if let Some(finalizers) = change.finalizers {
        let patch = json!({ "metadata": { "resourceVersion": version, "finalizers": finalizers } });
        ignore_not_found(api.patch(&key.name, &PatchParams::default(), &Patch::Merge(patch)).unread().await)?;
    }
    // The garbage collector deletes the claims of deleted pods, but a finished pod may stay for long.
    let pod = owner(&claim).and_then(|owner| Some((owner, pods.get(&key.namespace, &owner.name)?)));
    let is_useless = pod.is_some_and(|(owner, pod)| owner.uid != pod.uid || is_done(&pod));
    if kept.is_empty() && is_useless && claim.metadata.deletion_timestamp.is_none() {
        let uid = claim.metadata.uid.as_deref().unwrap_or_default();
        ignore_not_found(api.delete(&key.name, &delete_uid(uid)).await)?;
    }
    Ok(None)
}

/// Whether a user of a claim still needs it. Only pods are known here.
async fn is_valid(
    context: &ControllerContext,
    pods: &Store<SlimPod>,
    namespace: &str,
    user: &ResourceClaimConsumerReference,
) -> Result<bool, Error> {
    if !is_pod(user) {
        return Ok(true);
    }
    if let Some(pod) = pods.get(namespace, &user.name) {
        return Ok(pod.uid == user.uid && !is_done(&pod));
    }
    // The scheduler may have seen a pod that the cache does not have yet.
    let api: Api<Pod> = Api::namespaced(context.client.clone(), namespace);
    let pod = api.get_opt(&user.name).await?;
    Ok(pod.is_some_and(|pod| pod.metadata.uid.as_ref() == Some(&user.uid)))
}

#[derive(Debug, Default, PartialEq)]
struct ClaimChanges {
    /// Fields of the status.
    status: Option<Value>,
    finalizers: Option<Vec<String>>,
}

/// A claim loses its devices with its last user, so that the next one can be on another node. If it never had a user, it
/// keeps them until it is deleted.
fn find_change(claim: &ResourceClaim, kept: &[&ResourceClaimConsumerReference]) -> ClaimChanges {
    let finalizers = claim.metadata.finalizers.as_deref().unwrap_or_default();
    let is_protected = finalizers.iter().any(|finalizer| finalizer == FINALIZER);
    let is_allocated = claim.status.as_ref().is_some_and(|status| status.allocation.is_some());
    let has_left = kept.len() < users(claim).len();
    let is_over = kept.is_empty() && is_protected && (has_left || claim.metadata.deletion_timestamp.is_some());
    let status = match (has_left, is_over && is_allocated) {
        (_, true) => Some(json!({ "reservedFor": null, "allocation": null, "devices": null })),
        (true, false) => Some(json!({ "reservedFor": kept })),
        (false, false) => None,
    };
    let others = finalizers.iter().filter(|finalizer| *finalizer != FINALIZER).cloned();
    ClaimChanges { status, finalizers: is_over.then(|| others.collect()) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn devices_go_with_the_last_user() {
        let free = json!({ "reservedFor": null, "allocation": null, "devices": null });
        let user = |name: &str| json!({ "resource": "pods", "name": name, "uid": name });
        // Finalizers, whether the claim is allocated and being deleted, its users, how many stay, and the changes.
        for (finalizers, is_allocated, is_deleting, users, kept, status, left) in [
            (&[FINALIZER, "x"][..], true, false, &["a", "b"][..], 2, None, None),
            (&[FINALIZER], true, false, &["a", "b"], 1, Some(json!({ "reservedFor": [user("a")] })), None),
            (&[FINALIZER, "x"], true, false, &["a"], 0, Some(free.clone()), Some(vec!["x".to_owned()])),
            (&[FINALIZER], true, false, &[], 0, None, None),
            (&[FINALIZER], true, true, &[], 0, Some(free), Some(vec![])),
            (&[FINALIZER], false, true, &[], 0, None, Some(vec![])),
            (&[FINALIZER], true, true, &["a"], 1, None, None),
            (&["x"], true, false, &["a"], 0, Some(json!({ "reservedFor": [] })), None),
            (&[], false, false, &[], 0, None, None),
        ] {
            let shown = format!("{finalizers:?} {is_allocated} {is_deleting} {users:?} {kept}");
            let deleted = is_deleting.then_some("2026-01-01T00:00:00Z");
            let users: Vec<_> = users.iter().map(|name| user(name)).collect();
            let claim: ResourceClaim = serde_json::from_value(json!({
                "metadata": { "finalizers": finalizers, "deletionTimestamp": deleted },
                "spec": {},
                "status": { "allocation": is_allocated.then(|| json!({})), "reservedFor": users },
            }))
            .unwrap();
            let kept: Vec<_> = super::users(&claim).iter().take(kept).collect();
            assert_eq!(find_change(&claim, &kept), ClaimChanges { status, finalizers: left }, "{shown}");
        }
    }
}
