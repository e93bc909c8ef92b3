//! Why Coracle orders no certificate for a host that asks for one.

use acme::{AskerKind, NAMES_MAX};
use client::ObjectKey;

use super::CertificateWish;
use crate::acme_annotations::TLS_ACME;

#[derive(Clone, Debug)]
pub enum WishRefusal {
    Off,
    Rehearsal,
    LeftToCertManager,
    NoHost,
    NoHttpsListener,
    /// The listener names no Secret of the Gateway's namespace.
    NoSecret,
    InvalidHost,
    Wildcard,
    NoRule,
    OtherOwner(String),
    /// The namespace of this Secret keeps the host.
    Reserved(ObjectKey),
    ForeignSecret,
    TooManyHosts,
}

impl WishRefusal {
    /// Whether the status names a host that has no certificate for this reason. Many charts have the annotation, and it
    /// does not mean that the cluster is to use it.
    pub(super) fn is_problem(&self, wish: &CertificateWish<'_>) -> bool {
        match self {
            Self::Off | Self::Rehearsal | Self::NoHost | Self::NoHttpsListener => false,
            // The check of served certificates names the Secret that cert-manager has not filled.
            Self::LeftToCertManager => !wish.is_named,
            _ => true,
        }
    }

    pub(super) fn message(&self, wish: &CertificateWish<'_>) -> String {
        let cause = match self {
            Self::Off => return "Coracle orders no certificates without the setting acme-email".to_owned(),
            Self::Rehearsal => return "A rehearsal orders no certificates".to_owned(),
            Self::NoHost => return "Coracle orders no certificate without a host".to_owned(),
            Self::NoHttpsListener => return "Coracle orders no certificate without a listener for HTTPS".to_owned(),
            Self::InvalidHost => {
                return format!("Coracle orders no certificate for {:?}: it is no DNS name", wish.host);
            }
            Self::LeftToCertManager => "it leaves the host to cert-manager".to_owned(),
            Self::NoSecret => "its listener names no Secret of the Gateway's namespace".to_owned(),
            Self::Wildcard => "a wildcard needs a DNS challenge".to_owned(),
            Self::NoRule => "no rule has this host".to_owned(),
            Self::OtherOwner(owner) => format!("the host belongs to the namespace {owner}"),
            Self::Reserved(secret) => {
                format!("the host belongs to the namespace {}, which still has its certificate", secret.namespace)
            }
            Self::ForeignSecret => format!("somebody else has written the Secret {}", wish.secret.name),
            Self::TooManyHosts => format!("its Secret has {NAMES_MAX} hosts already"),
        };
        format!("Coracle orders no certificate for {}: {cause}", wish.host)
    }

    pub(super) fn remedy(&self, wish: &CertificateWish<'_>) -> String {
        let remedy = match self {
            Self::Off => "Run `coracle settings set acme-email=you@example.com` on a server.",
            Self::Rehearsal => "It serves those of its backup, and leaves the CA's limits to the real cluster.",
            Self::LeftToCertManager if wish.is_named => {
                "Look at cert-manager's Certificate, or remove cert-manager's annotations and its Secret."
            }
            Self::LeftToCertManager => "Name a Secret for it in spec.tls, or remove cert-manager's annotations.",
            Self::NoHost if wish.user.kind == AskerKind::Gateway => "Give each listener for HTTPS a hostname.",
            Self::NoHost => "Give the rules a host name.",
            Self::NoHttpsListener => "Add one with a hostname, and name a Secret in its tls.certificateRefs.",
            Self::NoSecret => "Name one first in its tls.certificateRefs.",
            Self::InvalidHost => "Correct the hostname.",
            Self::Wildcard => "Let cert-manager fetch it, or list the single hosts.",
            Self::NoRule => "Add a rule for it, or take it out of spec.tls.",
            Self::OtherOwner(_) => {
                return format!(
                    "Only its Ingress or Gateway there needs the annotation {TLS_ACME}. To move the host here, delete \
                     that object, which ends its routes."
                );
            }
            Self::Reserved(ObjectKey { namespace, name }) => {
                return format!(
                    "If its application is gone, run `coracle kubectl delete secret -n {namespace} {name}`."
                );
            }
            Self::ForeignSecret => {
                "Delete that Secret or name another one, or remove the annotation and renew it yourself."
            }
            Self::TooManyHosts => "Spread the hosts over several Secrets.",
        };
        remedy.to_owned()
    }
}
