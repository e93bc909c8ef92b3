//! A certificate authority, which issues certificates for servers and clients.

use std::net::IpAddr;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use der::asn1::{Any, BitString, OctetString, SetOfVec, Utf8StringRef};
use der::oid::ObjectIdentifier;
use der::{Decode, Encode};
use ring::rand::{SecureRandom, SystemRandom};
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject;
use x509_cert::Certificate;
use x509_cert::attr::AttributeTypeAndValue;
use x509_cert::builder::{Builder, CertificateBuilder};
use x509_cert::ext::pkix::name::GeneralName;
use x509_cert::name::Name;
use x509_cert::serial_number::SerialNumber;
use x509_cert::spki::SubjectPublicKeyInfoOwned;
use x509_cert::time::{Time, Validity};

use crate::error::Error;
use crate::file::to_pem;
use crate::key::{Algorithm, KeyPair};
use crate::usage::{self, CA_LIFETIME, CertificateProfile, CertificateUsage, LEAF_LIFETIME, ValidityPeriod};

const COMMON_NAME: ObjectIdentifier = ObjectIdentifier::new_unwrap("2.5.4.3");
const UNIT: ObjectIdentifier = ObjectIdentifier::new_unwrap("2.5.4.11");
const ORGANIZATION: ObjectIdentifier = ObjectIdentifier::new_unwrap("2.5.4.10");

/// The names and addresses of a server.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Sans {
    pub hostnames: Vec<String>,
    pub ips: Vec<IpAddr>,
}

impl Sans {
    /// Sorts and deduplicates the names, so that equal sets compare equal.
    #[must_use]
    pub fn normalized(mut self) -> Self {
        self.hostnames.sort();
        self.hostnames.dedup();
        self.ips.sort();
        self.ips.dedup();
        self
    }

    pub(crate) fn to_general_names(&self) -> Result<Vec<GeneralName>, Error> {
        let mut names = Vec::with_capacity(self.hostnames.len() + self.ips.len());
        for host in &self.hostnames {
            names.push(GeneralName::DnsName(der::asn1::Ia5String::new(host)?));
        }
        for ip in &self.ips {
            let octets = match ip {
                IpAddr::V4(v4) => v4.octets().to_vec(),
                IpAddr::V6(v6) => v6.octets().to_vec(),
            };
            names.push(GeneralName::IpAddress(OctetString::new(octets)?));
        }
        Ok(names)
    }
}

/// A certificate for one server or client, with its key.
#[derive(Clone, Debug)]
pub struct Leaf {
    pub cert: CertificateDer<'static>,
    pub key: KeyPair,
}

impl Leaf {
    pub fn cert_pem(&self) -> String {
        to_pem("CERTIFICATE", &self.cert)
    }

    pub fn key_pem(&self) -> String {
        self.key.to_pem()
    }
}

/// A certificate authority that can issue.
#[derive(Clone, Debug)]
pub struct CertificateAuthority {
    cert: CertificateDer<'static>,
    /// The subject exactly as in the certificate. Issued certificates name it as their issuer, byte for byte.
    subject: Name,
    key: KeyPair,
}

impl CertificateAuthority {
    /// Creates a self-signed CA.
    pub fn generate(common_name: &str) -> Result<Self, Error> {
        Self::with_key(common_name, KeyPair::generate()?)
    }

    pub(crate) fn with_key(common_name: &str, key: KeyPair) -> Result<Self, Error> {
        let subject = name(common_name, &[])?;
        let profile = CertificateProfile { issuer: None, subject: subject.clone(), usage: None, sans: Vec::new() };
        let cert = build(profile, key.spki(), ValidityPeriod::of_own(usage::now(), CA_LIFETIME), &key)?;
        Ok(Self { cert, subject, key })
    }

