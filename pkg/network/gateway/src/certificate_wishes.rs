//! Which Ingresses ask for a certificate by ACME, and which of their hosts may have one. No I/O.

#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, HashMap, HashSet};
use std::sync::Arc;

use acme::secrets::TlsContents;
use acme::{AskerKind, AskingIngress, CertificateRequest, CertificateRequests, MissingCertificate, NAMES_MAX};
use client::ObjectKey;
use gateway_proxy::annotation_reader::flag;
use gateway_proxy::hosts::covers;
use gateway_proxy::notices::EventNotice;
use gateway_proxy::types::{Ingress, Secret};

use crate::compile::find_tls_hosts;
use crate::host_owners::HostOwners;

const TLS_ACME: &str = "kubernetes.io/tls-acme";
/// Its value names a resolver of Traefik. Any name means the cluster's CA.
pub const CERT_RESOLVER: &str = "traefik.ingress.kubernetes.io/router.tls.certresolver";

pub fn names_resolver(annotations: &BTreeMap<String, String>) -> bool {
    annotations.iter().any(|(key, value)| key.eq_ignore_ascii_case(CERT_RESOLVER) && !value.trim().is_empty())
}

fn is_of_cert_manager(ingress: &Ingress) -> bool {
    let mut keys = ingress.metadata.annotations.keys().chain(ingress.metadata.labels.keys());
    keys.any(|key| key.split('/').next().is_some_and(|domain| domain.ends_with("cert-manager.io")))
}

fn asks(ingress: &Ingress) -> bool {
    let annotations = &ingress.metadata.annotations;
    let has_flag = annotations.get(TLS_ACME).and_then(|value| flag(value.trim())) == Some(true);
    (has_flag || names_resolver(annotations)) && !is_of_cert_manager(ingress)
}

/// For a value such as `yes`, which cert-manager does not take either.
pub fn find_unreadable_wish(ingress: &Ingress) -> Option<EventNotice> {
    let value = ingress.metadata.annotations.get(TLS_ACME).filter(|value| flag(value.trim()).is_none())?;
    Some(EventNotice::NoCertificate(format!("{TLS_ACME} must be \"true\" or \"false\", not {value:?}")))
}

/// The hosts that an Ingress asks for without naming a Secret. Traefik takes all hosts of the rules; `tls-acme` takes
/// them only if `spec.tls` chooses none.
fn hosts_without_secret(ingress: &Ingress) -> Vec<String> {
    let unnamed = || ingress.spec.tls.iter().filter(|tls| tls.secret_name.is_empty());
    let takes_rules = names_resolver(&ingress.metadata.annotations)
        || ingress.spec.tls.is_empty()
        || unnamed().any(|tls| tls.hosts.is_empty());

    let of_rules = ingress.spec.rules.iter().map(|rule| &rule.host).filter(|_| takes_rules);
    let mut hosts: Vec<_> = unnamed().flat_map(|tls| &tls.hosts).chain(of_rules).cloned().collect();
    if takes_rules && ingress.spec.rules.is_empty() && hosts.is_empty() {
        hosts.push(String::new());
    }
    hosts.sort();
    hosts.dedup();
    hosts
}

fn wildcard_of(host: &str) -> String {
    format!("*.{}", host.split_once('.').unwrap_or_default().1)
}

struct CertificateWish<'a> {
    ingress: &'a Ingress,
    /// Empty for a rule without one.
    host: String,
    secret: ObjectKey,
    /// Whether `spec.tls` names the Secret.
    is_named: bool,
}

/// Why nothing is ordered for a host.
enum WishRefusal<'a> {
    Off,
    NoHost,
    Wildcard,
    NoRule,
    OtherOwner(&'a str),
    ForeignSecret,
    TooManyHosts,
}

