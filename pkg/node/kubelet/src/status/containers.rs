//! Computes the status of each container.

use k8s_openapi::api::core::v1 as api;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use kubelet_base::names::{self, reason};
use kubelet_base::pod::{PodExt as _, is_sidecar};

use super::{PodStatusInputs, phase};
use crate::actions::{LatestProbeResults, should_restart};
use crate::runtime::{ContainerRunState, ContainerStatus, restarts};

/// As if the container had been killed.
const LOST_EXIT_CODE: i32 = 137;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ContainerKind {
    Init,
    Main,
    Ephemeral,
}

/// Returns the statuses in the order of the spec. Ephemeral containers are included once they exist.
pub fn convert(
    pod: &api::Pod,
    containers: &[api::Container],
    old: Option<&[api::ContainerStatus]>,
    inputs: &PodStatusInputs<'_>,
    kind: ContainerKind,
) -> Vec<api::ContainerStatus> {
    let round = restarts::round(pod, inputs.runtime);
    let one = |container: &api::Container| {
        let old = phase::find(old.unwrap_or_default(), &container.name);
        let mut status = match inputs.runtime.find(&container.name) {
            Some(found) => existing(container, found, old, inputs, not_started(pod, kind)),
            None => missing(pod, container, old, inputs, kind),
        };
        show_why_it_waits(pod, container, &mut status, inputs, kind, round);
        set_readiness(container, &mut status, inputs, kind);
        set_resources(container, &mut status, inputs);
        // The last known health stays when a finished pod has given its devices back.
        let known = || old.and_then(|old| old.allocated_resources_status.clone());
        status.allocated_resources_status = inputs.devices.get(&container.name).cloned().or_else(known);
        let mounts = kubelet_volumes::volumes::mount_statuses(container, inputs.recursive_read_only);
        status.volume_mounts = Some(mounts).filter(|mounts| !mounts.is_empty());
        let all = pod.all_containers().count() + pod.ephemeral_containers().len();
        for terminated in
            [&mut status.state, &mut status.last_state].into_iter().flatten().flat_map(|s| &mut s.terminated)
        {
            terminated.message = terminated.message.take().map(|message| cut_message(&message, all));
        }
        status
    };
    let mut statuses: Vec<api::ContainerStatus> = containers.iter().map(one).collect();
    let has_run = |s: &api::ContainerStatus| phase::terminated_code(s).is_some();
    if inputs.finished && kind == ContainerKind::Main && statuses.iter().any(has_run) {
        // Containers of a finished pod are no longer waiting.
        for status in statuses.iter_mut().filter(|s| !has_run(s)) {
            status.state = Some(lost(""));
        }
    }
    statuses
}

/// The status of a container that exists in the runtime.
fn existing(
    container: &api::Container,
    found: &ContainerStatus,
    old: Option<&api::ContainerStatus>,
    inputs: &PodStatusInputs<'_>,
    not_started: &str,
) -> api::ContainerStatus {
    let state = match found.state {
        ContainerRunState::Running if !found.is_confirmed() && !inputs.terminating => waiting(not_started, ""),
        ContainerRunState::Running => running(found),
        ContainerRunState::Created => waiting(reason::CONTAINER_CREATING, ""),
        ContainerRunState::Exited => terminated(found),
        ContainerRunState::Unknown => lost(&found.id),
    };
    let last = inputs.runtime.previous(&container.name).map(terminated).or_else(|| earlier_end(old?, found));
    api::ContainerStatus {
        name: container.name.clone(),
        image: kubelet_images::names::name_in_status(container.image.as_deref().unwrap_or_default(), &found.image),
        image_id: found.image_id.clone(),
        container_id: Some(format!("containerd://{}", found.id)),
        restart_count: i32::try_from(found.restart_count).unwrap_or(i32::MAX),
        state: Some(state),
        last_state: Some(last.unwrap_or_default()),
        user: found.user.clone().map(|user| api::ContainerUser {
            linux: Some(api::LinuxContainerUser {
                uid: user.uid,
                gid: user.gid,
                supplemental_groups: Some(user.supplemental_groups).filter(|groups| !groups.is_empty()),
            }),
        }),
        ..api::ContainerStatus::default()
    }
}

