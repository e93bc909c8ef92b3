//! The routing tables of all Ingresses, and the notices for their owners.

use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};
use std::sync::Arc;

use client::ObjectKey;
use gateway_proxy::canary::is_canary;
use gateway_proxy::hosts::ByHost;
use gateway_proxy::ingress_hosts::{IngressHosts, IngressRoute, NamespaceRoutes, RouteSource};
use gateway_proxy::locations::{Location, literal_start};
use gateway_proxy::notices::{EventNotice, PendingNotices};
use gateway_proxy::owner::RouteOwner;
use gateway_proxy::protections::SHARED_WITH;
use gateway_proxy::routes::{PassthroughHosts, PortRoutes};
use gateway_proxy::rule::Rule;
use gateway_proxy::snippets::RouteSnippets;
use gateway_proxy::table::PathMatch;
use gateway_proxy::traefik_routers::{MatcherKind, PathMatcher, TraefikRouter, TraefikRouters, rule_length};
use gateway_proxy::types::Ingress;
use gateway_proxy::variables::VariableTemplate;
use http::StatusCode;

use crate::annotations::IngressSettings;
use crate::backends::Backends;
use crate::class::IngressDialect;
use crate::compile::{PROBES_MAX, PathClaim, compile_routes};
use crate::compiled_namespaces::{CompiledNamespace, CompiledNamespaces, find_entangled};
use crate::host_aliases::HostRedirect;
use crate::ingress_rules::CompiledAnnotationCache;
use crate::path_routes::{PathRoutes, ServedIngresses};
use crate::sources::IngressSources;

pub struct IngressRoutes {
    pub http: PortRoutes,
    pub https: PortRoutes,
}

impl IngressRoutes {
    /// Compiles the namespaces that `compiled` lacks, and joins the routes of all.
    pub fn new(
        served: &ServedIngresses<'_>,
        compiled: &mut CompiledNamespaces,
        sources: &IngressSources,
        backends: &mut Backends,
        prepared: &mut CompiledAnnotationCache,
        findings: &mut PendingNotices,
    ) -> Self {
        let is_missing = |ingress: &&Arc<Ingress>| !compiled.contains(&ingress.metadata.namespace);
        let missing = Vec::from_iter(served.all.iter().filter(is_missing).cloned());
        let fresh = ServedIngresses { all: &missing, traefik_ranges: served.traefik_ranges.clone(), ..*served };
        let snippet_routes = compile_namespaces(PathRoutes::new(&fresh, sources, backends, prepared), compiled);

        let mut ports = [served.all.len(); 2].map(IngressHosts::with_capacity);
        let mut passthrough = PassthroughHosts::new();
        for namespace in compiled.all() {
            for (port, routes) in ports.iter_mut().zip(&namespace.routes) {
                port.add(&namespace.hosts, routes);
            }
            passthrough.extend(namespace.passthrough.clone());
            findings.extend(&namespace.notices);
        }
        for ingresses in by_namespace(&missing).values() {
            report_taken_paths(ingresses, served, &ports[1], findings);
        }

        let (snippet_routes, passthrough) = (Arc::new(snippet_routes), Arc::new(passthrough));
        let [http, https] = ports.map(|ingresses| PortRoutes {
            ingresses,
            snippet_routes: snippet_routes.clone(),
            passthrough: passthrough.clone(),
            ..PortRoutes::default()
        });
        Self { http, https }
    }
}

fn by_namespace(ingresses: &[Arc<Ingress>]) -> BTreeMap<&str, Vec<Arc<Ingress>>> {
    let mut namespaces = BTreeMap::<&str, Vec<_>>::new();
    for ingress in ingresses {
        namespaces.entry(&ingress.metadata.namespace).or_default().push(ingress.clone());
    }
    namespaces
}

/// Adds the namespaces of `paths` to `compiled`, and returns their [`snippet_routes`].
fn compile_namespaces(mut paths: PathRoutes<'_>, compiled: &mut CompiledNamespaces) -> ByHost<IngressRoute> {
    let entangled = find_entangled(paths.served);
    let namespaces = by_namespace(paths.served.all);
    let all = Vec::from_iter(namespaces.iter().map(|(name, ingresses)| compile_namespace(name, ingresses, &mut paths)));
    let snippet_routes = snippet_routes(&mut paths);

    let (notices, dependent) = paths.finish();
    let mut notices = notices.by_namespace();
    for (namespace, mut one) in namespaces.into_keys().zip(all) {
        one.notices = notices.remove(namespace).unwrap_or_default();
        one.is_reusable &= !entangled.contains(namespace) && !dependent.contains(namespace);
        compiled.insert(namespace, one);
    }
    snippet_routes
}

