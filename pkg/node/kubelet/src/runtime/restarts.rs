//! Which exits restart a container, and which restart all containers of its pod. Pure.
//!
//! Each restart of all containers begins a new round. A container carries the number of its round, so a kubelet that
//! restarts in between goes on where it was.

use k8s_openapi::api::core::v1::{Container, Pod};
use kubelet_base::pod::PodExt as _;

use crate::runtime::{ContainerRunState, ContainerStatus, PodRuntimeStatus};

/// The container's own restart policy, or else the pod's.
pub fn policy<'a>(pod: &'a Pod, container: &'a Container) -> &'a str {
    container.restart_policy.as_deref().unwrap_or(pod.restart_policy())
}

/// Whether a container runs again after this exit code. A rule that matches overrides the policy.
pub fn follows_exit(pod: &Pod, container: &Container, exit_code: i32) -> bool {
    action(container, exit_code).is_some()
        || match policy(pod, container) {
            "Never" => false,
            "OnFailure" => exit_code != 0,
            _ => true,
        }
}

/// Whether no exit code makes the pod's main containers run again.
pub fn never(pod: &Pod) -> bool {
    pod.containers().iter().all(|container| policy(pod, container) == "Never")
        && pod.all_containers().all(|container| container.restart_policy_rules.is_none())
}

/// The action of the first rule that matches the exit code.
fn action(container: &Container, exit_code: i32) -> Option<&str> {
    let matching = container.restart_policy_rules.iter().flatten().find(|rule| {
        rule.exit_codes.as_ref().is_some_and(|codes| {
            let is_listed = codes.values.iter().flatten().any(|value| *value == exit_code);
            codes.operator == if is_listed { "In" } else { "NotIn" }
        })
    });
    matching.map(|rule| rule.action.as_str())
}

/// The round of new containers. Those of earlier rounds must stop, and no longer count.
pub fn round(pod: &Pod, status: &PodRuntimeStatus) -> u32 {
    let newest = status.containers.iter().map(|found| found.round).max().unwrap_or(0);
    let ends_round = |container: &Container| {
        let exited = in_round(status, &container.name, newest).filter(|found| found.state == ContainerRunState::Exited);
        exited.is_some_and(|found| action(container, found.exit_code) == Some("RestartAllContainers"))
    };
    newest + u32::from(pod.all_containers().any(ends_round))
}

/// The newest container with this name, unless it is from an earlier round.
pub fn in_round<'a>(status: &'a PodRuntimeStatus, name: &str, round: u32) -> Option<&'a ContainerStatus> {
    status.find(name).filter(|found| found.round == round)
}
