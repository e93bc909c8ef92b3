//! The routes that the gateway closes or redirects so that a protection holds, for `coracle status` and for the check
//! before an upgrade. No I/O.

use std::sync::Arc;

use acme::AskerKind;
use gateway_proxy::certificates::ServerNames;
use gateway_proxy::notices::{EventNotice, PendingNotices};
use gateway_proxy::types::Ingress;
use serde::{Deserialize, Serialize};

use crate::annotations::{HttpsUse, IngressSettings};
use crate::class::{IngressDialect, OwnClasses};
use crate::compile::PathClaim;

const ANNOTATION_REMEDY: &str = "Correct that, or remove the annotation if it protects nothing.";
const REDIRECT_REMEDY: &str = "If a proxy in front ends TLS, list it in the setting trusted-proxies. To serve plain HTTP, \
                               give the Ingress the annotation nginx.ingress.kubernetes.io/ssl-redirect: \"false\", and \
                               no other one that demands HTTPS.";

/// An Ingress, a Gateway or a route that is not served as it is written. Servers exchange these.
#[derive(Clone, Debug, Default, Deserialize, Eq, Ord, PartialEq, PartialOrd, Serialize)]
#[serde(default, rename_all = "camelCase")]
pub struct ClosedRoute {
    pub kind: String,
    /// The namespace and the name.
    pub subject: String,
    /// A clause without a full stop.
    pub cause: String,
    pub remedy: String,
    /// Whether it is served, but only with HTTPS.
    pub is_redirect: bool,
}

impl std::fmt::Display for ClosedRoute {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{} {}: {}", self.kind, self.subject, self.cause)
    }
}

pub fn closed_among(findings: &PendingNotices) -> Vec<ClosedRoute> {
    let mut found = Vec::new();
    for (object, notice) in findings.all() {
        let (cause, remedy) = match notice {
            EventNotice::Closed(why) => (format!("it answers 503, because {why}"), ANNOTATION_REMEDY),
            EventNotice::PathClosed(why) => (format!("a path answers 503, because {why}"), ANNOTATION_REMEDY),
            EventNotice::Withheld { cause, remedy } => (cause.clone(), remedy.as_str()),
            _ => continue,
        };
        let [kind, namespace, name] =
            [&object.kind, &object.namespace, &object.name].map(|text| text.clone().unwrap_or_default());
        let subject = format!("{namespace}/{name}");
        found.push(ClosedRoute { kind, subject, cause, remedy: remedy.to_owned(), is_redirect: false });
    }
    found.sort();
    found
}

/// The Ingresses that do not serve plain HTTP, although the controller of their class would.
pub fn redirected_among(
    ingresses: &[Arc<Ingress>],
    classes: &OwnClasses,
    certificates: &ServerNames,
) -> Vec<ClosedRoute> {
    let describe = |ingress: &Arc<Ingress>| {
        let settings = IngressSettings::read(&ingress.metadata.annotations, classes.dialect(ingress)?);
        let why = PathClaim::of_all(ingress).find_map(|claim| find_redirect(&claim, &settings, certificates))?;
        Some(ClosedRoute {
            kind: AskerKind::Ingress.name().to_owned(),
            subject: ingress.metadata.key().to_string(),
            cause: format!("it is served only with HTTPS, because {why}"),
            remedy: REDIRECT_REMEDY.to_owned(),
            is_redirect: true,
        })
    };
    ingresses.iter().filter_map(describe).collect()
}

fn find_redirect(
    claim: &PathClaim<'_>,
    settings: &IngressSettings,
    certificates: &ServerNames,
) -> Option<&'static str> {
    let is_asked_for = match settings.https {
        HttpsUse::Optional => false,
        HttpsUse::RedirectIfListed | HttpsUse::RedirectIfCertified => claim.has_tls(),
        HttpsUse::Redirect | HttpsUse::Only => true,
    };
    if is_asked_for {
        let is_unlike_traefik = settings.dialect == IngressDialect::Traefik && settings.router.serves_http;
        return is_unlike_traefik.then_some("an annotation of another controller asks for that");
    }
    let is_certified = claim.wants_certificate() || certificates.is_certified(claim.host);
    (settings.redirects_login && is_certified).then_some("it has a login and a certificate")
}
