//! The phase of a pod.

use k8s_openapi::api::core::v1::{Container, ContainerStatus, Pod};
use kubelet_base::pod::{PodExt as _, is_sidecar};

use super::PodStatusInputs;
use crate::runtime::{PodRuntimeStatus, restarts};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PodPhase {
    Pending,
    Running,
    Succeeded,
    Failed,
}

impl PodPhase {
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Pending => "Pending",
            Self::Running => "Running",
            Self::Succeeded => "Succeeded",
            Self::Failed => "Failed",
        }
    }
}

#[derive(Default)]
struct ContainerCounts {
    running: usize,
    waiting: usize,
    stopped: usize,
    succeeded: usize,
    /// Those of the stopped ones that will run again.
    restarting: usize,
    unknown: usize,
}

/// Computes the phase from container statuses.
pub fn compute(
    pod: &Pod,
    init: &[ContainerStatus],
    main: &[ContainerStatus],
    inputs: &PodStatusInputs<'_>,
) -> PodPhase {
    let initialized = main.iter().any(|s| has_run(s) || is_running(s));
    let (pending_init, failed_init) = count_init(pod, init, initialized);
    let count = count_main(pod, main);
    if failed_init {
        return PodPhase::Failed;
    }
    if count.restarting > 0 && !inputs.terminating && initializes_again(pod, init, inputs.runtime) {
        return PodPhase::Pending;
    }
    if pending_init || count.waiting > 0 {
        return if inputs.terminating && initialized {
            terminal_or_running(pod, &count, init, inputs.finished)
        } else {
            PodPhase::Pending
        };
    }
    if count.running > 0 && count.unknown == 0 {
        return PodPhase::Running;
    }
    if count.running == 0 && count.stopped > 0 && count.unknown == 0 {
        return terminal_or_running(pod, &count, init, inputs.finished);
    }
    PodPhase::Pending
}

/// Whether the init containers are at work in a new sandbox, as after a reboot.
fn initializes_again(pod: &Pod, init: &[ContainerStatus], runtime: &PodRuntimeStatus) -> bool {
    let Some(sandbox) = runtime.ready_sandbox().filter(|sandbox| sandbox.attempt > 0) else { return false };
    let is_inside =
        |container: &Container| runtime.find(&container.name).is_some_and(|found| found.sandbox_id == sandbox.id);

    !pod.containers().iter().any(is_inside)
        && !pod.init_containers().iter().all(|container| is_inside(container) && lets_next_start(container, init))
}

/// Whether an init container has completed or, if it is a sidecar, has started.
pub(super) fn lets_next_start(container: &Container, init: &[ContainerStatus]) -> bool {
    let Some(status) = find(init, &container.name) else { return false };
    if is_sidecar(container) { status.started == Some(true) } else { terminated_code(status) == Some(0) }
}

/// The phase of a pod whose containers have all stopped.
fn terminal_or_running(pod: &Pod, count: &ContainerCounts, init: &[ContainerStatus], finished: bool) -> PodPhase {
    let sidecar_runs = |c: &Container| is_sidecar(c) && find(init, &c.name).is_some_and(is_running);
    if finished {
        return if count.stopped > 0 && count.stopped == count.succeeded {
            PodPhase::Succeeded
        } else {
            PodPhase::Failed
        };
    }
    if count.restarting > 0 || count.running > 0 || pod.init_containers().iter().any(sidecar_runs) {
        return PodPhase::Running;
    }
    if count.stopped == count.succeeded { PodPhase::Succeeded } else { PodPhase::Failed }
}

/// Returns whether init containers are still pending, and whether one has failed for good.
fn count_init(pod: &Pod, statuses: &[ContainerStatus], initialized: bool) -> (bool, bool) {
    let mut pending = false;
    let mut failed = false;
    for container in pod.init_containers() {
        let status = find(statuses, &container.name);
        if is_sidecar(container) {
            let started = status.is_some_and(|s| s.started == Some(true) || terminated_code(s).is_some());
            pending |= !started && !initialized;
            continue;
        }
        match status.and_then(|s| terminated_code(s).or_else(|| last_code(s))) {
            Some(0) => {}
            Some(code) => failed |= !restarts::follows_exit(pod, container, code) && status.is_some_and(has_ended),
            None => pending = true,
        }
    }
    (pending && !initialized, failed)
}

fn count_main(pod: &Pod, statuses: &[ContainerStatus]) -> ContainerCounts {
    let mut count = ContainerCounts::default();
    for container in pod.containers() {
        let Some(status) = find(statuses, &container.name) else {
            count.unknown += 1;
            continue;
        };
        if is_running(status) {
            count.running += 1;
        } else if let Some(code) = terminated_code(status) {
            count.stopped += 1;
            count.succeeded += usize::from(code == 0);
            count.restarting += usize::from(restarts::follows_exit(pod, container, code));
        } else if last_code(status).is_some() {
            count.stopped += 1;
            count.restarting += 1;
        } else {
            count.waiting += 1;
        }
    }
    count
}

pub(super) fn find<'a>(statuses: &'a [ContainerStatus], name: &str) -> Option<&'a ContainerStatus> {
    statuses.iter().find(|s| s.name == name)
}

pub(super) fn is_running(status: &ContainerStatus) -> bool {
    status.state.as_ref().is_some_and(|s| s.running.is_some())
}

pub(super) fn terminated_code(status: &ContainerStatus) -> Option<i32> {
    status.state.as_ref().and_then(|s| s.terminated.as_ref()).map(|t| t.exit_code)
}

fn last_code(status: &ContainerStatus) -> Option<i32> {
    status.last_state.as_ref().and_then(|s| s.terminated.as_ref()).map(|t| t.exit_code)
}

fn has_ended(status: &ContainerStatus) -> bool {
    terminated_code(status).is_some()
}

pub(super) fn has_run(status: &ContainerStatus) -> bool {
    has_ended(status) || last_code(status).is_some()
}
