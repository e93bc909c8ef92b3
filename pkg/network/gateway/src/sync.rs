//! Keeps the routes, endpoints, certificates and ports equal to the cluster's objects.

mod certificates;
mod gateways;

use std::collections::{BTreeMap, HashMap, HashSet};
use std::net::IpAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use client::{Handler, Informer, ObjectChange, ObjectKey, WatchScope};
use component_helpers::ingress_classes::{AbsentController, IngressClass};
use gateway_proxy::certificates::{SecretCache, ServerNames};
use gateway_proxy::guard::SourceRanges;
use gateway_proxy::notices::{EventNotice, NoticeRecorder, PendingNotices};
use gateway_proxy::ports::ListeningPorts;
use gateway_proxy::proxy::Proxy;
use gateway_proxy::routes::{PortRoutes, Routes};
use gateway_proxy::site::ListenerAddress;
use gateway_proxy::types::Ingress;
use rustls::sign::CertifiedKey;
use tokio::sync::watch;

use self::certificates::Sites;
use crate::Config;
use crate::backends::Backends;
use crate::budget::{RouteBudget, ingress_size};
use crate::certificate_review::ReviewedCertificates;
use crate::changes::{ObjectChanges, PendingChanges, on_change};
use crate::class::{OwnClasses, find_missing_class};
use crate::closures::{self, ClosedRoute};
use crate::compile::sort_by_age;
use crate::compiled_namespaces::CompiledNamespaces;
use crate::default_certificate;
use crate::destinations::ReferenceUse;
use crate::gateway_api::{GatewayApi, GatewayApiSnapshot, GatewayPlan, Patches};
use crate::host_aliases;
use crate::ingress_routes::IngressRoutes;
use crate::ingress_rules::CompiledAnnotationCache;
use crate::path_routes::ServedIngresses;
use crate::service_state::port_states;
use crate::sources::IngressSources;
use crate::traefik_values::TraefikValues;

/// The shortest and the longest interval between two updates.
const INTERVAL_MIN: Duration = Duration::from_millis(20);
const INTERVAL_MAX: Duration = Duration::from_secs(1);
/// How long Ingresses wait for the objects of the Gateway API at the start.
const LOADING_MAX: Duration = Duration::from_secs(10);

/// The ports of Ingresses.
#[derive(Clone, Copy, Debug)]
pub struct IngressPorts {
    pub http: u16,
    pub https: u16,
}

/// The ports of the gateway, as all objects together want them.
struct Translation<'a> {
    /// The served Ingresses, with their aliases as rules.
    ingresses: Vec<Arc<Ingress>>,
    plan: Option<GatewayPlan<'a>>,
    routes: HashMap<ListenerAddress, PortRoutes>,
    sites: Sites,
    values: TraefikValues,
    reviewed: ReviewedCertificates,
    findings: PendingNotices,
}

pub struct RouteController {
    config: Config,
    ingress_ports: IngressPorts,
    ingresses: Informer<Ingress>,
    classes: Informer<IngressClass>,
    _handlers: (Handler<Ingress>, Handler<IngressClass>),
    pending: Arc<PendingChanges>,
    sources: Option<IngressSources>,
    compiled: CompiledNamespaces,
    backends: Backends,
    certificates: SecretCache,
    prepared: CompiledAnnotationCache,
    notices: NoticeRecorder,
    self_signed: Arc<CertifiedKey>,
    gateway_api: GatewayApi,
    has_gateways: bool,
    /// The namespaces whose labels the last plan has read.
    labels_read: HashSet<String>,
    /// Whether the start has stopped waiting for the objects of the Gateway API, and they are still unknown.
    is_partial: bool,
    /// The addresses of the nodes that Gateways have chosen.
    pub chosen_addresses: Vec<IpAddr>,
    /// The ports on the nodes' addresses, for the gateway's Service. `None` until the routes are known.
    pub shared_ports: watch::Sender<Option<Vec<u16>>>,
    proxy: Arc<Proxy>,
    ports: ListeningPorts,
}

