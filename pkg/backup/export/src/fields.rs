//! The fields that a cluster creates itself.

use apimachinery::patch::Pointer;
use apimachinery::tree::text;
use serde_json::Value;

use crate::core_object;
use crate::selection::built_in_kind;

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

/// Removes the fields that no other cluster can take over.
pub fn remove_assigned(object: &mut Value) {
    let assigned: &[&str] = match built_in_kind(object) {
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

/// Removes the fields that the cluster assigns.
pub fn cleaned(mut object: Value, state: &mvcc::Snapshot, notes: &mut Vec<String>) -> Value {
    let spec = &object["spec"];
    let has_pods = |count: &&str| object["status"][count].as_u64().is_some_and(|count| count > 0);
    if built_in_kind(&object) == "Job" && ["active", "succeeded", "failed"].iter().any(has_pods) {
        notes.push(format!("the Job {} had begun, and starts from the beginning", object["metadata"]["name"]));
    }
    let assigned: &[&str] = match built_in_kind(&object) {
        "Service" if spec["clusterIP"] != "None" => &["/spec/clusterIP", "/spec/clusterIPs"],
        "PersistentVolumeClaim" if spec["volumeName"].is_string() => of_claim(&object, state, notes),
        _ => &[],
    };
    assigned.iter().chain(&[LAST_APPLIED]).for_each(|pointer| remove(&mut object, pointer));
    remove_assigned(&mut object);
    object
}

fn of_claim(claim: &Value, state: &mvcc::Snapshot, notes: &mut Vec<String>) -> &'static [&'static str] {
    let name = &claim["metadata"]["name"];
    let volume = &claim["spec"]["volumeName"];
    let found = core_object(state, "persistentvolumes", text(volume));
    if found.is_some_and(|found| found["spec"]["persistentVolumeReclaimPolicy"] == "Retain") {
        notes.push(format!(
            "the PVC {name} asks for the volume {volume}; if that is Released, its spec.claimRef keeps the PVC out, and `coracle recover` binds them again"
        ));
        return &[];
    }
    notes.push(format!(
        "the PVC {name} gets a new, empty volume unless it exists; `coracle recover` brings back its data too"
    ));
    &["/spec/volumeName", "/metadata/annotations/volume.kubernetes.io~1selected-node"]
}

fn remove(object: &mut Value, pointer: &str) {
    if let Ok(pointer) = Pointer::parse(pointer) {
        pointer.delete(object);
    }
}
