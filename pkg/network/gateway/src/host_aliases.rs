//! Further names of a host: `server-alias` and `from-to-www-redirect` of ingress-nginx.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;

use gateway_proxy::annotation_reader::NGINX;
use gateway_proxy::hosts::covers;
use gateway_proxy::notices::{EventNotice, PendingNotices};
use gateway_proxy::owner::NamespaceList;
use gateway_proxy::types::{Ingress, IngressRule, IngressTls};

use crate::acme_annotations::CertificateUser;
use crate::annotations::IngressSettings;
use crate::budget::{RouteBudget, rules_size};
use crate::class::OwnClasses;
use crate::host_owners::{HostClaim, HostOwners, shared_with};
use crate::wildcard_owners::HostUse;

/// A host that only sends its clients to another.
pub struct HostRedirect {
    pub owner: Arc<Ingress>,
    pub from: String,
    pub to: String,
}

/// The places of a host's Ingresses in the list of all, by namespace.
type HostUsers = BTreeMap<String, BTreeSet<usize>>;

/// Gives each alias the rules and certificates of its host, so that it has the protections too. Only the owner of the
/// host gets those of other namespaces.
pub fn expand(
    ingresses: &mut [Arc<Ingress>],
    classes: &OwnClasses,
    owners: &mut HostOwners,
    budget: &mut RouteBudget,
    findings: &mut PendingNotices,
) -> Vec<HostRedirect> {
    let keys = ["server-alias", "from-to-www-redirect"].map(|name| format!("{NGINX}{name}"));
    let has_key = |ingress: &&Arc<Ingress>| keys.iter().any(|key| ingress.metadata.annotations.contains_key(key));
    let askers: Vec<_> = ingresses.iter().filter(has_key).cloned().collect();
    let mut redirects = Vec::new();
    if askers.is_empty() {
        return redirects;
    }

    let mut users = HashMap::<String, HostUsers>::new();
    for (place, ingress) in ingresses.iter().enumerate() {
        for rule in &ingress.spec.rules {
            users
                .entry(rule.host.clone())
                .or_default()
                .entry(ingress.metadata.namespace.clone())
                .or_default()
                .insert(place);
        }
    }

    let mut expansion = AliasExpansion { ingresses, users: &users, owners, budget, findings };
    for asker in askers {
        let settings = IngressSettings::read(&asker.metadata.annotations, classes.dialect(&asker).unwrap_or_default());
        let trusted = shared_with(&asker.metadata);
        let hosts = || asker.spec.rules.iter().map(|rule| &rule.host).filter(|host| !host.is_empty());
        if let Some(host) = hosts().next() {
            expansion.add_aliases(&asker, host, &settings.aliases, &trusted);
        }
        for host in hosts().filter(|host| settings.redirects_www && !host.starts_with('*')) {
            let from = other_www_name(host);
            if expansion.claim(&asker, &from, &trusted) {
                for place in &users[host][&asker.metadata.namespace] {
                    share_certificate_with_redirect(&mut expansion.ingresses[*place], host, &from);
                }
                redirects.push(HostRedirect { owner: asker.clone(), from, to: host.clone() });
            } else if expansion.owners.is_guest(&from, &asker.metadata.namespace) {
                let why = format!("from-to-www-redirect needs {from}, which belongs to another namespace");
                expansion.findings.add(&asker, [EventNotice::Ignored(why)]);
            }
        }
    }
    redirects
}

pub fn other_www_name(host: &str) -> String {
    host.strip_prefix("www.").map_or_else(|| format!("www.{host}"), str::to_owned)
}

struct AliasExpansion<'a> {
    ingresses: &'a mut [Arc<Ingress>],
    users: &'a HashMap<String, HostUsers>,
    owners: &'a mut HostOwners,
    budget: &'a mut RouteBudget,
    findings: &'a mut PendingNotices,
}

