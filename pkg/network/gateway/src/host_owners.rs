//! The one rule for the owner of a host. Only that namespace decides about the host as a whole: about its certificate, the
//! answers to its ACME challenges, and the settings that affect all its paths. No I/O.
//!
//! Ingresses, listeners of Gateways and their routes claim hosts, and the oldest claim wins. But a reinstall makes an
//! object young, so a certificate that Coracle has fetched counts before age: see [`CertificateHolder`].

#[cfg(test)]
mod tests;

use std::collections::hash_map::Entry;
use std::collections::{HashMap, HashSet};
use std::sync::Arc;

use client::ObjectKey;
use compact_str::CompactString;
use component_helpers::meta::DetailedMeta;
use gateway_proxy::owner::{ChallengeRights, NamespaceList};
use gateway_proxy::protections::SHARED_WITH;
use gateway_proxy::types::Ingress;
use gateway_proxy::wildcards::WildcardRights;

use crate::acme_annotations::CertificateUser;
use crate::compile::PathClaim;

/// The namespace for which Coracle has fetched a host's certificate, while that is valid. It comes from the records in
/// `kube-system`, because any namespace can write a Secret that looks fetched.
///
/// The holder owns the host while it asks for certificates there. While it does not, as in the middle of a reinstall, it
/// keeps the host from guests that have only some paths, as long as it keeps its Secret. A namespace that serves the path
/// `/` then is the application's new home, and takes the host at once.
#[derive(Clone, Debug)]
pub struct CertificateHolder {
    pub namespace: String,
    /// The name of a Secret of that namespace with a fetched certificate for the host.
    pub secret: Option<String>,
}

/// By host.
pub type CertificateHolders = HashMap<String, CertificateHolder>;

/// An object's use of a host.
pub struct HostClaim<'a> {
    pub host: &'a str,
    pub by: &'a DetailedMeta,
    /// Whether the object serves the path `/`.
    pub has_root: bool,
    /// Whether the object asks Coracle for certificates.
    pub asks: bool,
    /// Those that the object [shares with](shared_with), and those on which it relies for TLS: the namespaces of a route's
    /// Gateways, or of a listener's Secrets.
    pub trusted: &'a [NamespaceList],
}

/// The object's annotation `coracle.io/shared-with`, if it has one.
pub fn shared_with(object: &DetailedMeta) -> Vec<NamespaceList> {
    object.annotations.get(SHARED_WITH).map(|list| list.as_str().into()).into_iter().collect()
}

/// The age of a claim. The namespace decides within a second.
#[derive(Clone, Eq, Ord, PartialEq, PartialOrd)]
struct ClaimAge {
    created: CompactString,
    namespace: CompactString,
}

/// What matters of all claims of one host.
struct HostClaims {
    oldest: ClaimAge,
    oldest_root: Option<ClaimAge>,
    holder: Option<CertificateHolder>,
    does_holder_ask: bool,
    /// For each namespace, those that it shares the host with.
    trusted: HashMap<String, Vec<NamespaceList>>,
}

impl HostClaims {
    fn owner(&self) -> &str {
        match &self.holder {
            Some(holder) if self.does_holder_ask || holder.namespace == self.oldest.namespace => &holder.namespace,
            Some(holder) if holder.secret.is_some() => self.root_namespace().unwrap_or(&holder.namespace),
            _ => &self.oldest.namespace,
        }
    }

    fn root_namespace(&self) -> Option<&str> {
        self.oldest_root.as_ref().map(|root| root.namespace.as_str())
    }
}

#[derive(Default)]
pub struct HostOwners {
    claims: HashMap<CompactString, HostClaims>,
    /// Those of the hosts that nobody has claimed yet.
    holders: CertificateHolders,
    /// Only the namespaces that these admit may claim a host at the shared addresses.
    pub wildcards: WildcardRights,
}

impl HostOwners {
    pub fn new(ingresses: &[Arc<Ingress>], holders: CertificateHolders, wildcards: WildcardRights) -> Self {
        let mut owners = Self { claims: HashMap::with_capacity(ingresses.len()), holders, wildcards };
        for ingress in ingresses {
            let asks = CertificateUser::ingress(&ingress.metadata).asks();
            let trusted = &shared_with(&ingress.metadata);
            let roots: HashSet<_> =
                PathClaim::of_paths(ingress).filter(PathClaim::has_all_paths).map(|claim| claim.host).collect();
            for host in ingress.spec.rules.iter().map(|rule| rule.host.as_str()) {
                let has_root = roots.contains(host) || ingress.spec.default_backend.is_some();
                if owners.wildcards.admit(host, &ingress.metadata.namespace) {
                    owners.claim(HostClaim { host, by: &ingress.metadata, has_root, asks, trusted });
                }
            }
        }
        owners
    }

