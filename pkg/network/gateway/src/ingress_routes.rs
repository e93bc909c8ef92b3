//! The routing table of all Ingresses, and the notices for their owners.

use std::collections::HashMap;
use std::sync::Arc;

use client::ObjectKey;
use component_helpers::meta::DetailedMeta;

use crate::annotations::IngressSettings;
use crate::backend::BackendPort;
use crate::backends::Backends;
use crate::compile::{PathClaim, compile_routes};
use crate::ingress_rules::{CompiledAnnotationCache, IngressRules};
use crate::metrics::RouteMetrics;
use crate::notices::{EventNotice, PendingNotices};
use crate::protections::asks_for_protection;
use crate::routes::{IngressRoute, IngressTable};
use crate::sources::IngressSources;
use crate::types::Ingress;

pub struct IngressRoutes {
    pub table: Arc<IngressTable>,
    pub has_address_lists: bool,
}

impl IngressRoutes {
    pub fn new(
        ingresses: &[Arc<Ingress>],
        sources: &IngressSources,
        backends: &mut Backends,
        prepared: &mut CompiledAnnotationCache,
        findings: &mut PendingNotices,
    ) -> Self {
        let closed_hosts = find_closed_hosts(ingresses);
        let mut all = HashMap::new();
        let (table, shadowed) = compile_routes(ingresses, |claim| {
            let rules = all.entry(ObjectKey::of(claim.ingress)).or_insert_with(|| {
                let find_decider = |service: &ObjectKey, port: BackendPort| {
                    findings.add(claim.ingress, sources.find_missing(service, &port).map(EventNotice::NoBackend));
                    backends.get(service, port.clone(), || sources.endpoints(service, &port))
                };
                IngressRules::new(claim.ingress, prepared, |key| sources.secrets.get_key(key), find_decider)
            });
            let DetailedMeta { namespace, name, .. } = &claim.ingress.metadata;
            let service = ObjectKey::new(namespace, &claim.service.name);
            let port = BackendPort { port: claim.service.port.clone(), protocol: rules.settings.protocol };
            findings.add(claim.ingress, sources.find_missing(&service, &port).map(EventNotice::NoBackend));
            let closure = closed_hosts.get(claim.host).filter(|_| !claim.is_challenge()).cloned();
            let closure = closure.or_else(|| find_protection_of_service(claim, sources));
            let endpoints = || sources.endpoints(&service, &port);
            let (rule, location) = if rules.settings.is_annotated || closure.is_some() {
                let backend = backends.get(&service, port.clone(), endpoints);
                let (rule, location) = rules.rule(claim, backend, closure, prepared);
                (Arc::new(rule), location)
            } else {
                (backends.rule(&service, port.clone(), endpoints), prepared.with_regex(claim.location()))
            };
            (IngressRoute { rule, metrics: RouteMetrics::of("Ingress", namespace, name) }, location)
        });
        let has_address_lists = all.values().any(|rules| !rules.settings.ranges.is_empty());
        for ingress in ingresses {
            let rules = all.remove(&ObjectKey::of(&**ingress));
            findings.add(ingress, rules.into_iter().flat_map(|rules| rules.settings.notices));
        }
        shadowed.into_iter().for_each(|(ingress, notice)| findings.add(ingress, [notice]));
        Self { table: Arc::new(table), has_address_lists }
    }
}

/// The hosts whose protection the gateway cannot apply, each with the reason.
fn find_closed_hosts(ingresses: &[Arc<Ingress>]) -> HashMap<&str, String> {
    let mut closed = HashMap::new();
    for ingress in ingresses {
        let Some(key) = IngressSettings::find_protection_of_host(&ingress.metadata.annotations) else { continue };
        let owner = ObjectKey::of(&**ingress);
        let reason =
            format!("the Ingress {owner} protects the whole host with {key}, which the gateway does not implement");
        closed.extend(ingress.spec.rules.iter().map(|rule| (rule.host.as_str(), reason.clone())));
    }
    closed
}

fn find_protection_of_service(claim: &PathClaim<'_>, sources: &IngressSources) -> Option<String> {
    let name = &claim.service.name;
    let service = sources.services.get(&claim.ingress.metadata.namespace, name)?;
    let (key, _) = service.metadata.annotations.iter().find(|(key, value)| asks_for_protection(key, value))?;
    Some(format!("the gateway does not implement the annotation {key} of the Service {name}"))
}
