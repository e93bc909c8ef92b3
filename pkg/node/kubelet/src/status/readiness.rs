//! Puts the verdict of a readiness probe into a status that was computed before, without asking the runtime.

use jiff::Timestamp;
use k8s_openapi::api::core::v1::{Pod, PodStatus};

use super::conditions;

/// Sets whether the container with this id is ready. Returns whether that changed the status.
pub fn set(pod: &Pod, status: &mut PodStatus, id: &str, is_ready: bool, now: Timestamp) -> bool {
    if super::has_ended(status) {
        return false;
    }
    let found =
        (status.container_statuses.iter_mut().chain(&mut status.init_container_statuses).flatten()).find(|container| {
            container.container_id.as_deref().and_then(|id| id.strip_prefix("containerd://")) == Some(id)
        });
    let Some(container) = found.filter(|container| container.started == Some(true) && container.ready != is_ready)
    else {
        return false;
    };
    container.ready = is_ready;
    conditions::follow_containers(pod, status, now);
    true
}

#[cfg(test)]
mod tests {
    use serde_json::{from_value, json};

    use super::*;

    #[test]
    fn a_verdict_makes_no_pod_ready_that_lacks_something_else() {
        for (phase, id, started, gate, expected) in [
            ("Running", "1", true, "True", "True"),
            ("Running", "1", true, "False", "False"),
            ("Running", "1", false, "True", "False"),
            ("Running", "earlier", true, "True", "False"),
            ("Failed", "1", true, "True", "False"),
        ] {
            let spec = json!({"containers": [{"name": "a"}], "readinessGates": [{"conditionType": "gate"}]});
            let pod: Pod = from_value(json!({"spec": spec})).expect("a pod");
            let container = json!({"name": "a", "containerID": "containerd://1", "started": started, "ready": false});
            let conditions = json!([{"type": "Ready", "status": "False"}, {"type": "gate", "status": gate}]);
            let status = json!({"phase": phase, "containerStatuses": [container], "conditions": conditions});
            let mut status: PodStatus = from_value(status).expect("a status");
            set(&pod, &mut status, id, true, Timestamp::UNIX_EPOCH);
            assert_eq!(status.conditions.expect("conditions")[0].status, expected, "{phase} {id} {started} {gate}");
        }
    }
}
