//! Client certificates: the common name is the user, each organisation a group.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::SystemTime;

use apimachinery::{ApiError, UserInfo};
use http::request::Parts;
use pki::{CertificateDer, ClientSubject, ClientVerifier, fingerprint};

use super::{Authenticator, unauthorized};
use crate::cache::BoundedCache;

/// Verifies certificates for each request. TLS has only checked that the client has the key.
pub struct X509Authenticator {
    verifier: ClientVerifier,
    verified: BoundedCache<VerifiedCertificate>,
}

#[derive(Clone)]
struct VerifiedCertificate {
    user: Arc<UserInfo>,
    not_after: SystemTime,
    /// Of the CAs.
    version: u64,
}

impl X509Authenticator {
    pub fn new(verifier: ClientVerifier) -> Self {
        Self { verifier, verified: BoundedCache::new(1024) }
    }
}

impl Authenticator for X509Authenticator {
    fn authenticate(&self, _: &Parts, peer_certs: &[CertificateDer<'_>]) -> Result<Option<Arc<UserInfo>>, ApiError> {
        let Some(leaf) = peer_certs.first() else { return Ok(None) };
        let key = BoundedCache::<VerifiedCertificate>::key(leaf);
        let version = self.verifier.version();
        let verified = match self.verified.get(&key).filter(|verified| verified.version == version) {
            Some(verified) => verified,
            None => {
                let subject = self.verifier.verify(peer_certs).map_err(|_| unauthorized())?;
                let verified =
                    VerifiedCertificate { version, not_after: subject.not_after, user: user_of(subject, leaf).into() };
                self.verified.insert(key, verified.clone());
                verified
            }
        };
        if verified.not_after <= SystemTime::now() {
            return Err(unauthorized());
        }
        // A certificate without a common name identifies nobody.
        Ok((!verified.user.name.is_empty()).then_some(verified.user))
    }
}

fn user_of(subject: ClientSubject, leaf: &CertificateDer<'_>) -> UserInfo {
    let mut groups = subject.organizations;
    if !groups.iter().any(|g| g == "system:authenticated") {
        groups.push("system:authenticated".to_owned());
    }
    let credential = format!("X509SHA256={}", fingerprint(leaf));
    let extra = [("authentication.kubernetes.io/credential-id".to_owned(), vec![credential])]
        .into_iter()
        .collect::<BTreeMap<_, _>>();
    UserInfo { name: subject.common_name, uid: subject.uid, groups, extra }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_certificates_of_our_authority_identify_users() {
        let ca = pki::CertificateAuthority::generate("client-ca").unwrap();
        let other = pki::CertificateAuthority::generate("client-ca").unwrap();
        let verifier = ClientVerifier::new(pki::tls::roots([ca.cert()]).unwrap());
        let x509 = X509Authenticator::new(verifier);
        let parts = http::Request::get("/").body(()).unwrap().into_parts().0;
        let leaf = ca.issue_client("alice", &["dev", "ops"]).unwrap();
        for _ in 0..2 {
            let user = x509.authenticate(&parts, std::slice::from_ref(&leaf.cert)).unwrap().unwrap();
            assert_eq!(user.name, "alice");
            assert_eq!(user.groups, ["dev", "ops", "system:authenticated"]);
        }
        assert_eq!(x509.authenticate(&parts, &[]), Ok(None));
        let stranger = other.issue_client("alice", &["system:masters"]).unwrap();
        assert_eq!(x509.authenticate(&parts, &[stranger.cert]).unwrap_err().code(), 401);
        let server = ca.issue_server("alice", &[], &pki::Sans::default()).unwrap();
        assert!(x509.authenticate(&parts, &[server.cert]).is_err(), "server certificates do not identify clients");
    }
}
