//! What happens to the requests of a route: filters, and backends with weights.

use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::AtomicU32;
use std::time::Duration;

use http::header::HeaderName;
use http::{Method, Request};
use regex::bytes::Regex;

use crate::affinity::CookieAffinity;
use crate::backend::Backend;
use crate::canary::Canary;
use crate::client_limits::ClientLimits;
use crate::cors::CorsPolicy;
use crate::dialect::IngressDialect;
use crate::filters::RouteFilters;
use crate::guard::{AccessGuard, SourceRanges};
use crate::owner::RouteOwner;
use crate::rewrites::Rewrites;
use crate::shares::part_of;
use crate::snippets::RouteSnippets;
use crate::target::decoded;
use crate::variables::{RouteVariables, VariableTemplate};

/// The wanted value of a path, a header or a parameter.
#[derive(Debug)]
pub enum WantedValue {
    Exact(String),
    Pattern(Regex),
}

impl WantedValue {
    fn matches(&self, sent: &[u8]) -> bool {
        match self {
            Self::Exact(text) => text.as_bytes() == sent,
            Self::Pattern(regex) => regex.is_match(sent),
        }
    }
}

impl PartialEq for WantedValue {
    fn eq(&self, other: &Self) -> bool {
        match (self, other) {
            (Self::Exact(own), Self::Exact(other)) => own == other,
            (Self::Pattern(own), Self::Pattern(other)) => own.as_str() == other.as_str(),
            _ => false,
        }
    }
}

/// Conditions besides the host and the prefix of the path.
#[derive(Debug, Default, PartialEq)]
pub struct MatchConditions {
    pub path: Option<WantedValue>,
    pub method: Option<Method>,
    /// The last element of the path, for routes to a method of any gRPC service.
    pub grpc_method: Option<String>,
    pub headers: Vec<(HeaderName, WantedValue)>,
    pub query: Vec<(String, WantedValue)>,
}

impl MatchConditions {
    pub fn are_met_by<B>(&self, path: &str, request: &Request<B>) -> bool {
        self.method.as_ref().is_none_or(|method| method == request.method())
            && self.path.as_ref().is_none_or(|wanted| wanted.matches(&decoded(path)))
            && self.grpc_method.as_ref().is_none_or(|method| request.uri().path().rsplit('/').next() == Some(method))
            && self
                .headers
                .iter()
                .all(|(name, value)| request.headers().get_all(name).iter().any(|sent| value.matches(sent.as_bytes())))
            && (self.query.is_empty() || self.is_query_met(request.uri().query().unwrap_or_default()))
    }

    /// The first value of a parameter counts.
    fn is_query_met(&self, query: &str) -> bool {
        let sent = |wanted: &str| {
            let mut parameters = url::form_urlencoded::parse(query.as_bytes());
            parameters.find(|(name, _)| name == wanted)
        };
        self.query.iter().all(|(name, value)| sent(name).is_some_and(|(_, sent)| value.matches(sent.as_bytes())))
    }

    /// Of several routes for the same host and path, the one with the highest value comes first.
    pub fn precedence(&self) -> (bool, bool, usize, usize) {
        (self.path.is_some(), self.method.is_some() || self.grpc_method.is_some(), self.headers.len(), self.query.len())
    }
}

/// A match of a rule, for one path.
#[derive(Debug)]
pub struct Route {
    pub conditions: Arc<MatchConditions>,
    /// The length of the part of the path that filters replace as its prefix.
    pub prefix: usize,
    pub rule: Arc<Rule>,
    pub owner: Arc<RouteOwner>,
    /// Those of the machines' addresses that its Gateway has chosen. `None` means all.
    pub addresses: Option<Arc<[IpAddr]>>,
}

impl Route {
    pub fn is_at(&self, local: Option<IpAddr>) -> bool {
        self.addresses.as_ref().is_none_or(|chosen| local.is_some_and(|local| chosen.contains(&local)))
    }
}

/// A backend and its share of the requests.
#[derive(Debug, Default)]
pub struct WeightedBackend {
    /// `None` if the reference is invalid: its share is answered with an error.
    pub backend: Option<Arc<Backend>>,
    pub weight: u32,
    pub filters: RouteFilters,
}

/// The limits that an Ingress sets. The times mean the same as in nginx.
#[derive(Clone, Copy, Debug, Default)]
pub struct RequestLimits {
    pub body_size: Option<u64>,
    pub connect: Option<Duration>,
    /// How long an endpoint may stop reading the request.
    pub send: Option<Duration>,
    /// How long it may be silent afterwards.
    pub read: Option<Duration>,
}

