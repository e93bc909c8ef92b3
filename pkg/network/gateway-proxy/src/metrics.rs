//! Requests of each Ingress and route, by status and time.

use std::collections::HashMap;
use std::sync::{Arc, LazyLock, Weak};
use std::time::Duration;

use component_base::metrics::register;
use http::StatusCode;
use parking_lot::{Mutex, RwLock};
use prometheus_client::encoding::EncodeLabelSet;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::histogram::{Histogram, exponential_buckets};

#[derive(Clone, Debug, Eq, EncodeLabelSet, Hash, PartialEq)]
struct RouteLabels {
    kind: &'static str,
    namespace: String,
    name: String,
}

#[derive(Clone, Debug, Eq, EncodeLabelSet, Hash, PartialEq)]
struct CodeLabels {
    kind: &'static str,
    namespace: String,
    name: String,
    code: u16,
}

static REQUESTS: LazyLock<Family<CodeLabels, Counter>> = LazyLock::new(|| {
    register("coracle_gateway_requests", "Requests by route and status of the response", Family::default())
});
static SECONDS: LazyLock<Family<RouteLabels, Histogram>> = LazyLock::new(|| {
    let help = "Time from a request to the head of its response";
    let create: fn() -> Histogram = || Histogram::new(exponential_buckets(0.001, 2.0, 16));
    register("coracle_gateway_request_duration_seconds", help, Family::new_with_constructor(create))
});
/// Those that routes have. New routes of the same object go on counting.
static KNOWN: LazyLock<Mutex<HashMap<RouteLabels, Weak<RouteMetrics>>>> = LazyLock::new(Mutex::default);

/// The metrics of an Ingress or route, which exist as long as it does.
#[derive(Debug)]
pub struct RouteMetrics {
    labels: RouteLabels,
    seconds: Histogram,
    /// There are only a few different ones.
    codes: RwLock<Vec<(StatusCode, Counter)>>,
}

impl RouteMetrics {
    pub fn of(kind: &'static str, namespace: &str, name: &str) -> Arc<Self> {
        let labels = RouteLabels { kind, namespace: namespace.to_owned(), name: name.to_owned() };
        let mut known = KNOWN.lock();
        if let Some(metrics) = known.get(&labels).and_then(Weak::upgrade) {
            return metrics;
        }
        let seconds = SECONDS.get_or_create(&labels).clone();
        let metrics = Arc::new(Self { labels: labels.clone(), seconds, codes: RwLock::default() });
        known.insert(labels, Arc::downgrade(&metrics));
        metrics
    }

    pub fn record(&self, code: StatusCode, elapsed: Duration) {
        self.seconds.observe(elapsed.as_secs_f64());
        if let Some((_, counter)) = self.codes.read().iter().find(|(known, _)| *known == code) {
            counter.inc();
            return;
        }
        let counter = REQUESTS.get_or_create(&self.labels.with(code)).clone();
        counter.inc();
        self.codes.write().push((code, counter));
    }
}

impl RouteLabels {
    fn with(&self, code: StatusCode) -> CodeLabels {
        let Self { kind, namespace, name } = self.clone();
        CodeLabels { kind, namespace, name, code: code.as_u16() }
    }
}

impl Drop for RouteMetrics {
    fn drop(&mut self) {
        let mut known = KNOWN.lock();
        // A successor may exist already.
        if known.get(&self.labels).is_some_and(|metrics| metrics.strong_count() == 0) {
            known.remove(&self.labels);
            SECONDS.remove(&self.labels);
            for (code, _) in self.codes.get_mut() {
                REQUESTS.remove(&self.labels.with(*code));
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn metrics_live_as_long_as_their_route() {
        let text = || component_base::metrics::render();
        let line = "coracle_gateway_requests_total{kind=\"HTTPRoute\",namespace=\"a\",name=\"b\",code=\"200\"}";
        let old = RouteMetrics::of("HTTPRoute", "a", "b");
        old.record(StatusCode::OK, Duration::from_millis(1));
        let new = RouteMetrics::of("HTTPRoute", "a", "b");
        drop(old);
        new.record(StatusCode::OK, Duration::from_millis(1));
        assert!(text().contains(&format!("{line} 2")), "{}", text());
        drop(new);
        assert!(!text().contains(line));
    }
}
