//! Metrics under CoreDNS' names, so that existing dashboards work. No label has a value that a client can choose freely.

use std::net::SocketAddr;
use std::sync::LazyLock;
use std::time::Duration;

use component_base::metrics::{Durations, Labels, register};
use hickory_proto::op::{Message, ResponseCode};
use hickory_proto::rr::RecordType;
use parking_lot::Mutex;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::metrics::histogram::{Histogram, exponential_buckets};

use crate::exchange::Transport;

/// Resolvers come and go with networks and nodes. Further ones share the label `other`.
const RESOLVERS_MAX: usize = 32;
const FORWARD: (&str, &str) = ("proxy_name", "forward");

/// Each pair has the series of UDP and of TCP.
struct QueryMetrics {
    requests: Family<Labels<2>, Counter>,
    dnssec_requests: Counter,
    responses: Family<Labels<1>, Counter>,
    seconds: Histogram,
    request_bytes: [Histogram; 2],
    response_bytes: [Histogram; 2],
}

static QUERIES: LazyLock<QueryMetrics> = LazyLock::new(|| {
    let version = [("version", component_base::version::git_version())];
    let info: Family<_, Gauge> = register("coredns_build_info", "The version of Coracle", Family::default());
    info.get_or_create(&version).set(1);

    // Panels of the cache show zeros, also on a node that forwards nothing.
    LazyLock::force(&FORWARDING);

    let sizes = |name, help| {
        let buckets: fn() -> Histogram = || Histogram::new([100.0, 200.0, 300.0, 400.0, 511.0, 1023.0, 4095.0, 16e3]);
        let family: Family<Labels<1>, Histogram> = register(name, help, Family::new_with_constructor(buckets));
        [Transport::Udp, Transport::Tcp].map(|transport| family.get_or_create_owned(&[protocol(transport)]))
    };
    QueryMetrics {
        requests: register("coredns_dns_requests", "Queries, by protocol and type", Family::default()),
        dnssec_requests: register("coredns_dns_do_requests", "Queries that ask for DNSSEC", Counter::default()),
        responses: register("coredns_dns_responses", "Answers, by their code", Family::default()),
        seconds: register("coredns_dns_request_duration_seconds", "Time from a query to its answer", seconds()),
        request_bytes: sizes("coredns_dns_request_size_bytes", "Size of queries"),
        response_bytes: sizes("coredns_dns_response_size_bytes", "Size of answers"),
    }
});

/// Each pair has the series of answers with records, and of denials.
struct ForwardMetrics {
    lookups: Counter,
    misses: Counter,
    hits: [Counter; 2],
    entries: [Gauge; 2],
    seconds: Durations<Labels<3>>,
    failed_probes: Family<Labels<2>, Counter>,
    all_down: Counter,
    rejects: Counter,
}

static FORWARDING: LazyLock<ForwardMetrics> = LazyLock::new(|| {
    let counter = |name, help| register(name, help, Counter::default());
    let hits: Family<Labels<1>, Counter> =
        register("coredns_cache_hits", "Answers of resolvers used again", Family::default());
    let entries: Family<Labels<1>, Gauge> = register("coredns_cache_entries", "Cached answers", Family::default());
    let types = [[("type", "success")], [("type", "denial")]];
    ForwardMetrics {
        lookups: counter("coredns_cache_requests", "Queries for names outside of the cluster"),
        misses: counter("coredns_cache_misses", "Queries that the cache could not answer"),
        hits: types.map(|labels| hits.get_or_create_owned(&labels)),
        entries: types.map(|labels| entries.get_or_create_owned(&labels)),
        seconds: register(
            "coredns_proxy_request_duration_seconds",
            "Time until a resolver answers",
            Durations::new_with_constructor(seconds),
        ),
        failed_probes: register(
            "coredns_proxy_healthcheck_failures",
            "Probes that a resolver did not answer",
            Family::default(),
        ),
        all_down: counter("coredns_forward_healthcheck_broken", "Queries that found all resolvers down"),
        rejects: counter("coredns_forward_max_concurrent_rejects", "Queries that failed because too many waited"),
    }
});

/// From a quarter of a millisecond to eight seconds, like CoreDNS'.
fn seconds() -> Histogram {
    Histogram::new(exponential_buckets(0.00025, 2.0, 16))
}

