//! The names below a wildcard belong to its namespace, and so does its certificate. Others need `coracle.io/shared-with`.
//! No I/O.
//!
//! A wildcard does not keep out a namespace that had a name below it first. Otherwise anybody could close the routes of all
//! others, or leave them no names for new ones.

use std::sync::Arc;

use acme::AskerKind;
use component_helpers::meta::DetailedMeta;
use gateway_proxy::notices::{EventNotice, PendingNotices};
use gateway_proxy::owner::{NamespaceList, is_shared_with};
use gateway_proxy::protections::SHARED_WITH;
use gateway_proxy::types::Ingress;
use gateway_proxy::wildcards::{Wildcard, WildcardRights};
use rustls::sign::CertifiedKey;

use crate::acme_annotations::CertificateUser;
use crate::host_owners::{CertificateHolders, shared_with};

/// An object's use of a host at the addresses that all namespaces share.
pub struct HostUse<'a> {
    pub host: &'a str,
    pub kind: &'static str,
    pub by: &'a DetailedMeta,
    /// The namespaces of a route's Gateways. It has the rights of each.
    pub gateways: Vec<&'a str>,
    /// Whether a listener takes the routes of all namespaces.
    pub is_for_all: bool,
}

impl<'a> HostUse<'a> {
    pub fn of_ingress(host: &'a str, by: &'a DetailedMeta) -> Self {
        Self { host, kind: AskerKind::Ingress.name(), by, gateways: Vec::new(), is_for_all: false }
    }

    fn is_of_ingress(&self) -> bool {
        self.kind == AskerKind::Ingress.name()
    }

    /// Returns whether the object may have the host, and tells it if not. `holder` has the host's fetched certificate.
    pub fn enter(&self, rights: &mut WildcardRights, holder: Option<&str>, findings: &mut PendingNotices) -> bool {
        let DetailedMeta { namespace, name, creation_timestamp: created, .. } = self.by;
        let is_guest_of_gateway = self.gateways.iter().any(|gateway| rights.admit(self.host, gateway));
        if let Some(wildcard) = rights.find_obstacle(self.host, namespace).filter(|_| !is_guest_of_gateway) {
            if *created >= wildcard.created && holder != Some(namespace) {
                self.report(wildcard, findings);
                return false;
            }
            rights.add_earlier(wildcard.host.clone(), namespace);
        }

        if self.host.starts_with("*.") {
            let mut shared_with = shared_with(self.by);
            shared_with
                .extend(self.gateways.iter().copied().chain(self.is_for_all.then_some("*")).map(NamespaceList::from));
            rights.add(Wildcard {
                host: self.host.to_owned(),
                kind: self.kind,
                namespace: namespace.clone(),
                name: name.clone(),
                created: created.clone(),
                is_deep: !self.is_of_ingress(),
                shared_with,
            });
        }
        true
    }

    fn report(&self, wildcard: &Wildcard, findings: &mut PendingNotices) {
        let Wildcard { host, kind, namespace, name, .. } = wildcard;
        let cause = format!("it gets no requests for {}, because the {kind} {namespace}/{name} has {host}", self.host);
        let remedy = sharing_remedy(kind, namespace, name, &self.by.namespace);
        let group = if self.is_of_ingress() { AskerKind::Ingress } else { AskerKind::Gateway };
        findings.add_for(group.api_version(), self.kind, self.by, [EventNotice::Withheld { cause, remedy }]);
    }
}

pub fn sharing_remedy(kind: &str, namespace: &str, name: &str, guest: &str) -> String {
    format!(
        "List {guest} in the annotation {SHARED_WITH} there. For all namespaces, run \
         `coracle kubectl annotate --overwrite -n {namespace} {} {name} '{SHARED_WITH}=*'`.",
        kind.to_ascii_lowercase()
    )
}

/// `uses` are those of the Gateway API.
pub fn find_rights<'a>(
    ingresses: &'a [Arc<Ingress>],
    mut uses: Vec<HostUse<'a>>,
    holders: &CertificateHolders,
    findings: &mut PendingNotices,
) -> WildcardRights {
    let rules =
        ingresses.iter().flat_map(|ingress| ingress.spec.rules.iter().map(|rule| (&rule.host, &ingress.metadata)));
    uses.extend(rules.map(|(host, by)| HostUse::of_ingress(host, by)));
    let mut rights = WildcardRights::default();
    if !uses.iter().any(|one| one.host.starts_with("*.")) {
        return rights;
    }

    // A wildcard comes before all that it includes, and then the oldest name comes first.
    uses.sort_by_key(|one| {
        (if one.host.starts_with("*.") { one.host.len() } else { usize::MAX }, one.by.creation_order())
    });
    for one in uses {
        one.enter(&mut rights, holders.get(one.host).map(|holder| holder.namespace.as_str()), findings);
    }
    rights
}

/// The certificate that an Ingress or a Gateway has for a wildcard.
pub struct WildcardCertificate<'a> {
    pub host: String,
    pub user: CertificateUser<'a>,
    pub key: Arc<CertifiedKey>,
}

impl WildcardCertificate<'_> {
    pub fn is_for(&self, host: &str, namespace: &str, rights: &WildcardRights) -> bool {
        let own = self.user.metadata;
        own.namespace == namespace
            || is_shared_with(&own.annotations, namespace) == Some(true)
            || rights.above(host).is_some_and(|above| above.namespace == own.namespace && above.is_open_to(namespace))
    }
}
