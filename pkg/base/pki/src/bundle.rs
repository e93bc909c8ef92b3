//! Verifies the certificate of a server against a fixed set of CAs.

use std::sync::Arc;

use rustls::client::danger::{ServerCertVerified, ServerCertVerifier as _};
use rustls::client::{WebPkiServerVerifier, verify_server_name};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::ParsedCertificate;
use rustls::{CertificateError, RootCertStore};

use crate::error::Error;

#[derive(Debug)]
pub(crate) struct CaBundle {
    by_signature: Arc<WebPkiServerVerifier>,
    /// The digests of its certificates. A machine has about 150 of them.
    members: Vec<[u8; 32]>,
}

impl CaBundle {
    pub fn new(certs: Vec<CertificateDer<'static>>) -> Result<Self, Error> {
        let members = certs.iter().map(digest).collect();
        let mut roots = RootCertStore::empty();
        roots.add_parsable_certificates(certs);
        // This fails only if there is no CA at all.
        let built = WebPkiServerVerifier::builder_with_provider(Arc::new(roots), crate::provider::provider()).build();
        Ok(Self { by_signature: built.map_err(|_| Error::Bundle)?, members })
    }

    /// `openssl req -x509` marks a self-signed certificate as a CA, which the usual rules refuse for a server. Go accepts it.
    pub fn verify(
        &self,
        cert: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        now: UnixTime,
    ) -> Result<ServerCertVerified, rustls::Error> {
        if !self.members.contains(&digest(cert)) {
            return self.by_signature.verify_server_cert(cert, intermediates, name, &[], now);
        }

        verify_server_name(&ParsedCertificate::try_from(cert)?, name)?;
        let facts = crate::inspect::certificate_facts(cert).ok_or(CertificateError::BadEncoding)?;
        let now = i64::try_from(now.as_secs()).unwrap_or(i64::MAX);
        if !(facts.not_before..=facts.not_after).contains(&now) {
            return Err(CertificateError::Expired.into());
        }
        Ok(ServerCertVerified::assertion())
    }
}

fn digest(cert: &CertificateDer<'_>) -> [u8; 32] {
    let mut bytes = [0; 32];
    bytes.copy_from_slice(ring::digest::digest(&ring::digest::SHA256, cert).as_ref());
    bytes
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::{CertificateAuthority, Sans};

    #[test]
    fn a_certificate_in_the_bundle_is_trusted_for_its_names_and_its_time() {
        let sans = Sans { hostnames: vec!["shop.example".to_owned()], ips: Vec::new() };
        let issue =
            || CertificateAuthority::generate("unknown").unwrap().issue_server("shop", &[], &sans).unwrap().cert;
        let (member, stranger) = (issue(), issue());
        let bundle = CaBundle::new(vec![member.clone()]).unwrap();
        let is_trusted = |cert, name: &str, now| bundle.verify(cert, &[], &name.try_into().unwrap(), now).is_ok();

        assert!(is_trusted(&member, "shop.example", UnixTime::now()));
        assert!(!is_trusted(&member, "blog.example", UnixTime::now()));
        assert!(!is_trusted(&member, "shop.example", UnixTime::since_unix_epoch(Duration::ZERO)));
        assert!(!is_trusted(&stranger, "shop.example", UnixTime::now()));
    }
}