    /// Loads a CA from its certificate (the first in the PEM text) and key. Returns `None` if they do not
    /// match.
    pub fn from_pem(cert_pem: &[u8], key: KeyPair) -> Result<Option<Self>, Error> {
        let cert = CertificateDer::from_pem_slice(cert_pem)
            .map_err(|_| Error::Certificate("no PEM certificate".to_owned()))?;
        let parsed = Certificate::from_der(&cert)?;
        if parsed.tbs_certificate().subject_public_key_info().to_der()? != key.spki() {
            return Ok(None);
        }
        let subject = parsed.tbs_certificate().subject().clone();
        Ok(Some(Self { cert: cert.into_owned(), subject, key }))
    }

    pub fn cert(&self) -> &CertificateDer<'static> {
        &self.cert
    }

    pub fn cert_pem(&self) -> String {
        to_pem("CERTIFICATE", &self.cert)
    }

    pub fn key(&self) -> &KeyPair {
        &self.key
    }

    /// Issues a server certificate for `sans`, valid for a year.
    pub fn issue_server(&self, common_name: &str, orgs: &[&str], sans: &Sans) -> Result<Leaf, Error> {
        self.issue(CertificateUsage::Server, common_name, orgs, sans, KeyPair::generate()?)
    }

    /// Issues a client certificate for the user `common_name` in the groups `orgs`, valid for a year.
    pub fn issue_client(&self, common_name: &str, orgs: &[&str]) -> Result<Leaf, Error> {
        self.issue(CertificateUsage::Client, common_name, orgs, &Sans::default(), KeyPair::generate()?)
    }

    /// Issues a certificate for an existing key.
    pub fn issue(
        &self,
        side: CertificateUsage,
        common_name: &str,
        orgs: &[&str],
        sans: &Sans,
        key: KeyPair,
    ) -> Result<Leaf, Error> {
        self.issue_to(side, name(common_name, orgs)?, sans, key)
    }

    pub(crate) fn issue_to(
        &self,
        side: CertificateUsage,
        subject: Name,
        sans: &Sans,
        key: KeyPair,
    ) -> Result<Leaf, Error> {
        let times = ValidityPeriod::of_own(usage::now(), LEAF_LIFETIME);
        let cert = self.sign(side, subject, sans.to_general_names()?, key.spki(), times)?;
        Ok(Leaf { cert, key })
    }

    /// Certifies the CA that replaces this one. With that certificate in its chain, a server of the new CA
    /// is trusted by programs that read the old one at their start.
    pub(crate) fn cross_sign(&self, successor: &Self) -> Result<CertificateDer<'static>, Error> {
        let profile = CertificateProfile {
            issuer: Some(self.subject.clone()),
            subject: successor.subject.clone(),
            usage: None,
            sans: Vec::new(),
        };
        build(profile, successor.key.spki(), ValidityPeriod::of_own(usage::now(), CA_LIFETIME), &self.key)
    }

    /// Issues a certificate for a workload, valid from now on, for both sides of a connection. `key` is a
    /// SubjectPublicKeyInfo in DER; `uris` are added to the names in `sans`.
    pub fn issue_workload(
        &self,
        key: &[u8],
        sans: &Sans,
        uris: &[&str],
        lifetime: Duration,
    ) -> Result<CertificateDer<'static>, Error> {
        let mut names = sans.to_general_names()?;
        for uri in uris {
            names.push(GeneralName::UniformResourceIdentifier(der::asn1::Ia5String::new(uri)?));
        }
        // Certificates have whole seconds.
        let begin = Duration::from_secs(usage::now().as_secs());
        self.sign(CertificateUsage::Both, Name::default(), names, key, ValidityPeriod { begin, end: begin + lifetime })
    }

    /// Signs a public key. The certificate never outlives the CA.
    pub(crate) fn sign(
        &self,
        side: CertificateUsage,
        subject: Name,
        sans: Vec<GeneralName>,
        spki: &[u8],
        times: ValidityPeriod,
    ) -> Result<CertificateDer<'static>, Error> {
        let own_end = not_after(&self.cert)?.duration_since(UNIX_EPOCH).unwrap_or_default();
        let profile = CertificateProfile { issuer: Some(self.subject.clone()), subject, usage: Some(side), sans };
        build(profile, spki, ValidityPeriod { end: times.end.min(own_end), ..times }, &self.key)
    }
}