impl RouteController {
    pub fn new(
        config: Config,
        ingress_ports: IngressPorts,
        proxy: Arc<Proxy>,
        ports: ListeningPorts,
        patches: watch::Sender<Patches>,
        recorder: client::Recorder,
    ) -> Result<Self, pki::Error> {
        let informers = config.informers.clone();
        let ingresses = informers.get::<Ingress>(WatchScope::all());
        let classes = informers.get(WatchScope::all());
        let pending = Arc::new(PendingChanges::default());
        // The first update replaces the routes in any case.
        pending.add(|changes| changes.routes = true);
        let handlers = (
            on_change(&ingresses, &pending, |changes, change| {
                changes.namespaces.extend(affects_routes(change).then(|| change.key.namespace.to_string()));
            }),
            on_change(&classes, &pending, |changes, _| changes.routes = true),
        );
        Ok(Self {
            gateway_api: GatewayApi::new(config.clone(), &pending, patches),
            has_gateways: false,
            labels_read: HashSet::new(),
            chosen_addresses: Vec::new(),
            is_partial: false,
            self_signed: default_certificate::load_or_issue(config.default_certificate.as_deref())?,
            config,
            shared_ports: watch::Sender::default(),
            ingress_ports,
            ingresses,
            classes,
            _handlers: handlers,
            pending,
            sources: None,
            compiled: CompiledNamespaces::default(),
            backends: Backends::default(),
            certificates: SecretCache::default(),
            prepared: CompiledAnnotationCache::default(),
            notices: NoticeRecorder::new(recorder),
            proxy,
            ports,
        })
    }

    /// Waits until all objects are known, and only then opens the ports.
    pub async fn load(&mut self) -> Result<(), pki::Error> {
        // After a restart, clients must not notice that some routes are known earlier than others.
        self.is_partial = tokio::time::timeout(LOADING_MAX, self.gateway_api.load()).await.is_err();
        if self.is_partial {
            tracing::warn!("cannot list the objects of the Gateway API yet; requests without a route get 503");
        }
        self.update().await
    }

    /// Reads all objects once, and returns what it would close or redirect. It writes nothing and opens no port.
    pub async fn survey(&mut self) -> Vec<ClosedRoute> {
        tokio::join!(self.ingresses.synced(), self.classes.synced(), self.gateway_api.load());
        let snapshot = self.gateway_api.refresh().await;
        self.follow_sources(true).await;
        while let Some(sources) = self.sources.as_mut().filter(|sources| !sources.is_complete()) {
            sources.late_arrival().await;
        }

        let Translation { ingresses, sites, findings, .. } = self.translate(snapshot.as_ref()).await;
        let classes = OwnClasses::find(&self.classes.store().list());
        let mut found = closures::closed_among(&findings);
        found.extend(closures::redirected_among(&ingresses, &classes, &self.ingress_certificates(&sites)));
        found
    }

    pub fn open_sites(&self) -> Vec<ListenerAddress> {
        self.ports.open_sites()
    }

    /// Applies changes as they come. The first is applied at once; many at a time share an update.
    pub async fn follow(&mut self) -> Result<(), pki::Error> {
        loop {
            tokio::select! {
                () = self.pending.changed() => {}
                () = self.gateway_api.grown() => self.pending.add(|changes| changes.routes = true),
                () = self.certificates.validity_changed() => self.pending.add(|changes| changes.routes = true),
                () = late_sources(&mut self.sources) => self.pending.add(|changes| changes.routes = true),
                () = self.notices.repeat() => {}
                () = self.ports.retry() => self.pending.add(|changes| changes.routes = true),
            }
            let started = Instant::now();
            self.update().await?;
            tokio::time::sleep((started.elapsed() * 2).clamp(INTERVAL_MIN, INTERVAL_MAX)).await;
        }
    }

