//! Pods of a node: mirror pods, statuses, evictions and deletions.

use std::sync::Arc;

use apimachinery::ApiResult;
use apimachinery::meta::ObjectExt;
use pod_rules::references::ReferenceKind::{Claim, ConfigMap, Secret};
use pod_rules::references::pod_references;
use serde_json::Value;

use super::NodeRequest;
use crate::Operation;
use crate::plugins::MIRROR_ANNOTATION;

pub(super) fn check(request: &NodeRequest<'_>) -> ApiResult<()> {
    let node = request.node;
    match request.a.operation {
        Operation::Create => match request.new {
            Some(pod) => check_create(request, pod),
            None => request.refuse("unexpected type <nil>"),
        },
        Operation::Delete => {
            let existing = existing(request)?;
            if existing.str_at("spec/nodeName") == node {
                return Ok(());
            }
            request.refuse(format!("node {node:?} can only delete pods with spec.nodeName set to itself"))
        }
        other => request.refuse(format!(
            "unexpected operation {:?}, node {node:?} can only create and delete mirror pods",
            other.name()
        )),
    }
}

/// The stored pod.
fn existing(request: &NodeRequest<'_>) -> ApiResult<Arc<Value>> {
    match request.old {
        Some(old) => Ok(Arc::new(old.clone())),
        None => request.get("pods", request.a.namespace, request.name()),
    }
}

fn check_create(request: &NodeRequest<'_>, pod: &Value) -> ApiResult<()> {
    let node = request.node;
    let refuse = |why: String| request.refuse(why);
    if !pod.annotations().is_some_and(|a| a.contains_key(MIRROR_ANNOTATION)) {
        return refuse(format!(
            "pod does not have {MIRROR_ANNOTATION:?} annotation, node {node:?} can only create mirror pods"
        ));
    }
    if pod.str_at("spec/nodeName") != node {
        return refuse(format!("node {node:?} can only create pods with spec.nodeName set to itself"));
    }
    check_owner(request, pod)?;
    // A mirror pod that refers to other objects would give its node access to them.
    let names = |what: &str| refuse(format!("node {node:?} can not create pods that reference {what}"));
    if !pod.str_at("spec/serviceAccountName").is_empty() {
        return names("a service account");
    }
    let references = pod_references(pod);
    for (kind, plural) in [(Secret, "secrets"), (ConfigMap, "configmaps"), (Claim, "persistentvolumeclaims")] {
        if references.iter().any(|reference| reference.kind == kind) {
            return names(plural);
        }
    }
    let volumes = pod.array_at("spec/volumes");
    let has = |volume: &Value, field: &str| volume.get(field).is_some_and(|v| !v.is_null());
    let mut sources = volumes.iter().flat_map(|v| v.array_at("projected/sources"));
    if sources.any(|s| has(s, "clusterTrustBundle")) {
        return names("clustertrustbundles");
    }
    let signs = |volume: &Value| volume.array_at("projected/sources").iter().any(|s| has(s, "podCertificate"));
    if volumes.iter().any(signs) {
        return names("podcertificates");
    }
    let has_token = |volume: &Value| volume.array_at("projected/sources").iter().any(|s| has(s, "serviceAccountToken"));
    if volumes.iter().any(has_token) {
        return names("serviceaccounts");
    }
    if volumes.iter().any(|volume| has(volume, "csi")) {
        return names("csidrivers");
    }
    if volumes.iter().any(|volume| has(volume, "glusterfs")) {
        return names("endpoints");
    }
    if !pod.array_at("spec/resourceClaims").is_empty() {
        return names("resourceclaims");
    }
    Ok(())
}

fn check_owner(request: &NodeRequest<'_>, pod: &Value) -> ApiResult<()> {
    let node = request.node;
    let owner = match pod.array_at("metadata/ownerReferences") {
        [] => {
            return request.refuse(format!("node {node:?} can only create pods with an owner reference set to itself"));
        }
        [one] => one,
        _ => {
            let why = format!("node {node:?} can only create pods with a single owner reference set to itself");
            return request.refuse(why);
        }
    };
    let is = |field: &str, want: &str| owner.str_at(field) == want;
    if !is("apiVersion", "v1") || !is("kind", "Node") || !is("name", node) {
        return request.refuse(format!("node {node:?} can only create pods with an owner reference set to itself"));
    }
    let flag = |field: &str| owner.get(field).and_then(Value::as_bool) == Some(true);
    if !flag("controller") {
        let why = format!("node {node:?} can only create pods with a controller owner reference set to itself");
        return request.refuse(why);
    }
    if flag("blockOwnerDeletion") {
        return request.refuse(format!("node {node:?} must not set blockOwnerDeletion on an owner reference"));
    }
    let found = request.get("nodes", "", node)?;
    if owner.str_at("uid") != found.uid() {
        let expected = owner.str_at("uid");
        let got = found.uid();
        return request.refuse(format!("node {node} UID mismatch: expected {expected} got {got}"));
    }
    Ok(())
}

pub(super) fn check_status(request: &NodeRequest<'_>) -> ApiResult<()> {
    let node = request.node;
    let (Operation::Update, Some(new), Some(old)) = (request.a.operation, request.new, request.old) else {
        return request.refuse(format!("unexpected operation {:?}", request.a.operation.name()));
    };
    if old.str_at("spec/nodeName") != node {
        let why = format!("node {node:?} can only update pod status for pods with spec.nodeName set to itself");
        return request.refuse(why);
    }
    if new.labels().filter(|l| !l.is_empty()) != old.labels().filter(|l| !l.is_empty()) {
        return request.refuse(format!("node {node:?} cannot update labels through pod status"));
    }
    for field in [
        "status/resourceClaimStatuses",
        "status/extendedResourceClaimStatus",
        "status/nodeAllocatableResourceClaimStatuses",
    ] {
        if new.at(field).filter(|v| !v.is_null()) != old.at(field).filter(|v| !v.is_null()) {
            return request.refuse(format!("node {node:?} cannot update resource claim statuses"));
        }
    }
    Ok(())
}

pub(super) fn check_eviction(request: &NodeRequest<'_>) -> ApiResult<()> {
    if request.a.operation != Operation::Create {
        return request.refuse(format!("unexpected operation {}", request.a.operation.name()));
    }
    let name = request.name();
    if name.is_empty() {
        return request.refuse("could not determine pod from request data");
    }
    let pod = request.get("pods", request.a.namespace, name)?;
    if pod.str_at("spec/nodeName") == request.node {
        return Ok(());
    }
    request.refuse(format!("node {} can only evict pods with spec.nodeName set to itself", request.node))
}
