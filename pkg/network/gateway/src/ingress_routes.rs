//! The routing tables of all Ingresses, and the notices for their owners.

use std::collections::HashMap;
use std::sync::Arc;

use client::ObjectKey;
use gateway_proxy::canary::is_canary;
use gateway_proxy::locations::{Location, literal_start};
use gateway_proxy::metrics::RouteMetrics;
use gateway_proxy::notices::{EventNotice, PendingNotices};
use gateway_proxy::routes::{HostRules, IngressRoute, PortRoutes};
use gateway_proxy::rule::Rule;
use gateway_proxy::table::PathMatch;
use gateway_proxy::traefik_routers::{MatcherKind, PathMatcher, TraefikRouter, TraefikRouters, rule_length};
use gateway_proxy::types::Ingress;
use gateway_proxy::variables::VariableTemplate;
use http::StatusCode;

use crate::annotations::IngressSettings;
use crate::backends::Backends;
use crate::class::{IngressDialect, OwnClasses};
use crate::compile::{PathClaim, compile_routes};
use crate::host_aliases::HostRedirect;
use crate::ingress_rules::CompiledAnnotationCache;
use crate::path_routes::PathRoutes;
use crate::sources::IngressSources;

/// The Ingresses of the gateway, the oldest first, with their aliases as rules.
pub struct ServedIngresses<'a> {
    pub all: &'a [Arc<Ingress>],
    pub classes: &'a OwnClasses,
    pub redirects: &'a [HostRedirect],
    /// Why all routes of the class `traefik` are closed.
    pub traefik_closure: Option<&'a str>,
}

pub struct IngressRoutes {
    pub http: PortRoutes,
    pub https: PortRoutes,
    /// Whether an Ingress admits or limits clients by their addresses.
    pub has_address_lists: bool,
}

impl IngressRoutes {
    pub fn new(
        served: &ServedIngresses<'_>,
        sources: &IngressSources,
        backends: &mut Backends,
        prepared: &mut CompiledAnnotationCache,
        findings: &mut PendingNotices,
    ) -> Self {
        let dialect = |ingress: &Ingress| served.classes.dialect(ingress).unwrap_or_default();
        let (of_traefik, mut others): (Vec<_>, Vec<_>) =
            served.all.iter().cloned().partition(|ingress| dialect(ingress) == IngressDialect::Traefik);
        let mut paths = PathRoutes::new(served.all, served.classes, sources, backends, prepared, findings);
        // In ingress-nginx, a canary has no paths of its own.
        others.retain(|ingress| dialect(ingress) != IngressDialect::Nginx || !is_canary(&ingress.metadata.annotations));
        let mut hosts = HostFacts::default();
        let mut routers = [TraefikRouters::default(), TraefikRouters::default()];
        for ingress in &of_traefik {
            add_routers(ingress, served.traefik_closure, &mut paths, &mut hosts, &mut routers);
        }
        let protected_hosts = hosts.protectors.keys().cloned().collect();
        let (mut table, shadowed) = compile_routes(&others, &protected_hosts, |claim| {
            let (route, location) = paths.route(claim, None);
            hosts.note(claim, &route, &location, paths.settings(claim.ingress));
            (route, location)
        });
        for HostRedirect { owner, from, to } in served.redirects {
            let redirect = redirect(owner, StatusCode::PERMANENT_REDIRECT, &format!("$scheme://{to}$request_uri"));
            redirect.into_iter().for_each(|route| _ = table.entry(from, PathMatch::Prefix("/")).or_insert(route));
        }
        let has_address_lists = paths.finish();
        shadowed.into_iter().for_each(|(ingress, notice)| findings.add(ingress, [notice]));
        let hosts = Arc::new(hosts.finish(served.all, findings));
        let table = Arc::new(table);
        let [http, https] = routers.map(|traefik| PortRoutes {
            ingresses: Some(table.clone()),
            traefik,
            hosts: hosts.clone(),
            ..PortRoutes::default()
        });
        Self { http, https, has_address_lists }
    }
}

/// A route that only sends clients elsewhere.
fn redirect(owner: &Ingress, status: StatusCode, location: &str) -> Option<IngressRoute> {
    let mut rule = Rule::to(Arc::default());
    rule.rewrites.redirect = Some((status, VariableTemplate::new(location).ok()?));
    let metrics = RouteMetrics::of("Ingress", &owner.metadata.namespace, &owner.metadata.name);
    Some(IngressRoute { rule: Arc::new(rule), metrics, path_length: 1 })
}

