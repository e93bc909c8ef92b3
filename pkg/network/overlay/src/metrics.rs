//! Metrics of the overlay network; upstream has none for it.

use std::sync::LazyLock;

use component_base::metrics::register;
use prometheus_client::metrics::counter::Counter;

/// Counts the syncs that changed the kernel's tables.
pub static CHANGES: LazyLock<Counter> =
    LazyLock::new(|| register("coracle_overlay_changes", "Syncs that changed the kernel's tables", Counter::default()));
