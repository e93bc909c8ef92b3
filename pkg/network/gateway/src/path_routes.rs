//! From one path of an Ingress to its route: the backend, and the settings of the Ingress, its Service and its canary.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;

use client::ObjectKey;
use gateway_proxy::backend::{Backend, BackendPort, BackendProtocol, service_named, traefik_protocol};
use gateway_proxy::canary::{Canary, is_canary};
use gateway_proxy::external_auth::ExternalAuthTarget;
use gateway_proxy::guard::SourceRanges;
use gateway_proxy::ingress_hosts::{IngressRoute, RouteSource};
use gateway_proxy::locations::Location;
use gateway_proxy::notices::{EventNotice, PendingNotices};
use gateway_proxy::owner::RouteOwner;
use gateway_proxy::types::Ingress;

use crate::annotations::IngressSettings;
use crate::backends::Backends;
use crate::class::{IngressDialect, OwnClasses};
use crate::compile::PathClaim;
use crate::destinations::ReferenceUse;
use crate::host_aliases::HostRedirect;
use crate::host_owners::HostOwners;
use crate::host_settings::SettingsByHost;
use crate::ingress_rules::{CompiledAnnotationCache, IngressRules, PathContext};
use crate::service_settings::ServiceSettings;
use crate::sources::IngressSources;

/// The namespace, the host and the path.
type PathKey = (String, String, String);

fn key_of(claim: &PathClaim<'_>) -> PathKey {
    (claim.ingress.metadata.namespace.clone(), claim.host.to_owned(), claim.location().text)
}

/// The Ingresses of the gateway, the oldest first, with their aliases as rules.
pub struct ServedIngresses<'a> {
    pub all: &'a [Arc<Ingress>],
    /// Those that are too large.
    pub left_out: &'a [Arc<Ingress>],
    pub classes: &'a OwnClasses,
    pub owners: &'a HostOwners,
    pub redirects: &'a [HostRedirect],
    /// Why all routes of the class `traefik` are closed.
    pub traefik_closure: Option<&'a str>,
    pub traefik_ranges: Option<Arc<SourceRanges>>,
}

impl ServedIngresses<'_> {
    pub fn dialect(&self, ingress: &Ingress) -> IngressDialect {
        self.classes.dialect(ingress).unwrap_or_default()
    }
}

pub struct PathRoutes<'a> {
    pub served: &'a ServedIngresses<'a>,
    sources: &'a IngressSources,
    backends: &'a mut Backends,
    pub prepared: &'a mut CompiledAnnotationCache,
    findings: PendingNotices,
    /// The namespaces whose routes or notices depend on the objects of others.
    dependent: HashSet<String>,
    rules: HashMap<ObjectKey, IngressRules>,
    hosts: SettingsByHost<'a>,
    /// By Service, port, and whether the class is `traefik`.
    refusals: HashMap<(ObjectKey, String, bool), Option<String>>,
    /// The oldest canary of each path, and whether a main Ingress has that path.
    canaries: HashMap<PathKey, (PathClaim<'a>, bool)>,
}

impl<'a> PathRoutes<'a> {
    pub fn new(
        served: &'a ServedIngresses<'a>,
        sources: &'a IngressSources,
        backends: &'a mut Backends,
        prepared: &'a mut CompiledAnnotationCache,
    ) -> Self {
        let (findings, dependent, rules, hosts, refusals, canaries) = Default::default();
        let mut paths =
            Self { served, sources, backends, prepared, findings, dependent, rules, hosts, refusals, canaries };
        let mut hosts = SettingsByHost::default();
        for ingress in served.all {
            hosts.add(ingress, paths.settings(ingress));
            if served.dialect(ingress) != IngressDialect::Traefik && is_canary(&ingress.metadata.annotations) {
                for claim in PathClaim::of_paths(ingress) {
                    paths.canaries.entry(key_of(&claim)).or_insert((claim, false));
                }
            }
        }
        for ingress in served.left_out {
            hosts.add_left_out(ingress);
        }
        Self { hosts, ..paths }
    }

