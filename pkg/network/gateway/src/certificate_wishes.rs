//! Which Ingresses and Gateways ask for a certificate by ACME, and which of their hosts may have one. No I/O.

mod refusals;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, HashMap, HashSet};
use std::sync::Arc;

use acme::secrets::TlsContents;
use acme::{AskingIngress, CertificateRequest, CertificateRequests, MissingCertificate, NAMES_MAX};
use apimachinery::validation::is_dns1123_subdomain;
use client::ObjectKey;
use gateway_proxy::hosts::covers;
use gateway_proxy::notices::EventNotice;
use gateway_proxy::types::{Ingress, Secret};

use self::refusals::WishRefusal;
use crate::acme_annotations::{CertificateUser, names_resolver};
use crate::compile::find_tls_hosts;
use crate::host_aliases::HostRedirect;
use crate::host_owners::{HostOwners, wildcard_of};

pub type FindSecret<'a> = dyn Fn(&ObjectKey) -> Option<Arc<Secret>> + 'a;

/// A Gateway with its listeners that end TLS.
pub struct GatewayListeners<'a> {
    pub user: CertificateUser<'a>,
    pub listeners: Vec<HttpsListener>,
}

pub struct HttpsListener {
    /// Empty for all hosts.
    pub host: String,
    /// `None` if its first reference is to something else.
    pub secret: Option<ObjectKey>,
}

/// Whether the cluster fetches certificates.
#[derive(Clone, Copy)]
pub enum AcmeMode<'a> {
    /// With the URL of the CA's directory.
    On(&'a str),
    Off,
    Rehearsal,
}

/// The objects that can ask, and what their wishes depend on.
pub struct WishInputs<'a, 'b> {
    pub ingresses: &'a [Arc<Ingress>],
    pub redirects: &'b [HostRedirect],
    pub gateways: &'b [GatewayListeners<'a>],
    pub owners: &'a HostOwners,
    /// Without cert-manager, its annotations are leftovers, as in the values of many charts.
    pub has_cert_manager: bool,
    pub find_secret: &'b FindSecret<'b>,
}

struct CertificateWish<'a> {
    user: CertificateUser<'a>,
    /// Empty for a rule or a listener without one.
    host: String,
    secret: ObjectKey,
    /// Whether the object names the Secret.
    is_named: bool,
    /// The Secret, if it exists.
    stored: Option<Arc<Secret>>,
    /// A refusal that does not depend on the host.
    obstacle: Option<WishRefusal>,
}

/// The Secrets that objects name for their hosts.
#[derive(Default)]
struct NamedSecrets {
    /// By namespace and host, each Secret of an Ingress with whether somebody is going to fill it.
    of_ingresses: HashMap<(String, String), Vec<(ObjectKey, bool)>>,
    of_cert_manager: HashSet<ObjectKey>,
}