impl WishRefusal<'_> {
    /// The cause and the remedy.
    fn describe(&self, wish: &CertificateWish<'_>) -> (String, &'static str) {
        let CertificateWish { host, secret, .. } = wish;
        let (cause, remedy) = match self {
            Self::Off => {
                let remedy = "Run `coracle settings set acme-email=you@example.com` on a server.";
                return ("Coracle orders no certificates without the setting acme-email".to_owned(), remedy);
            }
            Self::NoHost => {
                return ("Coracle orders no certificate without a host".to_owned(), "Give the rules a host name.");
            }
            Self::Wildcard => {
                ("a wildcard needs a DNS challenge".to_owned(), "Let cert-manager fetch it, or list the single hosts.")
            }
            Self::NoRule => ("no rule has this host".to_owned(), "Add a rule for it, or take it out of spec.tls."),
            Self::OtherOwner(owner) => {
                (format!("the host belongs to the namespace {owner}"), "Ask for it in an Ingress of that namespace.")
            }
            Self::ForeignSecret => (
                format!("somebody else has written the Secret {}", secret.name),
                "Delete that Secret or name another one, or remove the annotation and renew it yourself.",
            ),
            Self::TooManyHosts => {
                (format!("its Secret has {NAMES_MAX} hosts already"), "Spread the hosts over several Secrets.")
            }
        };
        (format!("Coracle orders no certificate for {host}: {cause}"), remedy)
    }
}

/// The hosts for which Ingresses ask, each with its Secret.
pub struct CertificateWishes<'a> {
    wishes: Vec<CertificateWish<'a>>,
    owners: &'a HostOwners,
    find_secret: &'a dyn Fn(&ObjectKey) -> Option<Arc<Secret>>,
}

/// What follows from the wishes.
#[derive(Default)]
pub struct JudgedWishes<'a> {
    pub requests: CertificateRequests,
    pub notices: Vec<(&'a Ingress, EventNotice)>,
}

impl<'a> CertificateWishes<'a> {
    pub fn new(
        ingresses: &'a [Arc<Ingress>],
        owners: &'a HostOwners,
        find_secret: &'a dyn Fn(&ObjectKey) -> Option<Arc<Secret>>,
    ) -> Self {
        let mut wishes = Vec::new();
        if !ingresses.iter().any(|ingress| asks(ingress)) {
            return Self { wishes, owners, find_secret };
        }

        // By namespace and host, each Secret with whether somebody is going to fill it.
        let mut named = HashMap::<_, Vec<_>>::new();
        let mut of_cert_manager = HashSet::new();
        for ingress in ingresses {
            let (is_asking, is_left) = (asks(ingress), is_of_cert_manager(ingress));
            for (host, secret) in find_tls_hosts(std::slice::from_ref(ingress)) {
                let place = (ingress.metadata.namespace.clone(), host.clone());
                named.entry(place).or_default().push((secret.clone(), is_asking || is_left));
                if is_left {
                    of_cert_manager.insert(secret);
                } else if is_asking {
                    wishes.push(CertificateWish { ingress, host, secret, is_named: true });
                }
            }
        }

        for ingress in ingresses.iter().filter(|ingress| asks(ingress)) {
            let namespace = &ingress.metadata.namespace;
            for host in hosts_without_secret(ingress) {
                // One for each host: the Ingresses of a host share it, and a bad host has no neighbours.
                let secret = ObjectKey::new(namespace, &format!("acme-{host}"));
                let names = [wildcard_of(&host), host.clone()].into_iter().filter(|name| covers(name, &host));
                let mut others = names.filter_map(|name| named.get(&(namespace.clone(), name))).flatten();
                let is_new = find_secret(&secret).is_none();
                if !others.any(|(other, is_promised)| find_secret(other).is_some() || (*is_promised && is_new)) {
                    wishes.push(CertificateWish { ingress, host, secret, is_named: false });
                }
            }
        }

        // With a default issuer, cert-manager follows `tls-acme` too.
        let is_filled_by_it =
            |key: &ObjectKey| find_secret(key).is_some_and(|found| found.metadata.annotations.is_of_cert_manager());
        wishes.retain(|wish| !of_cert_manager.contains(&wish.secret) && !is_filled_by_it(&wish.secret));
        Self { wishes, owners, find_secret }
    }

