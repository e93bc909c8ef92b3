//! From Ingresses to routes and to the certificates of their hosts.
//! See <https://kubernetes.io/docs/concepts/services-networking/ingress/>.

use std::collections::{BTreeMap, HashSet};
use std::sync::Arc;

use client::ObjectKey;
use gateway_proxy::ACME_CHALLENGE;
use gateway_proxy::canary::is_canary;
use gateway_proxy::hosts::covers;
use gateway_proxy::locations::{Location, Locations, PathType};
use gateway_proxy::notices::EventNotice;
use gateway_proxy::table::{PathMatch, RoutingTable};
use gateway_proxy::types::{Ingress, IngressBackend, IngressPath, IngressTls, PortReference, ServiceBackend};

use crate::acme_annotations::CertificateUser;

/// How many paths of a host are checked for a rival. Each check can look at all paths.
pub const PROBES_MAX: usize = 200;

/// Puts the oldest first: its routes and certificates count if others claim the same host and path. Canaries
/// come last, because the main Ingress keeps its paths and gives them their share.
pub fn sort_by_age(ingresses: &mut [Arc<Ingress>]) {
    ingresses.sort_unstable_by(|a, b| a.metadata.creation_order().cmp(&b.metadata.creation_order()));
    ingresses.sort_by_key(|ingress| is_canary(&ingress.metadata.annotations));
}

/// A path or the default backend of an Ingress.
#[derive(Clone, Copy)]
pub struct PathClaim<'a> {
    pub ingress: &'a Ingress,
    pub host: &'a str,
    pub path: Option<&'a IngressPath>,
    pub service: &'a ServiceBackend,
}

impl<'a> PathClaim<'a> {
    /// A backend that is no Service has no endpoints here.
    fn new(ingress: &'a Ingress, host: &'a str, path: Option<&'a IngressPath>, backend: &'a IngressBackend) -> Self {
        static NO_SERVICE: ServiceBackend =
            ServiceBackend { name: String::new(), port: PortReference { name: String::new(), number: 0 } };
        Self { ingress, host, path, service: backend.service.as_ref().unwrap_or(&NO_SERVICE) }
    }

    pub fn of_paths(ingress: &'a Ingress) -> impl Iterator<Item = Self> {
        ingress.spec.rules.iter().flat_map(move |rule| {
            rule.http.paths.iter().map(move |path| Self::new(ingress, &rule.host, Some(path), &path.backend))
        })
    }

    pub fn of_default_backend(ingress: &'a Ingress) -> Option<Self> {
        Some(Self::new(ingress, "", None, ingress.spec.default_backend.as_ref()?))
    }

    pub fn of_all(ingress: &'a Ingress) -> impl Iterator<Item = Self> {
        Self::of_paths(ingress).chain(Self::of_default_backend(ingress))
    }

    pub fn has_all_paths(&self) -> bool {
        self.path.is_none_or(|path| path.path.len() <= 1 && path.path_type != "Exact")
    }

    pub fn service_key(&self) -> ObjectKey {
        ObjectKey::new(&self.ingress.metadata.namespace, &self.service.name)
    }

    /// Whether its Ingress has a certificate for its host.
    pub fn has_tls(&self) -> bool {
        let has_host = |tls: &IngressTls| tls.hosts.is_empty() || tls.hosts.iter().any(|name| covers(name, self.host));
        self.ingress.spec.tls.iter().any(has_host)
    }

    /// Whether its Ingress names or orders a certificate for its host, which may not be there yet.
    pub fn wants_certificate(&self) -> bool {
        let is_ordered = self.ingress.spec.tls.is_empty() && CertificateUser::ingress(&self.ingress.metadata).asks();
        self.has_tls() || (is_ordered && !self.host.is_empty())
    }

    pub fn is_challenge(&self) -> bool {
        self.path.is_some_and(|path| path.path.starts_with(ACME_CHALLENGE))
    }

    /// The path without the effects of annotations. That of a default backend is empty.
    pub fn location(&self) -> Location {
        let Some(IngressPath { path, path_type, .. }) = self.path else { return Location::default() };
        let path_type = match path_type.as_str() {
            "Exact" => PathType::Exact,
            "Prefix" => PathType::Prefix,
            _ => PathType::ImplementationSpecific,
        };
        Location { text: if path.is_empty() { "/" } else { path }.to_owned(), path_type, ..Location::default() }
    }
}

/// The notices about protected paths whose requests an open path gets.
type Shadowed<'a> = Vec<(&'a Ingress, EventNotice)>;

