//! Keeps the certificate of a wildcard from the Ingresses of namespaces that it is not shared with. No I/O.

use std::sync::Arc;

use gateway_proxy::certificates::ServerNames;
use gateway_proxy::hosts::ByHost;
use gateway_proxy::notices::{EventNotice, PendingNotices};
use rustls::sign::CertifiedKey;

use crate::path_routes::ServedIngresses;
use crate::wildcard_owners::{WildcardCertificate, sharing_remedy};

/// Gives each host of an Ingress a wildcard certificate that its namespace may use, or else the self-signed one.
pub fn withhold_certificates(
    served: &ServedIngresses<'_>,
    certificates: &[WildcardCertificate<'_>],
    names: &mut ServerNames,
    self_signed: &Arc<CertifiedKey>,
    findings: &mut PendingNotices,
) {
    let mut by_host = ByHost::with_long_wildcards();
    certificates.iter().for_each(|one| by_host.entry(&one.host, Vec::new).push(one));

    for ingress in served.all.iter().filter(|_| !certificates.is_empty()) {
        let namespace = ingress.metadata.namespace.as_str();
        let hosts = ingress.spec.rules.iter().map(|rule| rule.host.as_str());
        for host in hosts.filter(|host| served.owners.namespace_of(host) == Some(namespace)) {
            let is_served =
                |one: &&WildcardCertificate<'_>| names.find(host).is_some_and(|key| Arc::ptr_eq(key, &one.key));
            let all = by_host.find(host).flat_map(|(_, all)| all).copied();
            let (usable, foreign): (Vec<_>, Vec<_>) =
                all.partition(|one| one.is_for(host, namespace, &served.owners.wildcards));
            let Some(lender) = foreign.into_iter().find(is_served).filter(|_| !usable.iter().any(is_served)) else {
                continue;
            };

            let key = usable.first().map_or(self_signed, |one| &one.key);
            *names.ingresses.entry(host, || key.clone()) = key.clone();
            names.hosts_of_guests.remove(host);
            findings.add(ingress, usable.is_empty().then(|| describe_withheld(host, lender, namespace)));
        }
    }
}

fn describe_withheld(host: &str, certificate: &WildcardCertificate<'_>, guest: &str) -> EventNotice {
    let (kind, owner) = (certificate.user.kind.name(), certificate.user.metadata);
    EventNotice::Withheld {
        cause: format!(
            "{host} does not get the certificate for {}, which belongs to the {kind} {}",
            certificate.host,
            owner.key()
        ),
        remedy: sharing_remedy(kind, &owner.namespace, &owner.name, guest),
    }
}