    pub fn owner(&mut self, ingress: &Ingress) -> Arc<RouteOwner> {
        self.rules_of(ingress).0.owner.clone()
    }

    pub fn settings(&mut self, ingress: &Ingress) -> &IngressSettings {
        &self.rules_of(ingress).0.settings
    }

    pub fn report(&mut self, ingress: &Ingress, notice: EventNotice) {
        self.findings.add(ingress, [notice]);
    }

    pub fn has_service(&self, claim: &PathClaim<'_>) -> bool {
        let port = BackendPort { port: claim.service.port.clone(), protocol: None, is_of_traefik: false };
        self.sources.find_missing(&claim.service_key(), &port).is_none()
    }

    fn rules_of(&mut self, ingress: &Ingress) -> (&mut IngressRules, &mut CompiledAnnotationCache) {
        let Self { rules, sources, backends, prepared, findings, dependent, served, .. } = self;
        let rules = rules.entry(ObjectKey::of(ingress)).or_insert_with(|| {
            // The machine cannot resolve the names of Services, so their endpoints get the question directly.
            let find_decider = |host: &str, port: BackendPort| {
                let Some(key) = service_named(host, &sources.cluster_domain) else {
                    return Ok(ExternalAuthTarget::Outside);
                };
                findings.add(ingress, sources.find_missing(&key, &port).map(EventNotice::NoBackend));
                let backend = backends.get(&key, port.clone(), || sources.endpoints(&key, &port));
                let namespace = &ingress.metadata.namespace;
                let refusal = sources.services.get_key(&key).and_then(|service| {
                    sources.destinations.find_refusal(&service, namespace, ReferenceUse::Authentication)
                });
                let check = (key.namespace != *namespace)
                    .then(|| sources.destinations.check_for(namespace, Some(key), ReferenceUse::Authentication));
                dependent.extend(check.is_some().then(|| namespace.clone()));
                refusal.map_or(Ok(ExternalAuthTarget::Service(backend, check)), Err)
            };
            let dialect = served.dialect(ingress);
            IngressRules::new(ingress, dialect, prepared, |key| sources.secrets.get_key(key), find_decider)
        });
        (rules, prepared)
    }

    fn backend(&mut self, claim: &PathClaim<'_>, port: &BackendPort) -> Arc<Backend> {
        let service = claim.service_key();
        let missing = self.sources.find_missing(&service, port).or_else(|| self.sources.find_missing_target(&service));
        self.findings.add(claim.ingress, missing.map(EventNotice::NoBackend));
        let backend = self.backends.get(&service, port.clone(), || self.sources.endpoints(&service, port));
        let refusal = self.refusals.entry((service.clone(), port.port.to_string(), port.is_of_traefik));
        let refusal = refusal.or_insert_with(|| {
            let endpoints = self.sources.endpoints(&service, port);
            self.dependent.extend(endpoints.check.is_some().then(|| service.namespace.to_string()));
            self.sources.find_refusal(&service, port, &endpoints)
        });
        self.findings.add(claim.ingress, refusal.clone().map(EventNotice::Refused));
        backend
    }

