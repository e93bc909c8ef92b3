//! Every object that a pod or a volume refers to.

use apimachinery::meta::ObjectExt;
use pod_rules::references::{ReferenceKind, pod_references};
use serde_json::Value;

/// The kinds of objects that nodes ask for.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum VertexKind {
    Pod,
    Secret,
    ConfigMap,
    ServiceAccount,
    Claim,
    Volume,
    ResourceClaim,
    VolumeAttachment,
    ResourceSlice,
}

/// A namespaced object: kind, namespace, name.
pub type Target = (VertexKind, String, String);

/// The objects that a pod refers to, all in its own namespace.
pub fn of_pod(pod: &Value) -> Vec<Target> {
    let namespace = pod.namespace();
    let spec = pod.get("spec").unwrap_or(&Value::Null);
    let mut out = Vec::new();
    let mut add = |kind: VertexKind, name: &str| {
        if !name.is_empty() {
            out.push((kind, namespace.to_owned(), name.to_owned()));
        }
    };
    // Admission sets this to `default` if the pod names no account.
    add(VertexKind::ServiceAccount, spec.str_at("serviceAccountName"));
    for reference in pod_references(pod) {
        let kind = match reference.kind {
            ReferenceKind::Secret => VertexKind::Secret,
            ReferenceKind::ConfigMap => VertexKind::ConfigMap,
            ReferenceKind::Claim => VertexKind::Claim,
        };
        add(kind, &reference.name);
    }
    for claim in spec.array_at("resourceClaims") {
        add(VertexKind::ResourceClaim, claim.str_at("resourceClaimName"));
    }
    for status in pod.array_at("status/resourceClaimStatuses") {
        add(VertexKind::ResourceClaim, status.str_at("resourceClaimName"));
    }
    add(VertexKind::ResourceClaim, pod.str_at("status/extendedResourceClaimStatus/resourceClaimName"));
    out
}

/// Sources of a PersistentVolume that name a Secret. Its namespace is beside the name, or that of the claim.
/// The Secrets for a CSI driver's controller are left out: they often hold the storage system's administrator account.
const VOLUME_SECRETS: &[&str] = &[
    "cephfs/secretRef",
    "cinder/secretRef",
    "flexVolume/secretRef",
    "iscsi/secretRef",
    "rbd/secretRef",
    "scaleIO/secretRef",
    "storageos/secretRef",
    "csi/nodePublishSecretRef",
    "csi/nodeStageSecretRef",
    "csi/nodeExpandSecretRef",
];

/// The Secrets that a node needs for a PersistentVolume: namespace and name.
pub fn of_volume(volume: &Value) -> Vec<(String, String)> {
    let claim_namespace = volume.str_at("spec/claimRef/namespace");
    let spec = volume.get("spec").unwrap_or(&Value::Null);
    let mut out = Vec::new();
    let mut add = |namespace: &str, name: &str| {
        let namespace = if namespace.is_empty() { claim_namespace } else { namespace };
        if !name.is_empty() && !namespace.is_empty() {
            out.push((namespace.to_owned(), name.to_owned()));
        }
    };
    for path in VOLUME_SECRETS {
        if let Some(reference) = spec.at(path) {
            add(reference.str_at("namespace"), reference.str_at("name"));
        }
    }
    add(spec.str_at("azureFile/secretNamespace"), spec.str_at("azureFile/secretName"));
    out
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    #[test]
    fn a_node_needs_no_secret_of_a_drivers_controller() {
        let mut volume = json!({"spec": {"csi": {}}});
        for name in ["controllerPublish", "controllerExpand", "nodePublish", "nodeStage", "nodeExpand"] {
            volume["spec"]["csi"][format!("{name}SecretRef")] = json!({"namespace": "storage", "name": name});
        }

        let names: Vec<_> = super::of_volume(&volume).into_iter().map(|(_, name)| name).collect();
        assert_eq!(names, ["nodePublish", "nodeStage", "nodeExpand"]);
    }
}