/// Returns the routes of `ingresses`. `route` creates one, and says which requests it matches. Ingresses of
/// another class protect a path of each of `protected_hosts`.
pub fn compile_routes<'a, R: Clone>(
    ingresses: &'a [Arc<Ingress>],
    protected_hosts: &HashSet<String>,
    mut route: impl FnMut(&PathClaim<'_>) -> (R, Location),
) -> (RoutingTable<R>, Shadowed<'a>) {
    let mut table = RoutingTable::of_ingresses();
    let mut find = |ingress: &Ingress, host: &str, path: Option<&IngressPath>, wanted: &IngressBackend| {
        route(&PathClaim::new(ingress, host, path, wanted))
    };
    let mut hosts = BTreeMap::<&str, Vec<_>>::new();
    let mut with_default = HashSet::new();
    for (ingress, rule) in ingresses.iter().flat_map(|i| i.spec.rules.iter().map(move |rule| (&**i, rule))) {
        let paths = hosts.entry(&rule.host).or_default();
        for path in &rule.http.paths {
            let (route, location) = find(ingress, &rule.host, Some(path), &path.backend);
            paths.push((ingress, location, route));
        }
        if let Some(default) = &ingress.spec.default_backend
            && !rule.host.is_empty()
            && with_default.insert(&rule.host)
        {
            match find(ingress, &rule.host, None, default) {
                // As the last path of its host, it comes before the open paths of less precise hosts.
                (route, location) if location.is_protected => paths.push((ingress, location, route)),
                (route, _) => table.add_default(&rule.host, route),
            }
        }
    }
    // Other hosts belong to an Ingress without rules, if there is one.
    let (with_rules, without): (Vec<_>, Vec<_>) = ingresses.iter().partition(|i| !i.spec.rules.is_empty());
    for ingress in without.into_iter().chain(with_rules) {
        let Some(default) = &ingress.spec.default_backend else { continue };
        // Otherwise any other name would lead around the protection that another Ingress gives to a path of the host.
        let named = ingress.spec.rules.iter().filter(|rule| !rule.host.is_empty());
        let is_protected_elsewhere = named.clone().any(|rule| protected_hosts.contains(&rule.host));
        let mut neighbours = named.filter_map(|rule| hosts.get(rule.host.as_str())).flatten();
        if !is_protected_elsewhere
            && !neighbours.any(|(owner, location, _)| location.is_protected && !std::ptr::eq(*owner, &**ingress))
        {
            table.add_default("", find(ingress, "", None, default).0);
        }
    }
    let shadowed = hosts.into_iter().flat_map(|(host, paths)| add_host(&mut table, host, paths)).collect();
    (table, shadowed)
}

fn add_host<'a, R: Clone>(
    table: &mut RoutingTable<R>,
    host: &str,
    mut paths: Vec<(&'a Ingress, Location, R)>,
) -> Shadowed<'a> {
    if paths.iter().all(|(_, location, _)| location.is_simple()) {
        for (_, location, route) in paths {
            let matched = if location.path_type == PathType::Exact { PathMatch::Exact } else { PathMatch::Prefix };
            table.entry(host, matched(&location.text)).or_insert(route);
        }
        return Vec::new();
    }
    // In ingress-nginx, a canary has the protection of its main Ingress, and no paths of its own.
    if paths.iter().any(|(ingress, location, _)| location.is_protected && !is_canary(&ingress.metadata.annotations)) {
        paths.retain(|(ingress, ..)| !is_canary(&ingress.metadata.annotations));
    }
    let locations =
        Locations::new(paths.iter().map(|(_, location, route)| (location.clone(), route.clone())).collect());
    let protected = paths.iter().filter(|(_, location, _)| location.is_protected && !location.text.is_empty());
    let shadowed = protected.take(PROBES_MAX).filter_map(|(ingress, location, _)| {
        let rival = &locations.find_rival(location)?.text;
        let is_rival =
            |other: &Location| !other.is_protected && other.text.trim_end_matches('/') == rival.trim_end_matches('/');
        let owner = &paths.iter().find(|(_, other, _)| is_rival(other))?.0.metadata;
        let owner = format!("{}/{}", owner.namespace, owner.name);
        let text = format!("the path {rival:?} of the Ingress {owner} gets the requests for {host}{}", location.text);
        Some((*ingress, EventNotice::Shadowed(text)))
    });
    let shadowed = shadowed.collect();
    table.set_locations(host, locations);
    shadowed
}

/// Returns the hosts with a certificate and the Secrets that contain them. An empty host means all others.
pub fn find_tls_hosts(ingresses: &[Arc<Ingress>]) -> Vec<(String, ObjectKey)> {
    let mut found = Vec::new();
    for ingress in ingresses {
        for tls in ingress.spec.tls.iter().filter(|tls| !tls.secret_name.is_empty()) {
            let secret = ObjectKey::new(&ingress.metadata.namespace, &tls.secret_name);
            found.extend(hosts_of(ingress, tls).map(|host| (host.to_ascii_lowercase(), secret.clone())));
        }
    }
    found
}