#[derive(Debug, Default)]
pub struct Rule {
    pub dialect: IngressDialect,
    pub guard: Option<AccessGuard>,
    /// The ranges of a load balancer. It sees only connections, so the headers of trusted proxies do not count.
    pub peer_ranges: Option<Arc<SourceRanges>>,
    pub snippets: Option<Box<RouteSnippets>>,
    /// Requests with the same value go to the same endpoint.
    pub hash_key: Option<VariableTemplate>,
    pub limits: RequestLimits,
    pub client_limits: Option<Arc<ClientLimits>>,
    pub cors: Option<Arc<CorsPolicy>>,
    pub affinity: Option<Box<CookieAffinity>>,
    pub canary: Option<Box<Canary>>,
    /// Whether the endpoint gets its own address as the host.
    pub hides_host: bool,
    pub rewrites: Rewrites,
    pub variables: RouteVariables,
    pub filters: RouteFilters,
    pub targets: Vec<WeightedBackend>,
    /// The time for the whole request, up to the head of the response.
    pub request_limit: Option<Duration>,
    /// The time for each attempt to get a response from an endpoint.
    pub attempt_limit: Option<Duration>,
}

impl Rule {
    /// A rule that only forwards.
    pub fn to(backend: Arc<Backend>) -> Self {
        let target = WeightedBackend { backend: Some(backend), weight: 1, filters: RouteFilters::default() };
        Self { targets: vec![target], ..Self::default() }
    }

    /// Whether some clients are kept out.
    pub fn protects(&self) -> bool {
        self.guard.as_ref().is_some_and(AccessGuard::protects)
    }

    pub fn judges_addresses(&self) -> bool {
        self.client_limits.is_some() || self.guard.as_ref().is_some_and(|guard| !guard.ranges.is_empty())
    }

    /// Returns the target of the next request, unless all weights are zero.
    pub fn next_target(&self) -> Option<&WeightedBackend> {
        if let [target] = &self.targets[..] {
            return Some(target).filter(|target| target.weight > 0);
        }
        static TURN: AtomicU32 = AtomicU32::new(0);
        let mut place = part_of(&TURN, self.targets.iter().map(|target| target.weight).sum())?;
        self.targets.iter().find(|target| {
            let is_here = place < target.weight;
            place = place.saturating_sub(target.weight);
            is_here
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn requests_are_shared_by_weight() {
        let cases: [&[u32]; 5] = [&[1], &[1, 1], &[7, 0, 3], &[1_000_000, 1], &[0, 5]];
        for weights in cases {
            let target = |weight: &u32| WeightedBackend { weight: *weight, ..WeightedBackend::default() };
            let rule = Rule { targets: weights.iter().map(target).collect(), ..Rule::default() };
            let mut counts = vec![0_u32; weights.len()];
            for _ in 0..100 {
                let chosen = rule.next_target().unwrap();
                counts[rule.targets.iter().position(|target| std::ptr::eq(target, chosen)).unwrap()] += 1;
            }
            let total: u32 = weights.iter().sum();
            for (count, weight) in counts.iter().zip(weights) {
                assert!(count.abs_diff(100 * weight / total) <= 3, "{counts:?} for {weights:?}");
                assert!(*weight > 0 || *count == 0, "{counts:?} for {weights:?}");
            }
        }
        assert!(Rule::default().next_target().is_none());
        let idle = Rule { targets: vec![WeightedBackend::default(), WeightedBackend::default()], ..Rule::default() };
        assert!(idle.next_target().is_none());
    }

    #[test]
    fn conditions_compare_headers_and_parameters() {
        let conditions = MatchConditions {
            method: Some(Method::GET),
            headers: vec![(HeaderName::from_static("version"), WantedValue::Exact("two".into()))],
            query: vec![("animal".into(), WantedValue::Exact("a whale".into()))],
            ..MatchConditions::default()
        };
        let cases = [
            ("GET", "two", "/?animal=a+whale", true),
            ("GET", "two", "/?x=1&animal=a%20whale&animal=dog", true),
            ("GET", "two", "/?animal=dog&animal=a+whale", false),
            ("GET", "two", "/", false),
            ("GET", "Two", "/?animal=a+whale", false),
            ("POST", "two", "/?animal=a+whale", false),
        ];
        for (method, version, uri, is_met) in cases {
            let request = Request::builder().method(method).uri(uri).header("Version", version).body(()).unwrap();
            assert_eq!(conditions.are_met_by("/", &request), is_met, "{method} {version} {uri}");
        }
    }
}
