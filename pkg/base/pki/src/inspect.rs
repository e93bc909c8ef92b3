//! Reads certificates and requests that were made elsewhere, to validate objects that contain them.

use base64::Engine as _;
use x509_parser::certification_request::X509CertificationRequest;
use x509_parser::extensions::GeneralName;
use x509_parser::prelude::{FromDer, X509Certificate};
use x509_parser::public_key::PublicKey;

/// One block of a PEM text.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PemBlock {
    /// Such as `CERTIFICATE`.
    pub label: String,
    /// Whether headers such as `Proc-Type: 4,ENCRYPTED` precede the contents.
    pub has_headers: bool,
    pub der: Vec<u8>,
}

/// Returns the blocks of a PEM text in order. Text between them, and blocks that cannot be decoded, are skipped.
///
/// Like Go, it ignores the blank lines that templates leave inside a block. The libraries for PEM refuse those.
pub fn pem_blocks(text: &str) -> Vec<PemBlock> {
    let mut blocks = Vec::new();
    let mut rest = text;
    while let Some((_, after)) = rest.split_once("-----BEGIN ") {
        rest = after;
        let Some((label, body)) = after.split_once("-----") else { break };
        let Some((body, after)) = body.split_once(&format!("-----END {label}-----")) else { continue };
        rest = after;
        let is_header = |line: &&str| line.contains(':');
        let contents: String = body.lines().filter(|line| !is_header(line)).map(str::trim).collect();
        if let Ok(der) = base64::engine::general_purpose::STANDARD.decode(contents) {
            let has_headers = body.lines().any(|line| is_header(&line));
            blocks.push(PemBlock { label: label.to_owned(), has_headers, der });
        }
    }
    blocks
}

/// The contents of a certificate.
#[derive(Clone, Debug)]
pub struct CertificateFacts {
    pub is_ca: bool,
    /// In Unix seconds.
    pub not_before: i64,
    /// In Unix seconds.
    pub not_after: i64,
    pub dns_names: Vec<String>,
    pub uris: Vec<String>,
    /// The subject's first common name.
    pub common_name: String,
    /// As SubjectPublicKeyInfo in DER.
    pub public_key: Vec<u8>,
}

/// Parses a DER certificate; `None` if it is invalid.
pub fn certificate_facts(der: &[u8]) -> Option<CertificateFacts> {
    let (rest, cert) = X509Certificate::from_der(der).ok()?;
    if !rest.is_empty() {
        return None;
    }
    let constraints = cert.basic_constraints().ok()?;
    let names = cert.subject_alternative_name().ok()?;
    let mut dns_names = Vec::new();
    let mut uris = Vec::new();
    for name in names.iter().flat_map(|names| &names.value.general_names) {
        match name {
            GeneralName::DNSName(name) => dns_names.push((*name).to_owned()),
            GeneralName::URI(uri) => uris.push((*uri).to_owned()),
            _ => {}
        }
    }
    Some(CertificateFacts {
        is_ca: constraints.is_some_and(|c| c.value.ca),
        not_before: cert.validity().not_before.timestamp(),
        not_after: cert.validity().not_after.timestamp(),
        dns_names,
        uris,
        common_name: cert.subject().iter_common_name().next().and_then(|n| n.as_str().ok()).unwrap_or("").to_owned(),
        public_key: cert.public_key().raw.to_vec(),
    })
}

/// Whether `authority` has signed `cert`; both are DER.
pub fn is_signed_by(cert: &[u8], authority: &[u8]) -> bool {
    let (Ok((_, cert)), Ok((_, authority))) = (X509Certificate::from_der(cert), X509Certificate::from_der(authority))
    else {
        return false;
    };
    cert.verify_signature(Some(authority.public_key())).is_ok()
}

/// The kind of a public key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum KeyKind {
    Ed25519,
    /// Size of the curve in bits.
    Ec(usize),
    /// Size of the modulus in bits.
    Rsa(usize),
    Other,
}

/// The contents of a request whose signature was verified.
#[derive(Clone, Debug)]
pub struct RequestFacts {
    pub key: KeyKind,
    /// As SubjectPublicKeyInfo in DER.
    pub public_key: Vec<u8>,
}

/// Why a request is invalid.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RequestFault {
    Malformed,
    Signature,
}

/// Parses a DER PKCS#10 request and checks that the sender has the private key.
///
/// # Errors
///
/// [`RequestFault::Signature`] also for keys that this build cannot verify (ECDSA P-521).
pub fn request_facts(der: &[u8]) -> Result<RequestFacts, RequestFault> {
    let (rest, request) = X509CertificationRequest::from_der(der).map_err(|_| RequestFault::Malformed)?;
    if !rest.is_empty() {
        return Err(RequestFault::Malformed);
    }
    request.verify_signature().map_err(|_| RequestFault::Signature)?;
    let spki = &request.certification_request_info.subject_pki;
    let key = match spki.parsed() {
        Ok(PublicKey::EC(point)) => KeyKind::Ec(point.key_size()),
        Ok(PublicKey::RSA(key)) => KeyKind::Rsa(key.key_size()),
        _ if spki.algorithm.algorithm.to_id_string() == "1.3.101.112" => KeyKind::Ed25519,
        _ => KeyKind::Other,
    };
    Ok(RequestFacts { key, public_key: spki.raw.to_vec() })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{CertificateAuthority, Sans};

    #[test]
    fn blocks_are_found_between_other_text() {
        let text =
            "note\n-----BEGIN A-----\nAQI=\n-----END A-----\nmore\n-----BEGIN B-----\nx: y\n\nAw==\n-----END B-----\n";
        let blocks = pem_blocks(text);
        let shown: Vec<_> = blocks.iter().map(|b| (b.label.as_str(), b.has_headers, b.der.as_slice())).collect();
        assert_eq!(shown, [("A", false, &[1, 2][..]), ("B", true, &[3][..])]);
        assert_eq!(pem_blocks("-----BEGIN A-----\nAQI=\n-----END B-----"), []);
        for der in [&[][..], &[7; 48], &[7; 49]] {
            assert_eq!(pem_blocks(&crate::to_pem("A", der))[0].der, der);
        }
    }

    #[test]
    fn authorities_and_leaves_are_distinguished() {
        let authority = CertificateAuthority::generate("test").unwrap();
        let facts = certificate_facts(authority.cert()).unwrap();
        assert!(facts.is_ca && facts.not_before < facts.not_after);
        let sans = Sans { hostnames: vec!["a.example".to_owned()], ips: Vec::new() };
        let leaf = authority.issue_server("leaf", &[], &sans).unwrap();
        let blocks = pem_blocks(&leaf.cert_pem());
        let facts = certificate_facts(&blocks[0].der).unwrap();
        assert!(!facts.is_ca);
        assert_eq!(facts.dns_names, ["a.example"]);
        assert!(certificate_facts(b"nothing").is_none());
    }
}
