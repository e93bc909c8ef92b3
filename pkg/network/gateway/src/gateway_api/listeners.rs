//! The listeners of Gateways: which are valid, which kinds of routes they accept and where they listen.

use std::collections::BTreeMap;
use std::sync::Arc;

use client::ObjectKey;
use component_helpers::gateways::GROUP;
use gateway_proxy::certificates::UnusableCertificate;
use rustls::sign::CertifiedKey;

use super::references::{ConditionFault, ReferenceGrants};
use super::route_types::RouteKind;
use super::types::{Gateway, Listener};
use super::unread;

/// The API's own limit, in case that the definitions lack it.
pub const LISTENERS_MAX: usize = 64;
const UNSUPPORTED_VALUE: &str = "UnsupportedValue";

/// Finds a Secret's certificate.
pub type FindCertificate<'a> = dyn FnMut(&ObjectKey) -> Result<Arc<CertifiedKey>, UnusableCertificate> + 'a;

/// The use of a port. All Gateways and Ingresses share the ports of the nodes.
#[derive(Clone, Debug)]
pub struct PortUse {
    /// Whether the gateway serves it with TLS; `None` if others do.
    pub is_tls: Option<bool>,
    pub owner: String,
}

pub type UsedPorts = BTreeMap<u16, PortUse>;

#[derive(Debug)]
pub struct ListenerState<'a> {
    pub spec: &'a Listener,
    pub is_tls: bool,
    pub kinds: Vec<RouteKind>,
    pub rejected: Option<ConditionFault>,
    pub conflict: Option<ConditionFault>,
    pub unresolved: Option<ConditionFault>,
    /// Whether other listeners with TLS on this port have hosts in common with it.
    pub overlaps: bool,
    /// None are needed without TLS.
    pub certificates: Vec<Arc<CertifiedKey>>,
    pub attached: usize,
}

impl ListenerState<'_> {
    /// Whether routes can be attached.
    pub fn is_valid(&self) -> bool {
        self.rejected.is_none()
    }

    /// Why it serves nothing, if that is a setting that may be a protection.
    pub fn closure(&self) -> Option<&ConditionFault> {
        self.rejected.as_ref().filter(|fault| fault.reason == UNSUPPORTED_VALUE)
    }

    /// Whether requests can be served.
    pub fn is_ready(&self) -> bool {
        self.is_valid() && (!self.is_tls || !self.certificates.is_empty())
    }
}

/// Examines the listeners of a Gateway.
pub fn examine<'a>(
    gateway: &'a Gateway,
    grants: ReferenceGrants<'_>,
    used: &mut UsedPorts,
    find: &mut FindCertificate<'_>,
) -> Vec<ListenerState<'a>> {
    let owner = format!("Gateway {}/{}", gateway.metadata.namespace, gateway.metadata.name);
    let listeners = gateway.spec.listeners.iter().take(LISTENERS_MAX);
    let mut states: Vec<_> = listeners.map(|listener| examine_one(gateway, listener, grants, find)).collect();
    for index in 0..states.len() {
        let own = states[index].spec;
        let is_served = |state: &&ListenerState<'_>| {
            state.spec.port == own.port
                && state.rejected.as_ref().is_none_or(|fault| fault.reason != "UnsupportedProtocol")
        };
        let rivals = || states.iter().filter(is_served).map(|state| state.spec).filter(|s| !std::ptr::eq(*s, own));
        let conflict = match rivals().find(|rival| rival.protocol != own.protocol) {
            Some(rival) => Some(("ProtocolConflict", rival)),
            None => rivals().find(|rival| rival.hostname == own.hostname).map(|rival| ("HostnameConflict", rival)),
        };
        let overlaps = states[index].is_tls && rivals().any(|rival| do_hosts_meet(&rival.hostname, &own.hostname));
        let state = &mut states[index];
        state.overlaps = overlaps;
        if let Some((reason, rival)) = conflict.filter(|_| state.rejected.is_none()) {
            let message = format!("listener {} has the same port and another protocol or the same host", rival.name);
            state.conflict = Some(ConditionFault::new(reason, message.clone()));
            state.rejected = Some(ConditionFault::new("Invalid", message));
        }
    }
    for state in states.iter_mut().filter(|state| state.rejected.is_none()) {
        let own = PortUse { is_tls: Some(state.is_tls), owner: owner.clone() };
        let used = used.entry(state.spec.port).or_insert(own);
        if used.is_tls != Some(state.is_tls) {
            let message = format!("port {} belongs to {}", state.spec.port, used.owner);
            state.rejected = Some(ConditionFault::new("PortUnavailable", message));
        }
    }
    states
}