/// `CN=common_name` and an `O=` for each of `orgs`, in separate relative names as Go's `crypto/x509` writes them.
pub(crate) fn name(common_name: &str, orgs: &[&str]) -> Result<Name, Error> {
    name_in_unit(common_name, orgs, "")
}

/// The same with `OU=unit`, which Kubernetes ignores, unless it is empty.
pub(crate) fn name_in_unit(common_name: &str, orgs: &[&str], unit: &str) -> Result<Name, Error> {
    let entry = |oid, text: &str| -> Result<_, Error> {
        let value = Any::encode_from(&Utf8StringRef::new(text)?)?;
        Ok(SetOfVec::try_from(vec![AttributeTypeAndValue { oid, value }])?)
    };
    let mut names = Vec::with_capacity(orgs.len() + 1);
    for org in orgs {
        names.push(entry(ORGANIZATION, org)?);
    }
    if !unit.is_empty() {
        names.push(entry(UNIT, unit)?);
    }
    names.push(entry(COMMON_NAME, common_name)?);
    Ok(Name::from_der(&names.to_der()?)?)
}

/// When a certificate expires.
pub(crate) fn not_after(cert: &CertificateDer<'_>) -> Result<SystemTime, Error> {
    let parsed = Certificate::from_der(cert)?;
    Ok(parsed.tbs_certificate().validity().not_after.to_system_time())
}

fn build(
    profile: CertificateProfile,
    spki: &[u8],
    times: ValidityPeriod,
    signer: &KeyPair,
) -> Result<CertificateDer<'static>, Error> {
    let validity = Validity::new(Time::try_from(UNIX_EPOCH + times.begin)?, Time::try_from(UNIX_EPOCH + times.end)?);
    let spki = SubjectPublicKeyInfoOwned::from_der(spki)?;
    let builder = CertificateBuilder::new(profile, serial()?, validity, spki)?;
    let cert = builder.build::<_, RawSignature>(&RingSigner(signer))?;
    Ok(CertificateDer::from(cert.to_der()?))
}

fn serial() -> Result<SerialNumber, Error> {
    let mut bytes = [0u8; 16];
    SystemRandom::new().fill(&mut bytes)?;
    // Makes the serial number positive, without a leading zero.
    bytes[0] = bytes[0] & 0x7f | 0x40;
    Ok(SerialNumber::new(&bytes)?)
}

/// The SHA-256 of `bytes` in hex: of a CA file in join tokens, of a certificate in logs.
pub fn fingerprint(bytes: &[u8]) -> String {
    hex::encode(ring::digest::digest(&ring::digest::SHA256, bytes))
}

/// A key pair for the `signature` traits.
pub(crate) struct RingSigner<'a>(pub(crate) &'a KeyPair);

#[derive(Clone)]
pub(crate) struct PublicKey(Vec<u8>);

pub(crate) struct RawSignature(Vec<u8>);

impl signature::Keypair for RingSigner<'_> {
    type VerifyingKey = PublicKey;

    fn verifying_key(&self) -> PublicKey {
        PublicKey(self.0.spki().to_vec())
    }
}

impl signature::Signer<RawSignature> for RingSigner<'_> {
    fn try_sign(&self, message: &[u8]) -> Result<RawSignature, signature::Error> {
        self.0.sign_asn1(message).map(RawSignature).map_err(|_| signature::Error::new())
    }
}

