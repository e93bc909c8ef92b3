//! Plans the next actions for a pod from its spec and its running containers. Pure; [`crate::worker`] carries out the
//! plan.

use std::collections::HashMap;

use k8s_openapi::api::core::v1::{Container, Pod};
use kubelet_base::pod::{PodExt as _, is_sidecar};

use crate::runtime::{ContainerRunState, ContainerStatus, PodRuntimeStatus, restarts};

/// The latest results of a container's probes; `None` until there is a result, and for probes that are not defined.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct LatestProbeResults {
    pub startup: Option<bool>,
    pub liveness: Option<bool>,
    pub readiness: Option<bool>,
}

/// By container id, so that a new container starts without results.
pub type ProbeResults = HashMap<String, LatestProbeResults>;

/// The reason for stopping a running container.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum KillReason {
    DefinitionChanged,
    LivenessProbe,
    StartupProbe,
    RestartAll,
    Resize,
    Unknown,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ContainerToKill {
    pub id: String,
    pub name: String,
    pub reason: KillReason,
    pub message: String,
}

/// The plan. It names containers as in the spec, in the order in which to act on them.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PodActions {
    /// Stop everything that runs, including the sandbox.
    pub kill_pod: bool,
    /// Create a sandbox with this attempt number, after stopping everything.
    pub create_sandbox: Option<u32>,
    pub kill: Vec<ContainerToKill>,
    pub start_init: Vec<String>,
    pub start: Vec<String>,
    pub start_ephemeral: Vec<String>,
}

impl PodActions {
    pub fn is_empty(&self) -> bool {
        *self == Self::default()
    }

    /// Adds the restart of a running container whose new resources require one, unless it is stopped anyway.
    pub fn restart_for_resize(&mut self, pod: &Pod, id: String, name: String) {
        if self.kill_pod || self.kill.iter().any(|kill| kill.id == id) {
            return;
        }
        let is_init = pod.init_containers().iter().any(|container| container.name == name);
        if is_init { &mut self.start_init } else { &mut self.start }.push(name.clone());
        let message = format!("Container {name} resize requires restart");
        self.kill.push(ContainerToKill { id, name, reason: KillReason::Resize, message });
    }

    /// Whether this plan starts a container that `before` did not.
    pub fn goes_beyond(&self, before: &Self) -> bool {
        let known = |name: &String| before.start_init.contains(name) || before.start.contains(name);
        !self.start_init.iter().chain(&self.start).all(known)
    }
}

/// Plans the actions for a pod that should be running. `hash_of` returns a container's hash, as in the annotations of
/// the containers that we create.
pub fn compute_pod_actions(
    pod: &Pod,
    status: &PodRuntimeStatus,
    probes: &ProbeResults,
    hash_of: impl Fn(&Container) -> String,
) -> PodActions {
    if let Some(attempt) = sandbox_changed(pod, status) {
        return new_sandbox_actions(pod, status, attempt);
    }
    let round = restarts::round(pod, status);
    let mut plan = PodActionPlanner { pod, status, probes, round, hash_of: &hash_of, actions: PodActions::default() };
    if plan.stop_earlier_rounds() {
        return plan.actions;
    }
    plan.ephemeral_containers();
    if plan.init_containers() && !plan.actions.kill_pod {
        plan.main_containers();
    }
    plan.actions
}

/// The attempt number of a new sandbox, if one is needed: there is none, the newest is dead, or its network is gone.
fn sandbox_changed(pod: &Pod, status: &PodRuntimeStatus) -> Option<u32> {
    let Some(newest) = status.sandboxes.first() else {
        return Some(0);
    };
    let several_ready = status.sandboxes.iter().filter(|s| s.ready).count() > 1;
    let without_network = !pod.host_network() && newest.ips.is_empty();
    let network_moved = newest.host_network != pod.host_network();
    (several_ready || !newest.ready || without_network || network_moved).then_some(newest.attempt + 1)
}