/// Counts a query with its response. `sizes` has the bytes of both.
pub fn answered(response: &Message, transport: Transport, sizes: [usize; 2], took: Duration) {
    let metrics = &*QUERIES;
    let kind = response.queries.first().map_or("other", |query| type_name(query.query_type));
    metrics.requests.get_or_create(&[protocol(transport), ("type", kind)]).inc();
    if response.edns.as_ref().is_some_and(|edns| edns.flags().dnssec_ok) {
        metrics.dnssec_requests.inc();
    }

    metrics.responses.get_or_create(&[rcode(response)]).inc();
    metrics.seconds.observe(took.as_secs_f64());
    let place = usize::from(transport == Transport::Tcp);
    metrics.request_bytes[place].observe(sizes[0] as f64);
    metrics.response_bytes[place].observe(sizes[1] as f64);
}

/// Counts a look into the cache, with the answer that it found.
pub fn looked_up(found: Option<&Message>) {
    FORWARDING.lookups.inc();
    found.map_or(&FORWARDING.misses, |answer| &FORWARDING.hits[cache_type(answer)]).inc();
}

/// The number of cached answers that are like this one.
pub fn cache_entries(answer: &Message) -> &'static Gauge {
    &FORWARDING.entries[cache_type(answer)]
}

pub fn resolver_answered(resolver: SocketAddr, answer: &Message, took: Duration) {
    let to = label_of(resolver);
    FORWARDING.seconds.get_or_create(&[FORWARD, to, rcode(answer)]).observe(took.as_secs_f64());
    // Without a zero before it, Prometheus misses the first rise.
    drop(FORWARDING.failed_probes.get_or_create(&[FORWARD, to]));
}

pub fn probe_failed(resolver: SocketAddr) {
    FORWARDING.failed_probes.get_or_create(&[FORWARD, label_of(resolver)]).inc();
}

pub fn found_all_down() {
    FORWARDING.all_down.inc();
}

pub fn rejected() {
    FORWARDING.rejects.inc();
}

fn label_of(resolver: SocketAddr) -> (&'static str, &'static str) {
    static NAMES: Mutex<Vec<(SocketAddr, &str)>> = Mutex::new(Vec::new());
    ("to", name_among(&mut NAMES.lock(), resolver))
}

/// A name lives as long as its series, which is as long as the process.
fn name_among(names: &mut Vec<(SocketAddr, &'static str)>, resolver: SocketAddr) -> &'static str {
    if let Some((_, name)) = names.iter().find(|(address, _)| *address == resolver) {
        return name;
    }
    if names.len() >= RESOLVERS_MAX {
        return "other";
    }
    let name: &'static str = resolver.to_string().leak();
    names.push((resolver, name));
    name
}

fn cache_type(answer: &Message) -> usize {
    usize::from(answer.metadata.response_code != ResponseCode::NoError || answer.answers.is_empty())
}

fn protocol(transport: Transport) -> (&'static str, &'static str) {
    ("proto", if transport == Transport::Udp { "udp" } else { "tcp" })
}

fn type_name(kind: RecordType) -> &'static str {
    use RecordType::{A, AAAA, ANY, CNAME, DNSKEY, DS, HTTPS, MX, NS, PTR, SOA, SRV, SVCB, TXT};

    match kind {
        A | AAAA | ANY | CNAME | DNSKEY | DS | HTTPS | MX | NS | PTR | SOA | SRV | SVCB | TXT => kind.into(),
        _ => "other",
    }
}

fn rcode(response: &Message) -> (&'static str, &'static str) {
    let name = match response.metadata.response_code {
        ResponseCode::NoError => "NOERROR",
        ResponseCode::NXDomain => "NXDOMAIN",
        ResponseCode::ServFail => "SERVFAIL",
        ResponseCode::Refused => "REFUSED",
        _ => "OTHER",
    };
    ("rcode", name)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn labels_have_few_values() {
        let mut names = Vec::new();
        let mut name = |port| name_among(&mut names, SocketAddr::from(([192, 0, 2, 1], port)));
        assert_eq!((0..100).map(&mut name).filter(|name| *name != "other").count(), RESOLVERS_MAX);
        assert_eq!(name(7), "192.0.2.1:7");
        assert_eq!([1, 33, 60_000].map(|code| type_name(code.into())), ["A", "SRV", "other"]);
    }
}
