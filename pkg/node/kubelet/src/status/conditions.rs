//! Computes the pod conditions that the kubelet owns. Conditions of others (the scheduler, readiness gates,
//! DisruptionTarget set through the API) are preserved.

use jiff::Timestamp;
use k8s_openapi::api::core::v1::{ContainerStatus, Pod, PodCondition, PodStatus};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use kubelet_base::pod::{PodExt as _, is_sidecar};

use super::PodStatusInputs;
use super::phase::{PodPhase, find, has_run, is_running, lets_next_start};
use crate::resize::ResizeProgress;

pub const RESIZE_PENDING: &str = "PodResizePending";
const RESIZE_IN_PROGRESS: &str = "PodResizeInProgress";
/// These conditions are removed when they no longer apply.
pub const PASSING: [&str; 2] = [RESIZE_PENDING, RESIZE_IN_PROGRESS];
const DISRUPTION: &str = "DisruptionTarget";
const RESTARTING: &str = "AllContainersRestarting";
pub const SCHEDULED: &str = "PodScheduled";
pub const OWNED: [&str; 5] = ["PodReadyToStartContainers", "Initialized", "Ready", "ContainersReady", RESTARTING];

const NO_SANDBOX: &str = "PodSandboxNotReady";
const BY_KUBELET: &str = "TerminationByKubelet";

/// Whether this is a condition that others write too, and that the kubelet sets if they have not.
pub fn is_added_by_kubelet(condition: &PodCondition) -> bool {
    condition.status == "True" && (condition.type_ == SCHEDULED || condition.reason.as_deref() == Some(BY_KUBELET))
}