    /// Applies all changes since the last call. The first call waits until all objects are known.
    async fn update(&mut self) -> Result<(), pki::Error> {
        tokio::join!(self.ingresses.synced(), self.classes.synced());
        let changes = self.pending.take();
        if self.forget_changed_routes(&changes) {
            self.replace_routes().await?;
        }
        let Some(sources) = &self.sources else { return Ok(()) };
        let aliases = changes.services.iter().flat_map(|service| sources.aliases.get(&service.to_string()));
        let aliases: Vec<ObjectKey> = aliases.map(|alias| ObjectKey::of(&*alias)).collect();
        for service in changes.services.iter().chain(&aliases) {
            for (port, backend) in self.backends.of(service) {
                let endpoints = sources.endpoints(service, port);
                if sources.destinations.may_lead_to_node(&endpoints) {
                    sources.follow_host_ports(&self.config.informers, &self.pending).await;
                }
                if endpoints.check.is_some() && backend.endpoints().check.is_none() {
                    // A hand-made EndpointSlice can lead to another namespace.
                    self.pending.add(|changes| _ = changes.namespaces.insert(service.namespace.to_string()));
                }
                backend.set(endpoints);
            }
        }
        Ok(())
    }

    /// Returns whether the routes have to be replaced.
    fn forget_changed_routes(&mut self, changes: &ObjectChanges) -> bool {
        let is_backend = |service: &&ObjectKey| {
            let has_alias = |sources: &IngressSources| !sources.aliases.get(&service.to_string()).is_empty();
            self.backends.has_service(service) || self.sources.as_ref().is_some_and(has_alias)
        };
        let of_services = changes.redefined.iter().filter(is_backend).map(|service| service.namespace.as_str());
        let namespaces = Vec::from_iter(of_services.chain(changes.namespaces.iter().map(String::as_str)));
        if changes.routes {
            self.compiled = CompiledNamespaces::default();
        }
        namespaces.iter().for_each(|namespace| self.compiled.forget(namespace));

        changes.routes
            || !namespaces.is_empty()
            || (changes.policies && self.compiled.has_dependent())
            || !changes.relabelled.is_disjoint(&self.labels_read)
            || (changes.service_ports && self.has_gateways)
    }

