//! The settings with which an Ingress affects the paths of other Ingresses on its hosts. They reach its own namespace,
//! and the guests of a host that this namespace owns.

use std::collections::HashMap;
use std::sync::Arc;

use client::ObjectKey;
use gateway_proxy::protections::restrictions;
use gateway_proxy::snippets::Snippet;
use gateway_proxy::types::Ingress;

use crate::annotations::IngressSettings;
use crate::compile::PathClaim;
use crate::host_owners::HostOwners;

#[derive(Clone, Default)]
pub struct HostSettings {
    /// Why the gateway cannot apply a protection of the host.
    pub closure: Option<Arc<str>>,
    pub has_certificate: bool,
    pub snippet: Option<Arc<Snippet>>,
    pub is_snippet_foreign: bool,
}

#[derive(Default)]
pub struct SettingsByHost<'a> {
    /// By namespace and host.
    hosts: HashMap<(&'a str, &'a str), HostSettings>,
    closed_services: HashMap<ObjectKey, Arc<str>>,
}

impl<'a> SettingsByHost<'a> {
    /// The oldest Ingress must come first.
    pub fn add(&mut self, ingress: &'a Ingress, settings: &IngressSettings) {
        let namespace = ingress.metadata.namespace.as_str();
        for claim in PathClaim::of_paths(ingress).filter(PathClaim::has_tls) {
            self.hosts.entry((namespace, claim.host)).or_default().has_certificate = true;
        }

        let closure = settings.find_protection_of_host(&ingress.metadata.annotations).map(|key| {
            let owner = ObjectKey::of(ingress);
            Arc::from(format!(
                "the Ingress {owner} protects the whole host with {key}, which the Ingress controller does not apply"
            ))
        });
        if closure.is_none() && settings.server_snippet.is_none() {
            return;
        }
        for rule in &ingress.spec.rules {
            let host = self.hosts.entry((namespace, &rule.host)).or_default();
            host.closure = host.closure.take().or(closure.clone());
            host.snippet = host.snippet.take().or(settings.server_snippet.clone());
        }
    }

    /// Without the protected paths of an Ingress, an open path to the same Service would get their requests.
    pub fn add_left_out(&mut self, ingress: &Ingress) {
        if restrictions(&ingress.metadata.annotations).next().is_some() {
            let why: Arc<str> =
                format!("the Ingress {} protects its Service, and is too large", ObjectKey::of(ingress)).into();
            self.closed_services.extend(PathClaim::of_all(ingress).map(|claim| (claim.service_key(), why.clone())));
        }
    }

    /// `own_snippet` is the `server-snippet` of the path's Ingress.
    pub fn of(&self, claim: &PathClaim<'_>, own_snippet: Option<Arc<Snippet>>, owners: &HostOwners) -> HostSettings {
        let of_namespace = |namespace| self.hosts.get(&(namespace, claim.host)).cloned().unwrap_or_default();
        let own = of_namespace(claim.ingress.metadata.namespace.as_str());
        let of_owner = of_namespace(owners.namespace_of(claim.host).unwrap_or_default());

        let mut closure = own.closure.or(of_owner.closure).or(self.closed_services.get(&claim.service_key()).cloned());
        if own.snippet.as_ref().zip(own_snippet.as_ref()).is_some_and(|(first, own)| first.text() != own.text()) {
            closure =
                Some("an older Ingress gives the host another server-snippet, and a host can have only one".into());
        }
        HostSettings {
            closure,
            has_certificate: own.has_certificate || of_owner.has_certificate,
            is_snippet_foreign: own_snippet.is_none() && own.snippet.is_none() && of_owner.snippet.is_some(),
            snippet: own_snippet.or(own.snippet).or(of_owner.snippet),
        }
    }
}