impl spki::DynSignatureAlgorithmIdentifier for RingSigner<'_> {
    fn signature_algorithm_identifier(&self) -> spki::Result<spki::AlgorithmIdentifierOwned> {
        let (oid, parameters) = match self.0.algorithm() {
            // The parameters of ecdsa-with-SHA256 are absent, those of sha256WithRSAEncryption are NULL.
            Algorithm::Es256 => ("1.2.840.10045.4.3.2", None),
            Algorithm::Rs256 => ("1.2.840.113549.1.1.11", Some(Any::null())),
        };
        Ok(spki::AlgorithmIdentifierOwned { oid: ObjectIdentifier::new_unwrap(oid), parameters })
    }
}

impl spki::EncodePublicKey for PublicKey {
    fn to_public_key_der(&self) -> spki::Result<der::Document> {
        Ok(der::Document::try_from(self.0.as_slice())?)
    }
}

impl spki::SignatureBitStringEncoding for RawSignature {
    fn to_bitstring(&self) -> der::Result<BitString> {
        BitString::from_bytes(&self.0)
    }
}

#[cfg(test)]
mod tests {
    use x509_parser::prelude::*;

    use super::*;

    #[test]
    fn a_client_keeps_all_its_groups() {
        let ca = CertificateAuthority::generate("coracle-client-ca").unwrap();
        let leaf = ca.issue_client("alice", &["dev", "system:masters", "a,b=c/d"]).unwrap();
        let (_, cert) = X509Certificate::from_der(&leaf.cert).unwrap();
        let orgs: Vec<_> = cert.subject().iter_organization().map(|o| o.as_str().unwrap()).collect();
        assert_eq!(orgs, ["dev", "system:masters", "a,b=c/d"]);
        let names: Vec<_> = cert.subject().iter_common_name().map(|o| o.as_str().unwrap()).collect();
        assert_eq!(names, ["alice"]);
        let (_, ca_cert) = X509Certificate::from_der(ca.cert()).unwrap();
        cert.verify_signature(Some(ca_cert.public_key())).unwrap();
        assert!(ca_cert.is_ca());
        assert!(!cert.is_ca());
        assert!(cert.extended_key_usage().unwrap().unwrap().value.client_auth);
    }

    #[test]
    fn a_server_has_its_names() {
        let ca = CertificateAuthority::generate("coracle-server-ca").unwrap();
        let sans = Sans { hostnames: vec!["kubernetes.default".into()], ips: vec!["10.43.0.1".parse().unwrap()] };
        let leaf = ca.issue_server("kube-apiserver", &[], &sans).unwrap();
        assert_eq!(crate::csr::sans_of(&leaf.cert).unwrap(), sans);
        let (_, cert) = X509Certificate::from_der(&leaf.cert).unwrap();
        assert!(cert.extended_key_usage().unwrap().unwrap().value.server_auth);
    }

    #[test]
    fn a_workload_certificate_has_its_uris_and_lifetime() {
        let ca = CertificateAuthority::generate("ca").unwrap();
        let key = KeyPair::generate().unwrap();
        let sans = Sans { hostnames: vec!["web.default.svc".into()], ips: Vec::new() };
        let uris = ["spiffe://cluster.local/web"];
        let leaf = ca.issue_workload(key.spki(), &sans, &uris, Duration::from_secs(3600)).unwrap();
        let facts = crate::inspect::certificate_facts(&leaf).unwrap();
        assert_eq!((facts.uris, facts.dns_names), (vec![uris[0].to_owned()], sans.hostnames));
        assert_eq!((facts.not_after - facts.not_before, facts.public_key.as_slice()), (3600, key.spki()));
    }

    #[test]
    fn another_key_is_no_authority() {
        let ca = CertificateAuthority::generate("a").unwrap();
        let pem = ca.cert_pem();
        assert!(CertificateAuthority::from_pem(pem.as_bytes(), KeyPair::generate().unwrap()).unwrap().is_none());
        let again = CertificateAuthority::from_pem(pem.as_bytes(), ca.key().clone()).unwrap().unwrap();
        assert_eq!(again.cert(), ca.cert());
    }
}