/// In a new sandbox everything starts over: with the first init container, if there is one.
fn new_sandbox_actions(pod: &Pod, status: &PodRuntimeStatus, attempt: u32) -> PodActions {
    let mut actions = PodActions { kill_pod: !status.sandboxes.is_empty(), ..PodActions::default() };
    let ran_before = attempt != 0 && !status.containers.is_empty();
    if ran_before && restarts::never(pod) {
        return actions;
    }
    let round = restarts::round(pod, status);
    let unfinished = |c: &&Container| {
        let exited =
            restarts::in_round(status, &c.name, round).filter(|found| found.state == ContainerRunState::Exited);
        exited.is_none_or(|found| restarts::follows_exit(pod, c, found.exit_code))
    };
    let start: Vec<String> = pod.containers().iter().filter(unfinished).map(|c| c.name.clone()).collect();
    if start.is_empty() {
        return actions;
    }
    actions.create_sandbox = Some(attempt);
    match pod.init_containers().first() {
        Some(first) => actions.start_init = vec![first.name.clone()],
        None => actions.start = start,
    }
    actions
}

/// Whether a container that is not running should be (re)started.
pub fn should_restart(pod: &Pod, container: &Container, status: Option<&ContainerStatus>) -> bool {
    if pod.is_deleting() {
        return false;
    }
    let Some(status) = status else {
        return true;
    };
    match status.state {
        ContainerRunState::Running => false,
        // The container was created but its start failed.
        ContainerRunState::Created | ContainerRunState::Unknown => true,
        ContainerRunState::Exited => restarts::follows_exit(pod, container, status.exit_code),
    }
}

/// An init container has failed if the kernel killed one of its processes, even if its script went on.
fn init_exit_code(status: &ContainerStatus) -> i32 {
    if status.exit_code == 0 && status.reason == "OOMKilled" { 137 } else { status.exit_code }
}

struct PodActionPlanner<'a, H> {
    pod: &'a Pod,
    status: &'a PodRuntimeStatus,
    probes: &'a ProbeResults,
    round: u32,
    hash_of: &'a H,
    actions: PodActions,
}