fn compile_namespace(namespace: &str, ingresses: &[Arc<Ingress>], paths: &mut PathRoutes<'_>) -> CompiledNamespace {
    let served = paths.served;
    let (of_traefik, mut others): (Vec<_>, Vec<_>) =
        ingresses.iter().cloned().partition(|ingress| served.dialect(ingress) == IngressDialect::Traefik);
    // In ingress-nginx, a canary has no paths of its own.
    others.retain(|ingress| {
        served.dialect(ingress) != IngressDialect::Nginx || !is_canary(&ingress.metadata.annotations)
    });
    let mut facts = HostFacts::default();
    let mut routers = [Vec::new(), Vec::new()];
    for ingress in &of_traefik {
        add_routers(ingress, paths, &mut facts, &mut routers);
    }

    let mut protected_hosts: HashSet<_> = facts.protectors.keys().cloned().collect();
    for ingress in &others {
        if paths.settings(ingress).server_snippet.as_ref().is_some_and(|snippet| snippet.denies()) {
            protected_hosts.extend(ingress.spec.rules.iter().map(|rule| rule.host.clone()));
        }
    }
    let (mut table, shadowed) = compile_routes(&others, &protected_hosts, |claim| {
        let (route, location) = paths.route(claim);
        facts.note(claim, &route, &location, paths.settings(claim.ingress));
        (route, location)
    });
    for (ingress, notice) in shadowed {
        paths.report(ingress, notice);
    }

    let rules = ingresses.iter().flat_map(|ingress| &ingress.spec.rules);
    let mut hosts: BTreeSet<_> = rules.map(|rule| rule.host.as_str()).collect();
    hosts.extend(ingresses.iter().any(|ingress| ingress.spec.default_backend.is_some()).then_some(""));
    for HostRedirect { owner, from, to } in
        served.redirects.iter().filter(|one| one.owner.metadata.namespace == namespace)
    {
        if let Some(route) =
            redirect(paths.owner(owner), StatusCode::PERMANENT_REDIRECT, &format!("$scheme://{to}$request_uri"))
        {
            table.entry(from, PathMatch::Prefix("/")).or_insert(route);
            hosts.insert(from);
        }
    }

    let passthrough = facts.passthrough(ingresses, paths);
    let (table, app_roots) = (Arc::new(table), Arc::new(facts.app_roots));
    let routes = routers
        .map(TraefikRouters::new)
        .map(|traefik| Arc::new(NamespaceRoutes { table: table.clone(), traefik, app_roots: app_roots.clone() }));
    CompiledNamespace {
        ingresses: ingresses.iter().map(Arc::downgrade).collect(),
        hosts: hosts.into_iter().map(str::to_owned).collect(),
        routes,
        passthrough,
        notices: PendingNotices::default(),
        is_reusable: ingresses.iter().all(|ingress| paths.settings(ingress).server_snippet.is_none()),
    }
}

/// The routes without a backend that apply a `server-snippet` to the rest of its host.
fn snippet_routes(paths: &mut PathRoutes<'_>) -> ByHost<IngressRoute> {
    let served = paths.served;
    let mut routes = ByHost::default();
    for ingress in served.all {
        let Some(server) = paths.settings(ingress).server_snippet.clone() else { continue };
        let snippets = Some(Box::new(RouteSnippets { server, ..RouteSnippets::default() }));
        let rule = Arc::new(Rule { snippets, ..Rule::default() });
        let route = IngressRoute {
            rule,
            owner: paths.owner(ingress),
            source: RouteSource::DefaultBesideRules,
            path: "".into(),
        };
        for host in ingress.spec.rules.iter().map(|rule| &rule.host) {
            if !served.owners.is_guest(host, &ingress.metadata.namespace) {
                routes.entry(host, || route.clone());
            }
        }
    }
    routes
}

/// Tells the guests of a host which of their paths another namespace keeps.
fn report_taken_paths(
    ingresses: &[Arc<Ingress>],
    served: &ServedIngresses<'_>,
    hosts: &IngressHosts,
    findings: &mut PendingNotices,
) {
    let claims = ingresses.iter().flat_map(|ingress| PathClaim::of_paths(ingress));
    let of_guests =
        claims.filter(|claim| served.owners.namespace_of(claim.host) != Some(&claim.ingress.metadata.namespace));
    for claim in of_guests.take(PROBES_MAX) {
        let path = claim.location().text;
        let start = literal_start(&path);
        let is_own = |route: &IngressRoute| route.owner.namespace == claim.ingress.metadata.namespace;
        let Some((_, other)) = hosts.find(claim.host, start, |_| true).filter(|(_, route)| !is_own(route)) else {
            continue;
        };
        if hosts.candidates(claim.host, start).any(|(_, route)| is_own(route)) {
            let RouteOwner { namespace, name, .. } = &*other.owner;
            let why = format!(
                "the Ingress {namespace}/{name} has {}{path}. With the annotation {SHARED_WITH}, it can leave longer paths to other namespaces",
                claim.host
            );
            findings.add(claim.ingress, [EventNotice::Taken(why)]);
        }
    }
}

