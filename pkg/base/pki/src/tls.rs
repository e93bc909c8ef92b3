//! rustls configurations whose certificates and CAs can be replaced while they are in use. New handshakes use
//! the new ones.

use std::sync::Arc;

use arc_swap::ArcSwap;
use rustls::client::{ResolvesClientCert, Resumption, WantsClientCert};
use rustls::crypto::ring;
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject;
use rustls::server::{ClientHello, ResolvesServerCert};
use rustls::sign::CertifiedKey;
use rustls::{ClientConfig, ConfigBuilder, ServerConfig, SignatureScheme};

use crate::authority::Leaf;
use crate::error::Error;
pub use crate::provider::{install_provider, provider};
use crate::roots::{ClientCertPolicy, Roots, ServerCertPolicy};

/// A certificate with its key, for a TLS server or client. [`TlsIdentity::replace`] changes it for all clones.
#[derive(Clone, Debug)]
pub struct TlsIdentity(Arc<ArcSwap<CertifiedKey>>);

impl TlsIdentity {
    pub fn new(leaf: &Leaf) -> Result<Self, Error> {
        Ok(Self(Arc::new(ArcSwap::from_pointee(certified(leaf, &[])?))))
    }

    pub fn replace(&self, leaf: &Leaf) -> Result<(), Error> {
        self.replace_with_chain(leaf, &[])
    }

    /// `chain` links the certificate to CAs that its own has replaced.
    pub(crate) fn replace_with_chain(&self, leaf: &Leaf, chain: &[CertificateDer<'static>]) -> Result<(), Error> {
        self.0.store(Arc::new(certified(leaf, chain)?));
        Ok(())
    }

    pub(crate) fn current(&self) -> Arc<CertifiedKey> {
        self.0.load_full()
    }

    /// The current certificate.
    pub fn certificate(&self) -> Option<CertificateDer<'static>> {
        self.0.load().cert.first().cloned()
    }
}

fn certified(leaf: &Leaf, chain: &[CertificateDer<'static>]) -> Result<CertifiedKey, Error> {
    let key = ring::sign::any_supported_type(&leaf.key.to_rustls())?;
    Ok(CertifiedKey::new([std::slice::from_ref(&leaf.cert), chain].concat(), key))
}

impl ResolvesServerCert for TlsIdentity {
    fn resolve(&self, _: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        Some(self.0.load_full())
    }
}

impl ResolvesClientCert for TlsIdentity {
    fn resolve(&self, _: &[&[u8]], _: &[SignatureScheme]) -> Option<Arc<CertifiedKey>> {
        Some(self.0.load_full())
    }

    fn has_certs(&self) -> bool {
        true
    }
}

/// Trusts the given CAs.
pub fn roots<'a>(cas: impl IntoIterator<Item = &'a CertificateDer<'static>>) -> Result<Roots, Error> {
    Roots::new(cas.into_iter().cloned().collect())
}

/// Returns all certificates in a PEM text.
pub fn certs_from_pem(pem: &[u8]) -> Result<Vec<CertificateDer<'static>>, Error> {
    let certs: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(pem).collect();
    match certs {
        Ok(certs) if !certs.is_empty() => Ok(certs),
        _ => Err(Error::Certificate("no PEM certificate".to_owned())),
    }
}

/// For a kubelet: TLS 1.2 or later, HTTP/2 preferred, optional client certificates of `client_cas`.
pub fn server_config(identity: &TlsIdentity, client_cas: Roots) -> Result<ServerConfig, Error> {
    config_of_server(identity, ClientCertPolicy::Optional(client_cas))
}

/// The same for an API server. It takes any client certificate whose key the client has, and must verify it for each
/// request: then a client with a revoked certificate gets 401, not a failed handshake.
pub fn api_server_config(identity: &TlsIdentity) -> Result<ServerConfig, Error> {
    config_of_server(identity, ClientCertPolicy::Unverified)
}

fn config_of_server(identity: &TlsIdentity, clients: ClientCertPolicy) -> Result<ServerConfig, Error> {
    let mut config = ServerConfig::builder_with_provider(provider())
        .with_protocol_versions(&[&rustls::version::TLS13, &rustls::version::TLS12])?
        .with_client_cert_verifier(Arc::new(clients))
        .with_cert_resolver(Arc::new(identity.clone()));
    config.alpn_protocols = vec![b"h2".to_vec(), b"http/1.1".to_vec()];
    Ok(config)
}

/// For a client that trusts `server_cas` and presents `identity`, if given. The HTTP client sets ALPN.
pub fn client_config(server_cas: Roots, identity: Option<&TlsIdentity>) -> Result<ClientConfig, Error> {
    let builder = client_builder(ServerCertPolicy::Cluster(server_cas))?;
    let mut config = match identity {
        Some(identity) => builder.with_client_cert_resolver(Arc::new(identity.clone())),
        None => builder.with_no_client_auth(),
    };
    // A resumed session would keep the certificates of the first one.
    config.resumption = Resumption::disabled();
    Ok(config)
}

pub(crate) fn client_builder(servers: ServerCertPolicy) -> Result<ConfigBuilder<ClientConfig, WantsClientCert>, Error> {
    let builder = ClientConfig::builder_with_provider(provider())
        .with_protocol_versions(&[&rustls::version::TLS13, &rustls::version::TLS12])?;
    Ok(builder.dangerous().with_custom_certificate_verifier(Arc::new(servers)))
}

/// For a client that trusts any server. Use it only for data that is verified otherwise, such as the CA certificate
/// with the hash in a join token, and for benchmarks.
pub fn unverified_client() -> Result<ConfigBuilder<ClientConfig, WantsClientCert>, Error> {
    client_builder(ServerCertPolicy::Unverified)
}

/// For servers that connect to each other. Each side requires a certificate of `cas` from the other.
pub fn peer_configs(identity: &TlsIdentity, cas: Roots) -> Result<(ServerConfig, ClientConfig), Error> {
    let mut server = ServerConfig::builder_with_provider(provider())
        .with_protocol_versions(&[&rustls::version::TLS13])?
        .with_client_cert_verifier(Arc::new(ClientCertPolicy::Required(cas.clone())))
        .with_cert_resolver(Arc::new(identity.clone()));
    server.send_tls13_tickets = 0;
    Ok((server, client_config(cas, Some(identity))?))
}
