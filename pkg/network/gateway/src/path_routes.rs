//! From one path of an Ingress to its route: the backend, and the settings of the Ingress, its Service and its canary.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;

use client::ObjectKey;
use gateway_proxy::backend::{Backend, BackendPort, BackendProtocol, traefik_protocol};
use gateway_proxy::canary::{Canary, is_canary};
use gateway_proxy::locations::{Location, literal_start};
use gateway_proxy::metrics::RouteMetrics;
use gateway_proxy::notices::{EventNotice, PendingNotices};
use gateway_proxy::routes::IngressRoute;
use gateway_proxy::types::Ingress;

use crate::annotations::IngressSettings;
use crate::backends::Backends;
use crate::class::{IngressDialect, OwnClasses};
use crate::compile::PathClaim;
use crate::ingress_rules::{CompiledAnnotationCache, IngressRules, PathContext};
use crate::service_settings::ServiceSettings;
use crate::sources::IngressSources;

/// The namespace, the host and the path.
type PathKey = (String, String, String);

fn key_of(claim: &PathClaim<'_>) -> PathKey {
    (claim.ingress.metadata.namespace.clone(), claim.host.to_owned(), claim.location().text)
}

pub struct PathRoutes<'a> {
    ingresses: &'a [Arc<Ingress>],
    classes: &'a OwnClasses,
    sources: &'a IngressSources,
    backends: &'a mut Backends,
    pub prepared: &'a mut CompiledAnnotationCache,
    findings: &'a mut PendingNotices,
    rules: HashMap<ObjectKey, IngressRules>,
    /// The hosts whose protection the gateway cannot apply, each with the reason.
    closed_hosts: HashMap<&'a str, String>,
    tls_hosts: HashSet<&'a str>,
    /// The oldest canary of each path, and whether a main Ingress has that path.
    canaries: HashMap<PathKey, (PathClaim<'a>, bool)>,
}

impl<'a> PathRoutes<'a> {
    pub fn new(
        ingresses: &'a [Arc<Ingress>],
        classes: &'a OwnClasses,
        sources: &'a IngressSources,
        backends: &'a mut Backends,
        prepared: &'a mut CompiledAnnotationCache,
        findings: &'a mut PendingNotices,
    ) -> Self {
        let mut tls_hosts = HashSet::new();
        let mut closed_hosts = HashMap::new();
        let mut canaries = HashMap::new();
        for ingress in ingresses {
            let dialect = classes.dialect(ingress).unwrap_or_default();
            tls_hosts.extend(PathClaim::of_paths(ingress).filter(PathClaim::has_tls).map(|claim| claim.host));
            let annotations = &ingress.metadata.annotations;
            if let Some(key) = IngressSettings::find_protection_of_host(annotations, dialect) {
                let owner = ObjectKey::of(&**ingress);
                let why =
                    format!("the Ingress {owner} protects the whole host with {key}, which the gateway does not apply");
                closed_hosts.extend(ingress.spec.rules.iter().map(|rule| (rule.host.as_str(), why.clone())));
            }
            if dialect != IngressDialect::Traefik && is_canary(annotations) {
                for claim in PathClaim::of_paths(ingress) {
                    canaries.entry(key_of(&claim)).or_insert((claim, false));
                }
            }
        }
        let rules = HashMap::new();
        Self { ingresses, classes, sources, backends, prepared, findings, rules, closed_hosts, tls_hosts, canaries }
    }

    pub fn settings(&mut self, ingress: &Ingress) -> &IngressSettings {
        &self.rules_of(ingress).0.settings
    }

    pub fn report(&mut self, ingress: &Ingress, notice: EventNotice) {
        self.findings.add(ingress, [notice]);
    }

    pub fn has_service(&self, claim: &PathClaim<'_>) -> bool {
        let port = BackendPort { port: claim.service.port.clone(), protocol: None };
        self.sources.find_missing(&claim.service_key(), &port).is_none()
    }

