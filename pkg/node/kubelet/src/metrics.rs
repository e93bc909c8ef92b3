//! Metrics under upstream's names.

use std::sync::LazyLock;

use k8s_openapi::api::core::v1::{ContainerStatus, PodStatus};
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;

type Labels = [(&'static str, String); 3];

static TERMINATED: LazyLock<Family<Labels, Counter>> = LazyLock::new(|| {
    component_base::metrics::register("kubelet_terminated_containers", "Containers that have ended", Family::default())
});

/// Counts the containers that have ended between two statuses of a pod.
pub fn count_terminations(old: &PodStatus, new: &PodStatus) {
    let ended = |status: &ContainerStatus| status.state.as_ref()?.terminated.clone();
    for (kind, old, new) in [
        ("init_container", &old.init_container_statuses, &new.init_container_statuses),
        ("container", &old.container_statuses, &new.container_statuses),
        ("ephemeral_container", &old.ephemeral_container_statuses, &new.ephemeral_container_statuses),
    ] {
        let is_known = |status: &ContainerStatus| {
            old.iter()
                .flatten()
                .any(|old| old.name == status.name && old.container_id == status.container_id && ended(old).is_some())
        };
        for end in new.iter().flatten().filter(|status| !is_known(status)).filter_map(ended) {
            let (code, reason) = (end.exit_code.to_string(), end.reason.unwrap_or_default());
            TERMINATED
                .get_or_create(&[("container_type", kind.to_owned()), ("exit_code", code), ("reason", reason)])
                .inc();
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn an_exit_counts_once() {
        let container = json!({"name": "c", "state": {"terminated": {"exitCode": 77, "reason": "Error"}}});
        let ended: PodStatus = serde_json::from_value(json!({"containerStatuses": [container]})).expect("a status");
        count_terminations(&PodStatus::default(), &ended);
        count_terminations(&ended, &ended);
        let line = r#"kubelet_terminated_containers_total{container_type="container",exit_code="77",reason="Error"} 1"#;
        assert!(component_base::metrics::render_plain().lines().any(|found| found == line));
    }
}
