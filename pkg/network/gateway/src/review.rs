//! Judges an Ingress while it is written, so that its writer need not look for Events.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;

pub use component_helpers::ingress_classes::IngressClass;
use gateway_proxy::annotation_reader::{NGINX, list};
use gateway_proxy::locations::literal_start;
use gateway_proxy::notices::{EventNotice, NOTICES_MAX};
use gateway_proxy::owner::is_shared_with;
pub use gateway_proxy::types::Ingress;

use crate::annotations::IngressSettings;
use crate::budget::{RouteBudget, ingress_size, rules_size};
use crate::class::OwnClasses;
use crate::compile::PathClaim;
use crate::host_aliases::other_www_name;
use crate::host_owners::wildcard_of;

pub struct IngressReview(OwnClasses);

impl IngressReview {
    pub fn new(classes: &[Arc<IngressClass>]) -> Self {
        Self(OwnClasses::find(classes))
    }

    /// The reasons why routes will be closed or left out, as far as the Ingress alone shows them. A name of ingress-nginx
    /// without an effect counts too, because it may be misspelt.
    pub fn warnings(&self, ingress: &Ingress) -> Vec<String> {
        let Some(dialect) = self.0.dialect(ingress) else { return Vec::new() };
        let too_large = |part: &str, size| {
            let error = RouteBudget::default().charge("", size).err()?;
            Some(EventNotice::TooLarge(format!("{part}: {error}")))
        };
        if let Some(notice) = too_large("this Ingress", ingress_size(ingress)) {
            return vec![notice.describe().1];
        }

        let settings = IngressSettings::read(&ingress.metadata.annotations, dialect);
        let host = ingress.spec.rules.iter().map(|rule| &rule.host).find(|host| !host.is_empty());
        let of_host = rules_size(ingress, ingress.spec.rules.iter().filter(|rule| Some(&rule.host) == host));
        let (closed, ignored): (Vec<_>, Vec<_>) =
            settings.notices.into_iter().partition(|notice| matches!(notice, EventNotice::Closed(_)));
        let ignored = ignored.into_iter().filter(|notice| notice.describe().1.contains(NGINX));
        let notices =
            closed.into_iter().chain(too_large("server-alias", of_host * settings.aliases.len())).chain(ignored);
        notices.take(NOTICES_MAX).map(|notice| notice.describe().1).collect()
    }

    /// The older Ingress keeps a host or a path. So an update must not add one that a newer Ingress of another namespace has
    /// had first. Says which one it would take. `list_all` is called only if the update adds any.
    pub fn find_takeover<I: Iterator<Item = Ingress>>(
        &self,
        old: &Ingress,
        new: &Ingress,
        list_all: impl FnOnce() -> I,
    ) -> Option<String> {
        let added = &self.claims(new) - &self.claims(old);
        if added.is_empty() {
            return None;
        }

        let namespace = &new.metadata.namespace;
        let mut held = Vec::new();
        let mut taken = Vec::new();
        let mut below = HashMap::<_, Vec<_>>::new();
        for host in added.iter().filter(|claim| !claim.contains('/')) {
            below.entry(wildcard_of(host)).or_default().push(host.clone());
        }
        for other in list_all() {
            // A wildcard and the names below it take each other away.
            let is_excluded = is_shared_with(&new.metadata.annotations, &other.metadata.namespace) != Some(true);
            let is_covered =
                |claim: &String| is_excluded && !claim.contains('/') && added.contains(&wildcard_of(claim));
            let claims = self.claims(&other);
            let common = claims.iter().filter(|claim| added.contains(*claim) || is_covered(claim));
            let common = common.chain(claims.iter().filter_map(|claim| below.get(claim)).flatten()).cloned();
            let created = other.metadata.creation_timestamp.clone();
            if other.metadata.namespace == *namespace {
                held.extend(common.map(|claim| (claim, created.clone())));
            } else if other.metadata.creation_order() > old.metadata.creation_order()
                && is_shared_with(&other.metadata.annotations, namespace) != Some(true)
            {
                taken.extend(common.map(|claim| (claim, created.clone(), other.metadata.key())));
            }
        }

        // The namespace may move what it has held longer from one of its Ingresses to another.
        held.sort();
        let was_held = |claim: &String, since: &String| {
            held.get(held.partition_point(|(own, _)| own < claim))
                .is_some_and(|(own, time)| own == claim && time <= since)
        };
        let (claim, _, owner) = taken.iter().find(|(claim, since, _)| !was_held(claim, since))?;
        Some(format!("this older Ingress would take {claim} from the Ingress {owner}; create a new Ingress for it"))
    }

