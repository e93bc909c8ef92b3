//! Metrics of the calls to the runtime, under upstream's names.

use std::sync::LazyLock;
use std::time::Duration;

use component_base::metrics::{Durations, Labels, durations, register};
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;

static OPERATIONS: LazyLock<Family<Labels<1>, Counter>> =
    LazyLock::new(|| register("kubelet_runtime_operations", "Calls to the runtime", Family::default()));
static OPERATION_ERRORS: LazyLock<Family<Labels<1>, Counter>> =
    LazyLock::new(|| register("kubelet_runtime_operations_errors", "Failed calls to the runtime", Family::default()));
static OPERATION_SECONDS: LazyLock<Durations<Labels<1>>> =
    LazyLock::new(|| durations("kubelet_runtime_operations_duration_seconds", "Duration of calls to the runtime"));

pub(crate) fn count(operation: &'static str, took: Duration, has_failed: bool) {
    let labels = [("operation_type", operation)];
    OPERATIONS.get_or_create(&labels).inc();
    OPERATION_ERRORS.get_or_create(&labels).inc_by(has_failed.into());
    OPERATION_SECONDS.get_or_create(&labels).observe(took.as_secs_f64());
}
