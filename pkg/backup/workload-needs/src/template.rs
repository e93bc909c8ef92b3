//! Finds the pod template of a workload, and the PVCs that its pods mount.

use apimachinery::meta::ObjectExt as _;
use serde_json::Value;

/// The template of a workload's pods. A pod is its own template.
pub fn pod_template(workload: &Value) -> &Value {
    workload.at("spec/jobTemplate").unwrap_or(workload).at("spec/template").unwrap_or(workload)
}

/// The spec of a pod, or of the pods of a workload.
pub fn pod_spec(workload: &Value) -> &Value {
    &pod_template(workload)["spec"]
}

/// The containers and init containers of a pod or a template.
pub fn containers(pod: &Value) -> impl Iterator<Item = &Value> {
    pod.array_at("spec/initContainers").iter().chain(pod.array_at("spec/containers"))
}

/// The PVCs that the spec of a pod names.
pub fn claims_of(pod_spec: &Value) -> impl Iterator<Item = &str> {
    pod_spec.array_at("volumes").iter().filter_map(|volume| volume["persistentVolumeClaim"]["claimName"].as_str())
}

/// Whether the pods of a workload mount this PVC of its namespace.
pub fn uses_claim(workload: &Value, claim: &str) -> bool {
    MountedClaims::of(workload).contains(claim)
}

/// Whether a DaemonSet, or a pod of one, serves the nodes rather than an application.
pub fn is_system_daemon(daemon: &Value) -> bool {
    daemon.namespace() == "kube-system" || pod_spec(daemon).str_at("priorityClassName").starts_with("system-")
}

/// The PVCs of a workload's pods.
#[derive(Clone, Debug, Default)]
pub(crate) struct MountedClaims {
    names: Vec<String>,
    /// The PVCs of a StatefulSet have one of these prefixes and an ordinal.
    prefixes: Vec<String>,
}

impl MountedClaims {
    pub fn of(workload: &Value) -> Self {
        let templates = workload.array_at("spec/volumeClaimTemplates").iter();
        Self {
            names: claims_of(pod_spec(workload)).map(str::to_owned).collect(),
            prefixes: templates.map(|template| format!("{}-{}-", template.name(), workload.name())).collect(),
        }
    }

    pub fn contains(&self, claim: &str) -> bool {
        let mut ordinals = self.prefixes.iter().filter_map(|prefix| claim.strip_prefix(prefix));
        self.names.iter().any(|name| name == claim) || ordinals.any(|ordinal| ordinal.parse::<u32>().is_ok())
    }
}
