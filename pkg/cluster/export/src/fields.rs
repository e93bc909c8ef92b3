//! The objects and fields that a cluster creates itself.

use serde_json::Value;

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
const OF_ALL: [&str; 9] = [
    "/status",
    "/metadata/uid",
    "/metadata/resourceVersion",
    "/metadata/generation",
    "/metadata/creationTimestamp",
    "/metadata/managedFields",
    "/metadata/ownerReferences",
    "/metadata/deletionTimestamp",
    "/metadata/deletionGracePeriodSeconds",
];
/// A server-side apply would put all defaults into it, and the next plain `kubectl apply` would try to remove them.
const LAST_APPLIED: &str = "/metadata/annotations/kubectl.kubernetes.io~1last-applied-configuration";
const OF_JOBS: [&str; 5] = [
    "/spec/selector",
    "/metadata/labels/controller-uid",
    "/metadata/labels/batch.kubernetes.io~1controller-uid",
    "/spec/template/metadata/labels/controller-uid",
    "/spec/template/metadata/labels/batch.kubernetes.io~1controller-uid",
];
const BINDING: [&str; 2] = [
    "/metadata/annotations/pv.kubernetes.io~1bind-completed",
    "/metadata/annotations/pv.kubernetes.io~1bound-by-controller",
];

pub fn is_transient(kind: &str) -> bool {
    OF_THE_MOMENT.contains(&kind)
}

/// Whether a controller creates the object again, or it is of no use later.
pub fn is_generated(object: &Value) -> bool {
    let kind = object["kind"].as_str().unwrap_or_default();
    let metadata = &object["metadata"];
    let mut owners = metadata["ownerReferences"].as_array().into_iter().flatten();
    match kind {
        "PersistentVolumeClaim" => false,
        "ConfigMap" if metadata["name"] == "kube-root-ca.crt" => true,
        "Endpoints" if !metadata["labels"]["endpoints.kubernetes.io/managed-by"].is_null() => true,
        _ => kind.is_empty() || is_transient(kind) || owners.any(|owner| owner["controller"] == true),
    }
}

/// Whether the object is work that has ended. Without its status, it would run again.
pub fn is_finished(object: &Value) -> bool {
    const ENDS: [&str; 4] = ["Complete", "Failed", "SuccessCriteriaMet", "FailureTarget"];
    let status = &object["status"];
    let mut conditions = status["conditions"].as_array().into_iter().flatten();
    match object["kind"].as_str().unwrap_or_default() {
        "Job" => conditions.any(|one| one["status"] == "True" && ENDS.iter().any(|end| one["type"] == *end)),
        "Pod" => status["phase"] == "Succeeded" || status["phase"] == "Failed",
        _ => false,
    }
}

/// Removes the fields that no other cluster can take over. A custom resource may have the name of a built-in kind.
pub fn remove_assigned(object: &mut Value, is_custom: bool) {
    let assigned: &[&str] = match object["kind"].as_str().unwrap_or_default() {
        _ if is_custom => &[],
        "Pod" => &["/spec/nodeName", "/spec/ephemeralContainers"],
        "Job" if object["spec"]["manualSelector"] != true => &OF_JOBS,
        "PersistentVolume" => &["/spec/claimRef/uid", "/spec/claimRef/resourceVersion"],
        "Secret" if object["type"] == "kubernetes.io/service-account-token" => {
            &["/data", "/metadata/annotations/kubernetes.io~1service-account.uid"]
        }
        _ => &[],
    };
    OF_ALL.iter().chain(&BINDING).chain(assigned).for_each(|pointer| remove(object, pointer));
}

/// Removes the fields that the cluster assigns. `all` has the volumes.
pub fn cleaned(mut object: Value, all: &[Value], notes: &mut Vec<String>) -> Value {
    let spec = &object["spec"];
    let has_pods = |count: &&str| object["status"][count].as_u64().is_some_and(|count| count > 0);
    if object["kind"] == "Job" && ["active", "succeeded", "failed"].iter().any(has_pods) {
        notes.push(format!("the Job {} had begun, and starts from the beginning", object["metadata"]["name"]));
    }
    let assigned: &[&str] = match object["kind"].as_str().unwrap_or_default() {
        "Service" if spec["clusterIP"] != "None" => &["/spec/clusterIP", "/spec/clusterIPs"],
        "PersistentVolumeClaim" if spec["volumeName"].is_string() => of_claim(&object, all, notes),
        _ => &[],
    };
    assigned.iter().chain(&[LAST_APPLIED]).for_each(|pointer| remove(&mut object, pointer));
    remove_assigned(&mut object, false);
    object
}

fn of_claim(claim: &Value, all: &[Value], notes: &mut Vec<String>) -> &'static [&'static str] {
    let name = &claim["metadata"]["name"];
    let volume = &claim["spec"]["volumeName"];
    let found = all.iter().find(|one| one["kind"] == "PersistentVolume" && one["metadata"]["name"] == *volume);
    if found.is_some_and(|found| found["spec"]["persistentVolumeReclaimPolicy"] == "Retain") {
        notes.push(format!(
            "the claim {name} asks for the volume {volume}; if that is Released, remove its spec.claimRef"
        ));
        return &[];
    }
    notes.push(format!(
        "the claim {name} gets a new, empty volume unless `coracle volume restore` has brought it back first"
    ));
    &["/spec/volumeName", "/metadata/annotations/volume.kubernetes.io~1selected-node"]
}

fn remove(object: &mut Value, pointer: &str) {
    let Some((parent, name)) = pointer.rsplit_once('/') else { return };
    if let Some(parent) = object.pointer_mut(parent).and_then(Value::as_object_mut) {
        parent.remove(&name.replace("~1", "/"));
    }
}