/// (status, reason, message)
type Verdict = (bool, &'static str, String);

fn good() -> Verdict {
    (true, "", String::new())
}

/// Returns all conditions in upstream's order: the kubelet's first, then those of others.
pub fn compute(
    pod: &Pod,
    phase: PodPhase,
    init: &[ContainerStatus],
    main: &[ContainerStatus],
    inputs: &PodStatusInputs<'_>,
) -> Vec<PodCondition> {
    let old: Vec<PodCondition> = inputs.old.conditions.clone().unwrap_or_default();
    // The final phase is reported before the sandbox has stopped, and nothing starts in it anymore.
    let has_ended = matches!(phase, PodPhase::Succeeded | PodPhase::Failed);
    let sandbox = match inputs.runtime.sandboxes.first() {
        Some(sandbox) if sandbox.ready && !has_ended => good(),
        Some(_) => (false, NO_SANDBOX, "pod sandbox is not ready".to_owned()),
        None => (false, NO_SANDBOX, "no pod sandbox exists".to_owned()),
    };
    let containers = containers_ready(pod, phase, init, main);
    let ready = ready(pod, &containers, &current_conditions(pod, &old));
    let ours = [
        ("PodReadyToStartContainers", sandbox),
        ("Initialized", initialized(pod, phase, init, main)),
        ("Ready", ready),
        ("ContainersReady", containers),
    ];
    let mut all: Vec<PodCondition> = ours
        .into_iter()
        .chain(restarting(pod, inputs).map(|verdict| (RESTARTING, verdict)))
        .chain(resizing(inputs.resize))
        .map(|(kind, verdict)| {
            condition(kind, verdict, old.iter().find(|c| c.type_ == kind), pod.metadata.generation, inputs.now)
        })
        .collect();
    if let Some(failure) = inputs.failure.filter(|failure| failure.is_disruption)
        && inputs.runtime.running().next().is_none()
    {
        let verdict = (true, BY_KUBELET, failure.message.clone());
        let before = old.iter().find(|c| c.type_ == DISRUPTION);
        all.push(condition(DISRUPTION, verdict, before, pod.metadata.generation, inputs.now));
    }
    let ours: Vec<String> = all.iter().map(|c| c.type_.clone()).collect();
    let (scheduled, foreign): (Vec<_>, Vec<_>) =
        current_conditions(pod, &old).into_iter().partition(|c| c.type_ == SCHEDULED);
    all.extend(foreign.into_iter().filter(|c| !ours.contains(&c.type_) && !PASSING.contains(&c.type_.as_str())));
    all.push(condition(SCHEDULED, good(), scheduled.first(), pod.metadata.generation, inputs.now));
    all
}

/// Makes `Ready` and `ContainersReady` of a pod that has not ended follow the containers in its status.
pub fn follow_containers(pod: &Pod, status: &mut PodStatus, now: Timestamp) {
    let init = status.init_container_statuses.as_deref().unwrap_or_default();
    let containers =
        containers_ready(pod, PodPhase::Running, init, status.container_statuses.as_deref().unwrap_or_default());
    let all = status.conditions.as_deref_mut().unwrap_or_default();
    for (kind, verdict) in [("Ready", ready(pod, &containers, all)), ("ContainersReady", containers)] {
        if let Some(old) = all.iter_mut().find(|condition| condition.type_ == kind) {
            *old = condition(kind, verdict, Some(old), pod.metadata.generation, now);
        }
    }
}

fn resizing(resize: &ResizeProgress) -> impl Iterator<Item = (&'static str, Verdict)> {
    let pending = resize.pending.as_ref().map(|why| (RESIZE_PENDING, (true, why.reason, why.message.clone())));
    let attempt = || resize.error.clone().map_or_else(good, |error| (true, "Error", error));
    pending.into_iter().chain(resize.is_under_way.then(|| (RESIZE_IN_PROGRESS, attempt())))
}

/// Whether all containers are being restarted; `None` if they never were.
fn restarting(pod: &Pod, inputs: &PodStatusInputs<'_>) -> Option<Verdict> {
    let round = crate::runtime::restarts::round(pod, inputs.runtime);
    if round == 0 {
        return None;
    }
    if inputs.terminating || inputs.runtime.containers.iter().any(|found| found.round == round) {
        return Some((false, "", String::new()));
    }
    Some((true, "RestartAllContainersStarted", "container exited with restart policy rule".to_owned()))
}

/// Others write their conditions through the API, so those in `pod` are newer than in our last status, except for the
/// ones that we add.
fn current_conditions(pod: &Pod, old: &[PodCondition]) -> Vec<PodCondition> {
    let read = pod.status.as_ref().and_then(|s| s.conditions.clone()).unwrap_or_default();
    let added = old.iter().filter(|c| is_added_by_kubelet(c) && !read.iter().any(|r| r.type_ == c.type_));
    read.iter().chain(added).cloned().collect()
}

fn condition(
    kind: &str,
    (status, reason, message): Verdict,
    old: Option<&PodCondition>,
    generation: Option<i64>,
    now: Timestamp,
) -> PodCondition {
    let status = if status { "True" } else { "False" };
    let unchanged = old.filter(|o| o.status == status).and_then(|o| o.last_transition_time.clone());
    let text = |s: &str| (!s.is_empty()).then(|| s.to_owned());
    PodCondition {
        type_: kind.to_owned(),
        status: status.to_owned(),
        reason: text(reason),
        message: text(&message),
        last_transition_time: unchanged.or(Some(Time(now))),
        last_probe_time: None,
        observed_generation: generation,
    }
}

fn initialized(pod: &Pod, phase: PodPhase, init: &[ContainerStatus], main: &[ContainerStatus]) -> Verdict {
    if phase == PodPhase::Succeeded {
        return (true, "PodCompleted", String::new());
    }
    let has_started = main.iter().any(|s| is_running(s) || has_run(s));
    let incomplete: Vec<&str> = pod
        .init_containers()
        .iter()
        .filter(|c| !(lets_next_start(c, init) || is_sidecar(c) && has_started))
        .map(|c| c.name.as_str())
        .collect();
    if incomplete.is_empty() {
        return good();
    }
    (false, "ContainersNotInitialized", format!("containers with incomplete status: [{}]", incomplete.join(" ")))
}

fn containers_ready(pod: &Pod, phase: PodPhase, init: &[ContainerStatus], main: &[ContainerStatus]) -> Verdict {
    match phase {
        PodPhase::Succeeded => return (false, "PodCompleted", String::new()),
        PodPhase::Failed => return (false, "PodFailed", String::new()),
        _ => {}
    }
    let sidecars = pod.init_containers().iter().filter(|c| is_sidecar(c)).map(|c| (c, find(init, &c.name)));
    let mains = pod.containers().iter().map(|c| (c, find(main, &c.name)));
    let mut unknown = Vec::new();
    let mut unready = Vec::new();
    for (container, status) in sidecars.chain(mains) {
        match status {
            None => unknown.push(container.name.as_str()),
            Some(status) if !status.ready => unready.push(container.name.as_str()),
            Some(_) => {}
        }
    }
    let mut parts = Vec::new();
    if !unknown.is_empty() {
        parts.push(format!("containers with unknown status: [{}]", unknown.join(" ")));
    }
    if !unready.is_empty() {
        parts.push(format!("containers with unready status: [{}]", unready.join(" ")));
    }
    if parts.is_empty() { good() } else { (false, "ContainersNotReady", parts.join(", ")) }
}

/// A pod is ready if all containers are, and the conditions of all readiness gates are true.
fn ready(pod: &Pod, containers: &Verdict, conditions: &[PodCondition]) -> Verdict {
    if !containers.0 {
        return containers.clone();
    }
    let mut missing = Vec::new();
    for gate in pod.pod_spec().readiness_gates.iter().flatten() {
        let kind = &gate.condition_type;
        match conditions.iter().find(|c| c.type_ == *kind) {
            None => missing.push(format!("corresponding condition of pod readiness gate \"{kind}\" does not exist.")),
            Some(condition) if condition.status != "True" => missing
                .push(format!("the status of pod readiness gate \"{kind}\" is not \"True\", but {}", condition.status)),
            Some(_) => {}
        }
    }
    if missing.is_empty() { good() } else { (false, "ReadinessGatesNotReady", missing.join(", ")) }
}
