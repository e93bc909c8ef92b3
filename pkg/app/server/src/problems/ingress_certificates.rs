//! The hosts of Ingresses that lack the certificate that they have asked for, or its renewal.

use std::time::Duration;

use acme::{CertificateRequests, MissingCertificate};
use admin_api::problem::{Problem, area};
use client::Client;
use tokio::time::timeout;

const LIMIT: Duration = Duration::from_secs(4);

/// `requests` come from the gateway of any server.
pub async fn missing(admin: &Client, directory: &str, requests: &CertificateRequests) -> Vec<Problem> {
    let unchecked = |why: &str| vec![Problem::unchecked(area::CERTIFICATES, "the certificates of Ingresses", why)];
    match timeout(LIMIT, acme::find_missing(admin, directory, requests)).await {
        Ok(Ok(missing)) => missing.into_iter().map(problem).collect(),
        Ok(Err(error)) => unchecked(&error.to_string()),
        Err(_) => unchecked("the server does not read their orders"),
    }
}

fn problem(MissingCertificate { namespace, kind, ingress, message, remedy }: MissingCertificate) -> Problem {
    let subject = format!("{namespace}/{ingress}");
    let message = format!("{} {subject}: {message}", kind.name());
    Problem::new(area::CERTIFICATES, "IngressCertificateMissing", &subject, message, &remedy)
}