/// The reason of a container that waits for nothing in particular.
fn not_started(pod: &api::Pod, kind: ContainerKind) -> &'static str {
    let initializing = kind != ContainerKind::Ephemeral && !pod.init_containers().is_empty();
    if initializing { reason::POD_INITIALIZING } else { reason::CONTAINER_CREATING }
}

/// Whether a container with this status runs, also if its start is not confirmed yet.
pub fn has_process(status: &api::ContainerStatus) -> bool {
    let why = status.state.as_ref().and_then(|state| state.waiting.as_ref()?.reason.as_deref());
    let is_new = matches!(why, Some(reason::POD_INITIALIZING | reason::CONTAINER_CREATING));
    phase::is_running(status) || is_new && status.container_id.is_some()
}

/// The last end that a status shows, apart from that of `current`. The runtime may have removed that container.
fn earlier_end(old: &api::ContainerStatus, current: &ContainerStatus) -> Option<api::ContainerState> {
    let own_id = Some(format!("containerd://{}", current.id));
    let mut states = [&old.state, &old.last_state].into_iter().flatten();
    states.find(|state| state.terminated.as_ref().is_some_and(|end| end.container_id != own_id)).cloned()
}

/// The status of a container that does not exist in the runtime: not created yet, or lost.
fn missing(
    pod: &api::Pod,
    container: &api::Container,
    old: Option<&api::ContainerStatus>,
    inputs: &PodStatusInputs<'_>,
    kind: ContainerKind,
) -> api::ContainerStatus {
    if let Some(old) = old.filter(|o| phase::terminated_code(o).is_some()) {
        return old.clone();
    }
    let mut status = api::ContainerStatus {
        name: container.name.clone(),
        image: container.image.clone().unwrap_or_default(),
        state: Some(waiting(not_started(pod, kind), "")),
        last_state: Some(api::ContainerState::default()),
        ..api::ContainerStatus::default()
    };
    let has_main_container = pod.containers().iter().any(|main| inputs.runtime.find(&main.name).is_some());
    if kind == ContainerKind::Init && !is_sidecar(container) && has_main_container {
        // Somebody has removed it from the runtime after it had done its work.
        let end = api::ContainerStateTerminated { reason: Some("Completed".to_owned()), ..Default::default() };
        status.state = Some(api::ContainerState { terminated: Some(end), ..Default::default() });
        status.restart_count = old.map_or(0, |old| old.restart_count);
        return status;
    }
    let Some(old) = old else {
        return status;
    };
    status.restart_count = old.restart_count;
    status.last_state = old.last_state.clone().or(status.last_state);
    if has_process(old) {
        // The container ran but has disappeared: report that, and count the restart that follows.
        let id = old.container_id.as_deref().unwrap_or_default().trim_start_matches("containerd://").to_owned();
        if inputs.terminating || pod.is_deleting() || !restarts::follows_exit(pod, container, LOST_EXIT_CODE) {
            status.state = Some(lost(&id));
        } else {
            status.last_state = Some(lost(&id));
            status.restart_count = old.restart_count + 1;
        }
    }
    status
}

/// Adds the reason why a container that will be started again is not running.
fn show_why_it_waits(
    pod: &api::Pod,
    container: &api::Container,
    status: &mut api::ContainerStatus,
    inputs: &PodStatusInputs<'_>,
    kind: ContainerKind,
    round: u32,
) {
    let found = inputs.runtime.find(&container.name);
    if inputs.terminating || kind == ContainerKind::Ephemeral && found.is_some() {
        return;
    }
    let is_replaced = found.is_some_and(|found| found.round < round && found.state == ContainerRunState::Exited);
    let finished_init =
        kind == ContainerKind::Init && !is_sidecar(container) && phase::terminated_code(status) == Some(0);
    if !is_replaced && (finished_init || !should_restart(pod, container, found)) {
        return;
    }
    let state = match inputs.waiting.get(&container.name) {
        Some(why) => waiting(&why.reason, &why.message),
        None if is_replaced => waiting(reason::RESTARTING_ALL, ""),
        None => return,
    };
    if status.state.as_ref().is_some_and(|s| s.terminated.is_some()) {
        status.last_state = status.state.take();
    }
    status.state = Some(state);
}

