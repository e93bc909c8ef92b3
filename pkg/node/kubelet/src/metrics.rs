//! Metrics under upstream's names.

use std::sync::LazyLock;
use std::time::Duration;

use component_base::metrics::{Durations, Labels, durations, register};
use jiff::Timestamp;
use k8s_openapi::api::core::v1::{ContainerStatus, PodStatus};
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::metrics::histogram::{Histogram, exponential_buckets};

type Ending = [(&'static str, String); 3];

static TERMINATED: LazyLock<Family<Ending, Counter>> =
    LazyLock::new(|| register("kubelet_terminated_containers", "Containers that have ended", Family::default()));

static WORKER_SECONDS: LazyLock<Durations<Labels<1>>> =
    LazyLock::new(|| durations("kubelet_pod_worker_duration_seconds", "Duration of a pod's syncs"));
static CGROUP_SECONDS: LazyLock<Durations<Labels<1>>> =
    LazyLock::new(|| durations("kubelet_cgroup_manager_duration_seconds", "Time to change a pod's control group"));
static START_SECONDS: LazyLock<Histogram> = LazyLock::new(|| {
    let histogram = Histogram::new(exponential_buckets(0.5, 2.0, 13));
    register("kubelet_pod_start_duration_seconds", "Time from a pod's startTime until it runs", histogram)
});
/// A gauge, because the encoder would append `_total` to a counter.
static EVICTIONS: LazyLock<Family<Labels<1>, Gauge>> =
    LazyLock::new(|| register("kubelet_evictions", "Pods evicted since the start", Family::default()));

pub fn pod_sync(is_first: bool, took: Duration) {
    let operation = if is_first { "create" } else { "sync" };
    WORKER_SECONDS.get_or_create(&[("operation_type", operation)]).observe(took.as_secs_f64());
}

pub fn cgroup_change(operation: &'static str, took: Duration) {
    CGROUP_SECONDS.get_or_create(&[("operation_type", operation)]).observe(took.as_secs_f64());
}

pub fn count_eviction(signal: &'static str) {
    EVICTIONS.get_or_create(&[("eviction_signal", signal)]).inc();
}

/// Measures the start of a pod that begins to run between two statuses.
pub fn measure_start(old: &PodStatus, new: &PodStatus) {
    let begins = old.phase.as_deref() == Some("Pending") && new.phase.as_deref() == Some("Running");
    let is_first = new.container_statuses.iter().flatten().all(|container| container.restart_count == 0);
    if begins
        && is_first
        && let Some(arrival) = &new.start_time
    {
        START_SECONDS.observe(Timestamp::now().duration_since(arrival.0).as_secs_f64());
    }
}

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
            let code = end.exit_code.to_string();
            let reason = end.reason.unwrap_or_default();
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
