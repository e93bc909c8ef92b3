//! Trusted CAs that can be replaced while connections are verified against them.

use std::sync::{Arc, LazyLock};

use rustls::client::WebPkiServerVerifier;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::crypto::{WebPkiSupportedAlgorithms, verify_tls12_signature, verify_tls13_signature};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::WebPkiClientVerifier;
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::{DigitallySignedStruct, DistinguishedName, RootCertStore, SignatureScheme};
use tokio::sync::watch;

use crate::bundle::CaBundle;
use crate::error::Error;
use crate::file::certificates_pem;
use crate::machine_roots::MachineRoots;

pub(crate) static ALGORITHMS: LazyLock<WebPkiSupportedAlgorithms> =
    LazyLock::new(|| crate::provider::provider().signature_verification_algorithms);

/// A set of CAs. Clones share it.
#[derive(Clone, Debug)]
pub struct Roots(watch::Sender<Arc<TrustedCas>>);

/// The CAs at one moment.
#[derive(Debug)]
pub struct TrustedCas {
    certs: Vec<CertificateDer<'static>>,
    /// See [`crate::KeySet::revoke_admin`]; empty before the first revocation.
    pub(crate) admin_epoch: String,
    /// Counts the replacements.
    pub(crate) version: u64,
    pub(crate) clients: Arc<dyn ClientCertVerifier>,
    servers: Arc<WebPkiServerVerifier>,
}

impl TrustedCas {
    fn new(certs: Vec<CertificateDer<'static>>, admin_epoch: &str, version: u64) -> Result<Arc<Self>, Error> {
        let mut store = RootCertStore::empty();
        certs.iter().try_for_each(|cert| store.add(cert.clone()))?;
        let store = Arc::new(store);
        let provider = crate::provider::provider();
        let failed = |error: rustls::client::VerifierBuilderError| Error::Certificate(error.to_string());
        let clients =
            WebPkiClientVerifier::builder_with_provider(store.clone(), provider.clone()).build().map_err(failed)?;
        let servers = WebPkiServerVerifier::builder_with_provider(store, provider).build().map_err(failed)?;
        Ok(Arc::new(Self { certs, admin_epoch: admin_epoch.to_owned(), version, clients, servers }))
    }
}

impl Roots {
    pub fn new(certs: Vec<CertificateDer<'static>>) -> Result<Self, Error> {
        Ok(Self(watch::Sender::new(TrustedCas::new(certs, "", 0)?)))
    }

    /// Trusts `certs` from now on. `admin_epoch` matters only to a [`crate::ClientVerifier`].
    pub fn replace(&self, certs: Vec<CertificateDer<'static>>, admin_epoch: &str) -> Result<(), Error> {
        let old = self.current();
        if old.certs != certs || old.admin_epoch != admin_epoch {
            self.0.send_replace(TrustedCas::new(certs, admin_epoch, old.version + 1)?);
        }
        Ok(())
    }

    pub(crate) fn current(&self) -> Arc<TrustedCas> {
        self.0.borrow().clone()
    }

    /// Signals each replacement.
    pub fn changes(&self) -> watch::Receiver<Arc<TrustedCas>> {
        self.0.subscribe()
    }

    /// All certificates; the one that signs comes first.
    pub fn to_pem(&self) -> String {
        certificates_pem(&self.current().certs)
    }
}

/// The client certificates that a TLS server takes.
#[derive(Debug)]
pub(crate) enum ClientCertPolicy {
    Required(Roots),
    Optional(Roots),
    /// Any or none.
    Unverified,
}

impl ClientCertVerifier for ClientCertPolicy {
    fn client_auth_mandatory(&self) -> bool {
        matches!(self, Self::Required(_))
    }

    /// None, since they change. Clients then send the certificate that they have.
    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        &[]
    }

    fn verify_client_cert(
        &self,
        cert: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, rustls::Error> {
        match self {
            Self::Required(roots) | Self::Optional(roots) => {
                roots.current().clients.verify_client_cert(cert, intermediates, now)
            }
            Self::Unverified => Ok(ClientCertVerified::assertion()),
        }
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        verify_tls12_signature(message, cert, signature, &ALGORITHMS)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        verify_tls13_signature(message, cert, signature, &ALGORITHMS)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        ALGORITHMS.supported_schemes()
    }
}

/// The servers that a TLS client trusts.
#[derive(Debug)]
pub(crate) enum ServerCertPolicy {
    Cluster(Roots),
    Bundle(CaBundle),
    Machine(MachineRoots),
    /// The server only needs the key of its certificate.
    Unverified,
}

impl ServerCertVerifier for ServerCertPolicy {
    fn verify_server_cert(
        &self,
        cert: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        ocsp: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, rustls::Error> {
        match self {
            Self::Cluster(roots) => roots.current().servers.verify_server_cert(cert, intermediates, name, ocsp, now),
            Self::Bundle(bundle) => bundle.verify(cert, intermediates, name, now),
            Self::Machine(roots) => roots.bundle()?.verify(cert, intermediates, name, now),
            Self::Unverified => Ok(ServerCertVerified::assertion()),
        }
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        verify_tls12_signature(message, cert, signature, &ALGORITHMS)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        verify_tls13_signature(message, cert, signature, &ALGORITHMS)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        ALGORITHMS.supported_schemes()
    }
}