fn set_readiness(
    container: &api::Container,
    status: &mut api::ContainerStatus,
    inputs: &PodStatusInputs<'_>,
    kind: ContainerKind,
) {
    let id = status.container_id.as_deref().unwrap_or_default().trim_start_matches("containerd://");
    let probed = inputs.probes.get(id).copied().unwrap_or_default();
    let runs = phase::is_running(status) && inputs.runtime.by_id(id).is_none_or(ContainerStatus::is_confirmed);
    let started = runs && is_started(container, probed);
    status.started = Some(started);
    status.ready = match kind {
        ContainerKind::Ephemeral => false,
        ContainerKind::Init if !is_sidecar(container) => {
            status.started = Some(runs);
            phase::terminated_code(status) == Some(0)
        }
        _ => started && (container.readiness_probe.is_none() || probed.readiness == Some(true)),
    };
}

fn is_started(container: &api::Container, probed: LatestProbeResults) -> bool {
    container.startup_probe.is_none() || probed.startup == Some(true)
}

/// Reports the container's actual resources, for in-place resizing.
fn set_resources(container: &api::Container, status: &mut api::ContainerStatus, inputs: &PodStatusInputs<'_>) {
    let id = status.container_id.as_deref().unwrap_or_default().trim_start_matches("containerd://");
    let given = inputs.given.get(id).or(container.resources.as_ref());
    let Some(resources) = given.filter(|r| r.requests.is_some() || r.limits.is_some()) else {
        if phase::is_running(status) {
            status.resources = Some(api::ResourceRequirements::default());
        }
        return;
    };
    if status.container_id.is_some() {
        status.allocated_resources = container.resources.as_ref().and_then(|accepted| accepted.requests.clone());
        status.resources = Some(api::ResourceRequirements { claims: None, ..resources.clone() });
    }
}

fn waiting(reason: &str, message: &str) -> api::ContainerState {
    let text = |s: &str| (!s.is_empty()).then(|| s.to_owned());
    let waiting = api::ContainerStateWaiting { reason: text(reason), message: text(message) };
    api::ContainerState { waiting: Some(waiting), ..Default::default() }
}

fn running(found: &ContainerStatus) -> api::ContainerState {
    let running = api::ContainerStateRunning { started_at: found.started_at.map(Time) };
    api::ContainerState { running: Some(running), ..Default::default() }
}

/// The total length of a pod's termination messages is limited, and each container gets an equal share.
fn cut_message(message: &str, containers: usize) -> String {
    let share =
        (names::TERMINATION_MESSAGE_POD_BYTES_MAX / containers.max(1)).min(names::TERMINATION_MESSAGE_BYTES_MAX);
    let end = (0..=share.min(message.len())).rev().find(|at| message.is_char_boundary(*at)).unwrap_or(0);
    message.get(..end).unwrap_or_default().to_owned()
}

pub fn terminated(found: &ContainerStatus) -> api::ContainerState {
    let default_reason = if found.exit_code == 0 { "Completed" } else { "Error" };
    let reason = if found.reason.is_empty() { default_reason } else { &found.reason };
    let terminated = api::ContainerStateTerminated {
        container_id: Some(format!("containerd://{}", found.id)),
        exit_code: found.exit_code,
        reason: Some(reason.to_owned()),
        message: (!found.message.is_empty()).then(|| found.message.clone()),
        started_at: found.started_at.or(found.created_at).map(Time),
        finished_at: found.finished_at.map(Time),
        signal: None,
    };
    api::ContainerState { terminated: Some(terminated), ..Default::default() }
}

/// The state of a container whose exit was not observed.
fn lost(id: &str) -> api::ContainerState {
    let terminated = api::ContainerStateTerminated {
        container_id: (!id.is_empty()).then(|| format!("containerd://{id}")),
        exit_code: LOST_EXIT_CODE,
        reason: Some(reason::UNKNOWN.to_owned()),
        message: Some("The container could not be located when the pod was terminated".to_owned()),
        ..Default::default()
    };
    api::ContainerState { terminated: Some(terminated), ..Default::default() }
}
