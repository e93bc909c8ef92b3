//! The certificates that the hosts of Ingresses have.

use std::collections::BTreeSet;
use std::sync::Arc;

use client::{ObjectKey, Store};
use gateway_proxy::certificates::{SecretCache, ServerNames};
use gateway_proxy::hosts::covers;
use gateway_proxy::site::ListenerAddress;
use gateway_proxy::types::{Ingress, IngressTls, Secret};
use rustls::sign::CertifiedKey;

use crate::acme_annotations::CertificateUser;
use crate::certificate_wishes::CertificateWishes;
use crate::compile::{PathClaim, find_tls_hosts};
use crate::path_routes::ServedIngresses;
use crate::served_certificates::{TlsHost, UnusableSecret};
use crate::wildcard_owners::WildcardCertificate;

pub fn server_names(
    served: &ServedIngresses<'_>,
    wishes: &CertificateWishes<'_>,
    secrets: &Store<Secret>,
    cache: &mut SecretCache,
    fallback: Arc<CertifiedKey>,
) -> ServerNames {
    let find = |secret: &ObjectKey| secrets.get_key(secret);
    let mut hosts = find_tls_hosts(served.all);
    hosts.extend(wishes.unnamed_secrets());
    hosts.retain(|(_, secret)| cache.get(secret, find(secret).as_deref()).is_ok());
    served.owners.keep_own_certificates(&mut hosts);

    let mut names = ServerNames::of_ingresses(&hosts, fallback, cache, find);
    hosts.retain(|(host, secret)| served.owners.is_guest(host, &secret.namespace));
    names.hosts_of_guests.extend(hosts.into_iter().map(|(host, _)| host));
    names
}

pub fn wildcard_certificates<'a>(
    served: &ServedIngresses<'a>,
    secrets: &Store<Secret>,
    cache: &mut SecretCache,
) -> Vec<WildcardCertificate<'a>> {
    let mut found = Vec::new();
    for ingress in served.all.iter().filter(|ingress| !ingress.spec.tls.is_empty()) {
        let user = CertificateUser::ingress(&ingress.metadata);
        let hosts = find_tls_hosts(std::slice::from_ref(ingress)).into_iter();
        for (host, secret) in hosts.filter(|(host, _)| host.starts_with("*.")) {
            let key = cache.get(&secret, secrets.get_key(&secret).as_deref());
            found.extend(key.ok().map(|key| WildcardCertificate { host, user, key }));
        }
    }
    found
}

/// The hosts that the Ingresses serve at their port for HTTPS. `cache` has seen [`server_names`] in this round.
pub fn tls_hosts<'a>(served: &ServedIngresses<'a>, site: ListenerAddress, cache: &SecretCache) -> Vec<TlsHost<'a>> {
    let mut found = Vec::new();
    for ingress in served.all {
        let user = CertificateUser::ingress(&ingress.metadata);
        for host in served_hosts(served, ingress) {
            let mut entries = ingress.spec.tls.iter().filter(|tls| applies_to(tls, host)).peekable();
            let has_tls = entries.peek().is_some();
            let unusable = entries.find_map(|tls| find_unusable(ingress, tls, cache));
            found.push(TlsHost { user, site, host: host.to_ascii_lowercase(), has_tls, unusable });
        }
    }
    for redirect in served.redirects {
        let user = CertificateUser::ingress(&redirect.owner.metadata);
        found.push(TlsHost { user, site, host: redirect.from.clone(), has_tls: false, unusable: None });
    }
    found
}

/// The hosts of its rules, and the single names in `spec.tls` that some rule serves.
fn served_hosts<'a>(served: &ServedIngresses<'_>, ingress: &'a Ingress) -> BTreeSet<&'a str> {
    let serves_all = PathClaim::of_all(ingress).any(|claim| claim.host.is_empty());
    let listed = ingress.spec.tls.iter().flat_map(|tls| &tls.hosts).filter(|host| !host.starts_with('*'));
    let listed = listed.filter(|host| serves_all || served.owners.namespace_serving(host).is_some());

    let mut hosts: BTreeSet<_> = ingress.spec.rules.iter().map(|rule| rule.host.as_str()).collect();
    hosts.extend(listed.map(String::as_str).chain(ingress.spec.rules.is_empty().then_some("")));
    hosts
}

fn applies_to(tls: &IngressTls, host: &str) -> bool {
    tls.hosts.is_empty() || tls.hosts.iter().any(|name| covers(name, host))
}

fn find_unusable(ingress: &Ingress, tls: &IngressTls, cache: &SecretCache) -> Option<UnusableSecret> {
    let secret = ObjectKey::new(&ingress.metadata.namespace, &tls.secret_name);
    let cause = format!("Secret {secret}: {}", cache.find_unusable(&secret)?);
    Some(UnusableSecret { secret: Some(secret), cause })
}
