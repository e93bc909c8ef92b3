//! The certificates of hosts, which new connections choose by server name.

use std::collections::HashMap;
use std::sync::Arc;

use arc_swap::ArcSwap;
use client::ObjectKey;
use pki::{Authority, Sans};
use rustls::ServerConfig;
use rustls::pki_types::PrivateKeyDer;
use rustls::pki_types::pem::PemObject as _;
use rustls::server::{ClientHello, ResolvesServerCert};
use rustls::sign::CertifiedKey;

use crate::hosts::{ByHost, preferred};
use crate::types::Secret;

/// The certificates of a port.
#[derive(Debug)]
pub struct ServerNames {
    /// Those of Gateways' listeners.
    pub listeners: ByHost<Arc<CertifiedKey>>,
    pub ingresses: ByHost<Arc<CertifiedKey>>,
    /// For other hosts; without one, their connections fail.
    pub fallback: Option<Arc<CertifiedKey>>,
}

impl Default for ServerNames {
    fn default() -> Self {
        let (listeners, ingresses) = (ByHost::with_long_wildcards(), ByHost::with_short_wildcards());
        Self { listeners, ingresses, fallback: None }
    }
}

impl ServerNames {
    /// The certificates of Ingresses' hosts. The first usable Secret of a host counts.
    pub fn of_ingresses(
        hosts: &[(String, ObjectKey)],
        fallback: Arc<CertifiedKey>,
        secrets: &mut SecretCache,
        find: impl Fn(&ObjectKey) -> Option<Arc<Secret>>,
    ) -> Self {
        let mut names = Self { fallback: Some(fallback), ..Self::default() };
        for (host, secret) in hosts {
            if let Ok(certificate) = secrets.get(secret, find(secret).as_deref()) {
                names.ingresses.entry(host, || certificate);
            }
        }
        names
    }
}

/// The certificates of a port, which can be replaced while connections use them.
#[derive(Debug, Default)]
pub struct Certificates(ArcSwap<ServerNames>);

impl Certificates {
    pub fn set(&self, names: ServerNames) {
        self.0.store(Arc::new(names));
    }

    /// TLS 1.2 or later, HTTP/2 preferred.
    pub fn server_config(self: &Arc<Self>) -> Result<Arc<ServerConfig>, pki::Error> {
        let mut config = ServerConfig::builder_with_provider(pki::tls::provider())
            .with_protocol_versions(&[&rustls::version::TLS13, &rustls::version::TLS12])?
            .with_no_client_auth()
            .with_cert_resolver(self.clone());
        config.alpn_protocols = vec![b"h2".to_vec(), b"http/1.1".to_vec()];
        Ok(Arc::new(config))
    }
}

impl ResolvesServerCert for Certificates {
    fn resolve(&self, hello: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        let names = self.0.load();
        let host = hello.server_name().unwrap_or_default().to_ascii_lowercase();
        let found = preferred(names.listeners.find(&host).next(), names.ingresses.find(&host).next());
        found.or(names.fallback.as_ref()).cloned()
    }
}

/// A certificate for hosts of Ingresses without one.
pub fn self_signed() -> Result<Arc<CertifiedKey>, pki::Error> {
    let authority = Authority::generate("coracle-ingress")?;
    let names = Sans { hostnames: vec!["ingress.invalid".to_owned()], ips: Vec::new() };
    let leaf = authority.issue_server("Coracle Ingress", &[], &names)?;
    let key = CertifiedKey::from_der(vec![leaf.cert.clone()], leaf.key.to_rustls(), &pki::tls::provider())?;
    Ok(Arc::new(key))
}

/// A Secret's certificate, or why there is none, and the version that it was read from.
struct Parsed {
    version: String,
    certificate: Result<Arc<CertifiedKey>, String>,
}

/// The certificates in Secrets, each parsed once per version.
#[derive(Default)]
pub struct SecretCache {
    current: HashMap<ObjectKey, Parsed>,
    previous: HashMap<ObjectKey, Parsed>,
}

impl SecretCache {
    /// Begins a new round: what it does not ask for is forgotten at the end of it.
    pub fn begin(&mut self) {
        self.previous = std::mem::take(&mut self.current);
    }

    pub fn get(&mut self, key: &ObjectKey, secret: Option<&Secret>) -> Result<Arc<CertifiedKey>, String> {
        let previous = &mut self.previous;
        let entry = self.current.entry(key.clone()).or_insert_with_key(|key| {
            let version = secret.map(|secret| secret.metadata.resource_version.clone()).unwrap_or_default();
            match previous.remove(key) {
                Some(known) if known.version == version => known,
                _ => Parsed { version, certificate: read(key, secret) },
            }
        });
        entry.certificate.clone()
    }
}

fn read(key: &ObjectKey, secret: Option<&Secret>) -> Result<Arc<CertifiedKey>, String> {
    let parsed = match secret {
        Some(secret) => parse(secret).map_err(|error| error.to_string()),
        None => Err("it does not exist".to_owned()),
    };
    if let Err(error) = &parsed {
        tracing::warn!(secret = %key, error, "no certificate for some hosts of the gateway");
    }
    parsed.map(Arc::new)
}

fn parse(secret: &Secret) -> Result<CertifiedKey, pki::Error> {
    let chain = pki::tls::certs_from_pem(&secret.data.certificate.0)?;
    let key = PrivateKeyDer::from_pem_slice(&secret.data.key.0)
        .map_err(|error| pki::Error::Certificate(format!("tls.key: {error}")))?;
    Ok(CertifiedKey::from_der(chain, key, &pki::tls::provider())?)
}
