//! Judges the certificates that clients get, whoever has made them, for `coracle status`. No I/O.

#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet, HashMap};

use acme::time_text;
use client::ObjectKey;
use gateway_proxy::certificates::warning_time;
use gateway_proxy::hosts::covers;
use gateway_proxy::site::ListenerAddress;
use pki::inspect::CertificateFacts;
use serde::{Deserialize, Serialize};

use crate::acme_annotations::{CertificateUser, TLS_ACME};

/// How many faults a server reports, and how many hosts each names.
const FAULTS_MAX: usize = 200;
const HOSTS_SHOWN: usize = 10;

/// A host that clients can ask for at a port with TLS.
pub struct TlsHost<'a> {
    pub user: CertificateUser<'a>,
    pub site: ListenerAddress,
    /// It can be a wildcard, or empty for all hosts.
    pub host: String,
    /// Whether the object offers HTTPS for the host. If not, a certificate for other names is no fault.
    pub has_tls: bool,
    pub unusable: Option<UnusableSecret>,
}

/// Why the object's own Secret gives the host no certificate.
#[derive(Clone)]
pub struct UnusableSecret {
    /// `None` if a listener names none.
    pub secret: Option<ObjectKey>,
    /// Names the Secret.
    pub cause: String,
}

#[derive(Clone, Debug, Eq, PartialEq)]
pub enum CertificateMaker {
    Coracle,
    /// With the name of its Certificate.
    CertManager(String),
    Other,
}

/// The certificate of a Secret.
pub struct ServedCertificate<'a> {
    pub secret: &'a ObjectKey,
    pub facts: &'a CertificateFacts,
    pub maker: CertificateMaker,
}

impl ServedCertificate<'_> {
    /// Clients ask for single names, so a wildcard of a rule or a listener needs only one name below it.
    pub fn is_for(&self, host: &str) -> bool {
        let domain = host.strip_prefix('*');
        let mut names = self.facts.dns_names.iter();
        host.is_empty() || names.any(|name| covers(name, host) || domain.is_some_and(|domain| name.ends_with(domain)))
    }
}

/// One cause for which clients do not trust some hosts, or soon will not. Servers exchange these.
#[derive(Clone, Debug, Default, Deserialize, PartialEq, Serialize)]
#[serde(default, rename_all = "camelCase")]
pub struct CertificateFault {
    /// The Secret, or the Gateway that names none.
    pub subject: String,
    pub message: String,
    pub remedy: String,
    /// Whether clients still accept the certificate.
    pub is_early_warning: bool,
    /// The Certificate of cert-manager in the subject's namespace, which may plan a later renewal than is usual.
    pub certificate: Option<String>,
}

#[derive(Clone, Eq, Ord, PartialEq, PartialOrd)]
enum CertificateDefect {
    Unusable(String),
    OtherNames,
    Expired(i64),
    NotYetValid(i64),
    EndsSoon(i64),
}

/// The hosts that suffer from one defect of one Secret.
struct AffectedHosts<'a> {
    hosts: BTreeSet<&'a str>,
    /// One of their objects.
    user: CertificateUser<'a>,
    /// `None` if the Secret has no certificate.
    maker: Option<CertificateMaker>,
}

/// Collects the defects, each once.
pub struct CertificateFaults<'a> {
    now: i64,
    has_cert_manager: bool,
    found: BTreeMap<(CertificateDefect, ObjectKey), AffectedHosts<'a>>,
}

impl<'a> CertificateFaults<'a> {
    pub fn new(now: i64, has_cert_manager: bool) -> Self {
        Self { now, has_cert_manager, found: BTreeMap::new() }
    }

    /// `served` is `None` if clients get the server's self-signed certificate, or none. Without a named Secret, that is
    /// what the object has asked for.
    pub fn check(&mut self, host: &'a TlsHost<'a>, served: Option<&ServedCertificate<'_>>) {
        let (defect, secret, maker) = match (served, &host.unusable) {
            (Some(served), _) if served.is_for(&host.host) => {
                let Some(defect) = find_time_defect(served.facts, self.now) else { return };
                (defect, served.secret.clone(), Some(served.maker.clone()))
            }
            (_, Some(UnusableSecret { secret, cause })) => {
                let subject = secret.clone().unwrap_or_else(|| host.user.metadata.key());
                (CertificateDefect::Unusable(cause.clone()), subject, None)
            }
            (Some(served), None) if host.has_tls => {
                (CertificateDefect::OtherNames, served.secret.clone(), Some(served.maker.clone()))
            }
            _ => return,
        };

        let first = AffectedHosts { hosts: BTreeSet::new(), user: host.user, maker };
        let affected = self.found.entry((defect, secret)).or_insert(first);
        affected.hosts.insert(&host.host);
        // All servers must name the same object.
        if host.user.metadata.creation_order() < affected.user.metadata.creation_order() {
            affected.user = host.user;
        }
    }