impl<'a> WishInputs<'a, '_> {
    fn is_left(&self, user: CertificateUser<'_>) -> bool {
        self.has_cert_manager && user.names_cert_manager()
    }

    fn named_secrets(&self) -> NamedSecrets {
        let mut named = NamedSecrets::default();
        for ingress in self.ingresses {
            let user = CertificateUser::ingress(&ingress.metadata);
            let (is_asking, is_left) = (user.asks(), self.is_left(user));
            for (host, secret) in find_tls_hosts(std::slice::from_ref(ingress)) {
                named.of_cert_manager.extend(is_left.then(|| secret.clone()));
                let place = (ingress.metadata.namespace.clone(), host);
                named.of_ingresses.entry(place).or_default().push((secret, is_asking || is_left));
            }
        }
        let left = self.gateways.iter().filter(|gateway| self.is_left(gateway.user));
        named.of_cert_manager.extend(left.flat_map(|gateway| &gateway.listeners).filter_map(|one| one.secret.clone()));
        named
    }

    fn wish(&self, user: CertificateUser<'a>, host: String, secret: ObjectKey) -> CertificateWish<'a> {
        let stored = (self.find_secret)(&secret);
        CertificateWish { user, host, secret, is_named: true, stored, obstacle: None }
    }

    fn wishes_of_ingress(&self, ingress: &'a Arc<Ingress>, named: &NamedSecrets) -> Vec<CertificateWish<'a>> {
        let user = CertificateUser::ingress(&ingress.metadata);
        let with_secret = find_tls_hosts(std::slice::from_ref(ingress)).into_iter();
        let mut wishes: Vec<_> = with_secret.map(|(host, secret)| self.wish(user, host, secret)).collect();

        let namespace = &ingress.metadata.namespace;
        for host in hosts_without_secret(ingress, self.redirects) {
            // One for each host: the Ingresses of a host share it, and a bad host has no neighbours.
            let secret = ObjectKey::new(namespace, &format!("acme-{host}"));
            let names = [wildcard_of(&host), host.clone()].into_iter().filter(|name| covers(name, &host));
            let mut others = names.filter_map(|name| named.of_ingresses.get(&(namespace.clone(), name))).flatten();
            let is_new = (self.find_secret)(&secret).is_none();
            if !others.any(|(other, is_promised)| (self.find_secret)(other).is_some() || (*is_promised && is_new)) {
                wishes.push(CertificateWish { is_named: false, ..self.wish(user, host.clone(), secret) });
            }
        }
        wishes
    }

    fn wishes_of_gateway(&self, gateway: &GatewayListeners<'a>) -> Vec<CertificateWish<'a>> {
        let user = gateway.user;
        if gateway.listeners.is_empty() {
            let obstacle = Some(WishRefusal::NoHttpsListener);
            return vec![CertificateWish { obstacle, ..self.wish(user, String::new(), ObjectKey::default()) }];
        }

        let mut wishes = Vec::new();
        for HttpsListener { host, secret } in &gateway.listeners {
            // A ReferenceGrant allows a Gateway to read a Secret, not to write it.
            let secret = secret.clone().filter(|secret| secret.namespace == user.metadata.namespace);
            let obstacle = (secret.is_none() && !host.is_empty()).then_some(WishRefusal::NoSecret);
            wishes.push(CertificateWish { obstacle, ..self.wish(user, host.clone(), secret.unwrap_or_default()) });
        }
        wishes
    }
}

/// The hosts that an Ingress asks for without naming a Secret. Traefik takes all hosts of the rules; `tls-acme` takes
/// them only if `spec.tls` chooses none. A name that redirects to one of them needs a certificate too.
fn hosts_without_secret(ingress: &Ingress, redirects: &[HostRedirect]) -> Vec<String> {
    let unnamed = || ingress.spec.tls.iter().filter(|tls| tls.secret_name.is_empty());
    let takes_rules = names_resolver(&ingress.metadata.annotations)
        || ingress.spec.tls.is_empty()
        || unnamed().any(|tls| tls.hosts.is_empty());

    let of_rules = ingress.spec.rules.iter().map(|rule| &rule.host).filter(|_| takes_rules);
    let mut hosts: Vec<_> = unnamed().flat_map(|tls| &tls.hosts).chain(of_rules).cloned().collect();
    if takes_rules && ingress.spec.rules.is_empty() && hosts.is_empty() {
        hosts.push(String::new());
    }
    for redirect in redirects.iter().filter(|one| one.owner.metadata.namespace == ingress.metadata.namespace) {
        if hosts.contains(&redirect.to) {
            hosts.push(redirect.from.clone());
        }
    }
    hosts.sort();
    hosts.dedup();
    hosts
}

/// The hosts for which Ingresses and Gateways ask, each with its Secret.
pub struct CertificateWishes<'a> {
    wishes: Vec<CertificateWish<'a>>,
    owners: &'a HostOwners,
}

/// What follows from the wishes.
#[derive(Default)]
pub struct JudgedWishes<'a> {
    pub requests: CertificateRequests,
    /// The hosts of `requests.refused`.
    pub refused_hosts: HashSet<String>,
    /// Why Coracle does not fill a Secret that is not left to cert-manager, with the remedy.
    pub unfilled: HashMap<ObjectKey, String>,
    pub notices: Vec<(CertificateUser<'a>, EventNotice)>,
}

impl<'a> CertificateWishes<'a> {
    pub fn new(inputs: &WishInputs<'a, '_>) -> Self {
        let ingresses: Vec<_> =
            inputs.ingresses.iter().filter(|ingress| CertificateUser::ingress(&ingress.metadata).asks()).collect();
        let gateways: Vec<_> = inputs.gateways.iter().filter(|gateway| gateway.user.asks()).collect();
        if ingresses.is_empty() && gateways.is_empty() {
            return Self { wishes: Vec::new(), owners: inputs.owners };
        }

        let named = inputs.named_secrets();
        let mut wishes: Vec<_> = ingresses.into_iter().flat_map(|one| inputs.wishes_of_ingress(one, &named)).collect();
        wishes.extend(gateways.into_iter().flat_map(|gateway| inputs.wishes_of_gateway(gateway)));

        for wish in wishes.iter_mut().filter(|wish| inputs.has_cert_manager && !wish.host.is_empty()) {
            // With a default issuer, cert-manager follows `tls-acme` too.
            let is_filled = wish.stored.as_ref().is_some_and(|it| it.metadata.annotations.certificate_name.is_some());
            if is_filled || wish.user.names_cert_manager() || named.of_cert_manager.contains(&wish.secret) {
                wish.obstacle = Some(WishRefusal::LeftToCertManager);
            }
        }
        Self { wishes, owners: inputs.owners }
    }

    /// The hosts whose Secret exists although no `spec.tls` names it.
    pub fn unnamed_secrets(&self) -> impl Iterator<Item = (String, ObjectKey)> {
        let unnamed = self.wishes.iter().filter(|wish| !wish.is_named && wish.stored.is_some());
        unnamed.filter(|wish| self.find_bad_host(wish).is_none()).map(|wish| (wish.host.clone(), wish.secret.clone()))
    }

    fn find_bad_host(&self, wish: &CertificateWish<'_>) -> Option<WishRefusal> {
        let host = &wish.host;
        match self.owners.namespace_serving(host) {
            _ if host.is_empty() => Some(WishRefusal::NoHost),
            _ if host.starts_with('*') => Some(WishRefusal::Wildcard),
            _ if !is_dns1123_subdomain(host).is_empty() => Some(WishRefusal::InvalidHost),
            None => Some(WishRefusal::NoRule),
            Some(owner) if owner == wish.user.metadata.namespace => None,
            Some(owner) => Some(match self.owners.find_reservation(host) {
                Some(secret) => WishRefusal::Reserved(secret),
                None => WishRefusal::OtherOwner(owner.to_owned()),
            }),
        }
    }

    /// `has_other_certificate` tells whether clients get a certificate for a host that Coracle has not fetched. A refusal
    /// is no problem then, and neither if another object gets the host's certificate.
    pub fn judge(&self, mode: AcmeMode<'_>, has_other_certificate: impl Fn(&str) -> bool) -> JudgedWishes<'a> {
        let mut wanted = BTreeMap::new();
        let refusals: Vec<_> =
            self.wishes.iter().filter_map(|wish| Some((wish, self.add(wish, mode, &mut wanted).err()?))).collect();
        let wanted_hosts: HashSet<_> = wanted.values().flat_map(|request| request.hosts.keys()).collect();

        let mut judged = JudgedWishes::default();
        for (wish, refusal) in refusals {
            let is_served = has_other_certificate(&wish.host);
            let is_left = matches!(refusal, WishRefusal::LeftToCertManager);
            if is_served && is_left {
                continue;
            }

            let (message, remedy) = (refusal.message(wish), refusal.remedy(wish));
            let text = format!("{message}. {remedy}");
            if !is_left {
                judged.unfilled.entry(wish.secret.clone()).or_insert_with(|| text.clone());
            }
            judged.notices.push((wish.user, EventNotice::NoCertificate(text)));
            let is_problem = matches!(mode, AcmeMode::On(_)) && refusal.is_problem(wish);
            if is_problem && !is_served && !wanted_hosts.contains(&wish.host) {
                let CertificateUser { kind, metadata } = wish.user;
                let (namespace, ingress) = (metadata.namespace.clone(), metadata.name.clone());
                judged.requests.refused.push(MissingCertificate { namespace, kind, ingress, message, remedy });
                judged.refused_hosts.insert(wish.host.clone());
            }
        }
        judged.requests.wanted = wanted.into_values().collect();
        judged
    }

    fn add(
        &self,
        wish: &CertificateWish<'_>,
        mode: AcmeMode<'_>,
        wanted: &mut BTreeMap<ObjectKey, CertificateRequest>,
    ) -> Result<(), WishRefusal> {
        wish.obstacle.clone().map_or(Ok(()), Err)?;
        let directory = match mode {
            AcmeMode::On(directory) => directory,
            AcmeMode::Off => return Err(WishRefusal::Off),
            AcmeMode::Rehearsal => return Err(WishRefusal::Rehearsal),
        };
        self.find_bad_host(wish).map_or(Ok(()), Err)?;
        let contents = wish.stored.as_deref().map(contents_of);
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

        let CertificateUser { kind, metadata } = wish.user;
        let asker = AskingIngress { kind, name: metadata.name.clone(), uid: metadata.uid.clone() };
        let askers = request.hosts.entry(wish.host.clone()).or_default();
        if !askers.contains(&asker) {
            askers.push(asker);
        }
        Ok(())
    }
}

pub fn contents_of(secret: &Secret) -> TlsContents<'_> {
    TlsContents {
        mark: secret.metadata.annotations.acme_mark.as_deref(),
        chain: &secret.data.certificate.0,
        key: &secret.data.key.0,
    }
}
