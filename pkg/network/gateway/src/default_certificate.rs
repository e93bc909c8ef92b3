//! The self-signed certificate for hosts of Ingresses without one. It outlasts restarts, because browsers and other clients
//! remember the certificate that their user has accepted.

use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use component_base::durable;
use pki::inspect::certificate_facts;
use pki::{CertificateAuthority, KeyPair, Leaf, Sans};
use rustls::sign::CertifiedKey;

/// A start replaces a certificate that has less time left.
const VALIDITY_MIN: Duration = Duration::from_hours(90 * 24);

pub fn load_or_issue(file: Option<&Path>) -> Result<Arc<CertifiedKey>, pki::Error> {
    if let Some(saved) = file.and_then(|file| read(file, SystemTime::now())) {
        return Ok(saved);
    }

    let names = Sans { hostnames: vec!["ingress.invalid".to_owned()], ips: Vec::new() };
    let leaf = CertificateAuthority::generate("coracle-ingress")?.issue_server("Coracle Ingress", &[], &names)?;
    if let Some(Err(error)) = file.map(|file| write(file, &leaf)) {
        tracing::warn!(%error, "cannot save the Ingress controller's own certificate; the next start issues another");
    }
    certified(&leaf)
}

fn certified(leaf: &Leaf) -> Result<Arc<CertifiedKey>, pki::Error> {
    Ok(Arc::new(CertifiedKey::from_der(vec![leaf.cert.clone()], leaf.key.to_rustls(), &pki::tls::provider())?))
}

fn read(file: &Path, now: SystemTime) -> Option<Arc<CertifiedKey>> {
    let pem = std::fs::read(file).ok()?;
    let leaf = Leaf { cert: pki::tls::certs_from_pem(&pem).ok()?.pop()?, key: KeyPair::from_pem(&pem).ok()? };
    let facts = certificate_facts(&leaf.cert)?;

    let now = now.duration_since(UNIX_EPOCH).ok()?.as_secs().cast_signed();
    let last_use = facts.not_after - VALIDITY_MIN.as_secs().cast_signed();
    certified(&leaf).ok().filter(|_| (facts.not_before..last_use).contains(&now))
}

fn write(file: &Path, leaf: &Leaf) -> std::io::Result<()> {
    file.parent().into_iter().try_for_each(std::fs::create_dir_all)?;
    durable::write_private(file, (leaf.key_pem() + &leaf.cert_pem()).as_bytes()).map_err(std::io::Error::other)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_start_keeps_the_certificate_unless_it_is_old_or_damaged() {
        let directory = tempfile::tempdir().unwrap();
        let file = directory.path().join("new/gateway.pem");
        let start = || load_or_issue(Some(&file)).unwrap().cert.clone();
        let first = start();
        assert_eq!(start(), first);
        assert!(read(&file, SystemTime::now() + Duration::from_hours(300 * 24)).is_none());

        std::fs::write(&file, "damaged").unwrap();
        assert_ne!(start(), first);
    }
}
