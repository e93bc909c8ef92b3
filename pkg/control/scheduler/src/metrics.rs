//! Metrics under upstream's names.

use std::sync::LazyLock;

use component_base::metrics::{Durations, Labels, durations, register};
use prometheus_client::encoding::EncodeLabelSet;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::metrics::histogram::{Histogram, exponential_buckets};
use tokio::time::Instant;

#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
pub struct OutcomeLabel {
    /// `scheduled`, `unschedulable` or `error`.
    pub result: &'static str,
}

/// `scheduler_schedule_attempts_total`
pub static ATTEMPTS: LazyLock<Family<OutcomeLabel, Counter>> = LazyLock::new(|| {
    register("scheduler_schedule_attempts", "Attempts to schedule pods, by the result", Family::default())
});

/// The time in seconds from taking a pod from the queue to choosing its node.
pub static ALGORITHM_SECONDS: LazyLock<Histogram> = LazyLock::new(|| {
    let histogram = Histogram::new(exponential_buckets(0.00001, 2.0, 16));
    register("scheduler_scheduling_algorithm_duration_seconds", "Time to find a node for a pod", histogram)
});

/// The number of bindings being written.
pub static BINDING: LazyLock<Gauge> =
    LazyLock::new(|| register("scheduler_goroutines", "Bindings under way", Gauge::default()));

static ATTEMPT_SECONDS: LazyLock<Durations<OutcomeLabel>> = LazyLock::new(|| {
    durations("scheduler_scheduling_attempt_duration_seconds", "Time to find a node and to bind the pod")
});

static POD_SECONDS: LazyLock<Histogram> = LazyLock::new(|| {
    let histogram = Histogram::new(exponential_buckets(0.01, 2.0, 20));
    register("scheduler_pod_scheduling_sli_duration_seconds", "Time from the first attempt to the binding", histogram)
});

static PENDING: LazyLock<[Gauge; 4]> = LazyLock::new(|| {
    let all: Family<Labels<1>, Gauge> = register("scheduler_pending_pods", "Pods without a node", Family::default());
    ["active", "backoff", "unschedulable", "gated"].map(|queue| all.get_or_create_owned(&[("queue", queue)]))
});

/// Shows the pods that wait. Dropping it shows none, because only the leader has a queue.
pub struct PendingPods;

impl PendingPods {
    /// The numbers of ready pods, of those in backoff, and of unschedulable and gated ones.
    pub fn show(&self, counts: [usize; 4]) {
        for (gauge, count) in PENDING.iter().zip(counts) {
            gauge.set(i64::try_from(count).unwrap_or(i64::MAX));
        }
    }
}

impl Drop for PendingPods {
    fn drop(&mut self) {
        self.show([0; 4]);
    }
}

/// When the first and the latest attempt to schedule a pod began.
#[derive(Clone, Copy, Debug)]
pub struct AttemptTimestamps {
    pub first: Instant,
    pub latest: Instant,
}

pub fn attempt(result: &'static str, begun: Option<AttemptTimestamps>) {
    ATTEMPTS.get_or_create(&OutcomeLabel { result }).inc();
    let Some(AttemptTimestamps { first, latest }) = begun else { return };
    ATTEMPT_SECONDS.get_or_create(&OutcomeLabel { result }).observe(latest.elapsed().as_secs_f64());
    if result == "scheduled" {
        POD_SECONDS.observe(first.elapsed().as_secs_f64());
    }
}
