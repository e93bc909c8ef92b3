//! The certificates that Ingresses and Gateways want. Times are in Unix seconds.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

/// The hosts of one certificate. Let's Encrypt takes no more.
pub const NAMES_MAX: usize = 100;

/// What a gateway has found in the Ingresses and Gateways. Servers exchange it for `coracle status`.
#[derive(Clone, Debug, Default, Deserialize, PartialEq, Serialize)]
#[serde(default)]
pub struct CertificateRequests {
    pub wanted: Vec<CertificateRequest>,
    /// The hosts that have no certificate, and for which none may be ordered.
    pub refused: Vec<MissingCertificate>,
}

impl CertificateRequests {
    pub fn is_empty(&self) -> bool {
        self.wanted.is_empty() && self.refused.is_empty()
    }
}

/// A Secret that is missing or Coracle's own, for hosts that its namespace owns.
#[derive(Clone, Debug, Default, Deserialize, PartialEq, Serialize)]
#[serde(default)]
pub struct CertificateRequest {
    pub namespace: String,
    pub secret: String,
    pub hosts: BTreeMap<String, Vec<AskingIngress>>,
    /// `None` if the Secret has no certificate from the present CA.
    pub stored: Option<StoredCertificate>,
}

impl CertificateRequest {
    /// The stored certificate, if it has this host.
    pub fn certificate_of(&self, host: &str) -> Option<&StoredCertificate> {
        self.stored.as_ref().filter(|stored| stored.hosts.iter().any(|name| name == host))
    }
}

/// The kinds of objects that can ask for a certificate.
#[derive(Clone, Copy, Debug, Default, Deserialize, Eq, Ord, PartialEq, PartialOrd, Serialize)]
pub enum AskerKind {
    #[default]
    Ingress,
    Gateway,
}

impl AskerKind {
    pub fn name(self) -> &'static str {
        match self {
            Self::Ingress => "Ingress",
            Self::Gateway => "Gateway",
        }
    }

    pub fn api_version(self) -> &'static str {
        match self {
            Self::Ingress => "networking.k8s.io/v1",
            Self::Gateway => "gateway.networking.k8s.io/v1",
        }
    }
}

/// The Ingress or Gateway that asks for a host's certificate, and gets the Events about it.
#[derive(Clone, Debug, Default, Deserialize, Eq, Ord, PartialEq, PartialOrd, Serialize)]
pub struct AskingIngress {
    pub kind: AskerKind,
    pub name: String,
    pub uid: String,
}

#[derive(Clone, Debug, Default, Deserialize, PartialEq, Serialize)]
#[serde(default, rename_all = "camelCase")]
pub struct StoredCertificate {
    pub hosts: Vec<String>,
    pub not_before: i64,
    pub not_after: i64,
}

impl StoredCertificate {
    /// With 30 of 90 days left.
    pub(crate) fn renewal_time(&self) -> i64 {
        self.start_of_last(3)
    }

    /// With 15 of 90 days left, a certificate is a problem even if no order has failed.
    pub(crate) fn overdue_time(&self) -> i64 {
        self.start_of_last(6)
    }

    /// With 9 of 90 days left, the hosts that work are renewed without those that fail.
    pub(crate) fn parting_time(&self) -> i64 {
        self.start_of_last(10)
    }

    fn start_of_last(&self, part: i64) -> i64 {
        self.not_after - (self.not_after - self.not_before) / part
    }
}

/// A host of an Ingress or a Gateway that lacks its certificate or its renewal.
#[derive(Clone, Debug, Default, Deserialize, PartialEq, Serialize)]
#[serde(default)]
pub struct MissingCertificate {
    pub namespace: String,
    pub kind: AskerKind,
    /// The name of the Ingress or the Gateway.
    pub ingress: String,
    /// Names the host and the cause.
    pub message: String,
    pub remedy: String,
}

/// A time for people.
pub fn time_text(time: i64) -> String {
    jiff::Timestamp::from_second(time).unwrap_or_default().strftime("%Y-%m-%d %H:%M:%S UTC").to_string()
}
