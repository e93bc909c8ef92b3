//! The objects that routes come from, and the namespaces that they are shared with.

use std::collections::BTreeMap;
use std::sync::Arc;

use component_helpers::meta::DetailedMeta;

use crate::ACME_CHALLENGE;
use crate::annotation_reader::list;
use crate::hosts::ByHost;
use crate::metrics::RouteMetrics;
use crate::notices::EventNotice;
use crate::protections::SHARED_WITH;

/// `None` if the owner has not said.
pub fn is_shared_with(annotations: &BTreeMap<String, String>, namespace: &str) -> Option<bool> {
    Some(names(annotations.get(SHARED_WITH)?, namespace))
}

pub(crate) fn names(namespaces: &str, wanted: &str) -> bool {
    list(namespaces).any(|name| name == "*" || name == wanted)
}

/// Namespaces in the form of `coracle.io/shared-with`. It can be long, so the hosts of an object share one copy.
pub type NamespaceList = Arc<str>;

/// The namespaces whose routes may answer the ACME challenges of each host. All may answer for a host without an entry.
#[derive(Debug, Default)]
pub struct ChallengeRights(ByHost<Vec<NamespaceList>>);

impl ChallengeRights {
    pub fn with_capacity(hosts: usize) -> Self {
        Self(ByHost::with_capacity(hosts))
    }

    pub fn grant(&mut self, host: &str, namespaces: Vec<NamespaceList>) {
        self.0.entry(host, || namespaces);
    }

    /// Whether a route of `namespace` may get this request. Any route may get other paths than those of challenges.
    pub fn admit(&self, host: &str, path: &str, namespace: &str) -> bool {
        !path.starts_with(ACME_CHALLENGE)
            || self.0.find(host).next().is_none_or(|(_, lists)| lists.iter().any(|list| names(list, namespace)))
    }

    /// The Event for a route with this path that is not admitted.
    pub fn find_refusal(&self, host: &str, path: &str, namespace: &str) -> Option<EventNotice> {
        (!self.admit(host, path, namespace)).then(|| {
            EventNotice::Taken(format!(
                "the ACME challenges of {host} belong to the namespace that owns the host. With the annotation \
                 {SHARED_WITH}, it can let others answer them"
            ))
        })
    }
}

/// The object that a route comes from.
#[derive(Debug)]
pub struct RouteOwner {
    pub namespace: String,
    pub name: String,
    pub metrics: Arc<RouteMetrics>,
    created: String,
    shared_with: Option<String>,
}

impl RouteOwner {
    pub fn new(kind: &'static str, metadata: &DetailedMeta) -> Arc<Self> {
        Arc::new(Self {
            namespace: metadata.namespace.clone(),
            name: metadata.name.clone(),
            metrics: RouteMetrics::of(kind, &metadata.namespace, &metadata.name),
            created: metadata.creation_timestamp.clone(),
            shared_with: metadata.annotations.get(SHARED_WITH).cloned(),
        })
    }

    pub fn creation_order(&self) -> (&str, &str) {
        (&self.created, &self.namespace)
    }

    /// `None` if the owner has not said.
    pub fn shares_with(&self, other: &Self) -> Option<bool> {
        Some(names(self.shared_with.as_ref()?, &other.namespace))
    }
}
