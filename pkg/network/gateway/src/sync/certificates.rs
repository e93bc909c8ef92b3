//! The steps of an update that concern the owners of hosts and their certificates.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

use acme::CertificateRequests;
use client::ObjectKey;
use gateway_proxy::certificates::ServerNames;
use gateway_proxy::notices::PendingNotices;
use gateway_proxy::routes::PortRoutes;
use gateway_proxy::site::ListenerAddress;
use gateway_proxy::types::{Ingress, Secret};

use super::{IngressPorts, RouteController};
use crate::certificate_review::{CertificateReview, ReviewedCertificates};
use crate::certificate_wishes::{AcmeMode, CertificateWishes, GatewayListeners, WishInputs};
use crate::gateway_api::{GatewayApiSnapshot, GatewayPlan};
use crate::host_owners::HostOwners;
use crate::path_routes::ServedIngresses;
use crate::served_certificates::{CertificateFault, TlsHost};
use crate::{ingress_certificates, wildcard_certificates, wildcard_owners};

pub(super) type Sites = BTreeMap<ListenerAddress, Option<ServerNames>>;

impl RouteController {
    fn find_secret(&self, key: &ObjectKey) -> Option<Arc<Secret>> {
        self.sources.as_ref()?.secrets.get_key(key)
    }

    fn has_cert_manager(&self) -> bool {
        self.sources.as_ref().is_some_and(|sources| sources.certificates.has_cert_manager())
    }

    pub(super) fn find_owners(
        &mut self,
        ingresses: &[Arc<Ingress>],
        snapshot: Option<&GatewayApiSnapshot>,
        findings: &mut PendingNotices,
    ) -> HostOwners {
        let cache = &mut self.certificates;
        let holders = self.sources.as_mut().map(|sources| sources.certificates.holders(&sources.secrets, cache));
        let holders = holders.unwrap_or_default();
        let addresses = self.gateway_api.addresses();
        let of_gateways = snapshot.map(|snapshot| snapshot.shared_hosts(&addresses)).unwrap_or_default();
        let wildcards = wildcard_owners::find_rights(ingresses, of_gateways, &holders, findings);
        let mut owners = HostOwners::new(ingresses, holders, wildcards);
        if let Some(snapshot) = snapshot {
            snapshot.claim_hosts(&mut owners, &addresses);
        }
        owners
    }

    pub(super) fn find_wishes<'a>(
        &self,
        served: &ServedIngresses<'a>,
        gateways: &[GatewayListeners<'a>],
    ) -> CertificateWishes<'a> {
        CertificateWishes::new(&WishInputs {
            ingresses: served.all,
            redirects: served.redirects,
            gateways,
            owners: served.owners,
            has_cert_manager: self.has_cert_manager(),
            find_secret: &|key| self.find_secret(key),
        })
    }

    pub(super) fn add_ingress_sites(
        &mut self,
        served: &ServedIngresses<'_>,
        wishes: &CertificateWishes<'_>,
        sites: &mut Sites,
    ) {
        let Some(sources) = self.sources.as_ref().filter(|_| !served.all.is_empty()) else { return };
        let fallback = self.self_signed.clone();
        let mut names =
            ingress_certificates::server_names(served, wishes, &sources.secrets, &mut self.certificates, fallback);
        // A Gateway may have the right certificate.
        names.fallback.take_if(|_| self.is_partial);

        let IngressPorts { http, https } = self.ingress_ports;
        sites.extend([(ListenerAddress::shared(http), None), (ListenerAddress::shared(https), Some(names))]);
    }

    pub(super) fn withhold_certificates(
        &mut self,
        served: &ServedIngresses<'_>,
        plan: Option<&GatewayPlan<'_>>,
        sites: &mut Sites,
        findings: &mut PendingNotices,
    ) {
        let https = ListenerAddress::shared(self.ingress_ports.https);
        let (Some(sources), Some(Some(names))) = (&self.sources, sites.get_mut(&https)) else { return };
        let mut all = ingress_certificates::wildcard_certificates(served, &sources.secrets, &mut self.certificates);
        all.extend(plan.into_iter().flat_map(|plan| plan.wildcard_certificates(https)));
        wildcard_certificates::withhold_certificates(served, &all, names, &self.self_signed, findings);
    }

    /// The hosts for which this gateway ends TLS.
    pub(super) fn find_tls_hosts<'a>(
        &self,
        served: &ServedIngresses<'a>,
        plan: Option<&GatewayPlan<'a>>,
        routes: &HashMap<ListenerAddress, PortRoutes>,
    ) -> Vec<TlsHost<'a>> {
        let https = ListenerAddress::shared(self.ingress_ports.https);
        let mut hosts = ingress_certificates::tls_hosts(served, https, &self.certificates);
        hosts.extend(plan.into_iter().flat_map(GatewayPlan::tls_hosts));
        hosts.retain(|one| routes.get(&one.site).is_none_or(|port| !port.passthrough.contains_key(&one.host)));
        hosts
    }

    pub(super) fn review_certificates(
        &self,
        served: &ServedIngresses<'_>,
        gateways: &[GatewayListeners<'_>],
        wishes: &CertificateWishes<'_>,
        tls_hosts: &[TlsHost<'_>],
        sites: &Sites,
        findings: &mut PendingNotices,
    ) -> ReviewedCertificates {
        let mode = match &self.config.acme {
            Some(acme) => AcmeMode::On(&acme.directory),
            None if self.config.is_rehearsal => AcmeMode::Rehearsal,
            None => AcmeMode::Off,
        };
        let review = CertificateReview {
            served,
            gateways,
            wishes,
            tls_hosts,
            sites,
            cache: &self.certificates,
            find_secret: &|key| self.find_secret(key),
            mode,
            has_cert_manager: self.has_cert_manager(),
        };
        review.run(findings)
    }

    /// Opens the port for HTTP at the addresses of the Gateways that get certificates. It opens on the nodes' addresses too,
    /// because that is the port whose state tells the leader that this server answers challenges.
    pub(super) fn add_challenge_sites(
        &self,
        plan: &GatewayPlan<'_>,
        reviewed: &ReviewedCertificates,
        sites: &mut Sites,
    ) {
        let port = self.ingress_ports.http;
        for gateway in reviewed.asking_gateways() {
            for site in plan.challenge_sites(&gateway, port).chain([ListenerAddress::shared(port)]) {
                sites.entry(site).or_insert(None);
            }
        }
    }

    /// Nothing is ordered while objects are unread, because one of them may give a host to another namespace.
    pub fn publish_certificates(&self, requests: CertificateRequests, faults: Vec<CertificateFault>) {
        let is_known = !self.is_partial && self.sources.as_ref().is_none_or(|sources| sources.certificates.is_known());
        let requests = if is_known { requests } else { CertificateRequests::default() };
        if let Some(acme) = self.config.acme.as_ref().filter(|acme| **acme.requests.borrow() != requests) {
            acme.requests.send_replace(Arc::new(requests));
        }
        self.config.certificate_faults.send_replace(faults);
    }
}
