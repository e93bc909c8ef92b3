//! Identifies the user behind a request from the main API server: headers name the user, and the proxy's certificate
//! proves that they can be trusted.

use std::fs;
use std::path::Path;
use std::sync::Arc;

use http::HeaderMap;
use rustls::RootCertStore;
use rustls::crypto::CryptoProvider;
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject as _;
use rustls::server::WebPkiClientVerifier;
use rustls::server::danger::ClientCertVerifier;

/// The peer of a connection.
#[derive(Clone, Default)]
pub struct Peer {
    /// From a certificate chain that TLS has verified.
    pub certificate: Option<Vec<u8>>,
}

/// The ConfigMap `extension-apiserver-authentication`, one file per key.
pub struct FrontProxy {
    authorities: Arc<RootCertStore>,
    /// Accepted common names; empty accepts any.
    names: Vec<String>,
    user_headers: Vec<String>,
}

impl FrontProxy {
    pub fn read(directory: &str) -> Result<Self, String> {
        let read = |name: &str| {
            let path = Path::new(directory).join(name);
            fs::read_to_string(&path).map_err(|error| format!("{}: {error}", path.display()))
        };
        let list = |name: &str| -> Result<Vec<String>, String> {
            serde_json::from_str(&read(name)?).map_err(|error| format!("{name}: {error}"))
        };
        let mut authorities = RootCertStore::empty();
        for certificate in CertificateDer::pem_slice_iter(read("requestheader-client-ca-file")?.as_bytes()) {
            let added =
                certificate.map_err(|e| e.to_string()).and_then(|c| authorities.add(c).map_err(|e| e.to_string()));
            added.map_err(|error| format!("requestheader-client-ca-file: {error}"))?;
        }
        Ok(Self {
            authorities: Arc::new(authorities),
            names: list("requestheader-allowed-names")?,
            user_headers: list("requestheader-username-headers")?,
        })
    }

    /// Probes and callers of webhooks have no certificate; [`Self::identify`] refuses them where necessary.
    pub fn verifier(&self, provider: Arc<CryptoProvider>) -> Result<Arc<dyn ClientCertVerifier>, String> {
        let builder = WebPkiClientVerifier::builder_with_provider(self.authorities.clone(), provider);
        builder.allow_unauthenticated().build().map_err(|e| e.to_string())
    }

    /// Returns the user, or the reason for a refusal.
    pub fn identify(&self, peer: &Peer, headers: &HeaderMap) -> Result<String, String> {
        let certificate = peer.certificate.as_deref().ok_or("no certificate of a front proxy")?;
        let (_, certificate) = x509_parser::parse_x509_certificate(certificate).map_err(|e| e.to_string())?;
        let name = certificate.subject().iter_common_name().find_map(|name| name.as_str().ok()).unwrap_or("");
        if !self.names.is_empty() && !self.names.iter().any(|allowed| allowed == name) {
            return Err(format!("{name:?} is no front proxy"));
        }
        let user = self.user_headers.iter().find_map(|header| headers.get(header)?.to_str().ok());
        user.map(str::to_owned).ok_or_else(|| "the front proxy names no user".to_owned())
    }
}
