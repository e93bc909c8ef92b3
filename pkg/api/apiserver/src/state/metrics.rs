//! Request metrics, under upstream's names.

use std::collections::HashSet;
use std::fmt;
use std::hash::{Hash, Hasher};
use std::sync::LazyLock;
use std::time::Duration;

use component_base::metrics::{Labels, register};
use model::ResourceCatalogue;
use parking_lot::Mutex;
use prometheus_client::encoding::{EncodeLabelSet, LabelSetEncoder};
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::metrics::histogram::Histogram;
use registry::VersionedResource;

use crate::http::path::RequestInfo;

/// The labels of a request, made for fast comparison and hashing.
#[derive(Clone, Copy)]
struct EndpointKey {
    verb: &'static str,
    /// Both are empty for paths that are not resources.
    group: &'static str,
    resource: &'static str,
    version: &'static str,
    subresource: &'static str,
    scope: &'static str,
}

/// An endpoint with a response code.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
struct ResponseKey {
    endpoint: EndpointKey,
    code: u16,
}

#[derive(Debug, EncodeLabelSet)]
struct EndpointLabels {
    verb: &'static str,
    group: &'static str,
    version: &'static str,
    resource: &'static str,
    subresource: &'static str,
    scope: &'static str,
}

#[derive(EncodeLabelSet)]
struct CodeLabel {
    code: u16,
}

impl EndpointKey {
    fn labels(&self) -> EndpointLabels {
        let Self { verb, group, resource, version, subresource, scope } = *self;
        EndpointLabels { verb, group, version, resource, subresource, scope }
    }

    /// Names of resources are unique static strings, so their addresses identify them.
    fn addresses(&self) -> (usize, usize) {
        (self.resource.as_ptr().addr(), self.group.as_ptr().addr())
    }
}

impl PartialEq for EndpointKey {
    fn eq(&self, other: &Self) -> bool {
        self.addresses() == other.addresses()
            && (self.verb, self.version, self.subresource, self.scope)
                == (other.verb, other.version, other.subresource, other.scope)
    }
}

impl Eq for EndpointKey {}

impl Hash for EndpointKey {
    /// Hashes the parts that distinguish nearly all endpoints.
    fn hash<H: Hasher>(&self, state: &mut H) {
        (self.addresses().0, self.verb).hash(state);
    }
}

impl fmt::Debug for EndpointKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.labels().fmt(f)
    }
}

impl EncodeLabelSet for EndpointKey {
    fn encode(&self, encoder: &mut LabelSetEncoder<'_>) -> fmt::Result {
        self.labels().encode(encoder)
    }
}

