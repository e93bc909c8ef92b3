//! What the gateway tells the issuer and the status about certificates.

use std::sync::Arc;

use acme::CertificateRequests;
use tokio::sync::watch;

use crate::{AcmeLink, CertificateFault, Config};

pub struct CertificateReports {
    requests: watch::Receiver<Arc<CertificateRequests>>,
    faults: watch::Receiver<Vec<CertificateFault>>,
}

impl CertificateReports {
    /// Turns ACME on. No issuer runs, so no CA is asked.
    pub fn attach(config: &mut Config) -> Self {
        let (sender, requests) = watch::channel(Arc::default());
        config.acme = Some(AcmeLink { directory: "https://ca.invalid/directory".to_owned(), requests: sender });
        Self { requests, faults: config.certificate_faults.subscribe() }
    }

    /// Checks `wanted NAMESPACE/SECRET=HOST,HOST …`, or `problems TEXT` for exactly one problem with that text. Both take
    /// `none`. Returns `None` for other lines.
    pub fn compare(&self, line: &str) -> Option<Result<(), String>> {
        let requests = self.requests.borrow();
        let (found, is_met) = match line.split_once(' ')? {
            ("wanted", expected) => {
                let found = list_wanted(&requests);
                let is_met = found == expected || (found.is_empty() && expected == "none");
                (found, is_met)
            }
            ("problems", expected) => {
                let mut found: Vec<_> = requests.refused.iter().map(|one| one.message.clone()).collect();
                found.extend(self.faults.borrow().iter().map(|one| format!("{} {}", one.message, one.remedy)));
                let is_met = match &found[..] {
                    [] => expected == "none",
                    [only] => expected != "none" && only.contains(expected),
                    _ => false,
                };
                (format!("{found:?}"), is_met)
            }
            _ => return None,
        };
        Some(if is_met { Ok(()) } else { Err(format!("there is {found}")) })
    }
}

pub fn list_wanted(requests: &CertificateRequests) -> String {
    let wanted = requests.wanted.iter().map(|request| {
        format!("{}/{}={}", request.namespace, request.secret, Vec::from_iter(request.hosts.keys().cloned()).join(","))
    });
    Vec::from_iter(wanted).join(" ")
}
