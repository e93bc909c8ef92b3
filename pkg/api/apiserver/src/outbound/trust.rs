//! Verification of server certificates.

use std::sync::Arc;

use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::{VerifierBuilderError, WantsClientCert, WebPkiServerVerifier, verify_server_name};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::ParsedCertificate;
use rustls::{
    CertificateError, ClientConfig, ConfigBuilder, DigitallySignedStruct, Error, RootCertStore, SignatureScheme,
};

/// Why there is no TLS configuration for a server.
#[derive(Debug, thiserror::Error)]
pub enum TrustError {
    #[error("unable to load root certificates: unable to parse bytes as PEM block")]
    Bundle,
    #[error(transparent)]
    Verifier(#[from] VerifierBuilderError),
    #[error(transparent)]
    Pki(#[from] pki::Error),
    #[error(transparent)]
    Tls(#[from] Error),
}

/// How the certificate of a server is verified.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum ServerTrust {
    /// With these CAs (PEM), or this machine's trusted CAs if empty.
    Authorities(Vec<u8>),
    /// Not at all (`insecureSkipTLSVerify`).
    Anyone,
}

impl ServerTrust {
    /// The TLS configuration; `identity` is the client certificate, if any.
    pub fn config(&self, identity: Option<&pki::TlsIdentity>) -> Result<ClientConfig, TrustError> {
        let finish = |builder: ConfigBuilder<ClientConfig, WantsClientCert>| match identity {
            Some(identity) => builder.with_client_cert_resolver(Arc::new(identity.clone())),
            None => builder.with_no_client_auth(),
        };
        let Self::Authorities(pem) = self else {
            return Ok(finish(pki::tls::unverified_client()?));
        };
        if pem.is_empty() {
            return Ok(finish(pki::tls::outside_client(RootCertStore::empty())?));
        }
        let (roots, own) = of_bundle(pem)?;
        let verifier = WebPkiServerVerifier::builder_with_provider(Arc::new(roots), pki::tls::provider());
        let verifier = OutboundCertVerifier { by_authorities: verifier.build()?, own };
        let config = ClientConfig::builder_with_provider(pki::tls::provider())
            .with_protocol_versions(&[&rustls::version::TLS13, &rustls::version::TLS12])?;
        Ok(finish(config.dangerous().with_custom_certificate_verifier(Arc::new(verifier))))
    }
}

fn of_bundle(pem: &[u8]) -> Result<(RootCertStore, Vec<CertificateDer<'static>>), TrustError> {
    let own = pki::tls::certs_from_pem(pem).map_err(|_| TrustError::Bundle)?;
    let mut roots = RootCertStore::empty();
    roots.add_parsable_certificates(own.iter().cloned());
    Ok((roots, own))
}

/// Accepts a certificate that a CA signed and, like Go, one that is itself in the bundle. Many webhooks create
/// a self-signed certificate that is marked as a CA, which the usual rules refuse.
#[derive(Debug)]
struct OutboundCertVerifier {
    by_authorities: Arc<WebPkiServerVerifier>,
    own: Vec<CertificateDer<'static>>,
}

fn check_alone(certificate: &CertificateDer<'_>, name: &ServerName<'_>, now: UnixTime) -> Result<(), Error> {
    verify_server_name(&ParsedCertificate::try_from(certificate)?, name)?;
    let facts = pki::inspect::certificate_facts(certificate).ok_or(CertificateError::BadEncoding)?;
    let now = i64::try_from(now.as_secs()).unwrap_or(i64::MAX);
    if (facts.not_before..=facts.not_after).contains(&now) { Ok(()) } else { Err(CertificateError::Expired.into()) }
}

impl ServerCertVerifier for OutboundCertVerifier {
    fn verify_server_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        ocsp: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        if self.own.iter().any(|own| own == end_entity) {
            return check_alone(end_entity, name, now).map(|()| ServerCertVerified::assertion());
        }
        self.by_authorities.verify_server_cert(end_entity, intermediates, name, ocsp, now)
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.by_authorities.verify_tls12_signature(message, certificate, signature)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.by_authorities.verify_tls13_signature(message, certificate, signature)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.by_authorities.supported_verify_schemes()
    }
}

/// Go's message for a failed handshake, which users search for.
pub fn go_text(error: &std::io::Error) -> String {
    let tls = error.get_ref().and_then(|inner| inner.downcast_ref::<Error>());
    let Some(Error::InvalidCertificate(fault)) = tls else { return error.to_string() };
    let why = match fault {
        CertificateError::UnknownIssuer | CertificateError::BadSignature => {
            "certificate signed by unknown authority".to_owned()
        }
        CertificateError::Expired | CertificateError::ExpiredContext { .. } | CertificateError::NotValidYet => {
            "certificate has expired or is not yet valid".to_owned()
        }
        CertificateError::NotValidForNameContext { expected, presented } => {
            // `DnsName("a.example")`
            let bare = |name: &String| name.split('(').next_back().unwrap_or(name).trim_matches([')', '"']).to_owned();
            let presented: Vec<String> = presented.iter().map(bare).collect();
            format!("certificate is valid for {}, not {}", presented.join(", "), expected.to_str())
        }
        other => format!("{other:?}"),
    };
    format!("tls: failed to verify certificate: x509: {why}")
}
