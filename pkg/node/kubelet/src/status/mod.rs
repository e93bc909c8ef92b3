//! Computes a pod's API status from its spec and its running containers. Pure; [`manager`] sends it.
//! Follows `k8s.io/kubernetes/pkg/kubelet/status`.

pub mod conditions;
pub mod containers;
pub mod manager;
mod patch;
pub mod phase;
pub mod readiness;

use std::collections::{BTreeMap, HashMap};
use std::net::IpAddr;

use jiff::Timestamp;
use k8s_openapi::api::core::v1::{HostIP, Pod, PodIP, PodStatus, ResourceStatus};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use kubelet_base::pod::{PodExt as _, as_container};
use kubelet_base::reasons::{PodFailure, WaitingReason};

use crate::actions::ProbeResults;
use crate::runtime::PodRuntimeStatus;

/// The inputs besides the pod.
pub struct PodStatusInputs<'a> {
    pub runtime: &'a PodRuntimeStatus,
    pub probes: &'a ProbeResults,
    pub waiting: &'a HashMap<String, WaitingReason>,
    /// The actual resources of running containers.
    pub given: &'a crate::resize::ActuatedResources,
    pub resize: &'a crate::resize::ResizeProgress,
    pub failure: Option<&'a PodFailure>,
    /// The node rejected the pod, so it never had any containers here.
    pub rejected: bool,
    pub node_ips: &'a [IpAddr],
    /// Whether the runtime can make a read-only mount apply to all mounts below it.
    pub recursive_read_only: bool,
    /// The health of the containers' devices.
    pub devices: &'a BTreeMap<String, Vec<ResourceStatus>>,
    /// The last status that was computed or read, for transition times and lost containers.
    pub old: &'a PodStatus,
    /// The pod is being stopped for good, so no containers are started.
    pub terminating: bool,
    /// All containers have stopped for good, so the phase is final.
    pub finished: bool,
    pub now: Timestamp,
}

/// Computes the status of `pod`.
pub fn generate(pod: &Pod, inputs: &PodStatusInputs<'_>) -> PodStatus {
    let old = inputs.old;
    if inputs.rejected {
        return rejected(pod, inputs);
    }
    // An earlier run of the kubelet has rejected the pod.
    if pod.is_terminal() && has_ended(old) && old.container_statuses.is_none() && inputs.runtime.sandboxes.is_empty() {
        return old.clone();
    }

    let ephemeral: Vec<_> = pod.ephemeral_containers().iter().map(as_container).collect();
    let init_statuses = containers::convert(
        pod,
        pod.init_containers(),
        old.init_container_statuses.as_deref(),
        inputs,
        containers::ContainerKind::Init,
    );
    let statuses = containers::convert(
        pod,
        pod.containers(),
        old.container_statuses.as_deref(),
        inputs,
        containers::ContainerKind::Main,
    );
    let ephemeral_statuses = containers::convert(
        pod,
        &ephemeral,
        old.ephemeral_container_statuses.as_deref(),
        inputs,
        containers::ContainerKind::Ephemeral,
    );
    let phase = match inputs.failure {
        Some(_) => phase::PodPhase::Failed,
        None => final_phase(old, phase::compute(pod, &init_statuses, &statuses, inputs)),
    };
    let phase = match phase {
        phase::PodPhase::Pending if inputs.finished => phase::PodPhase::Failed,
        phase => phase,
    };
    let (ips, host_ips) = addresses(pod, inputs);
    let generation = pod.metadata.generation;
    let mut status = PodStatus {
        phase: Some(phase.as_str().to_owned()),
        reason: inputs.failure.map(|f| f.reason.clone()).or_else(|| old.reason.clone().filter(|_| pod.is_terminal())),
        message: inputs
            .failure
            .map(|f| f.message.clone())
            .or_else(|| old.message.clone().filter(|_| pod.is_terminal())),
        qos_class: old.qos_class.clone().or_else(|| Some(pod.qos_class().as_str().to_owned())),
        start_time: old.start_time.clone().or(Some(Time(inputs.now))),
        host_ip: host_ips.first().cloned(),
        host_ips: Some(host_ips.into_iter().map(|ip| HostIP { ip }).collect()),
        pod_ip: ips.first().cloned(),
        pod_ips: (!ips.is_empty()).then(|| ips.into_iter().map(|ip| PodIP { ip }).collect()),
        nominated_node_name: old.nominated_node_name.clone(),
        observed_generation: generation,
        resources: inputs.given.of_pod().cloned(),
        allocated_resources: Some(kubelet_base::resources::pod_requests(pod.pod_spec())).filter(|all| !all.is_empty()),
        ..PodStatus::default()
    };
    status.conditions = Some(conditions::compute(pod, phase, &init_statuses, &statuses, inputs));
    status.init_container_statuses = Some(init_statuses).filter(|s| !s.is_empty());
    status.container_statuses = Some(statuses).filter(|s| !s.is_empty());
    status.ephemeral_container_statuses = Some(ephemeral_statuses).filter(|s| !s.is_empty());

    // Controllers replace a pod that has ended, and the scheduler gives its resources away.
    if has_ended(&status) && !has_ended(old) && inputs.runtime.running().next().is_some() {
        status.phase = old.phase.clone().or_else(|| Some(phase::PodPhase::Pending.as_str().to_owned()));
        status.reason = None;
        status.message = None;
    }
    status
}

pub fn has_ended(status: &PodStatus) -> bool {
    matches!(status.phase.as_deref(), Some("Succeeded" | "Failed"))
}

/// Only the failure, because there are no containers.
fn rejected(pod: &Pod, inputs: &PodStatusInputs<'_>) -> PodStatus {
    PodStatus {
        phase: Some(phase::PodPhase::Failed.as_str().to_owned()),
        reason: inputs.failure.map(|f| f.reason.clone()),
        message: inputs.failure.map(|f| f.message.clone()),
        start_time: inputs.old.start_time.clone().or(Some(Time(inputs.now))),
        observed_generation: pod.metadata.generation,
        qos_class: Some(pod.qos_class().as_str().to_owned()),
        conditions: inputs.old.conditions.clone(),
        ..PodStatus::default()
    }
}

/// A final phase never changes again.
fn final_phase(old: &PodStatus, computed: phase::PodPhase) -> phase::PodPhase {
    match old.phase.as_deref() {
        Some("Failed") => phase::PodPhase::Failed,
        Some("Succeeded") => phase::PodPhase::Succeeded,
        _ => computed,
    }
}

/// Returns (pod IPs, host IPs). The pod's addresses are still reported while it stops and afterwards.
fn addresses(pod: &Pod, inputs: &PodStatusInputs<'_>) -> (Vec<String>, Vec<String>) {
    let host: Vec<String> = inputs.node_ips.iter().map(ToString::to_string).collect();
    if pod.host_network() {
        let started = !inputs.runtime.sandboxes.is_empty() || inputs.old.pod_ip.is_some();
        return (if started { host.clone() } else { Vec::new() }, host);
    }
    let current = inputs.runtime.ips();
    let known = inputs.runtime.sandboxes.first().map_or(&[][..], |s| s.ips.as_slice());
    let mut ips = if current.is_empty() { known.to_vec() } else { current.to_vec() };
    if ips.is_empty() {
        ips = inputs.old.pod_ips.iter().flatten().map(|ip| ip.ip.clone()).collect();
    }
    (ips, host)
}

#[cfg(test)]
mod tests;