impl AliasExpansion<'_> {
    /// A name is free unless the same namespace or an older Ingress has it.
    fn claim(&mut self, asker: &Ingress, name: &str, trusted: &[NamespaceList]) -> bool {
        let is_own = self.users.get(name).is_some_and(|users| users.contains_key(&asker.metadata.namespace));
        let asks = CertificateUser::ingress(&asker.metadata).asks();
        let claim = HostClaim { host: name, by: &asker.metadata, has_root: true, asks, trusted };
        !is_own
            && HostUse::of_ingress(name, &asker.metadata).enter(&mut self.owners.wildcards, None, self.findings)
            && self.owners.claim(claim)
    }

    fn add_aliases(&mut self, asker: &Ingress, host: &str, aliases: &[String], trusted: &[NamespaceList]) {
        let own = &asker.metadata.namespace;
        let users = &self.users[host];
        if aliases.is_empty() || !self.charge(asker, host, own, aliases.len()) {
            return;
        }

        let (free, taken): (Vec<_>, Vec<_>) = aliases.iter().partition(|alias| self.claim(asker, alias, trusted));
        let of_others = taken.iter().filter(|alias| asker.spec.rules.iter().all(|rule| rule.host != ***alias));
        let notices =
            of_others.map(|alias| EventNotice::Ignored(format!("the alias {alias} is a host of another Ingress")));
        self.findings.add(asker, notices);

        let is_owner = self.owners.namespace_of(host) == Some(own);
        for (namespace, places) in users {
            // An authentication service may have other rules for another name.
            let has_auth_url =
                |place: &usize| self.ingresses[*place].metadata.annotations.contains_key(&format!("{NGINX}auth-url"));
            let may_copy = is_owner && !places.iter().any(has_auth_url);
            if namespace == own || (may_copy && self.charge(asker, host, namespace, free.len())) {
                for place in places {
                    copy_rules(&mut self.ingresses[*place], host, &free);
                }
            }
        }
    }

    /// A namespace gets copies of all its rules or of none: a missing one could be the protection of another.
    fn charge(&mut self, asker: &Ingress, host: &str, namespace: &str, aliases: usize) -> bool {
        let of_host = self.users[host][namespace].iter().map(|place| &self.ingresses[*place]);
        let sizes =
            of_host.map(|ingress| rules_size(ingress, ingress.spec.rules.iter().filter(|rule| rule.host == host)));
        let Err(error) = self.budget.charge(namespace, sizes.sum::<usize>() * aliases) else { return true };

        self.findings
            .add(asker, [EventNotice::TooLarge(format!("server-alias for the paths of {namespace}: {error}"))]);
        false
    }
}

fn copy_rules(ingress: &mut Arc<Ingress>, host: &str, aliases: &[&String]) {
    let mut copies = Vec::new();
    for rule in ingress.spec.rules.iter().filter(|rule| rule.host == host) {
        copies.extend(aliases.iter().map(|alias| IngressRule { host: (*alias).clone(), ..rule.clone() }));
    }
    Arc::make_mut(ingress).spec.rules.extend(copies);
    share_certificate(ingress, host, aliases);
}

/// An entry of `spec.tls` without hosts stands for those of the rules, and a redirect has no rule.
fn share_certificate_with_redirect(ingress: &mut Arc<Ingress>, host: &str, from: &String) {
    share_certificate(ingress, host, &[from]);

    let entries = &ingress.spec.tls;
    let is_listed = entries.iter().any(|tls| tls.hosts.contains(from));
    if let Some(for_all) = entries.iter().find(|tls| tls.hosts.is_empty() && !is_listed) {
        let entry = IngressTls { hosts: vec![from.clone()], secret_name: for_all.secret_name.clone() };
        Arc::make_mut(ingress).spec.tls.push(entry);
    }
}

fn share_certificate(ingress: &mut Arc<Ingress>, host: &str, aliases: &[&String]) {
    let found = ingress.spec.tls.iter().position(|tls| tls.hosts.iter().any(|name| covers(name, host)));
    if let Some(place) = found {
        Arc::make_mut(ingress).spec.tls[place].hosts.extend(aliases.iter().copied().cloned());
    }
}
