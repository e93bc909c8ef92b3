//! The certificates of hosts, which new connections choose by server name.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use arc_swap::ArcSwap;
use client::ObjectKey;
use pki::inspect::{CertificateFacts, certificate_facts};
use rustls::ServerConfig;
use rustls::pki_types::PrivateKeyDer;
use rustls::pki_types::pem::PemObject as _;
use rustls::server::{ClientHello, ResolvesServerCert};
use rustls::sign::CertifiedKey;

use crate::hosts::{ByHost, covers, preferred};
use crate::types::Secret;

const NAMES_SHOWN: usize = 10;
const WARNING_SECONDS_MAX: i64 = 30 * 24 * 60 * 60;

/// From this Unix time on, a certificate ends soon: with a sixth of its lifetime left, and 30 days at most. Issuers renew
/// with a third left, so one that works is done by then, however short the lifetime.
pub fn warning_time(facts: &CertificateFacts) -> i64 {
    facts.not_after - ((facts.not_after - facts.not_before) / 6).min(WARNING_SECONDS_MAX)
}

/// The certificates of a port.
#[derive(Clone, Debug)]
pub struct ServerNames {
    /// Those of Gateways' listeners.
    pub listeners: ByHost<Arc<CertifiedKey>>,
    pub ingresses: ByHost<Arc<CertifiedKey>>,
    /// The hosts whose certificate in `ingresses` is not from their owner. That of any listener comes first.
    pub hosts_of_guests: HashSet<String>,
    /// For other hosts; without one, their connections fail.
    pub fallback: Option<Arc<CertifiedKey>>,
}

impl Default for ServerNames {
    fn default() -> Self {
        let listeners = ByHost::with_long_wildcards();
        let ingresses = ByHost::with_short_wildcards();
        Self { listeners, ingresses, hosts_of_guests: HashSet::new(), fallback: None }
    }
}

impl ServerNames {
    /// The certificates of Ingresses' hosts. The first Secret without a fault counts, or else the first that can be read.
    pub fn of_ingresses(
        hosts: &[(String, ObjectKey)],
        fallback: Arc<CertifiedKey>,
        secrets: &mut SecretCache,
        find: impl Fn(&ObjectKey) -> Option<Arc<Secret>>,
    ) -> Self {
        let mut names = Self { fallback: Some(fallback), ..Self::default() };
        let mut readable: Vec<_> = hosts
            .iter()
            .filter_map(|(host, secret)| Some((host, secret, secrets.get(secret, find(secret).as_deref()).ok()?)))
            .collect();
        readable.sort_by_cached_key(|(host, secret, _)| secrets.find_fault(secret, host).is_some());
        for (host, _, certificate) in readable {
            names.ingresses.entry(host, || certificate);
        }
        names
    }

    /// The certificate that clients of a host in lower case get, unless it is the fallback.
    pub fn find(&self, host: &str) -> Option<&Arc<CertifiedKey>> {
        let is_of_guest = self.hosts_of_guests.contains(host);
        let of_ingress = self.ingresses.find(host).next().map(|(rank, key)| (if is_of_guest { 0 } else { rank }, key));
        preferred(self.listeners.find(host).next(), of_ingress)
    }

    /// Whether the host gets the certificate of a Secret.
    pub fn is_certified(&self, host: &str) -> bool {
        self.find(host).is_some_and(|found| self.fallback.as_ref().is_none_or(|own| !Arc::ptr_eq(own, found)))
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
        names.find(&host).or(names.fallback.as_ref()).cloned()
    }
}

/// A Secret's certificate, or why there is none, and the version that it was read from.
struct ParsedCertificate {
    version: String,
    certificate: Result<(Arc<CertifiedKey>, CertificateFacts), UnusableCertificate>,
}

/// The certificates in Secrets, each parsed once per version.
#[derive(Default)]
pub struct SecretCache {
    current: HashMap<ObjectKey, ParsedCertificate>,
    previous: HashMap<ObjectKey, ParsedCertificate>,
    /// The start of the round, in Unix seconds.
    now: i64,
}

impl SecretCache {
    /// Begins a new round: what it does not ask for is forgotten at the end of it.
    pub fn begin(&mut self) {
        self.previous = std::mem::take(&mut self.current);
        self.now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_secs().cast_signed();
    }

