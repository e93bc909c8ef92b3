//! The annotations with which an Ingress or a Gateway asks Coracle or cert-manager for certificates.

use std::collections::BTreeMap;

use acme::AskerKind;
use component_helpers::meta::DetailedMeta;
use gateway_proxy::annotation_reader::flag;
use gateway_proxy::notices::{EventNotice, PendingNotices};

pub const TLS_ACME: &str = "kubernetes.io/tls-acme";
/// Its value names a resolver of Traefik. Any name means the cluster's CA.
pub const CERT_RESOLVER: &str = "traefik.ingress.kubernetes.io/router.tls.certresolver";

pub fn has_tls_acme(annotations: &BTreeMap<String, String>) -> bool {
    annotations.get(TLS_ACME).and_then(|value| flag(value.trim())) == Some(true)
}

pub fn names_resolver(annotations: &BTreeMap<String, String>) -> bool {
    annotations.iter().any(|(key, value)| key.eq_ignore_ascii_case(CERT_RESOLVER) && !value.trim().is_empty())
}

/// An Ingress or a Gateway, as far as its certificates are concerned.
#[derive(Clone, Copy)]
pub struct CertificateUser<'a> {
    pub kind: AskerKind,
    pub metadata: &'a DetailedMeta,
}

impl<'a> CertificateUser<'a> {
    pub fn ingress(metadata: &'a DetailedMeta) -> Self {
        Self { kind: AskerKind::Ingress, metadata }
    }

    pub fn gateway(metadata: &'a DetailedMeta) -> Self {
        Self { kind: AskerKind::Gateway, metadata }
    }

    /// Whether it asks Coracle for certificates.
    pub fn asks(self) -> bool {
        let annotations = &self.metadata.annotations;
        has_tls_acme(annotations) || (self.kind == AskerKind::Ingress && names_resolver(annotations))
    }

    pub fn names_cert_manager(self) -> bool {
        let mut keys = self.metadata.annotations.keys().chain(self.metadata.labels.keys());
        keys.any(|key| key.split('/').next().is_some_and(|domain| domain.ends_with("cert-manager.io")))
    }

    /// The complaint about a value such as `yes`, which cert-manager does not take either.
    pub fn find_unreadable_wish(self) -> Option<String> {
        let value = self.metadata.annotations.get(TLS_ACME).filter(|value| flag(value.trim()).is_none())?;
        Some(format!("{TLS_ACME} must be \"true\" or \"false\", not {value:?}"))
    }

    pub fn report(self, findings: &mut PendingNotices, notices: impl IntoIterator<Item = EventNotice>) {
        findings.add_for(self.kind.api_version(), self.kind.name(), self.metadata, notices);
    }
}
