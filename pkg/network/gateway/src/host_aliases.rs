//! Further names of a host: `server-alias` and `from-to-www-redirect` of ingress-nginx.

use std::collections::HashSet;
use std::sync::Arc;

use gateway_proxy::annotation_reader::NGINX;
use gateway_proxy::hosts::covers;
use gateway_proxy::notices::{EventNotice, PendingNotices};
use gateway_proxy::types::{Ingress, IngressRule};

use crate::annotations::IngressSettings;
use crate::class::OwnClasses;

/// A host that only sends its clients to another.
pub struct HostRedirect {
    pub owner: Arc<Ingress>,
    pub from: String,
    pub to: String,
}

/// Gives each alias the rules and certificates that any Ingress has for its host, so that it has the protections too.
pub fn expand(
    ingresses: &mut [Arc<Ingress>],
    classes: &OwnClasses,
    findings: &mut PendingNotices,
) -> Vec<HostRedirect> {
    let keys = ["server-alias", "from-to-www-redirect"].map(|name| format!("{NGINX}{name}"));
    let has_key = |ingress: &&Arc<Ingress>| keys.iter().any(|key| ingress.metadata.annotations.contains_key(key));
    let owners: Vec<_> = ingresses.iter().filter(has_key).cloned().collect();
    let mut redirects = Vec::new();
    if owners.is_empty() {
        return redirects;
    }
    let rules = ingresses.iter().flat_map(|ingress| &ingress.spec.rules);
    let mut taken: HashSet<String> = rules.map(|rule| rule.host.clone()).collect();
    for owner in owners {
        let settings = IngressSettings::read(&owner.metadata.annotations, classes.dialect(&owner).unwrap_or_default());
        let hosts = || owner.spec.rules.iter().map(|rule| &rule.host).filter(|host| !host.is_empty());
        for (alias, host) in settings.aliases.iter().filter_map(|alias| Some((alias, hosts().next()?))) {
            if taken.insert(alias.clone()) {
                ingresses.iter_mut().for_each(|ingress| copy_rules(ingress, host, alias));
            } else if !hosts().any(|own| own == alias) {
                findings.add(&owner, [EventNotice::Ignored(format!("the alias {alias} is a host of another Ingress"))]);
            }
        }
        for host in hosts().filter(|host| settings.redirects_www && !host.starts_with('*')) {
            let from = host.strip_prefix("www.").map_or_else(|| format!("www.{host}"), str::to_owned);
            if taken.insert(from.clone()) {
                ingresses.iter_mut().for_each(|ingress| share_certificates(ingress, host, &from));
                redirects.push(HostRedirect { owner: owner.clone(), from, to: host.clone() });
            }
        }
    }
    redirects
}

fn copy_rules(ingress: &mut Arc<Ingress>, host: &str, alias: &str) {
    let of_host = ingress.spec.rules.iter().filter(|rule| rule.host == host);
    let copies: Vec<_> = of_host.map(|rule| IngressRule { host: alias.to_owned(), ..rule.clone() }).collect();
    if !copies.is_empty() {
        Arc::make_mut(ingress).spec.rules.extend(copies);
    }
    share_certificates(ingress, host, alias);
}

fn share_certificates(ingress: &mut Arc<Ingress>, host: &str, alias: &str) {
    let names = |hosts: &[String], wanted| hosts.iter().any(|name| covers(name, wanted));
    let found = ingress.spec.tls.iter().position(|tls| names(&tls.hosts, host) && !names(&tls.hosts, alias));
    if let Some(place) = found {
        Arc::make_mut(ingress).spec.tls[place].hosts.push(alias.to_owned());
    }
}