    async fn translate<'a>(&mut self, snapshot: Option<&'a GatewayApiSnapshot>) -> Translation<'a> {
        let classes = self.classes.store().list();
        let own = OwnClasses::find(&classes);
        let (mut ingresses, others): (Vec<_>, Vec<_>) =
            self.ingresses.store().list().into_iter().partition(|ingress| own.include(ingress));
        sort_by_age(&mut ingresses);
        self.is_partial &= !self.gateway_api.is_loaded();
        self.has_gateways = snapshot.is_some_and(GatewayApiSnapshot::has_own_gateways);
        self.follow_sources(!ingresses.is_empty() || self.has_gateways).await;
        let mut routes = HashMap::new();
        let mut sites = BTreeMap::new();
        self.certificates.begin();
        let mut findings = PendingNotices::default();
        let values = self.traefik_values(&own, &mut findings);
        let mut budget = RouteBudget::default();
        let left_out = take_too_large(&mut ingresses, &mut budget, &mut findings);
        let mut owners = self.find_owners(&ingresses, snapshot, &mut findings);
        let redirects = host_aliases::expand(&mut ingresses, &own, &mut owners, &mut budget, &mut findings);
        let ranges = SourceRanges { allowed: Some(values.source_ranges.clone()), denied: Vec::new() };
        let served = ServedIngresses {
            all: &ingresses,
            left_out: &left_out,
            classes: &own,
            owners: &owners,
            redirects: &redirects,
            traefik_closure: values.closure.as_deref(),
            traefik_ranges: (!values.source_ranges.is_empty()).then(|| Arc::new(ranges)),
        };
        let gateways = snapshot.map(GatewayApiSnapshot::https_listeners).unwrap_or_default();
        let wishes = self.find_wishes(&served, &gateways);
        self.add_ingress_routes(&served, &mut routes, &mut findings);
        self.add_ingress_sites(&served, &wishes, &mut sites);
        for ingress in &others {
            findings.add(ingress, find_missing_class(ingress, &classes).map(EventNotice::NotServed));
        }
        if let Some(snapshot) = snapshot {
            snapshot.report_missing_classes(&mut findings);
        }
        let plan = snapshot.map(|snapshot| self.plan(snapshot, &sites, &mut budget));
        if let Some(plan) = &plan {
            plan.add_routes(&mut routes, &mut findings);
            plan.add_sites(&mut sites, &owners);
            plan.report_closures(&mut findings);
        }
        self.withhold_certificates(&served, plan.as_ref(), &mut sites, &mut findings);
        let tls_hosts = self.find_tls_hosts(&served, plan.as_ref(), &routes);
        let reviewed = self.review_certificates(&served, &gateways, &wishes, &tls_hosts, &sites, &mut findings);
        if let Some(plan) = &plan {
            plan.report_challenges(&reviewed.challenge_rights, &mut findings);
            plan.report_asking_routes(&mut findings);
            self.add_challenge_sites(plan, &reviewed, &mut sites);
        }

        let wildcards = Arc::new(owners.wildcards.clone());
        let shared = routes.iter_mut().filter(|(site, _)| site.own.is_none());
        shared.for_each(|(_, port)| port.wildcards = wildcards.clone());
        Translation { ingresses, plan, routes, sites, values, reviewed, findings }
    }

    async fn replace_routes(&mut self) -> Result<(), pki::Error> {
        let snapshot = self.gateway_api.refresh().await;
        self.gateway_api.create_class();
        let Translation { ingresses, plan, routes, sites, values, reviewed, mut findings } =
            self.translate(snapshot.as_ref()).await;
        let ReviewedCertificates { requests, faults, challenge_rights } = reviewed;
        self.backends.end();
        self.follow_host_ports(&ingresses).await;
        if let Some(sources) = &self.sources {
            sources.report_annotations(|service| self.backends.has_service(service), &mut findings);
        }
        self.config.closed_routes.send_replace(closures::closed_among(&findings));
        self.notices.set(findings);
        self.chosen_addresses = plan.iter().flat_map(GatewayPlan::chosen_addresses).collect();
        tracing::debug!(ingresses = ingresses.len(), services = self.backends.len(), "replaced the routes");
        let certificates = self.ingress_certificates(&sites);
        self.set_routes(Routes { sites: routes, challenge_rights, certificates, ..Routes::default() }, values);
        let shared: Vec<_> = sites.keys().filter(|site| site.own.is_none()).map(|site| site.port).collect();
        if self.shared_ports.borrow().as_ref() != Some(&shared) {
            self.shared_ports.send_replace(Some(shared));
        }
        self.ports.set(sites).await?;
        let IngressPorts { http, https } = self.ingress_ports;
        self.config.ports.send_replace(port_states(&self.ports, &ingresses, !requests.wanted.is_empty(), http, https));
        self.publish_certificates(requests, faults);
        if let (Some(snapshot), Some(plan)) = (&snapshot, &plan) {
            self.gateway_api.publish(snapshot, plan, self.ports.failed());
        }
        Ok(())
    }

    async fn follow_sources(&mut self, are_needed: bool) {
        let identity = &self.proxy.identity;
        if !are_needed {
            self.sources = None;
            identity.outside_check.store(None);
        } else if self.sources.is_none() {
            let destinations =
                &self.sources.insert(IngressSources::new(&self.config, &self.pending).await).destinations;
            identity.servers.get_or_init(|| destinations.servers.clone());
            // All namespaces share the connections to outside URLs.
            identity.outside_check.store(Some(destinations.check_for("", None, ReferenceUse::Authentication)));
        }

        if let Some(sources) = &self.sources {
            sources.refresh_protections(&self.config.informers, &self.pending).await;
        }
    }

    /// The checks of references need the host ports before the routes get requests.
    async fn follow_host_ports(&self, ingresses: &[Arc<Ingress>]) {
        let Some(sources) = &self.sources else { return };
        let is_needed = ingresses.iter().any(|ingress| sources.has_outside_auth_url(ingress))
            || self.backends.all().any(|backend| sources.destinations.may_lead_to_node(&backend.endpoints()));
        if is_needed {
            sources.follow_host_ports(&self.config.informers, &self.pending).await;
        } else {
            sources.destinations.host_ports.forget();
        }
    }

    fn traefik_values(&self, classes: &OwnClasses, findings: &mut PendingNotices) -> TraefikValues {
        let sources = self.sources.as_ref().filter(|_| classes.stands_in_for(AbsentController::Traefik));
        if sources.is_some_and(|sources| !sources.traefik_config.is_known()) {
            let closure = Some(
                "the Ingress controller has not yet read the HelmChartConfig traefik, which may protect it".to_owned(),
            );
            return TraefikValues { closure, ..TraefikValues::default() };
        }

        let Some(config) = sources.and_then(|sources| sources.traefik_config.get()) else {
            return TraefikValues::default();
        };
        let values = TraefikValues::read(&config);
        let notice = values.describe_ignored().map(EventNotice::ValuesIgnored);
        findings.add_for("helm.cattle.io/v1", "HelmChartConfig", &config.metadata, notice);
        values
    }

    fn ingress_certificates(&self, sites: &Sites) -> ServerNames {
        sites.get(&ListenerAddress::shared(self.ingress_ports.https)).cloned().flatten().unwrap_or_default()
    }

    fn set_routes(&self, routes: Routes, values: TraefikValues) {
        let trusted_proxies = (!values.trusted_proxies.is_empty()).then(|| {
            let mut all = self.proxy.trusted_proxies.clone();
            all.by_headers.extend(values.trusted_proxies);
            all
        });
        let redirecting_port =
            (self.config.redirects_to_https || values.redirects_to_https).then_some(self.ingress_ports.http);
        self.proxy.set_routes(Routes { redirecting_port, trusted_proxies, is_partial: self.is_partial, ..routes });
    }

    fn add_ingress_routes(
        &mut self,
        served: &ServedIngresses<'_>,
        routes: &mut HashMap<ListenerAddress, PortRoutes>,
        findings: &mut PendingNotices,
    ) {
        self.compiled.forget_outdated(served);
        self.backends.begin(|namespace| self.compiled.contains(namespace));
        self.prepared.begin(|namespace| self.compiled.contains(namespace));
        let Some(sources) = self.sources.as_ref().filter(|_| !served.all.is_empty()) else { return };
        let IngressPorts { http, https } = self.ingress_ports;
        let [http, https] = [http, https].map(ListenerAddress::shared);
        let built =
            IngressRoutes::new(served, &mut self.compiled, sources, &mut self.backends, &mut self.prepared, findings);
        routes.extend([(http, built.http), (https, built.https)]);
    }
}

async fn late_sources(sources: &mut Option<IngressSources>) {
    match sources {
        Some(sources) => sources.late_arrival().await,
        None => std::future::pending().await,
    }
}

fn take_too_large(
    ingresses: &mut Vec<Arc<Ingress>>,
    budget: &mut RouteBudget,
    findings: &mut PendingNotices,
) -> Vec<Arc<Ingress>> {
    let is_too_large = |ingress: &mut Arc<Ingress>| {
        let Err(error) = budget.charge(&ingress.metadata.namespace, ingress_size(ingress)) else { return false };
        findings.add(ingress, [EventNotice::TooLarge(format!("this Ingress: {error}"))]);
        true
    };
    ingresses.extract_if(.., is_too_large).collect()
}

/// Whether more than the gateway's own status has changed.
fn affects_routes(change: &ObjectChange<Ingress>) -> bool {
    let (Some(old), Some(new)) = (&change.old, &change.new) else { return true };
    old.spec != new.spec
        || old.metadata.annotations != new.metadata.annotations
        || old.has_foreign_status() != new.has_foreign_status()
}
