//! The hosts of Ingresses and Gateways that lack the certificate that they have asked for, or serve a bad one.
//!
//! These problems fail only `--strict`: they are faults of one application, and scripts rely on the plain exit code.

use std::time::Duration;

use acme::{CertificateRequests, MissingCertificate};
use admin_api::problem::{Problem, area};
use client::{Client, raw};
use futures::future::join_all;
use gateway::CertificateFault;
use jiff::Timestamp;
use serde_json::Value;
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

/// `faults` come from the gateway of any server.
pub async fn of_served(admin: &Client, faults: &[CertificateFault]) -> Vec<Problem> {
    let plans = join_all(faults.iter().map(|fault| read_certificate(admin, fault))).await;
    let now = Timestamp::now().as_second();
    let unplanned = faults.iter().zip(plans).filter(|(_, plan)| !plan.as_ref().is_some_and(|it| is_on_time(it, now)));
    unplanned.map(|(fault, _)| problem_of_served(fault)).collect()
}

/// The Certificate of cert-manager behind an early warning. If it cannot be read, the warning stands.
async fn read_certificate(admin: &Client, fault: &CertificateFault) -> Option<Value> {
    let name = fault.certificate.as_ref().filter(|_| fault.is_early_warning)?;
    let (namespace, _) = fault.subject.split_once('/')?;
    let path = format!("/apis/cert-manager.io/v1/namespaces/{namespace}/certificates/{name}");
    timeout(LIMIT, raw::get_object(admin, &path)).await.ok()?.ok()?
}

/// Whether cert-manager follows a short `renewBefore`. The renewal itself may take a tenth of that time.
fn is_on_time(certificate: &Value, now: i64) -> bool {
    let status = &certificate["status"];
    let [renewal, end] =
        ["renewalTime", "notAfter"].map(|field| status[field].as_str().and_then(apimachinery::time::parse_seconds));
    renewal.zip(end).is_some_and(|(renewal, end)| now < renewal + (end - renewal) / 10)
}

fn problem_of_served(fault: &CertificateFault) -> Problem {
    let reason = if fault.is_early_warning { "IngressCertificateExpiring" } else { "IngressCertificateInvalid" };
    Problem::new(area::CERTIFICATES, reason, &fault.subject, fault.message.clone(), &fault.remedy)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_late_renewal_that_cert_manager_plans_is_no_problem() {
        let planned = json!({"status": {"renewalTime": "1970-01-01T00:01:40Z", "notAfter": "1970-01-01T00:03:20Z"}});
        assert_eq!([50, 109, 110].map(|now| is_on_time(&planned, now)), [true, true, false]);
        assert!(!is_on_time(&json!({}), 0));
    }
}