    /// The hosts whose Secret exists although no `spec.tls` names it.
    pub fn unnamed_secrets(&self) -> impl Iterator<Item = (String, ObjectKey)> {
        let unnamed = self.wishes.iter().filter(|wish| !wish.is_named && self.find_bad_host(wish).is_none());
        unnamed
            .filter(|wish| (self.find_secret)(&wish.secret).is_some())
            .map(|wish| (wish.host.clone(), wish.secret.clone()))
    }

    fn find_bad_host(&self, wish: &CertificateWish<'_>) -> Option<WishRefusal<'a>> {
        let host = &wish.host;
        match self.owners.namespace_of(host).or_else(|| self.owners.namespace_of(&wildcard_of(host))) {
            _ if host.is_empty() => Some(WishRefusal::NoHost),
            _ if host.starts_with('*') => Some(WishRefusal::Wildcard),
            None => Some(WishRefusal::NoRule),
            Some(owner) => (owner != wish.ingress.metadata.namespace).then_some(WishRefusal::OtherOwner(owner)),
        }
    }

    /// `directory` is that of the CA, if ACME is on. `is_valid` tells whether a Secret has a good certificate for a host.
    pub fn judge(&self, directory: Option<&str>, is_valid: impl Fn(&ObjectKey, &str) -> bool) -> JudgedWishes<'a> {
        let mut judged = JudgedWishes::default();
        let mut wanted = BTreeMap::new();
        for wish in &self.wishes {
            let Err(refusal) = self.add(wish, directory, &mut wanted) else { continue };
            let (message, remedy) = refusal.describe(wish);
            judged.notices.push((wish.ingress, EventNotice::NoCertificate(format!("{message}. {remedy}"))));

            // The certificate of a shared host is its owner's concern.
            let is_harmless = matches!(refusal, WishRefusal::Off | WishRefusal::NoHost | WishRefusal::OtherOwner(_));
            if !is_harmless && !is_valid(&wish.secret, &wish.host) {
                let (namespace, ingress) =
                    (wish.ingress.metadata.namespace.clone(), wish.ingress.metadata.name.clone());
                judged.requests.refused.push(MissingCertificate {
                    namespace,
                    kind: AskerKind::Ingress,
                    ingress,
                    message,
                    remedy: remedy.to_owned(),
                });
            }
        }
        judged.requests.wanted = wanted.into_values().collect();
        judged
    }

    fn add(
        &self,
        wish: &CertificateWish<'_>,
        directory: Option<&str>,
        wanted: &mut BTreeMap<ObjectKey, CertificateRequest>,
    ) -> Result<(), WishRefusal<'a>> {
        let directory = directory.ok_or(WishRefusal::Off)?;
        self.find_bad_host(wish).map_or(Ok(()), Err)?;
        let secret = (self.find_secret)(&wish.secret);
        let contents = secret.as_deref().map(|secret| TlsContents {
            mark: secret.metadata.annotations.acme_mark.as_deref(),
            chain: &secret.data.certificate.0,
            key: &secret.data.key.0,
        });
        if contents.is_some_and(|contents| !contents.is_own()) {
            return Err(WishRefusal::ForeignSecret);
        }

        let request = wanted.entry(wish.secret.clone()).or_insert_with(|| CertificateRequest {
            namespace: wish.secret.namespace.to_string(),
            secret: wish.secret.name.to_string(),
            hosts: BTreeMap::new(),
            stored: contents.and_then(|contents| contents.certificate_from(directory)),
        });
        if request.hosts.len() >= NAMES_MAX && !request.hosts.contains_key(&wish.host) {
            return Err(WishRefusal::TooManyHosts);
        }

        let metadata = &wish.ingress.metadata;
        let asker = AskingIngress { kind: AskerKind::Ingress, name: metadata.name.clone(), uid: metadata.uid.clone() };
        let askers = request.hosts.entry(wish.host.clone()).or_default();
        if !askers.contains(&asker) {
            askers.push(asker);
        }
        Ok(())
    }
}