/// A route that only sends clients elsewhere.
fn redirect(owner: Arc<RouteOwner>, status: StatusCode, location: &str) -> Option<IngressRoute> {
    let mut rule = Rule::to(Arc::default());
    rule.rewrites.redirect = Some((status, VariableTemplate::new(location).ok()?));
    Some(IngressRoute { rule: Arc::new(rule), owner, source: RouteSource::Path, path: "/".into() })
}

/// Adds the paths of an Ingress to the routers for HTTP and for HTTPS.
fn add_routers<'a>(
    ingress: &'a Ingress,
    paths: &mut PathRoutes<'_>,
    hosts: &mut HostFacts,
    routers: &mut [Vec<(&'a str, TraefikRouter<IngressRoute>)>; 2],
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
        let (route, location) = paths.route(&claim);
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
                routers.push((claim.host, router.clone()));
            }
        }
    }
}

/// Collects the settings of one namespace that concern all paths of a host.
#[derive(Default)]
struct HostFacts {
    app_roots: ByHost<IngressRoute>,
    /// The oldest claim of the path `/`, with its rule if it asks for TLS passthrough.
    roots: HashMap<String, (ObjectKey, Option<Arc<Rule>>)>,
    /// The Ingresses that protect a path, each with whether a connection alone tells whom it admits.
    protectors: HashMap<String, Vec<(ObjectKey, bool)>>,
    /// The hosts for which an Ingress wants TLS passthrough.
    wishes: HashMap<ObjectKey, BTreeSet<String>>,
}

impl HostFacts {
    fn note(&mut self, claim: &PathClaim<'_>, route: &IngressRoute, location: &Location, settings: &IngressSettings) {
        let owner = || ObjectKey::of(claim.ingress);
        if let Some(path) = settings.app_root.as_ref().filter(|_| claim.path.is_some())
            && let Some(route) =
                redirect(route.owner.clone(), StatusCode::FOUND, &format!("$scheme://$http_host{path}"))
        {
            self.app_roots.entry(claim.host, || route);
        }
        let has_denials = route.rule.snippets.as_ref().is_some_and(|all| all.server.denies() || all.location.denies());
        if let Some(guard) = route.rule.guard.as_ref().filter(|_| location.is_protected || has_denials) {
            let protectors = self.protectors.entry(claim.host.to_owned()).or_default();
            protectors.push((owner(), !guard.needs_requests() && !has_denials));
        }
        if settings.passes_tls && !claim.is_challenge() {
            self.wishes.entry(owner()).or_default().insert(claim.host.to_owned());
        }
        if location.text == "/" && !claim.host.is_empty() && !claim.host.starts_with('*') {
            let rule = || settings.passes_tls.then(|| route.rule.clone());
            self.roots.entry(claim.host.to_owned()).or_insert_with(|| (owner(), rule()));
        }
    }

    /// The gateway sees no request of a connection that it passes through, so it ends TLS itself where a protection needs that.
    fn passthrough(&self, ingresses: &[Arc<Ingress>], paths: &mut PathRoutes<'_>) -> PassthroughHosts {
        let mut passed = PassthroughHosts::new();
        for ingress in ingresses {
            let owner = ObjectKey::of(&**ingress);
            for host in self.wishes.get(&owner).into_iter().flatten() {
                let mut protectors = self.protectors.get(host).into_iter().flatten();
                let obstacle = match self.roots.get(host) {
                    _ if paths.served.owners.is_guest(host, &owner.namespace) => {
                        "the host belongs to another namespace"
                    }
                    _ if protectors.any(|(other, is_by_address)| *other != owner || !is_by_address) => {
                        "a protection of the host needs to see the requests"
                    }
                    Some((first, Some(rule))) if *first == owner => {
                        passed.insert(host.clone(), rule.clone());
                        continue;
                    }
                    _ => "it needs the path / of a host without a wildcard",
                };
                paths.report(
                    ingress,
                    EventNotice::Ignored(format!("ssl-passthrough does not apply to {host:?}: {obstacle}")),
                );
            }
        }
        passed
    }
}