    /// Returns the route, and which requests it matches.
    pub fn route(&mut self, claim: &PathClaim<'_>) -> (IngressRoute, Location) {
        let service = self.sources.services.get_key(&claim.service_key());
        let settings = self.settings(claim.ingress);
        let annotated = settings.protocol.or(settings.passes_tls.then_some(BackendProtocol::Https));
        let protocol = match settings.dialect {
            IngressDialect::Coracle => annotated,
            IngressDialect::Nginx => annotated.or(Some(BackendProtocol::Http1)),
            IngressDialect::Traefik => service.as_ref().map(|service| traefik_protocol(service, &claim.service.port)),
        };
        let is_plain = settings.dialect == IngressDialect::Coracle && !settings.is_annotated;
        let port = BackendPort {
            port: claim.service.port.clone(),
            protocol,
            is_of_traefik: settings.dialect == IngressDialect::Traefik,
        };
        let of_service = service.as_deref().map(ServiceSettings::read).unwrap_or_default();
        let own_snippet = settings.server_snippet.clone();
        let (of_class, peer_ranges) = match settings.dialect {
            IngressDialect::Traefik => (self.served.traefik_closure, self.served.traefik_ranges.clone()),
            _ => (None, None),
        };
        let host = self.hosts.of(claim, own_snippet, self.served.owners);
        let of_host = host.closure.as_deref().or(of_class);
        let closure = of_host.filter(|_| !claim.is_challenge()).map(str::to_owned);
        let closure =
            closure.or(of_service.closure().map(|why| format!("{why} of the Service {}", claim.service.name)));
        let context = PathContext {
            backend: self.backend(claim, &port),
            canary: self.canary_of(claim, &port),
            host,
            peer_ranges,
            closure,
            service: of_service,
        };
        let (rule, location) = if is_plain && context.is_plain() {
            let rule = self.backends.rule(&claim.service_key(), port, || context.backend.endpoints().as_ref().clone());
            (rule, self.prepared.with_regex(claim.location()))
        } else {
            let (rules, prepared) = self.rules_of(claim.ingress);
            let (rule, location) = rules.rule(claim, context, prepared);
            (Arc::new(rule), location)
        };
        let source = match claim.path {
            Some(_) => RouteSource::Path,
            None if claim.ingress.spec.rules.is_empty() => RouteSource::DefaultAlone,
            None => RouteSource::DefaultBesideRules,
        };
        (IngressRoute { rule, owner: self.owner(claim.ingress), source, path: location.text.as_str().into() }, location)
    }

    /// The canary speaks the protocol of its main Ingress, and is behind its protections.
    fn canary_of(&mut self, main: &PathClaim<'_>, port: &BackendPort) -> Option<Canary> {
        if self.canaries.is_empty() || is_canary(&main.ingress.metadata.annotations) {
            return None;
        }
        let (claim, has_main) = self.canaries.get_mut(&key_of(main))?;
        *has_main = true;
        let claim = *claim;
        let is_main_open = !self.settings(main.ingress).protects();
        let is_closed = self
            .sources
            .services
            .get_key(&claim.service_key())
            .is_some_and(|service| ServiceSettings::read(&service).closure().is_some());
        let settings = self.settings(claim.ingress);
        let policy = settings.canary.clone()?;
        if is_closed || (is_main_open && settings.protects()) {
            let cause = "the canary gets no requests, because its main Ingress lacks its protection".to_owned();
            let remedy = "Put the protection on the main Ingress, or take it off the canary.".to_owned();
            self.report(claim.ingress, EventNotice::Withheld { cause, remedy });
            return None;
        }
        Some(Canary::new(self.backend(&claim, &BackendPort { port: claim.service.port.clone(), ..*port }), policy))
    }

    /// Returns the notices of all Ingresses, and the namespaces that depend on the objects of others.
    pub fn finish(mut self) -> (PendingNotices, HashSet<String>) {
        for ((_, host, path), (claim, _)) in self.canaries.iter().filter(|(_, (_, has_main))| !has_main) {
            let why = format!("no other Ingress of this namespace has {host}{path}, which a canary needs");
            self.findings.add(claim.ingress, [EventNotice::Ignored(why)]);
        }
        for ingress in self.served.all {
            let Some(IngressRules { settings, .. }) = self.rules.remove(&ObjectKey::of(&**ingress)) else { continue };
            // Such a canary has no route of its own that could be closed.
            let has_routes = settings.dialect != IngressDialect::Nginx || settings.canary.is_none();
            let is_true = |notice: &EventNotice| has_routes || !matches!(notice, EventNotice::Closed(_));
            self.findings.add(ingress, settings.notices.into_iter().filter(is_true));
        }
        (self.findings, self.dependent)
    }
}