impl EncodeLabelSet for ResponseKey {
    fn encode(&self, encoder: &mut LabelSetEncoder<'_>) -> fmt::Result {
        self.endpoint.encode(encoder)?;
        CodeLabel { code: self.code }.encode(encoder)
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
struct KindLabels {
    request_kind: &'static str,
}

type Durations = Family<EndpointKey, Histogram, fn() -> Histogram>;

/// Handles of the metrics, which are cheap to clone and registered once per process.
#[derive(Clone)]
pub struct RequestMetrics {
    requests: Family<ResponseKey, Counter>,
    terminations: Family<ResponseKey, Counter>,
    durations: Durations,
    read_only: Gauge,
    mutating: Gauge,
    long_running: Gauge,
}

static METRICS: LazyLock<RequestMetrics> = LazyLock::new(|| {
    let in_flight: Family<KindLabels, Gauge> =
        register("apiserver_current_inflight_requests", "Requests in execution.", Family::default());
    let kind = |request_kind| in_flight.get_or_create_owned(&KindLabels { request_kind });
    let help = "How long requests took, without long-running ones.";
    let durations = Family::new_with_constructor(duration_buckets as fn() -> Histogram);
    // Upstream leaves the time in queues and webhooks out of this one.
    register("apiserver_request_sli_duration_seconds", help, durations.clone());
    RequestMetrics {
        terminations: register("apiserver_request_terminations", "Requests that were cut short.", Family::default()),
        requests: register("apiserver_request", "Requests by verb, resource and code.", Family::default()),
        durations: register("apiserver_request_duration_seconds", help, durations),
        read_only: kind("readOnly"),
        mutating: kind("mutating"),
        long_running: register("apiserver_longrunning_requests", "Watches and streams in execution.", Gauge::default()),
    }
});

/// The series of requests. A family cannot list its own.
static SERIES: LazyLock<Mutex<HashSet<ResponseKey>>> = LazyLock::new(Mutex::default);

fn count(family: &Family<ResponseKey, Counter>, key: ResponseKey) {
    if family.get_or_create(&key).inc() == 0 {
        SERIES.lock().insert(key);
    }
}

/// Ends the series of the resources that are no longer served.
pub fn forget_unserved(served: &ResourceCatalogue) {
    let is_gone = |EndpointKey { group, version, resource, .. }: EndpointKey| {
        !resource.is_empty() && served.find(group, version, resource).is_none()
    };
    let gone = Vec::from_iter(SERIES.lock().extract_if(|key| is_gone(key.endpoint)));
    for key in gone {
        METRICS.requests.remove(&key);
        METRICS.terminations.remove(&key);
        METRICS.durations.remove(&key.endpoint);
    }
}

static CERTIFICATES: LazyLock<Histogram> = LazyLock::new(|| {
    let hours = [0.0, 0.5, 1.0, 2.0, 6.0, 12.0, 24.0, 48.0, 96.0, 168.0, 720.0, 2160.0, 4320.0, 8640.0];
    let histogram = Histogram::new(hours.map(|hours| hours * 3600.0));
    register("apiserver_client_certificate_expiration_seconds", "Remaining life of client certificates.", histogram)
});

/// Counts the certificate of a client that was verified.
pub fn count_certificate(certificate: &[u8]) {
    if let Some(facts) = pki::inspect::certificate_facts(certificate) {
        CERTIFICATES.observe((facts.not_after - jiff::Timestamp::now().as_second()) as f64);
    }
}

static UNAVAILABLE: LazyLock<Family<[(&'static str, String); 1], Gauge>> =
    LazyLock::new(|| register("aggregator_unavailable_apiservice", "Whether an APIService fails.", Family::default()));

/// Sets whether an APIService is available; `None` if it was removed.
pub fn set_available(name: &str, is_available: Option<bool>) {
    let labels = [("name", name.to_owned())];
    match is_available {
        Some(is_available) => drop(UNAVAILABLE.get_or_create(&labels).set((!is_available).into())),
        None => drop(UNAVAILABLE.remove(&labels)),
    }
}

static DEPRECATED: LazyLock<Family<Labels<5>, Gauge>> = LazyLock::new(|| {
    register("apiserver_requested_deprecated_apis", "1 for each deprecated API that was requested.", Family::default())
});

/// Notes a request for a deprecated API. No release is set to remove one of those that are served.
pub fn note_deprecated(found: VersionedResource<'_>, subresource: &str) {
    let labels = [
        ("group", found.resource.group),
        ("removed_release", ""),
        ("resource", found.resource.plural),
        ("subresource", found.version.subresource(subresource).map_or("", |known| known.name)),
        ("version", found.version.name),
    ];
    DEPRECATED.get_or_create(&labels).set(1);
}

fn duration_buckets() -> Histogram {
    Histogram::new([0.005, 0.025, 0.05, 0.1, 0.2, 0.4, 0.6, 0.8, 1.0, 2.0, 5.0, 10.0, 30.0, 60.0])
}

/// A request in progress.
pub struct InFlightRequest {
    endpoint: EndpointKey,
    running: Gauge,
    long_running: bool,
}

impl RequestMetrics {
    pub fn new() -> Self {
        METRICS.clone()
    }

    /// Counts the start of a request. Labels only contain names of served resources, so clients cannot create new ones.
    pub fn start(&self, info: &RequestInfo<'_>, found: Option<VersionedResource<'_>>) -> InFlightRequest {
        let (group, resource) = found.map_or(("", ""), |found| (found.resource.group, found.resource.plural));
        let version = found.map(|found| found.version);
        let subresource = version.and_then(|version| version.subresource(info.subresource)).map_or("", |s| s.name);
        let version = version.map_or("", |version| version.name);
        let verb = upper_case(info.verb);
        let endpoint = EndpointKey { verb, group, resource, version, subresource, scope: scope(info) };
        let long_running = info.is_long_running();
        let running = if long_running { self.long_running.clone() } else { self.running(info.verb) };
        running.inc();
        InFlightRequest { endpoint, running, long_running }
    }

    /// Counts the end of a request.
    pub fn done(&self, served: &InFlightRequest, code: u16, took: Duration) {
        let InFlightRequest { endpoint, long_running, .. } = *served;
        count(&self.requests, ResponseKey { endpoint, code });
        if !long_running {
            self.durations.get_or_create(&endpoint).observe(took.as_secs_f64());
        }
    }

    /// Counts a request that the server ended because it had no time or no seat.
    pub fn terminated(&self, served: &InFlightRequest, code: u16) {
        count(&self.terminations, ResponseKey { endpoint: served.endpoint, code });
    }

    fn running(&self, verb: &str) -> Gauge {
        match verb {
            "create" | "update" | "patch" | "delete" | "deletecollection" => self.mutating.clone(),
            _ => self.read_only.clone(),
        }
    }
}

impl Drop for InFlightRequest {
    fn drop(&mut self) {
        self.running.dec();
    }
}

fn upper_case(verb: &'static str) -> &'static str {
    match verb {
        "get" => "GET",
        "list" => "LIST",
        "watch" => "WATCH",
        "create" | "post" => "POST",
        "update" | "put" => "PUT",
        "patch" => "PATCH",
        "delete" => "DELETE",
        "deletecollection" => "DELETECOLLECTION",
        _ => "other",
    }
}

fn scope(info: &RequestInfo<'_>) -> &'static str {
    match (info.is_resource, info.name.is_empty(), info.namespace.is_empty()) {
        (false, ..) => "",
        (_, false, _) => "resource",
        (_, _, false) => "namespace",
        _ => "cluster",
    }
}