    /// Returns whether the host now belongs to this claim. Nobody owns the rules without a host.
    pub fn claim(&mut self, claim: HostClaim<'_>) -> bool {
        let HostClaim { host, by, has_root, asks, trusted } = claim;
        if host.is_empty() {
            return false;
        }

        let age = ClaimAge { created: by.creation_timestamp.as_str().into(), namespace: by.namespace.as_str().into() };
        let entry = self.claims.entry(host.into());
        let mut is_first = !matches!(&entry, Entry::Occupied(claims) if age >= claims.get().oldest);
        let claims = entry.or_insert_with(|| HostClaims {
            oldest: age.clone(),
            oldest_root: None,
            holder: self.holders.remove(host),
            does_holder_ask: false,
            trusted: HashMap::new(),
        });
        if has_root && claims.oldest_root.as_ref().is_none_or(|root| age < *root) {
            claims.oldest_root = Some(age.clone());
        }
        if is_first {
            claims.oldest = age;
        }
        if asks && claims.holder.as_ref().is_some_and(|holder| holder.namespace == by.namespace) {
            is_first |= !std::mem::replace(&mut claims.does_holder_ask, true);
        }

        if !trusted.is_empty() {
            let lists = claims.trusted.entry(by.namespace.clone()).or_default();
            lists.extend_from_slice(trusted);
            lists.dedup_by(|a, b| Arc::ptr_eq(a, b));
        }
        is_first && claims.owner() == by.namespace
    }

    pub fn namespace_of(&self, host: &str) -> Option<&str> {
        self.claims.get(host).map(HostClaims::owner)
    }

    /// The owner of the host, or else that of its wildcard, whose rules then serve it.
    pub fn namespace_serving(&self, host: &str) -> Option<&str> {
        self.namespace_of(host).or_else(|| self.namespace_of(&wildcard_of(host)))
    }

    /// Whether the host belongs to another namespace than this one.
    pub fn is_guest(&self, host: &str, namespace: &str) -> bool {
        self.namespace_of(host).map_or_else(|| !self.wildcards.admit(host, namespace), |owner| owner != namespace)
    }

    /// The Secret that alone keeps the host for a namespace that no longer asks for it.
    pub fn find_reservation(&self, host: &str) -> Option<ObjectKey> {
        let claims = self.claims.get(host)?;
        let holder = claims.holder.as_ref().filter(|holder| holder.namespace == claims.owner())?;
        let is_needed = !claims.does_holder_ask && holder.namespace != claims.oldest.namespace;
        holder.secret.as_ref().filter(|_| is_needed).map(|name| ObjectKey::new(&holder.namespace, name))
    }

    /// Whoever answers a host's challenges can get a certificate for it. That is the owner, and those that it shares with.
    ///
    /// Unless Coracle fetches the certificate, it is also the namespace that serves the path `/`. No record protects the
    /// certificates of cert-manager, so a reinstall would otherwise lock the application's own solver out.
    pub fn challenge_rights(&self, fetched_hosts: &HashSet<&str>) -> ChallengeRights {
        let mut rights = ChallengeRights::with_capacity(self.claims.len());
        for (host, claims) in &self.claims {
            let owner = claims.owner();
            let is_fetched = fetched_hosts.contains(host.as_str());
            let mut namespaces = claims.trusted.get(owner).cloned().unwrap_or_default();
            namespaces.push(owner.into());
            namespaces
                .extend(claims.root_namespace().filter(|root| !is_fetched && *root != owner).map(NamespaceList::from));
            rights.grant(host, namespaces);
        }
        rights
    }

    /// A namespace may bring a certificate for another's wildcard, because only its own hosts get that one.
    fn may_certify(&self, host: &str, namespace: &str) -> bool {
        host.starts_with('*') || self.wildcards.admit(host, namespace)
    }

    /// Removes the certificates with which a guest would replace that of a host: one of the owner, or an older one.
    /// `hosts` has the oldest first.
    pub fn keep_own_certificates(&self, hosts: &mut Vec<(String, ObjectKey)>) {
        hosts.retain(|(host, secret)| self.may_certify(host, &secret.namespace));
        let all: HashSet<_> = hosts.iter().map(|(host, secret)| (host.clone(), secret.namespace.to_string())).collect();
        let mut first = HashMap::new();
        hosts.retain(|(host, secret)| {
            first.entry(host.clone()).or_insert_with(|| secret.namespace.clone());
            let Some(owner) = self.namespace_of(host).filter(|owner| *owner != secret.namespace) else { return true };

            ![host.clone(), wildcard_of(host)].into_iter().any(|name| {
                first.get(&name).is_some_and(|other| *other != secret.namespace)
                    || all.contains(&(name, owner.to_owned()))
            })
        });
    }
}

pub fn wildcard_of(host: &str) -> String {
    format!("*.{}", host.split_once('.').unwrap_or_default().1)
}
