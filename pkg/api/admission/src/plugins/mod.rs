//! The built-in plugins, one per file, under upstream's names.
//! See <https://kubernetes.io/docs/reference/access-authn-authz/admission-controllers/>.

mod always_pull_images;
mod certificates;
mod claim_status;
mod default_storage_class;
mod event_rate_limit;
mod external_ips;
mod ingress_class;
mod lifecycle;
mod limit_ranger;
mod node_restriction;
mod owner_references;
mod pod_resize;
mod pod_security;
mod priority;
mod runtime_class;
mod service_account;
mod storage;
mod taint_nodes;
mod tolerations;
mod topology_labels;

pub use always_pull_images::AlwaysPullImages;
pub use certificates::{
    CertificateApproval, CertificateSigning, CertificateSubjectRestriction, ClusterTrustBundleAttest,
};
pub use claim_status::ResourceClaimStatus;
pub use default_storage_class::DefaultStorageClass;
pub use event_rate_limit::{EventLimits, EventRateLimit};
pub use external_ips::DenyServiceExternalIps;
pub use ingress_class::DefaultIngressClass;
pub use lifecycle::NamespaceLifecycle;
pub use limit_ranger::LimitRanger;
pub use node_restriction::NodeRestriction;
pub use owner_references::OwnerReferencesPermissionEnforcement;
pub use pod_resize::{NodeDeclaredFeatureValidator, PodResizeValidator};
pub use pod_security::{PodSecurity, PodSecuritySettings};
pub use priority::PriorityPlugin;
pub use runtime_class::RuntimeClass;
pub use service_account::ServiceAccount;
pub use storage::{PersistentVolumeClaimResize, StorageObjectInUseProtection};
pub use taint_nodes::TaintNodesByCondition;
pub use tolerations::DefaultTolerationSeconds;
pub use topology_labels::PodTopologyLabels;

use std::sync::Arc;

use serde_json::{Map, Value};

/// Marks a kubelet's copy of a static pod.
const MIRROR_ANNOTATION: &str = "kubernetes.io/config.mirror";

/// Returns `object[field]` as a mutable list, creating it if necessary.
fn list_mut<'a>(object: &'a mut Value, field: &str) -> &'a mut Vec<Value> {
    let entry = apimachinery::meta::object_mut(object).entry(field).or_insert(Value::Null);
    if !entry.is_array() {
        *entry = Value::Array(Vec::new());
    }
    match entry {
        Value::Array(list) => list,
        // The line above made it a list.
        _ => unreachable!("value was just made a list"),
    }
}

/// Returns `object[field]` as a mutable map, creating it if necessary.
fn map_mut<'a>(object: &'a mut Value, field: &str) -> &'a mut Map<String, Value> {
    use apimachinery::meta::object_mut;
    let object = object_mut(object);
    if !object.contains_key(field) {
        object.insert(field.to_owned(), Value::Null);
    }
    object_mut(&mut object[field])
}

/// Returns the default object of its kind: the newest one marked by one of `annotations`, or the first by name.
fn default_of(objects: Vec<Arc<Value>>, annotations: &[&str]) -> Option<Arc<Value>> {
    use apimachinery::meta::ObjectExt;
    let marked = |object: &Arc<Value>| {
        object
            .annotations()
            .is_some_and(|have| annotations.iter().any(|a| have.get(*a).and_then(Value::as_str) == Some("true")))
    };
    let mut candidates: Vec<Arc<Value>> = objects.into_iter().filter(marked).collect();
    candidates.sort_by(|a, b| {
        b.meta_str("creationTimestamp").cmp(a.meta_str("creationTimestamp")).then_with(|| a.name().cmp(b.name()))
    });
    candidates.into_iter().next()
}
