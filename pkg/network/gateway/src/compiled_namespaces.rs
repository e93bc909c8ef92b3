//! The routes of each namespace's Ingresses, kept from one update to the next, so that a change compiles only its own.
//!
//! That is safe for a namespace whose routes follow from its own objects alone. Each update compiles all others: those that
//! share a host, have a rule without one, have aliases or a server snippet, or refer to another namespace.

use std::collections::{HashMap, HashSet};
use std::sync::{Arc, Weak};

use gateway_proxy::ingress_hosts::NamespaceRoutes;
use gateway_proxy::notices::PendingNotices;
use gateway_proxy::routes::PassthroughHosts;
use gateway_proxy::types::Ingress;

use crate::path_routes::ServedIngresses;

/// What the Ingresses of one namespace add to the ports.
pub struct CompiledNamespace {
    /// What it was compiled from, the oldest first. The gateway's copies with aliases are new in each update.
    pub ingresses: Vec<Weak<Ingress>>,
    pub hosts: Vec<String>,
    /// For HTTP and for HTTPS.
    pub routes: [Arc<NamespaceRoutes>; 2],
    pub passthrough: PassthroughHosts,
    pub notices: PendingNotices,
    /// Whether the next update may use it, unless the namespace has changed.
    pub is_reusable: bool,
}

#[derive(Default)]
pub struct CompiledNamespaces(HashMap<String, CompiledNamespace>);

impl CompiledNamespaces {
    pub fn contains(&self, namespace: &str) -> bool {
        self.0.contains_key(namespace)
    }

    pub fn all(&self) -> impl Iterator<Item = &CompiledNamespace> {
        self.0.values()
    }

    pub fn insert(&mut self, namespace: &str, compiled: CompiledNamespace) {
        self.0.insert(namespace.to_owned(), compiled);
    }

    pub fn forget(&mut self, namespace: &str) {
        self.0.remove(namespace);
    }

    /// Whether the routes of some namespace depend on the objects of another.
    pub fn has_dependent(&self) -> bool {
        self.all().any(|compiled| !compiled.is_reusable)
    }

    /// Forgets all that this update has to compile again.
    pub fn forget_outdated(&mut self, served: &ServedIngresses<'_>) {
        let mut current = HashMap::<&str, Vec<_>>::with_capacity(self.0.len());
        for ingress in served.all {
            current.entry(&ingress.metadata.namespace).or_default().push(Arc::as_ptr(ingress));
        }
        let entangled = find_entangled(served);
        self.0.retain(|namespace, compiled| {
            let before = compiled.ingresses.iter().map(Weak::as_ptr);
            let is_same = current.get(namespace.as_str()).is_some_and(|now| before.eq(now.iter().copied()));
            is_same && compiled.is_reusable && !entangled.contains(namespace.as_str())
        });
    }
}

/// The namespaces whose routes depend on more than their served Ingresses, or that give settings to a guest.
pub fn find_entangled<'a>(served: &ServedIngresses<'a>) -> HashSet<&'a str> {
    let askers = served.redirects.iter().map(|redirect| &redirect.owner).chain(served.left_out);
    let mut entangled: HashSet<_> = askers.map(|ingress| ingress.metadata.namespace.as_str()).collect();
    for ingress in served.all {
        let namespace = ingress.metadata.namespace.as_str();
        for owner in ingress.spec.rules.iter().map(|rule| served.owners.namespace_of(&rule.host)) {
            if owner != Some(namespace) {
                entangled.extend(owner.into_iter().chain([namespace]));
            }
        }
    }
    entangled
}