impl<H: Fn(&Container) -> String> PodActionPlanner<'_, H> {
    /// A container in the current sandbox; containers of earlier sandboxes do not count for initialisation.
    fn active(&self, name: &str) -> Option<&ContainerStatus> {
        let sandbox = self.status.sandboxes.first().map(|s| s.id.as_str());
        restarts::in_round(self.status, name, self.round).filter(|c| Some(c.sandbox_id.as_str()) == sandbox)
    }

    /// Returns whether containers of an earlier round still run.
    fn stop_earlier_rounds(&mut self) -> bool {
        let pod = self.pod;
        let status = self.status;
        let round = self.round;
        let found = pod.all_containers().filter_map(|container| status.find(&container.name));
        for earlier in found.filter(|found| found.round < round && found.state == ContainerRunState::Running) {
            self.kill(earlier, KillReason::RestartAll, "is stopped, because all containers of the pod restart");
        }
        !self.actions.kill.is_empty()
    }

    fn ephemeral_containers(&mut self) {
        let missing = |name: &&str| self.status.find(name).is_none();
        let names = self.pod.ephemeral_containers().iter().map(|c| c.name.as_str()).filter(missing);
        self.actions.start_ephemeral = names.map(str::to_owned).collect();
    }

    /// Handles the init containers in order; true once the main containers may start.
    fn init_containers(&mut self) -> bool {
        let initialized = self.pod.containers().iter().any(|c| self.active(&c.name).is_some());
        let all = self.pod.init_containers();
        for (at, container) in all.iter().enumerate() {
            let passed = initialized || all.iter().skip(at + 1).any(|later| self.active(&later.name).is_some());
            let go_on = if is_sidecar(container) {
                self.sidecar(container, passed)
            } else {
                passed || self.init_container(container)
            };
            if !go_on {
                return false;
            }
        }
        true
    }

    /// Handles an init container that must complete before the next one starts.
    fn init_container(&mut self, container: &Container) -> bool {
        let status = self.active(&container.name).cloned();
        match status {
            None => self.start_init(container),
            Some(status) => match status.state {
                ContainerRunState::Running => {}
                ContainerRunState::Exited if init_exit_code(&status) == 0 => return true,
                ContainerRunState::Exited if !restarts::follows_exit(self.pod, container, init_exit_code(&status)) => {
                    self.actions.kill_pod = true;
                }
                ContainerRunState::Exited | ContainerRunState::Created => self.start_init(container),
                ContainerRunState::Unknown if self.restarts_never(container) => self.actions.kill_pod = true,
                ContainerRunState::Unknown => {
                    self.kill(&status, KillReason::Unknown, "is in unknown state, try killing it before restart");
                    self.start_init(container);
                }
            },
        }
        false
    }

    fn restarts_never(&self, container: &Container) -> bool {
        restarts::policy(self.pod, container) == "Never"
    }

    /// Handles a sidecar: the next container may start as soon as this one has started. `passed` is true if a later
    /// container has already started.
    fn sidecar(&mut self, container: &Container, passed: bool) -> bool {
        let Some(status) = self.active(&container.name).cloned() else {
            self.start_init(container);
            return passed;
        };
        if status.state != ContainerRunState::Running {
            if status.state == ContainerRunState::Unknown {
                self.kill(&status, KillReason::Unknown, "is in unknown state, try killing it before restart");
            }
            self.start_init(container);
            return passed;
        }
        if let Some((reason, message)) = self.must_stop(container, &status) {
            self.kill(&status, reason, &format!("{message}, will be restarted"));
            self.start_init(container);
            return passed;
        }
        let started = container.startup_probe.is_none() || self.probed(&status).startup == Some(true);
        passed || started && status.is_confirmed()
    }

    fn main_containers(&mut self) {
        let mut kept = 0;
        for container in self.pod.containers() {
            let status = restarts::in_round(self.status, &container.name, self.round).cloned();
            let Some(running) = status.as_ref().filter(|s| s.state == ContainerRunState::Running) else {
                if should_restart(self.pod, container, status.as_ref()) {
                    if let Some(unknown) = status.filter(|s| s.state == ContainerRunState::Unknown) {
                        self.kill(&unknown, KillReason::Unknown, "is in unknown state, try killing it before restart");
                    }
                    self.actions.start.push(container.name.clone());
                }
                continue;
            };
            let Some((reason, message)) = self.must_stop(container, running) else {
                kept += 1;
                continue;
            };
            let restart = reason == KillReason::DefinitionChanged || !self.restarts_never(container);
            let suffix = if restart { ", will be restarted" } else { "" };
            self.kill(running, reason, &format!("{message}{suffix}"));
            if restart {
                self.actions.start.push(container.name.clone());
            }
        }
        if kept == 0 && self.actions.start.is_empty() {
            // Nothing is left to run, and sidecars must not keep the pod alive.
            self.actions = PodActions { kill_pod: true, ..PodActions::default() };
        }
    }

    fn probed(&self, status: &ContainerStatus) -> LatestProbeResults {
        self.probes.get(&status.id).copied().unwrap_or_default()
    }

    fn must_stop(&self, container: &Container, status: &ContainerStatus) -> Option<(KillReason, &'static str)> {
        let probed = self.probed(status);
        if !status.hash.is_empty() && status.hash != (self.hash_of)(container) {
            Some((KillReason::DefinitionChanged, "definition changed"))
        } else if probed.liveness == Some(false) {
            Some((KillReason::LivenessProbe, "failed liveness probe"))
        } else if probed.startup == Some(false) {
            Some((KillReason::StartupProbe, "failed startup probe"))
        } else {
            None
        }
    }

    fn start_init(&mut self, container: &Container) {
        self.actions.start_init.push(container.name.clone());
    }

    fn kill(&mut self, status: &ContainerStatus, reason: KillReason, what: &str) {
        let message = format!("Container {} {what}", status.name);
        self.actions.kill.push(ContainerToKill { id: status.id.clone(), name: status.name.clone(), reason, message });
    }
}

#[cfg(test)]
#[path = "actions_tests.rs"]
mod tests;