/// Adds the paths of an Ingress to the routers for HTTP and for HTTPS.
fn add_routers(
    ingress: &Ingress,
    closure: Option<&str>,
    paths: &mut PathRoutes<'_>,
    hosts: &mut HostFacts,
    routers: &mut [TraefikRouters<IngressRoute>; 2],
) {
    let settings = paths.settings(ingress).router;
    let default = PathClaim::of_default_backend(ingress);
    if default.is_some() && !ingress.spec.rules.is_empty() {
        paths.report(ingress, EventNotice::Ignored("Traefik reads defaultBackend only without rules".to_owned()));
    }
    if !settings.serves_http && !settings.serves_https {
        paths.report(ingress, EventNotice::NotServed("it asks for TLS on the entry point web".to_owned()));
    }
    for claim in PathClaim::of_paths(ingress).chain(default.filter(|_| ingress.spec.rules.is_empty())) {
        let (route, location) = paths.route(&claim, closure);
        hosts.note(&claim, &route, &location, paths.settings(ingress));
        // Traefik leaves out a path without its Service.
        if !location.is_protected && !paths.has_service(&claim) {
            continue;
        }
        let (path, kind) = claim.path.map_or(("", MatcherKind::PathPrefix), |path| match path.path_type.as_str() {
            "Exact" => (&path.path, MatcherKind::Path),
            "Prefix" => (&path.path, MatcherKind::PathPrefix),
            _ => (&path.path, settings.matcher),
        });
        let matcher = match kind {
            MatcherKind::Path if !path.is_empty() => PathMatcher::Exact(path.to_owned()),
            MatcherKind::PathRegexp => match paths.prepared.pattern(&format!("(?-i){path}")) {
                Some(regex) => PathMatcher::Pattern(regex),
                None => {
                    paths.report(ingress, EventNotice::Ignored(format!("the path {path:?} is no regular expression")));
                    // Otherwise its requests would reach a route with less protection.
                    let start = location.is_protected.then(|| literal_start(path).to_owned());
                    let Some(start) = start else { continue };
                    PathMatcher::Prefix(start)
                }
            },
            _ => PathMatcher::Prefix(path.to_owned()),
        };
        let usual = || rule_length(claim.host, kind, path);
        let priority = if claim.path.is_some() { settings.priority.unwrap_or_else(usual) } else { i64::MIN };
        let router = TraefikRouter { matcher, priority, is_protected: location.is_protected, route };
        // A protected path for HTTPS refuses HTTP itself. Otherwise an open path could lead to the same pod.
        let is_on_http = settings.serves_http || claim.is_challenge() || location.is_protected;
        for (routers, is_served) in routers.iter_mut().zip([is_on_http, settings.serves_https]) {
            if is_served {
                routers.add(claim.host, router.clone());
            }
        }
    }
}

/// Collects the settings that concern all paths of a host.
#[derive(Default)]
struct HostFacts {
    rules: HostRules,
    /// The oldest claim of the path `/`, with its rule if it asks for TLS passthrough.
    roots: HashMap<String, (ObjectKey, Option<Arc<Rule>>)>,
    /// The Ingresses that protect a path, each with whether a connection alone tells whom it admits.
    protectors: HashMap<String, Vec<(ObjectKey, bool)>>,
    /// The hosts for which an Ingress wants TLS passthrough.
    wishes: Vec<(ObjectKey, String)>,
}

impl HostFacts {
    fn note(&mut self, claim: &PathClaim<'_>, route: &IngressRoute, location: &Location, settings: &IngressSettings) {
        let owner = || ObjectKey::of(claim.ingress);
        if let Some(path) = settings.app_root.as_ref().filter(|_| claim.path.is_some())
            && let Some(route) = redirect(claim.ingress, StatusCode::FOUND, &format!("$scheme://$http_host{path}"))
        {
            self.rules.app_roots.entry(claim.host, || route);
        }
        if let Some(guard) = route.rule.guard.as_ref().filter(|_| location.is_protected) {
            let protectors = self.protectors.entry(claim.host.to_owned()).or_default();
            protectors.push((owner(), !guard.needs_requests()));
        }
        if settings.passes_tls && !claim.is_challenge() {
            self.wishes.push((owner(), claim.host.to_owned()));
        }
        if location.text == "/" && !claim.host.is_empty() && !claim.host.starts_with('*') {
            let rule = || settings.passes_tls.then(|| route.rule.clone());
            self.roots.entry(claim.host.to_owned()).or_insert_with(|| (owner(), rule()));
        }
    }

    /// The gateway sees no request of a connection that it passes through, so it ends TLS itself where a protection needs that.
    fn finish(mut self, all: &[Arc<Ingress>], findings: &mut PendingNotices) -> HostRules {
        for (owner, host) in self.wishes {
            let mut protectors = self.protectors.get(&host).into_iter().flatten();
            let obstacle = match self.roots.get(&host) {
                _ if protectors.any(|(other, is_by_address)| *other != owner || !is_by_address) => {
                    "a protection of the host needs to see the requests"
                }
                Some((first, Some(rule))) if *first == owner => {
                    self.rules.passthrough.insert(host, rule.clone());
                    continue;
                }
                _ => "it needs the path / of a host without a wildcard",
            };
            let notice = EventNotice::Ignored(format!("ssl-passthrough does not apply to {host:?}: {obstacle}"));
            let ingress = all.iter().find(|ingress| ObjectKey::of(&***ingress) == owner);
            ingress.into_iter().for_each(|ingress| findings.add(ingress, [notice.clone()]));
        }
        self.rules
    }
}
