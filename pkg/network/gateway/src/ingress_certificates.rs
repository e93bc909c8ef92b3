//! The certificates that the hosts of Ingresses have, and those that have to be fetched.

use std::collections::HashSet;
use std::sync::Arc;

use acme::CertificateRequests;
use client::{ObjectKey, Store};
use gateway_proxy::certificates::{SecretCache, ServerNames};
use gateway_proxy::notices::{EventNotice, PendingNotices};
use gateway_proxy::types::Secret;
use rustls::sign::CertifiedKey;

use crate::certificate_wishes::{CertificateWishes, find_unreadable_wish};
use crate::compile::find_tls_hosts;
use crate::path_routes::ServedIngresses;

/// `directory` is that of the CA, if ACME is on.
pub fn find(
    served: &ServedIngresses<'_>,
    secrets: &Store<Secret>,
    cache: &mut SecretCache,
    fallback: Arc<CertifiedKey>,
    directory: Option<&str>,
    findings: &mut PendingNotices,
) -> (ServerNames, CertificateRequests) {
    let find = |secret: &ObjectKey| secrets.get_key(secret);
    let wishes = CertificateWishes::new(served.all, served.owners, &find);
    let mut hosts = find_tls_hosts(served.all);
    hosts.extend(wishes.unnamed_secrets());
    hosts.retain(|(_, secret)| cache.get(secret, find(secret).as_deref()).is_ok());
    served.owners.keep_own_certificates(&mut hosts);

    let mut names = ServerNames::of_ingresses(&hosts, fallback, cache, find);
    hosts.retain(|(host, secret)| served.owners.namespace_of(host).is_some_and(|owner| owner != secret.namespace));
    names.hosts_of_guests.extend(hosts.into_iter().map(|(host, _)| host));

    let judged =
        wishes.judge(directory, |secret, host| find(secret).is_some() && cache.find_fault(secret, host).is_none());
    for (ingress, notice) in judged.notices {
        findings.add(ingress, [notice]);
    }

    // The orders report on these Secrets.
    let wanted = judged.requests.wanted.iter();
    let ordered: HashSet<_> = wanted.map(|request| ObjectKey::new(&request.namespace, &request.secret)).collect();
    for ingress in served.all {
        let mut hosts = find_tls_hosts(std::slice::from_ref(ingress));
        hosts.retain(|(_, secret)| !ordered.contains(secret) || find(secret).is_some());
        let faults = hosts.iter().filter_map(|(host, secret)| cache.find_fault(secret, host));
        findings.add(ingress, faults.map(EventNotice::BadCertificate).chain(find_unreadable_wish(ingress)));
    }
    (names, judged.requests)
}
