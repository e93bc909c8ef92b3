//! Metrics under upstream's names.

use std::sync::LazyLock;
use std::time::Duration;

use component_base::metrics::{Durations, Labels, durations};

static OPERATIONS: LazyLock<Durations<Labels<3>>> =
    LazyLock::new(|| durations("storage_operation_duration_seconds", "Duration of operations on volumes"));

pub(super) fn mount(plugin: &'static str, is_done: bool, took: Duration) {
    let status = if is_done { "success" } else { "fail-unknown" };
    let labels = [("operation_name", "volume_mount"), ("status", status), ("volume_plugin", plugin)];
    OPERATIONS.get_or_create(&labels).observe(took.as_secs_f64());
}
