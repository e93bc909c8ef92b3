//! Compares the certificates that clients get with those that Ingresses and Gateways want. The results are the orders, the
//! problems of the status, and Events. No I/O.

use std::collections::{BTreeMap, HashMap, HashSet};
use std::sync::Arc;

use acme::{AskerKind, CertificateRequest, CertificateRequests};
use apimachinery::validation::is_dns1123_subdomain;
use client::ObjectKey;
use gateway_proxy::certificates::{SecretCache, ServerNames};
use gateway_proxy::notices::{EventNotice, PendingNotices};
use gateway_proxy::owner::ChallengeRights;
use gateway_proxy::site::ListenerAddress;
use gateway_proxy::types::Secret;

use crate::acme_annotations::CertificateUser;
use crate::certificate_wishes::{AcmeMode, CertificateWishes, FindSecret, GatewayListeners, JudgedWishes, contents_of};
use crate::compile::{PathClaim, find_tls_hosts};
use crate::path_routes::ServedIngresses;
use crate::served_certificates::{CertificateFault, CertificateFaults, CertificateMaker, ServedCertificate, TlsHost};

pub struct CertificateReview<'a> {
    pub served: &'a ServedIngresses<'a>,
    pub gateways: &'a [GatewayListeners<'a>],
    pub wishes: &'a CertificateWishes<'a>,
    pub tls_hosts: &'a [TlsHost<'a>],
    /// All sites, with the certificates that they are about to serve.
    pub sites: &'a BTreeMap<ListenerAddress, Option<ServerNames>>,
    pub cache: &'a SecretCache,
    pub find_secret: &'a FindSecret<'a>,
    pub mode: AcmeMode<'a>,
    pub has_cert_manager: bool,
}

pub struct ReviewedCertificates {
    pub requests: CertificateRequests,
    pub faults: Vec<CertificateFault>,
    pub challenge_rights: ChallengeRights,
}

impl ReviewedCertificates {
    /// The Gateways for which certificates are ordered.
    pub fn asking_gateways(&self) -> HashSet<ObjectKey> {
        let mut gateways = HashSet::new();
        for request in &self.requests.wanted {
            let askers = request.hosts.values().flatten().filter(|asker| asker.kind == AskerKind::Gateway);
            gateways.extend(askers.map(|asker| ObjectKey::new(&request.namespace, &asker.name)));
        }
        gateways
    }
}

/// Tells which Secret a client gets, by the same lookup as a handshake.
struct ClientView<'a> {
    sites: &'a BTreeMap<ListenerAddress, Option<ServerNames>>,
    /// By the address of the key in memory.
    certificates: HashMap<usize, ServedCertificate<'a>>,
}

impl<'a> ClientView<'a> {
    fn new(review: &CertificateReview<'a>) -> Self {
        let certificates = review.cache.readable().map(|(secret, key, facts)| {
            let maker = (review.find_secret)(secret).as_deref().map_or(CertificateMaker::Other, maker_of);
            (Arc::as_ptr(key).addr(), ServedCertificate { secret, facts, maker })
        });
        Self { sites: review.sites, certificates: certificates.collect() }
    }

    fn find(&self, site: &ListenerAddress, host: &str) -> Option<&ServedCertificate<'a>> {
        let key = self.sites.get(site)?.as_ref()?.find(host)?;
        self.certificates.get(&Arc::as_ptr(key).addr())
    }

    fn has_other_certificate(&self, host: &str) -> bool {
        let mut served = self.sites.keys().filter_map(|site| self.find(site, host));
        served.any(|certificate| certificate.maker != CertificateMaker::Coracle && certificate.is_for(host))
    }
}

fn maker_of(secret: &Secret) -> CertificateMaker {
    match &secret.metadata.annotations.certificate_name {
        _ if contents_of(secret).is_own() => CertificateMaker::Coracle,
        Some(name) if is_dns1123_subdomain(name).is_empty() => CertificateMaker::CertManager(name.to_string()),
        _ => CertificateMaker::Other,
    }
}

/// Whether the orders of this request already report on what the clients of `host` get.
fn is_reported_by(request: &CertificateRequest, host: &str, served: Option<&ServedCertificate<'_>>) -> bool {
    match served.filter(|served| served.is_for(host)) {
        Some(served) => *served.secret == ObjectKey::new(&request.namespace, &request.secret),
        None => request.certificate_of(host).is_none(),
    }
}

impl CertificateReview<'_> {
    pub fn run(&self, findings: &mut PendingNotices) -> ReviewedCertificates {
        let view = ClientView::new(self);
        let JudgedWishes { requests, refused_hosts, unfilled, notices } =
            self.wishes.judge(self.mode, |host| view.has_other_certificate(host));
        for (user, notice) in notices {
            user.report(findings, [notice]);
        }

        let mut ordered = HashMap::<&str, Vec<_>>::new();
        for request in &requests.wanted {
            for host in request.hosts.keys() {
                ordered.entry(host).or_default().push(request);
            }
        }
        let mut faults = CertificateFaults::new(self.cache.now(), self.has_cert_manager);
        for host in self.tls_hosts.iter().filter(|host| !refused_hosts.contains(&host.host)) {
            let served = view.find(&host.site, &host.host);
            let mut orders = ordered.get(host.host.as_str()).into_iter().flatten();
            if !orders.any(|request| is_reported_by(request, &host.host, served)) {
                faults.check(host, served);
            }
        }

        let challenge_rights = self.served.owners.challenge_rights(&ordered.into_keys().collect());
        self.report_ingresses(&requests, &challenge_rights, findings);
        for gateway in self.gateways {
            gateway.user.report(findings, gateway.user.find_unreadable_wish().map(EventNotice::NoCertificate));
        }
        ReviewedCertificates { requests, faults: faults.describe(&unfilled), challenge_rights }
    }

    fn report_ingresses(
        &self,
        requests: &CertificateRequests,
        rights: &ChallengeRights,
        findings: &mut PendingNotices,
    ) {
        // The orders report on these Secrets.
        let ordered: HashSet<_> =
            requests.wanted.iter().map(|request| ObjectKey::new(&request.namespace, &request.secret)).collect();
        for ingress in self.served.all {
            let mut hosts = find_tls_hosts(std::slice::from_ref(ingress));
            hosts.retain(|(_, secret)| !ordered.contains(secret) || (self.find_secret)(secret).is_some());
            let faults = hosts.iter().filter_map(|(host, secret)| self.cache.find_fault(secret, host));
            findings.add(ingress, faults.map(EventNotice::BadCertificate));
            let unreadable = CertificateUser::ingress(&ingress.metadata).find_unreadable_wish();
            findings.add(ingress, unreadable.map(EventNotice::NoCertificate));

            for claim in PathClaim::of_paths(ingress).filter(PathClaim::is_challenge) {
                let path = claim.location().text;
                findings.add(ingress, rights.find_refusal(claim.host, &path, &ingress.metadata.namespace));
            }
        }
    }
}
