//! Decides when a new container counts as running. Pure.
//!
//! Upstream's kubelet lists containers once a second, so it rarely sees one run that ends at once. Clients rely on that:
//! a rollout keeps the old pod, and `kubectl run -i` prints the log of a short command instead of attaching too late. We
//! see every start, so a container without a probe that proves it has to keep running for a moment first.

use std::time::Duration;

use k8s_openapi::api::core::v1::{Container, Pod};
use kubelet_base::pod::PodExt as _;
use tokio::time::Instant;

use super::{ContainerRunState, ContainerStatus, PodRuntimeStatus, restarts};

/// With the look at the runtime that follows it, a start takes less than a second longer.
pub const CONFIRMATION_TIME: Duration = Duration::from_millis(900);

/// One look at the runtime, after an earlier one. Containers that the first look finds have run under an earlier kubelet.
pub struct Observation<'a> {
    pub pod: &'a Pod,
    pub before: &'a PodRuntimeStatus,
    /// What the runtime answered is at least as new as this.
    pub begun: Instant,
    /// Whether there was an event for the exit of this container. A busy runtime shows the exit much later.
    pub has_exited: &'a dyn Fn(&str) -> bool,
}

impl Observation<'_> {
    /// Marks the containers that do not count as running yet. Returns when to look again.
    pub fn mark(&self, status: &mut PodRuntimeStatus) -> Option<Instant> {
        for container in &mut status.containers {
            container.unconfirmed_until = self.unconfirmed_until(container);
        }

        // The worker is woken when the runtime shows an exit.
        status.running().filter(|container| !(self.has_exited)(&container.id)).filter_map(|c| c.unconfirmed_until).min()
    }

    fn unconfirmed_until(&self, container: &ContainerStatus) -> Option<Instant> {
        if container.state != ContainerRunState::Running {
            return None;
        }

        if let Some(before) = self.before.running().find(|before| before.id == container.id) {
            return before.unconfirmed_until.filter(|until| self.begun < *until || (self.has_exited)(&container.id));
        }

        let spec = self.pod.find_container(&container.name)?;
        let has_probe = spec.startup_probe.is_some() || spec.readiness_probe.is_some();
        (!has_probe && !is_restarted_command(self.pod, &spec)).then(|| self.begun + CONFIRMATION_TIME)
    }
}

/// `kubectl run -i` without `--restart` makes such a pod, and waits until it is Ready or has ended. It never ends, so a
/// short command has to count as running. No rollout depends on a pod without an owner.
fn is_restarted_command(pod: &Pod, container: &Container) -> bool {
    container.stdin_once == Some(true)
        && restarts::policy(pod, container) == "Always"
        && pod.metadata.owner_references.as_ref().is_none_or(Vec::is_empty)
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    /// Looks at a running container after each of these times. Returns whether it is confirmed, and whether a look is due.
    fn after(looks: &[Duration], container: &Value, has_exited: bool) -> (bool, bool) {
        let pod: Pod = serde_json::from_value(json!({"spec": {"containers": [container]}})).expect("a pod");
        let empty = crate::runtime::observe::container_status(&cri::v1::ContainerStatus::default(), "");
        let running = ContainerStatus { name: "a".into(), state: ContainerRunState::Running, ..empty };
        let start = Instant::now();
        let mut before = PodRuntimeStatus::default();
        let mut next = None;
        for look in looks {
            let mut status = PodRuntimeStatus { sandboxes: Vec::new(), containers: vec![running.clone()] };
            let observation =
                Observation { pod: &pod, before: &before, begun: start + *look, has_exited: &|_| has_exited };
            next = observation.mark(&mut status);
            before = status;
        }
        (before.containers[0].is_confirmed(), next.is_some())
    }

    #[test]
    fn a_container_is_confirmed_by_time_unless_it_has_exited() {
        let plain = json!({"name": "a"});
        assert_eq!(after(&[Duration::ZERO, CONFIRMATION_TIME / 2], &plain, false), (false, true));
        assert_eq!(after(&[Duration::ZERO, CONFIRMATION_TIME], &plain, false), (true, false));
        assert_eq!(after(&[Duration::ZERO, CONFIRMATION_TIME * 9], &plain, true), (false, false));
    }

    #[test]
    fn only_the_pod_of_kubectl_run_that_never_ends_needs_no_confirmation() {
        let owner = json!([{"apiVersion": "apps/v1", "kind": "ReplicaSet", "name": "s", "uid": "s"}]);
        for (policy, owners, stdin_once, expected) in [
            ("Always", json!(null), true, true),
            ("Always", json!(null), false, false),
            ("Never", json!(null), true, false),
            ("Always", owner, true, false),
        ] {
            let spec = json!({"restartPolicy": policy, "containers": [{"name": "a", "stdinOnce": stdin_once}]});
            let pod = json!({"metadata": {"ownerReferences": owners}, "spec": spec});
            let pod: Pod = serde_json::from_value(pod).expect("a pod");
            assert_eq!(is_restarted_command(&pod, &pod.containers()[0]), expected, "{pod:?}");
        }
    }

    #[test]
    fn only_startup_and_readiness_probes_replace_the_wait() {
        for (probe, is_confirmed) in [("startupProbe", true), ("readinessProbe", true), ("livenessProbe", false)] {
            assert_eq!(after(&[Duration::ZERO], &json!({"name": "a", probe: {}}), false).0, is_confirmed, "{probe}");
        }
    }
}