    /// The hosts, and the hosts with each of their paths.
    fn claims(&self, ingress: &Ingress) -> HashSet<String> {
        if !self.0.include(ingress) {
            return HashSet::new();
        }
        let annotation = |name: &str| ingress.metadata.annotations.get(&format!("{NGINX}{name}"));
        let hosts = || ingress.spec.rules.iter().map(|rule| &rule.host).filter(|host| !host.is_empty());

        let mut claims: HashSet<_> = hosts().cloned().collect();
        let aliases =
            annotation("server-alias").into_iter().flat_map(|text| list(text)).flat_map(str::split_whitespace);
        claims.extend(aliases.map(str::to_ascii_lowercase));
        if annotation("from-to-www-redirect").is_some() {
            claims.extend(hosts().map(|host| other_www_name(host)));
        }
        for claim in PathClaim::of_paths(ingress) {
            let path = claim.location().text.to_ascii_lowercase();
            claims.insert(format!("{}/{}", claim.host, literal_start(&path).trim_matches('/')));
        }
        claims
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn review() -> IngressReview {
        let class = json!({"metadata": {"name": "coracle"}, "spec": {"controller": "coracle.dev/ingress"}});
        IngressReview::new(&[Arc::new(serde_json::from_value(class).unwrap())])
    }

    fn ingress(line: &str) -> Ingress {
        serde_json::from_value(crate::tests::conformance::short_form::ingress(line)).unwrap()
    }

    #[test]
    fn the_writer_learns_about_closed_routes_of_our_classes() {
        let warnings = |line| review().warnings(&ingress(line)).concat();
        let closed = warnings("a nginx Prefix:a/ one | server-snippet gzip on;");
        assert!(closed.contains("503") && closed.contains("gzip"), "{closed}");
        assert!(warnings("a nginx Prefix:a/ one n/whitelist-source-ranges=192.0.2.1").contains("503"));
        assert!(warnings("a nginx Prefix:a/ one n/proxy-body-sise=1m").contains("no effect"));
        assert_eq!(warnings("a nginx Prefix:a/ one | server-snippet deny all;"), "");
        assert_eq!(warnings("a other Prefix:a/ one | server-snippet gzip on;"), "");
    }

    #[test]
    fn an_update_does_not_lend_its_age_to_a_new_claim() {
        let others = ["Prefix:b/api", "Prefix:*.wild/", "Prefix:a.zone/"]
            .map(|path| ingress(&format!("b/newer nginx {path} one")));
        for (old, new, is_refused) in [
            ("a/x nginx Prefix:a/ one", "a/x nginx Prefix:b/ one", true),
            ("a/x nginx Prefix:a/ one", "a/x nginx Prefix:a/ one n/server-alias=b", true),
            ("a/x other Prefix:b/ one", "a/x nginx Prefix:b/ one", true),
            ("a/x nginx Prefix:b/ one", "a/x nginx Prefix:b/api/ one", true),
            ("a/x nginx Prefix:b/ one", "a/x nginx Prefix:b/docs one", false),
            ("a/x nginx Prefix:a/ one", "a/x nginx Prefix:a.wild/ one", true),
            ("a/x nginx Prefix:a/ one", "a/x nginx Prefix:*.zone/ one", true),
            ("a/x nginx Prefix:a/ one", "a/x nginx Prefix:*.zone/ one c/shared-with=*", false),
            ("b/a nginx Prefix:a/ one", "b/a nginx Prefix:b/ one", false),
            ("c/x nginx Prefix:a/ one", "c/x nginx Prefix:b/ one", false),
        ] {
            let refusal = review().find_takeover(&ingress(old), &ingress(new), || others.clone().into_iter());
            assert_eq!(refusal.is_some(), is_refused, "{old} to {new}");
        }
    }
}