    pub fn get(&mut self, key: &ObjectKey, secret: Option<&Secret>) -> Result<Arc<CertifiedKey>, UnusableCertificate> {
        let previous = &mut self.previous;
        let entry = self.current.entry(key.clone()).or_insert_with_key(|key| {
            let version = secret.map(|secret| secret.metadata.resource_version.clone()).unwrap_or_default();
            match previous.remove(key) {
                Some(known) if known.version == version => known,
                _ => {
                    let warn = |error: &UnusableCertificate| tracing::warn!(secret = %key, %error, "no certificate for some hosts of the Ingress controller");
                    ParsedCertificate { version, certificate: parse(secret).inspect_err(warn) }
                }
            }
        });
        entry.certificate.as_ref().map(|(certificate, _)| certificate.clone()).map_err(|unusable| *unusable)
    }

    /// The start of the round, in Unix seconds.
    pub fn now(&self) -> i64 {
        self.now
    }

    /// What the certificate of a Secret says, if it can be served.
    pub fn facts(&mut self, key: &ObjectKey, secret: &Secret) -> Option<&CertificateFacts> {
        self.get(key, Some(secret)).ok()?;
        self.current.get(key)?.certificate.as_ref().ok().map(|(_, facts)| facts)
    }

    /// The certificates that this round has asked for, with their Secrets.
    pub fn readable(&self) -> impl Iterator<Item = (&ObjectKey, &Arc<CertifiedKey>, &CertificateFacts)> {
        self.current.iter().filter_map(|(secret, parsed)| {
            let (certificate, facts) = parsed.certificate.as_ref().ok()?;
            Some((secret, certificate, facts))
        })
    }

    /// Says why a Secret that this round has asked for cannot be served.
    pub fn find_unusable(&self, key: &ObjectKey) -> Option<UnusableCertificate> {
        self.current.get(key)?.certificate.as_ref().err().copied()
    }

    /// Says why clients of `host` will not accept a Secret that this round has asked for.
    pub fn find_fault(&self, key: &ObjectKey, host: &str) -> Option<String> {
        let fault = match &self.current.get(key)?.certificate {
            Err(unusable) => unusable.to_string(),
            Ok((_, facts)) if facts.not_after <= self.now => "its certificate has expired".to_owned(),
            Ok((_, facts)) if facts.not_before > self.now => "its certificate is not valid yet".to_owned(),
            Ok((_, facts)) if host.is_empty() || facts.dns_names.iter().any(|name| covers(name, host)) => return None,
            Ok((_, facts)) => {
                let names: Vec<_> = facts.dns_names.iter().take(NAMES_SHOWN).collect();
                format!("{host} is not among the DNS names of its certificate, which begin with {names:?}")
            }
        };
        Some(format!("{key}: {fault}"))
    }

    /// Waits until a certificate becomes valid, ends soon or expires, or the clock is set.
    pub async fn validity_changed(&self) {
        let mut jumps = component_base::clock::jumps();
        let times = self.readable().flat_map(|(_, _, facts)| [facts.not_before, warning_time(facts), facts.not_after]);
        let next = times.filter(|time| *time > self.now).min();
        let time = UNIX_EPOCH + Duration::from_secs(next.unwrap_or_default().unsigned_abs());
        tokio::select! {
            () = component_base::clock::sleep_until(time), if next.is_some() => {}
            _ = jumps.changed() => {}
        }
    }
}

#[derive(Clone, Copy, Debug, thiserror::Error)]
pub enum UnusableCertificate {
    #[error("it does not exist, or has no tls.crt")]
    Missing,
    #[error("tls.crt is no certificate in PEM form")]
    Certificate,
    #[error("tls.key is no unencrypted private key in PEM form")]
    Key,
    #[error("the type of tls.key is not supported; use RSA with 2048 to 4096 bits, P-256, P-384 or Ed25519")]
    KeyType,
    #[error("tls.key does not belong to the first certificate in tls.crt")]
    OtherKey,
}

/// Compares the keys itself, because rustls cannot read a certificate of X.509 version 1.
fn parse(secret: Option<&Secret>) -> Result<(Arc<CertifiedKey>, CertificateFacts), UnusableCertificate> {
    let data = &secret.filter(|secret| !secret.data.certificate.0.is_empty()).ok_or(UnusableCertificate::Missing)?.data;
    let chain = pki::tls::certs_from_pem(&data.certificate.0).map_err(|_| UnusableCertificate::Certificate)?;
    let facts = chain.first().and_then(|leaf| certificate_facts(leaf)).ok_or(UnusableCertificate::Certificate)?;
    let key = PrivateKeyDer::from_pem_slice(&data.key.0).map_err(|_| UnusableCertificate::Key)?;
    let key = pki::tls::provider().key_provider.load_private_key(key).map_err(|_| UnusableCertificate::KeyType)?;
    if key.public_key().is_some_and(|public| *public != *facts.public_key) {
        return Err(UnusableCertificate::OtherKey);
    }
    Ok((Arc::new(CertifiedKey::new(chain, key)), facts))
}
