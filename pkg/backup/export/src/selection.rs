//! The objects that an export, an import and a recovery take: all that the receiving cluster does not make itself.

use apimachinery::meta::ObjectExt as _;
use apimachinery::tree::text;
use serde_json::Value;

/// The built-in groups that end with `.k8s.io`. Custom groups may end so too, and always have a dot.
const BUILT_IN_GROUPS: &str = "admissionregistration apiextensions apiregistration certificates coordination discovery \
    events flowcontrol.apiserver internal.apiserver networking node rbac.authorization resource scheduling storage \
    storagemigration";
/// Kinds that describe the running cluster.
const OF_THE_MOMENT: [&str; 9] = [
    "Event",
    "Lease",
    "Node",
    "CSINode",
    "IPAddress",
    "VolumeAttachment",
    "ResourceSlice",
    "CertificateSigningRequest",
    "PodCertificateRequest",
];
/// Kubernetes' own controllers make the objects of these owners again.
const RECREATING: [&str; 7] =
    ["CronJob", "DaemonSet", "Deployment", "Endpoints", "Job", "ReplicaSet", "ReplicationController"];
/// No controller can make their contents again.
const WITH_DATA: [&str; 6] =
    ["ConfigMap", "Namespace", "PersistentVolume", "PersistentVolumeClaim", "Secret", "StorageClass"];

/// The default roles whose names have no prefix.
const DEFAULT_ROLES: [&str; 5] =
    ["admin", "cluster-admin", "edit", "extension-apiserver-authentication-reader", "view"];

fn group_of(object: &Value) -> &str {
    text(&object["apiVersion"]).split_once('/').map_or("", |(group, _)| group)
}

/// The kind of an object or of an owner reference. It is empty for a custom resource, which may have the name of a
/// built-in kind.
pub fn built_in_kind(object: &Value) -> &str {
    let group = group_of(object);
    let is_listed = |name| BUILT_IN_GROUPS.split_whitespace().any(|known| known == name);
    if !group.contains('.') || group.strip_suffix(".k8s.io").is_some_and(is_listed) { object.kind() } else { "" }
}

/// `kind` is a built-in one.
pub fn is_transient(kind: &str) -> bool {
    OF_THE_MOMENT.contains(&kind)
}

pub fn controller_of(object: &Value) -> Option<&Value> {
    object.array_at("metadata/ownerReferences").iter().find(|owner| owner["controller"] == true)
}

/// Whether the object is work that has ended. Without its status, it would run again.
pub fn is_finished(object: &Value) -> bool {
    const ENDS: [&str; 4] = ["Complete", "Failed", "SuccessCriteriaMet", "FailureTarget"];
    let mut conditions = object.array_at("status/conditions").iter();
    match built_in_kind(object) {
        "Job" => conditions.any(|one| one["status"] == "True" && ENDS.contains(&text(&one["type"]))),
        "Pod" => ["Succeeded", "Failed"].contains(&object.str_at("status/phase")),
        _ => false,
    }
}

/// The reason why an object is left out.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Omission {
    /// The cluster makes it again, or it is of no use later.
    Generated,
    Finished,
}

/// `None` if the object is taken. `service` finds the Service of the same namespace and name.
pub fn omission<'a>(object: &Value, service: impl FnOnce() -> Option<&'a Value>) -> Option<Omission> {
    let follows_pods =
        built_in_kind(object) == "Endpoints" && service().is_none_or(|service| service["spec"]["selector"].is_object());
    if follows_pods || object.kind().is_empty() || is_made_again(object) || is_of_control_plane(object) {
        return Some(Omission::Generated);
    }

    is_finished(object).then_some(Omission::Finished)
}

/// The objects of an operator's custom resource come along: they may hold a password that it has made up.
fn is_made_again(object: &Value) -> bool {
    let kind = built_in_kind(object);
    let is_recreating = |owner| RECREATING.contains(&built_in_kind(owner)) && !WITH_DATA.contains(&kind);

    object.array_at("metadata/ownerReferences").iter().any(|owner| ["Node", "Pod"].contains(&built_in_kind(owner)))
        || controller_of(object).is_some_and(|owner| kind == "Pod" || is_recreating(owner))
}

fn is_of_control_plane(object: &Value) -> bool {
    let name = object.name();
    let label = |key: &str| text(&object["metadata"]["labels"][key]);
    // A user's copy of a default role keeps its label.
    let has_default_name = name.starts_with("system:") || name.starts_with("coracle") || DEFAULT_ROLES.contains(&name);
    let is_marked = label("kubernetes.io/bootstrapping") == "rbac-defaults" && has_default_name
        || object["metadata"]["annotations"]["apf.kubernetes.io/autoupdate-spec"] == "true"
        || !label("coracle.io/built-in").is_empty()
        || !label("kube-aggregator.kubernetes.io/automanaged").is_empty();

    match built_in_kind(object) {
        // A copy of an operation would replace the data of its claims again.
        "" => group_of(object) == "coracle.io" && object.kind() == "VolumeOperation",
        _ if is_marked => true,
        "CustomResourceDefinition" => name == "volumeoperations.coracle.io",
        "ConfigMap" => name == "kube-root-ca.crt",
        "Service" | "Endpoints" | "EndpointSlice" if (object.namespace(), name) == ("default", "kubernetes") => true,
        "EndpointSlice" => label("endpointslice.kubernetes.io/managed-by").ends_with("controller.k8s.io"),
        "PriorityClass" => name.starts_with("system-"),
        "ServiceCIDR" => name == "kubernetes",
        "ClusterTrustBundle" => object.str_at("spec/signerName").starts_with("kubernetes.io/"),
        "ControllerRevision" | "CSIStorageCapacity" | "LeaseCandidate" => true,
        kind => is_transient(kind),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_kind_is_its_group_and_its_name() {
        let of_kind = |kind: &str| {
            let (version, kind) = kind.split_once(' ').unwrap_or_default();
            json!({"apiVersion": version, "kind": kind, "controller": true})
        };
        for (kind, owner, is_taken) in [
            ("v1 Secret", Some("example.com/v1 Database"), true),
            ("v1 Secret", Some("batch/v1 Job"), true),
            ("v1 Secret", Some("longhorn.io/v1 Node"), true),
            ("v1 Secret", Some("v1 Node"), false),
            ("v1 Service", Some("example.com/v1 Deployment"), true),
            ("v1 Pod", Some("example.com/v1 Database"), false),
            ("v1 PersistentVolumeClaim", Some("apps/v1 StatefulSet"), true),
            ("v1 PersistentVolumeClaim", Some("v1 Pod"), false),
            ("apps/v1 ReplicaSet", Some("apps/v1 Deployment"), false),
            ("longhorn.io/v1 Node", None, true),
            ("ipam.cluster.x-k8s.io/v1 IPAddress", None, true),
            ("networking.k8s.io/v1 IPAddress", None, false),
            ("example.com/v1 VolumeOperation", None, true),
            ("coracle.io/v1 VolumeOperation", None, false),
            ("apiextensions.k8s.io/v1 CustomResourceDefinition", None, false),
        ] {
            let mut object = of_kind(kind);
            let owners = Vec::from_iter(owner.map(of_kind));
            object["metadata"] = json!({"name": "volumeoperations.coracle.io", "ownerReferences": owners});
            assert_eq!(omission(&object, || None).is_none(), is_taken, "{kind} of {owner:?}");
        }
    }
}