    fn rules_of(&mut self, ingress: &Ingress) -> (&mut IngressRules, &mut CompiledAnnotationCache) {
        let Self { rules, sources, backends, prepared, findings, classes, .. } = self;
        let rules = rules.entry(ObjectKey::of(ingress)).or_insert_with(|| {
            let find_decider = |service: &ObjectKey, port: BackendPort| {
                findings.add(ingress, sources.find_missing(service, &port).map(EventNotice::NoBackend));
                backends.get(service, port.clone(), || sources.endpoints(service, &port))
            };
            let dialect = classes.dialect(ingress).unwrap_or_default();
            IngressRules::new(ingress, dialect, prepared, |key| sources.secrets.get_key(key), find_decider)
        });
        (rules, prepared)
    }

    fn backend(&mut self, claim: &PathClaim<'_>, port: &BackendPort) -> Arc<Backend> {
        let service = claim.service_key();
        self.findings.add(claim.ingress, self.sources.find_missing(&service, port).map(EventNotice::NoBackend));
        self.backends.get(&service, port.clone(), || self.sources.endpoints(&service, port))
    }

    /// Returns the route, and which requests it matches. `closure` is a reason to close it.
    pub fn route(&mut self, claim: &PathClaim<'_>, closure: Option<&str>) -> (IngressRoute, Location) {
        let service = self.sources.services.get_key(&claim.service_key());
        let settings = self.settings(claim.ingress);
        let annotated = settings.protocol.or(settings.passes_tls.then_some(BackendProtocol::Https));
        let protocol = match settings.dialect {
            IngressDialect::Coracle => annotated,
            IngressDialect::Nginx => annotated.or(Some(BackendProtocol::Http1)),
            IngressDialect::Traefik => service.as_ref().map(|service| traefik_protocol(service, &claim.service.port)),
        };
        let is_plain = settings.dialect == IngressDialect::Coracle && !settings.is_annotated;
        let port = BackendPort { port: claim.service.port.clone(), protocol };
        let of_service = service.as_deref().map(ServiceSettings::read).unwrap_or_default();
        let of_host = self.closed_hosts.get(claim.host).map(String::as_str).or(closure);
        let closure = of_host.filter(|_| !claim.is_challenge()).map(str::to_owned);
        let closure =
            closure.or(of_service.closure().map(|why| format!("{why} of the Service {}", claim.service.name)));
        let context = PathContext {
            backend: self.backend(claim, &port),
            canary: self.canary_of(claim, protocol),
            has_certificate: self.tls_hosts.contains(claim.host),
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
        let metrics = RouteMetrics::of("Ingress", &claim.ingress.metadata.namespace, &claim.ingress.metadata.name);
        let fixed = if location.is_protected { &location.text } else { literal_start(&location.text) };
        (IngressRoute { rule, metrics, path_length: fixed.len() }, location)
    }

    /// The canary speaks the protocol of its main Ingress, and is behind its protections.
    fn canary_of(&mut self, main: &PathClaim<'_>, protocol: Option<BackendProtocol>) -> Option<Canary> {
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
        if is_closed || (is_main_open && settings.protects() && settings.dialect == IngressDialect::Coracle) {
            let why = "the canary gets no requests, because its main Ingress lacks its protection".to_owned();
            self.report(claim.ingress, EventNotice::Ignored(why));
            return None;
        }
        Some(Canary::new(self.backend(&claim, &BackendPort { port: claim.service.port.clone(), protocol }), policy))
    }

    /// Reports the notices of all Ingresses. Returns whether one admits or limits clients by their addresses.
    pub fn finish(mut self) -> bool {
        for ((_, host, path), (claim, _)) in self.canaries.iter().filter(|(_, (_, has_main))| !has_main) {
            let why = format!("no other Ingress of this namespace has {host}{path}, which a canary needs");
            self.findings.add(claim.ingress, [EventNotice::Ignored(why)]);
        }
        let by_address = |settings: &IngressSettings| !settings.ranges.is_empty() || settings.client_limits.is_some();
        let has_address_lists = self.rules.values().any(|rules| by_address(&rules.settings));
        for ingress in self.ingresses {
            let Some(IngressRules { settings, .. }) = self.rules.remove(&ObjectKey::of(&**ingress)) else { continue };
            // Such a canary has no route of its own that could be closed.
            let has_routes = settings.dialect != IngressDialect::Nginx || settings.canary.is_none();
            let is_true = |notice: &EventNotice| has_routes || !matches!(notice, EventNotice::Closed(_));
            self.findings.add(ingress, settings.notices.into_iter().filter(is_true));
        }
        has_address_lists
    }
}
