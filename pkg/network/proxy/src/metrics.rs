//! Metrics under upstream's names.

use std::sync::LazyLock;

use component_base::metrics::register;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::histogram::{Histogram, exponential_buckets};

/// The time in seconds from the start of a sync until its rules are active.
pub static SYNC_SECONDS: LazyLock<Histogram> = LazyLock::new(|| {
    let histogram = Histogram::new(exponential_buckets(0.001, 2.0, 15));
    register("kubeproxy_sync_proxy_rules_duration_seconds", "Time to bring the rules up to date", histogram)
});

/// Transactions rejected by nft; after each one the table is recreated.
pub static FAILURES: LazyLock<Counter> = LazyLock::new(|| {
    register("kubeproxy_sync_proxy_rules_nftables_sync_failures", "Transactions that were refused", Counter::default())
});