/// The hosts of a certificate: those that it names, or else those of the rules.
fn hosts_of<'a>(ingress: &'a Ingress, tls: &'a IngressTls) -> Box<dyn Iterator<Item = &'a str> + 'a> {
    if !tls.hosts.is_empty() {
        return Box::new(tls.hosts.iter().map(String::as_str));
    }
    match ingress.spec.rules.is_empty() {
        true => Box::new(std::iter::once("")),
        false => Box::new(ingress.spec.rules.iter().map(|rule| rule.host.as_str())),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn ingress(name: &str, created: &str, spec: Value) -> Arc<Ingress> {
        let metadata = json!({ "name": name, "namespace": "default", "creationTimestamp": created });
        Arc::new(serde_json::from_value(json!({ "metadata": metadata, "spec": spec })).unwrap())
    }

    fn to(service: &str) -> Value {
        json!({ "service": { "name": service, "port": { "number": 8080 } } })
    }

    fn path(path: &str, kind: &str, service: &str) -> Value {
        json!({ "path": path, "pathType": kind, "backend": to(service) })
    }

    fn compile(mut ingresses: Vec<Arc<Ingress>>) -> RoutingTable<String> {
        sort_by_age(&mut ingresses);
        compile_routes(&ingresses, &HashSet::new(), |claim| {
            (format!("{}/{}", claim.ingress.metadata.namespace, claim.service.name), claim.location())
        })
        .0
    }

    /// Checks the service for each host and path; an empty one means that nothing matches.
    fn check(table: &RoutingTable<String>, cases: &[(&str, &str, &str)]) {
        for (host, path, service) in cases {
            let expected = (!service.is_empty()).then(|| format!("default/{service}"));
            let found = table.find(host, path, |service| Some(service.clone())).map(|(_, service)| service);
            assert_eq!(found, expected, "{host}{path}");
        }
    }

    #[test]
    fn default_backends_serve_what_no_rule_matches() {
        let rules = json!([{ "host": "a.example", "http": { "paths": [path("/a", "Prefix", "a")] } }]);
        let own = ingress("own", "2026-01-01T00:00:00Z", json!({ "rules": rules, "defaultBackend": to("own") }));
        let all = ingress("all", "2026-01-02T00:00:00Z", json!({ "defaultBackend": to("all") }));
        let cases =
            [("a.example", "/a", "a"), ("a.example", "/b", "own"), ("b.example", "/a", "all"), ("", "/", "all")];
        check(&compile(vec![all, own.clone()]), &cases);
        check(&compile(vec![own]), &[("b.example", "/a", "own")]);
        check(&compile(Vec::new()), &[("b.example", "/a", "")]);
    }

    #[test]
    fn the_oldest_ingress_keeps_its_path() {
        let claim = |service: &str| json!({ "rules": [{ "http": { "paths": [path("/", "Prefix", service)] } }] });
        let new = ingress("a", "2026-01-02T00:00:00Z", claim("new"));
        let old = ingress("b", "2026-01-01T00:00:00Z", claim("old"));
        check(&compile(vec![new, old]), &[("a.example", "/", "old")]);
    }

    #[test]
    fn an_older_canary_does_not_take_the_path_of_its_main_ingress() {
        let claim = |service: &str| json!({ "rules": [{ "http": { "paths": [path("/", "Prefix", service)] } }] });
        for (value, expected) in [("true", "main"), ("false", "canary")] {
            let mut canary = ingress("a", "2026-01-01T00:00:00Z", claim("canary"));
            let annotations = &mut Arc::get_mut(&mut canary).unwrap().metadata.annotations;
            annotations.insert("nginx.ingress.kubernetes.io/canary".to_owned(), value.to_owned());
            let main = ingress("b", "2026-01-02T00:00:00Z", claim("main"));
            check(&compile(vec![canary, main]), &[("a.example", "/", expected)]);
        }
    }

    #[test]
    fn certificates_belong_to_hosts() {
        let rules = json!([{ "host": "r.example" }]);
        let cases = [
            (json!({ "tls": [{ "hosts": ["A.example", "*.b.example"], "secretName": "s" }] }), "a.example *.b.example"),
            (json!({ "tls": [{ "secretName": "s" }], "rules": rules }), "r.example"),
            (json!({ "tls": [{ "secretName": "s" }] }), ""),
        ];
        for (spec, hosts) in cases {
            let found = find_tls_hosts(&[ingress("web", "", spec)]);
            assert!(found.iter().all(|(_, secret)| *secret == ObjectKey::new("default", "s")));
            assert_eq!(found.iter().map(|(host, _)| host.as_str()).collect::<Vec<_>>().join(" "), hosts);
            assert!(!found.is_empty());
        }
        let without_secret = json!({ "tls": [{ "hosts": ["a.example"] }] });
        assert!(find_tls_hosts(&[ingress("web", "", without_secret)]).is_empty());
    }
}
