//! Metrics of clients, reflectors and work queues, with upstream's names where it has the same ones.

use std::collections::BTreeMap;
use std::fmt::{self, Write as _};
use std::sync::LazyLock;
use std::time::Duration;

use component_base::metrics::{Durations, Labels, durations, register};
use http::{Method, StatusCode};
use parking_lot::Mutex;
use prometheus_client::encoding::{EncodeLabelSet, EncodeLabelValue, LabelValueEncoder};
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::metrics::histogram::{Histogram, exponential_buckets};

#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
struct ResourceLabel {
    resource: String,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
struct QueueNameLabel {
    name: String,
}

static LISTS: LazyLock<Family<ResourceLabel, Counter>> =
    LazyLock::new(|| register("reflector_lists", "Lists made by reflectors", Family::default()));
static WATCHES: LazyLock<Family<ResourceLabel, Counter>> =
    LazyLock::new(|| register("reflector_watches", "Watches opened by reflectors", Family::default()));
static RELIST_CHANGES: LazyLock<Family<ResourceLabel, Counter>> = LazyLock::new(|| {
    let help = "Objects whose change was missed by a watch and found by a relist";
    register("reflector_relist_changes", help, Family::default())
});

/// The number of running reflectors of each path.
static REFLECTORS: Mutex<BTreeMap<String, usize>> = Mutex::new(BTreeMap::new());

/// Ends the series of a path with its last reflector, because the path may name a deleted namespace or kind.
pub(crate) struct ReflectorSeries(String);

impl ReflectorSeries {
    pub fn new(path: &str) -> Self {
        *REFLECTORS.lock().entry(path.to_owned()).or_default() += 1;
        Self(path.to_owned())
    }
}

impl Drop for ReflectorSeries {
    fn drop(&mut self) {
        let mut reflectors = REFLECTORS.lock();
        let Some(count) = reflectors.get_mut(&self.0) else { return };
        *count -= 1;
        if *count == 0 {
            reflectors.remove(&self.0);
            let label = ResourceLabel { resource: std::mem::take(&mut self.0) };
            for family in [&LISTS, &WATCHES, &RELIST_CHANGES] {
                family.remove(&label);
            }
        }
    }
}

pub(crate) fn list(path: &str) {
    LISTS.get_or_create(&ResourceLabel { resource: path.to_owned() }).inc();
}

pub(crate) fn watch(path: &str) {
    WATCHES.get_or_create(&ResourceLabel { resource: path.to_owned() }).inc();
}

pub(crate) fn relist_changes(path: &str, count: u64) {
    RELIST_CHANGES.get_or_create(&ResourceLabel { resource: path.to_owned() }).inc_by(count);
}

#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
struct RefusedRequestLabels {
    method: String,
    code: u16,
}

static REFUSED_WRITES: LazyLock<Family<RefusedRequestLabels, Counter>> = LazyLock::new(|| {
    let help = "Writes of Coracle's own loops that the API server refused as forbidden or invalid";
    register("coracle_client_refused_writes", help, Family::default())
});

pub(crate) fn refused_write(method: &str, code: u16) {
    REFUSED_WRITES.get_or_create(&RefusedRequestLabels { method: method.to_owned(), code }).inc();
}

static DEPTH: LazyLock<Family<QueueNameLabel, Gauge>> =
    LazyLock::new(|| register("workqueue_depth", "Current depth of workqueue", Family::default()));
static ADDS: LazyLock<Family<QueueNameLabel, Counter>> =
    LazyLock::new(|| register("workqueue_adds", "Total number of adds handled by workqueue", Family::default()));
static RETRIES: LazyLock<Family<QueueNameLabel, Counter>> =
    LazyLock::new(|| register("workqueue_retries", "Total number of retries handled by workqueue", Family::default()));
static WAITED: LazyLock<Family<QueueNameLabel, Histogram>> = LazyLock::new(|| {
    let help = "How long in seconds an item stays in workqueue before being requested";
    register("workqueue_queue_duration_seconds", help, Family::new_with_constructor(seconds))
});
static WORKED: LazyLock<Family<QueueNameLabel, Histogram>> = LazyLock::new(|| {
    let help = "How long in seconds processing an item from workqueue takes";
    register("workqueue_work_duration_seconds", help, Family::new_with_constructor(seconds))
});

fn seconds() -> Histogram {
    Histogram::new(exponential_buckets(10e-6, 10.0, 8))
}

/// The metrics of one named queue.
#[derive(Clone)]
pub(crate) struct QueueMetrics {
    pub depth: Gauge,
    pub adds: Counter,
    pub retries: Counter,
    pub waited: Histogram,
    pub worked: Histogram,
}

impl QueueMetrics {
    pub(crate) fn new(name: &str) -> Self {
        let name = QueueNameLabel { name: name.to_owned() };
        Self {
            depth: DEPTH.get_or_create(&name).clone(),
            adds: ADDS.get_or_create(&name).clone(),
            retries: RETRIES.get_or_create(&name).clone(),
            waited: WAITED.get_or_create(&name).clone(),
            worked: WORKED.get_or_create(&name).clone(),
        }
    }
}

static REQUESTS: LazyLock<Family<ResponseLabels, Counter>> =
    LazyLock::new(|| register("rest_client_requests", "Requests of Coracle's own loops", Family::default()));
static DURATIONS: LazyLock<Durations<Labels<1>>> =
    LazyLock::new(|| durations("rest_client_request_duration_seconds", "Time until a response begins"));

#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
struct ResponseLabels {
    method: &'static str,
    code: StatusCodeLabel,
}

/// `None` if no response came.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct StatusCodeLabel(Option<StatusCode>);

impl EncodeLabelValue for StatusCodeLabel {
    fn encode(&self, encoder: &mut LabelValueEncoder<'_>) -> fmt::Result {
        encoder.write_str(self.0.as_ref().map_or("<error>", StatusCode::as_str))
    }
}

pub(crate) fn request(method: &Method, code: Option<StatusCode>, took: Duration) {
    let known = ["GET", "POST", "PUT", "PATCH", "DELETE"].into_iter().find(|known| *known == method.as_str());
    let method = known.unwrap_or("other");
    REQUESTS.get_or_create(&ResponseLabels { method, code: StatusCodeLabel(code) }).inc();
    DURATIONS.get_or_create(&[("verb", method)]).observe(took.as_secs_f64());
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_series_of_a_path_end_with_its_last_reflector() {
        const PATH: &str = "/api/v1/namespaces/deleted-soon/secrets";
        let is_shown = || component_base::metrics::render().contains(PATH);
        let [first, second] = [(); 2].map(|()| ReflectorSeries::new(PATH));
        list(PATH);

        drop(first);
        assert!(is_shown());
        drop(second);
        assert!(!is_shown());
    }
}
