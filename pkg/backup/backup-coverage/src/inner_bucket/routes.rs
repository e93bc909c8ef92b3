//! The rules of Ingresses and HTTPRoutes that take the requests for a bucket.

use apimachinery::meta::ObjectExt as _;
use serde_json::Value;

use super::endpoint::BucketEndpoint;

/// A better match wins, as in the Ingress controller.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum HostMatch {
    Any,
    Wildcard,
    Exact,
}

pub(super) struct MatchingRule {
    /// Such as `the Ingress shop/minio`.
    pub owner: String,
    pub host: HostMatch,
    /// The length of its path. `None` if the bucket is not below that path.
    pub path: Option<usize>,
    /// By namespace and name.
    pub services: Vec<(String, String)>,
}

fn match_host(pattern: &str, endpoint: &BucketEndpoint) -> Option<HostMatch> {
    let parent = endpoint.host.split_once('.').map(|(_, parent)| parent);
    // Such a wildcard exists for the names of the buckets.
    let is_of_buckets = endpoint.path == "/" && parent == Some(pattern.trim_start_matches("*."));
    match pattern.strip_prefix('*') {
        _ if pattern.is_empty() => Some(HostMatch::Any),
        _ if pattern == endpoint.host || is_of_buckets => Some(HostMatch::Exact),
        Some(suffix) if endpoint.host.ends_with(suffix) => Some(HostMatch::Wildcard),
        _ => None,
    }
}

fn match_path(prefix: &str, endpoint: &BucketEndpoint) -> Option<usize> {
    let prefix = prefix.trim_end_matches('/');
    endpoint.path.strip_prefix(prefix)?.starts_with('/').then_some(prefix.len())
}

pub(super) fn of_ingress(ingress: &Value, endpoint: &BucketEndpoint) -> Vec<MatchingRule> {
    let rule = |host, path, backend: &Value| MatchingRule {
        owner: super::describe("Ingress", ingress),
        host,
        path,
        services: vec![(ingress.namespace().to_owned(), backend.str_at("service/name").to_owned())],
    };

    let default = ingress.at("spec/defaultBackend");
    let mut found = Vec::from_iter(default.map(|backend| rule(HostMatch::Any, Some(0), backend)));
    for of_host in ingress.array_at("spec/rules") {
        let Some(host) = match_host(of_host.str_at("host"), endpoint) else { continue };
        found.push(rule(host, default.map(|_| 0), default.unwrap_or(&Value::Null)));
        for of_path in of_host.array_at("http/paths") {
            found.push(rule(host, match_path(of_path.str_at("path"), endpoint), &of_path["backend"]));
        }
    }
    found
}

pub(super) fn of_route(route: &Value, endpoint: &BucketEndpoint) -> Vec<MatchingRule> {
    let host = match route.array_at("spec/hostnames") {
        [] => Some(HostMatch::Any),
        names => names.iter().filter_map(|name| match_host(name.as_str()?, endpoint)).max(),
    };
    let Some(host) = host else { return Vec::new() };

    let mut found = Vec::new();
    for rule in route.array_at("spec/rules") {
        let path = match rule.array_at("matches") {
            [] => Some(0),
            matches => matches.iter().filter_map(|it| match_path(it.str_at("path/value"), endpoint)).max(),
        };
        let services = rule.array_at("backendRefs").iter().map(|backend| {
            let namespace = backend["namespace"].as_str().unwrap_or(route.namespace());
            (namespace.to_owned(), backend.str_at("name").to_owned())
        });
        found.push(MatchingRule {
            owner: super::describe("HTTPRoute", route),
            host,
            path,
            services: services.collect(),
        });
    }
    found
}