    /// Early warnings come last. `unfilled` has the reasons why Coracle orders nothing for a Secret.
    pub fn describe(&self, unfilled: &HashMap<ObjectKey, String>) -> Vec<CertificateFault> {
        let faults = self.found.iter().take(FAULTS_MAX).map(|((defect, secret), affected)| CertificateFault {
            subject: secret.to_string(),
            message: affected.message(defect, secret),
            remedy: affected
                .remedy_of_refusal(defect, unfilled.get(secret))
                .unwrap_or_else(|| affected.remedy(defect, secret, self.has_cert_manager)),
            is_early_warning: matches!(defect, CertificateDefect::EndsSoon(_)),
            certificate: match &affected.maker {
                Some(CertificateMaker::CertManager(name)) => Some(name.clone()),
                _ => None,
            },
        });
        faults.collect()
    }
}

fn find_time_defect(facts: &CertificateFacts, now: i64) -> Option<CertificateDefect> {
    if facts.not_after <= now {
        Some(CertificateDefect::Expired(facts.not_after))
    } else if facts.not_before > now {
        Some(CertificateDefect::NotYetValid(facts.not_before))
    } else {
        (warning_time(facts) <= now).then_some(CertificateDefect::EndsSoon(facts.not_after))
    }
}

impl AffectedHosts<'_> {
    fn host_list(&self) -> String {
        let shown = self.hosts.iter().take(HOSTS_SHOWN).map(|host| if host.is_empty() { "any host" } else { *host });
        let shown = Vec::from_iter(shown).join(", ");
        match self.hosts.len().saturating_sub(HOSTS_SHOWN) {
            0 => shown,
            more => format!("{shown} and {more} more"),
        }
    }

    fn message(&self, defect: &CertificateDefect, secret: &ObjectKey) -> String {
        let hosts = self.host_list();
        let served = format!("the certificate of {hosts} in the Secret {secret}");
        let state = match defect {
            CertificateDefect::Unusable(cause) => format!("clients get no certificate for {hosts}: {cause}"),
            CertificateDefect::OtherNames => {
                format!("clients of {hosts} get a certificate for other names, from the Secret {secret}")
            }
            CertificateDefect::Expired(time) => format!("{served} has expired at {}", time_text(*time)),
            CertificateDefect::NotYetValid(time) => format!("{served} is not valid before {}", time_text(*time)),
            CertificateDefect::EndsSoon(time) => format!("{served} ends at {}, and is not renewed", time_text(*time)),
        };
        format!("{} {}: {state}", self.user.kind.name(), self.user.metadata.key())
    }

    /// An object that has the annotation already needs to know why it has no effect.
    fn remedy_of_refusal(&self, defect: &CertificateDefect, refusal: Option<&String>) -> Option<String> {
        let unreadable = || self.user.find_unreadable_wish().map(|text| format!("The annotation {text}."));
        let reason = refusal.cloned().or_else(unreadable)?;
        match (defect, &self.maker) {
            (CertificateDefect::Unusable(_), _) => {
                Some(format!("{reason} Or put your own certificate there with `coracle kubectl create secret tls`."))
            }
            (CertificateDefect::Expired(_) | CertificateDefect::EndsSoon(_), Some(CertificateMaker::Coracle)) => {
                Some(reason)
            }
            _ => None,
        }
    }

    fn remedy(&self, defect: &CertificateDefect, secret: &ObjectKey, has_cert_manager: bool) -> String {
        let ObjectKey { namespace, name } = secret;
        let is_of_cert_manager = match &self.maker {
            Some(maker) => matches!(maker, CertificateMaker::CertManager(_)),
            None => self.user.names_cert_manager(),
        };
        let by_acme = format!("the setting acme-email and the annotation {TLS_ACME}");
        match (defect, &self.maker) {
            (CertificateDefect::NotYetValid(_), _) => "Check the clocks of the servers and of the CA.".to_owned(),
            (_, Some(CertificateMaker::Coracle)) => format!(
                "Coracle has fetched it, but now orders none for these hosts. That needs {by_acme} in the namespace \
                 that owns them. The Event CertificateNotOrdered names any other cause."
            ),
            (_, _) if is_of_cert_manager && !has_cert_manager => format!(
                "It was left to cert-manager, which is not installed. Install it, or let Coracle fetch the certificate \
                 with {by_acme}, after you have deleted any Secret {secret}."
            ),
            (CertificateDefect::OtherNames, _) if is_of_cert_manager => format!(
                "Add these hosts to cert-manager's Certificate, or give them a Secret of their own. \
                 `coracle kubectl describe certificates -n {namespace}` shows its names and its state."
            ),
            (_, _) if is_of_cert_manager => format!(
                "Check that cert-manager runs. `coracle kubectl describe certificates,challenges -n {namespace}` shows \
                 why it has issued none."
            ),
            (CertificateDefect::Unusable(_), _) => format!(
                "Name a Secret with a certificate and its key, or create it with `coracle kubectl create secret tls`. \
                 With {by_acme}, Coracle fetches a missing one."
            ),
            _ => format!(
                "Get a new certificate for these hosts, and run `coracle kubectl create secret tls -n {namespace} {name} \
                 --cert=tls.crt --key=tls.key --dry-run=client -o yaml | coracle kubectl apply -f -`."
            ),
        }
    }
}