fn examine_one<'a>(
    gateway: &Gateway,
    spec: &'a Listener,
    grants: ReferenceGrants<'_>,
    find: &mut FindCertificate<'_>,
) -> ListenerState<'a> {
    let is_tls = spec.protocol == "HTTPS";
    let rejected = find_unsupported(gateway, spec);
    let is_known = rejected.as_ref().is_none_or(|fault| fault.reason != "UnsupportedProtocol");
    let (kinds, unknown) = if is_known { route_kinds(spec) } else { (Vec::new(), None) };
    let namespace = &gateway.metadata.namespace;
    let (certificates, invalid) = if is_tls { certificates(namespace, spec, grants, find) } else { (Vec::new(), None) };
    ListenerState {
        spec,
        is_tls,
        kinds,
        rejected,
        conflict: None,
        unresolved: invalid.or(unknown),
        overlaps: false,
        certificates,
        attached: 0,
    }
}

fn find_unsupported(gateway: &Gateway, spec: &Listener) -> Option<ConditionFault> {
    let asks_clients = gateway.spec.tls.frontend.is_some();
    let unread = || unread::of_listener(spec).map(|why| ConditionFault::new(UNSUPPORTED_VALUE, why));
    match (spec.protocol.as_str(), spec.tls.mode.as_str()) {
        ("HTTP", _) => unread(),
        ("HTTPS", _) if asks_clients => {
            Some(ConditionFault::new(UNSUPPORTED_VALUE, "certificates of clients cannot be verified"))
        }
        ("HTTPS", "" | "Terminate") => unread(),
        ("HTTPS", mode) => {
            Some(ConditionFault::new(UNSUPPORTED_VALUE, format!("tls.mode {mode} is not supported; Terminate is")))
        }
        (protocol, _) => {
            Some(ConditionFault::new("UnsupportedProtocol", format!("{protocol} is not supported; HTTP and HTTPS are")))
        }
    }
}

/// Returns the usable certificates of a listener, and a fault if there are others or none.
fn certificates(
    namespace: &str,
    spec: &Listener,
    grants: ReferenceGrants<'_>,
    find: &mut FindCertificate<'_>,
) -> (Vec<Arc<CertifiedKey>>, Option<ConditionFault>) {
    const REASON: &str = "InvalidCertificateRef";
    if spec.tls.certificate_refs.is_empty() {
        return (Vec::new(), Some(ConditionFault::new(REASON, "tls.certificateRefs is empty")));
    }
    let mut certificates = Vec::new();
    let mut invalid = None;
    for reference in &spec.tls.certificate_refs {
        let found = grants.resolve(("Gateway", namespace), reference, "Secret", REASON).and_then(|secret| {
            find(&secret).map_err(|error| ConditionFault::new(REASON, format!("Secret {secret}: {error}")))
        });
        match found {
            Ok(certificate) => certificates.push(certificate),
            Err(fault) => invalid = invalid.or(Some(fault)),
        }
    }
    (certificates, invalid)
}

/// Returns the kinds of routes that a listener accepts, and a fault if it wants others, too.
fn route_kinds(listener: &Listener) -> (Vec<RouteKind>, Option<ConditionFault>) {
    let wanted = &listener.allowed_routes.kinds;
    if wanted.is_empty() {
        return (RouteKind::ALL.to_vec(), None);
    }
    let mut kinds = Vec::new();
    let mut fault = None;
    for named in wanted {
        let is_ours = named.group.as_deref().is_none_or(|group| group == GROUP);
        match RouteKind::ALL.into_iter().find(|kind| is_ours && kind.name() == named.kind) {
            Some(kind) => kinds.push(kind),
            None => fault = Some(ConditionFault::new("InvalidRouteKinds", format!("{} is not supported", named.kind))),
        }
    }
    (kinds, fault)
}

/// Whether a host can match both names. Either may be empty, for all hosts, or begin with `*.`.
pub fn do_hosts_meet(a: &str, b: &str) -> bool {
    // `*.example.com` includes `*.a.example.com`, but not `example.com`.
    let includes = |wildcard: &str, host: &str| wildcard.strip_prefix('*').is_some_and(|end| host.ends_with(end));
    let a = a.to_ascii_lowercase();
    let b = b.to_ascii_lowercase();
    a.is_empty() || b.is_empty() || a == b || includes(&a, &b) || includes(&b, &a)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn hosts_meet_at_wildcards() {
        let cases = [
            ("", "a.example", true),
            ("a.example", "A.Example", true),
            ("a.example", "b.example", false),
            ("*.example", "a.example", true),
            ("*.example", "a.b.example", true),
            ("*.example", "example", false),
            ("*.example", "*.b.example", true),
            ("*.a.example", "*.b.example", false),
        ];
        for (a, b, meet) in cases {
            assert_eq!((do_hosts_meet(a, b), do_hosts_meet(b, a)), (meet, meet), "{a:?} and {b:?}");
        }
    }
}
