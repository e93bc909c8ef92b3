//! The namespaces that may have the names below a wildcard.

use std::collections::HashMap;

use crate::hosts::{ByHost, covers};
use crate::owner::{NamespaceList, names};

/// A wildcard, and the oldest object that has it.
#[derive(Clone, Debug)]
pub struct Wildcard {
    pub host: String,
    pub kind: &'static str,
    pub namespace: String,
    pub name: String,
    pub created: String,
    /// Whether the asterisk stands for several labels, as in the Gateway API.
    pub is_deep: bool,
    pub shared_with: Vec<NamespaceList>,
}

impl Wildcard {
    pub fn is_open_to(&self, namespace: &str) -> bool {
        self.namespace == namespace || self.shared_with.iter().any(|list| names(list, namespace))
    }
}

#[derive(Clone, Debug)]
pub struct WildcardRights {
    wildcards: ByHost<Wildcard>,
    /// For each wildcard, the namespaces that had a name below it before it existed.
    earlier: HashMap<String, Vec<String>>,
}

impl Default for WildcardRights {
    fn default() -> Self {
        Self { wildcards: ByHost::with_long_wildcards(), earlier: HashMap::new() }
    }
}

impl WildcardRights {
    /// A wildcard that exists stays with its owner, whose other objects can widen it and share it.
    pub fn add(&mut self, new: Wildcard) {
        let known = self.wildcards.entry(&new.host, || Wildcard { shared_with: Vec::new(), ..new.clone() });
        if known.namespace == new.namespace {
            known.is_deep |= new.is_deep;
            known.shared_with.extend(new.shared_with);
        }
    }

    pub fn add_earlier(&mut self, wildcard: String, namespace: &str) {
        self.earlier.entry(wildcard).or_default().push(namespace.to_owned());
    }

    /// The most precise wildcard that includes a host in lower case.
    pub fn above(&self, host: &str) -> Option<&Wildcard> {
        self.wildcards.find(host).map(|(_, found)| found).find(|found| found.is_deep || covers(&found.host, host))
    }

    /// The wildcard that keeps the namespace from this host.
    pub fn find_obstacle(&self, host: &str, namespace: &str) -> Option<&Wildcard> {
        let wildcard = self.above(host).filter(|wildcard| !wildcard.is_open_to(namespace))?;
        let was_earlier = self.earlier.get(&wildcard.host).is_some_and(|all| all.iter().any(|own| own == namespace));
        (!was_earlier).then_some(wildcard)
    }

    pub fn admit(&self, host: &str, namespace: &str) -> bool {
        self.find_obstacle(host, namespace).is_none()
    }
}
