//! Key pairs on ring: ECDSA P-256 for certificates, and RSA for tokens, because some verifiers take nothing else.

use std::sync::Arc;

use arc_swap::ArcSwap;
use ring::rand::SystemRandom;
use ring::signature::{
    ECDSA_P256_SHA256_ASN1_SIGNING, ECDSA_P256_SHA256_FIXED_SIGNING, EcdsaKeyPair, KeyPair as _, RSA_PKCS1_SHA256,
    RsaKeyPair,
};
use rsa::pkcs8::EncodePrivateKey as _;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{PrivateKeyDer, PrivatePkcs8KeyDer};

use crate::error::Error;
use crate::file::to_pem;

/// A signature algorithm, by its JOSE name.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Algorithm {
    Es256,
    Rs256,
}

impl Algorithm {
    pub fn name(self) -> &'static str {
        match self {
            Self::Es256 => "ES256",
            Self::Rs256 => "RS256",
        }
    }
}

enum Signer {
    /// In ring a key has one signature format, so the key is loaded twice: ASN.1 for X.509, fixed length for JOSE.
    Ecdsa(Box<EcdsaForms>),
    Rsa(Box<RsaKeyPair>),
}

struct EcdsaForms {
    asn1: EcdsaKeyPair,
    fixed: EcdsaKeyPair,
}

struct KeyPairData {
    pkcs8: Vec<u8>,
    public: Vec<u8>,
    spki: Vec<u8>,
    signer: Signer,
    random: SystemRandom,
}

/// A private key with its public half. Cheap to clone.
#[derive(Clone)]
pub struct KeyPair(Arc<KeyPairData>);

impl std::fmt::Debug for KeyPair {
    /// Never shows the key.
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("KeyPair").field("algorithm", &self.algorithm()).finish_non_exhaustive()
    }
}

/// The keys of ServiceAccount tokens: one that signs, and others whose tokens are valid too. Clones share them.
#[derive(Clone, Debug)]
pub struct ServiceKeys(Arc<ArcSwap<(KeyPair, Vec<KeyPair>)>>);

impl From<KeyPair> for ServiceKeys {
    fn from(key: KeyPair) -> Self {
        Self(Arc::new(ArcSwap::from_pointee((key, Vec::new()))))
    }
}

impl ServiceKeys {
    /// The key that signs, and the others. A change makes a new `Arc`.
    pub fn current(&self) -> Arc<(KeyPair, Vec<KeyPair>)> {
        self.0.load_full()
    }

    pub fn replace(&self, signing: KeyPair, others: Vec<KeyPair>) {
        self.0.store(Arc::new((signing, others)));
    }
}

// AlgorithmIdentifier { id-ecPublicKey, prime256v1 } and { rsaEncryption, NULL }, in DER.
pub(crate) const EC_P256_ALGORITHM: &[u8] = &[
    0x30, 0x13, 0x06, 0x07, 0x2a, 0x86, 0x48, 0xce, 0x3d, 0x02, 0x01, 0x06, 0x08, 0x2a, 0x86, 0x48, 0xce, 0x3d, 0x03,
    0x01, 0x07,
];
const RSA_ALGORITHM: &[u8] =
    &[0x30, 0x0d, 0x06, 0x09, 0x2a, 0x86, 0x48, 0x86, 0xf7, 0x0d, 0x01, 0x01, 0x01, 0x05, 0x00];
/// prime256v1 as field 0 of a SEC1 key.
const SEC1_CURVE: &[u8] = &[0xa0, 0x0a, 0x06, 0x08, 0x2a, 0x86, 0x48, 0xce, 0x3d, 0x03, 0x01, 0x07];

const RSA_BITS: usize = 2048;

impl KeyPair {
    /// Creates an ECDSA P-256 key.
    pub fn generate() -> Result<Self, Error> {
        let pkcs8 = EcdsaKeyPair::generate_pkcs8(&ECDSA_P256_SHA256_ASN1_SIGNING, &SystemRandom::new())?;
        Self::from_pkcs8(pkcs8.as_ref())
    }

    /// Creates a key for `algorithm`. An RSA key has 2048 bits, as with kubeadm, and takes a fraction of a second.
    pub fn generate_for(algorithm: Algorithm) -> Result<Self, Error> {
        if algorithm == Algorithm::Es256 {
            return Self::generate();
        }

        let key = rsa::PrivateKey::new(&mut getrandom::SysRng, RSA_BITS).ok().and_then(|key| key.to_pkcs8_der().ok());
        Self::from_pkcs8(key.ok_or(Error::Key("cannot create an RSA key"))?.as_bytes())
    }

    /// Loads a PKCS#8 key: ECDSA P-256, or RSA with at least 2048 bits.
    pub fn from_pkcs8(pkcs8: &[u8]) -> Result<Self, Error> {
        let random = SystemRandom::new();
        let (signer, public, algorithm) =
            match EcdsaKeyPair::from_pkcs8(&ECDSA_P256_SHA256_ASN1_SIGNING, pkcs8, &random) {
                Ok(asn1) => {
                    let fixed = EcdsaKeyPair::from_pkcs8(&ECDSA_P256_SHA256_FIXED_SIGNING, pkcs8, &random)
                        .map_err(|_| Error::Key("not a usable P-256 key"))?;
                    let public = asn1.public_key().as_ref().to_vec();
                    (Signer::Ecdsa(Box::new(EcdsaForms { asn1, fixed })), public, EC_P256_ALGORITHM)
                }
                Err(_) => {
                    let rsa = RsaKeyPair::from_pkcs8(pkcs8)
                        .map_err(|_| Error::Key("neither an ECDSA P-256 nor an RSA key of 2048 bits or more"))?;
                    let public = rsa.public_key().as_ref().to_vec();
                    (Signer::Rsa(Box::new(rsa)), public, RSA_ALGORITHM)
                }
            };
        let spki = spki_der(algorithm, &public);
        Ok(Self(Arc::new(KeyPairData { pkcs8: pkcs8.to_vec(), public, spki, signer, random })))
    }

    /// Loads the first private key of a PEM text.
    pub fn from_pem(pem: &[u8]) -> Result<Self, Error> {
        match PrivateKeyDer::from_pem_slice(pem) {
            Ok(PrivateKeyDer::Pkcs8(key)) => Self::from_pkcs8(key.secret_pkcs8_der()),
            Ok(PrivateKeyDer::Pkcs1(key)) => {
                let rsa = RsaKeyPair::from_der(key.secret_pkcs1_der());
                rsa.map_err(|_| Error::Key("not an RSA key of 2048 bits or more"))?;
                Self::from_pkcs8(&pkcs8_of_rsa(key.secret_pkcs1_der()))
            }
            Ok(PrivateKeyDer::Sec1(key)) => Self::from_pkcs8(&pkcs8_of_ec(key.secret_sec1_der())),
            Ok(_) => Err(Error::Key("the key is not in PKCS#8 form; convert it with `openssl pkcs8 -topk8 -nocrypt`")),
            Err(_) => Err(Error::Key("no PEM private key")),
        }
    }

    /// The key as PKCS#8 PEM.
    pub fn to_pem(&self) -> String {
        to_pem("PRIVATE KEY", &self.0.pkcs8)
    }

    /// The key as PEM for clients. Java's fabric8 takes every PKCS#8 key for RSA, so a P-256 key has the form of SEC1.
    pub fn to_client_pem(&self) -> String {
        /// Version 1, and the header of the 32 secret bytes.
        const START: &[u8] = &[0x02, 0x01, 0x01, 0x04, 0x20];
        /// The header of the public key: a BIT STRING in field 1.
        const PUBLIC: &[u8] = &[0xa1, 0x44, 0x03, 0x42, 0x00];
        let secret = self.0.pkcs8.windows(START.len() + 32).find(|window| window.starts_with(START));
        match secret.filter(|_| self.algorithm() == Algorithm::Es256) {
            Some(secret) => to_pem("EC PRIVATE KEY", &der_sequence(&[secret, SEC1_CURVE, PUBLIC, self.public_key()])),
            None => self.to_pem(),
        }
    }

    /// The key for rustls.
    pub fn to_rustls(&self) -> PrivateKeyDer<'static> {
        PrivateKeyDer::Pkcs8(PrivatePkcs8KeyDer::from(self.0.pkcs8.clone()))
    }

    pub fn algorithm(&self) -> Algorithm {
        match self.0.signer {
            Signer::Ecdsa(_) => Algorithm::Es256,
            Signer::Rsa(_) => Algorithm::Rs256,
        }
    }

    /// The public key in the form that ring verifies with: an uncompressed point, or PKCS#1 `RSAPublicKey`.
    pub fn public_key(&self) -> &[u8] {
        &self.0.public
    }

    /// The public key as DER `SubjectPublicKeyInfo`.
    pub fn spki(&self) -> &[u8] {
        &self.0.spki
    }

    /// The public key as PEM `PUBLIC KEY`.
    pub fn public_pem(&self) -> String {
        to_pem("PUBLIC KEY", &self.0.spki)
    }

    /// Signs in the format of X.509.
    pub fn sign_asn1(&self, message: &[u8]) -> Result<Vec<u8>, Error> {
        match &self.0.signer {
            Signer::Ecdsa(forms) => Ok(forms.asn1.sign(&self.0.random, message)?.as_ref().to_vec()),
            Signer::Rsa(rsa) => self.sign_rsa(rsa, message),
        }
    }

    /// Signs in the format of JOSE.
    pub fn sign_jose(&self, message: &[u8]) -> Result<Vec<u8>, Error> {
        match &self.0.signer {
            Signer::Ecdsa(forms) => Ok(forms.fixed.sign(&self.0.random, message)?.as_ref().to_vec()),
            Signer::Rsa(rsa) => self.sign_rsa(rsa, message),
        }
    }

    fn sign_rsa(&self, rsa: &RsaKeyPair, message: &[u8]) -> Result<Vec<u8>, Error> {
        let mut signature = vec![0; rsa.public().modulus_len()];
        rsa.sign(&RSA_PKCS1_SHA256, &self.0.random, message, &mut signature)?;
        Ok(signature)
    }
}

/// A DER tag and length. All values here are shorter than 64 KiB.
pub(crate) fn der_header(tag: u8, len: usize) -> Vec<u8> {
    match len {
        0..=0x7f => vec![tag, len as u8],
        0x80..=0xff => vec![tag, 0x81, len as u8],
        _ => vec![tag, 0x82, (len >> 8) as u8, len as u8],
    }
}

pub(crate) fn der_sequence(parts: &[&[u8]]) -> Vec<u8> {
    let len = parts.iter().map(|p| p.len()).sum();
    let mut out = der_header(0x30, len);
    parts.iter().for_each(|p| out.extend_from_slice(p));
    out
}

pub(crate) fn spki_der(algorithm: &[u8], public: &[u8]) -> Vec<u8> {
    // A BIT STRING begins with its number of unused bits.
    let mut bits = der_header(0x03, public.len() + 1);
    bits.push(0);
    bits.extend_from_slice(public);
    der_sequence(&[algorithm, &bits])
}

pub(crate) fn pkcs8(algorithm: &[u8], key: &[u8]) -> Vec<u8> {
    let mut octets = der_header(0x04, key.len());
    octets.extend_from_slice(key);
    der_sequence(&[&[0x02, 0x01, 0x00], algorithm, &octets])
}

fn pkcs8_of_rsa(pkcs1: &[u8]) -> Vec<u8> {
    pkcs8(RSA_ALGORITHM, pkcs1)
}

/// Converts a SEC1 key to PKCS#8. `openssl ecparam -genkey` also writes the curve inside the key, where PKCS#8 does not
/// allow it.
fn pkcs8_of_ec(sec1: &[u8]) -> Vec<u8> {
    let inner = match sec1.windows(SEC1_CURVE.len()).position(|window| window == SEC1_CURVE) {
        // The header of a P-256 key has two bytes, as its contents are shorter than 128.
        Some(at) if sec1.len() > 2 && sec1[1] < 0x80 => der_sequence(&[&sec1[2..at], &sec1[at + SEC1_CURVE.len()..]]),
        _ => sec1.to_vec(),
    };
    pkcs8(EC_P256_ALGORITHM, &inner)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_key_survives_its_pem() {
        let key = KeyPair::generate().unwrap();
        let again = KeyPair::from_pem(key.to_pem().as_bytes()).unwrap();
        assert_eq!(key.public_key(), again.public_key());
        assert!(key.public_pem().starts_with("-----BEGIN PUBLIC KEY-----\n"));
        assert!(format!("{key:?}").contains("Es256"));
    }

    #[test]
    fn invalid_requests_are_refused_with_a_reason() {
        let sec1 = "-----BEGIN EC PRIVATE KEY-----\nAAAA\n-----END EC PRIVATE KEY-----\n";
        let error = KeyPair::from_pem(sec1.as_bytes()).unwrap_err().to_string();
        assert!(error.contains("neither an ECDSA P-256 nor an RSA key"), "{error}");
        assert!(KeyPair::from_pem(b"").is_err());
    }

    #[test]
    fn keys_of_other_tools_are_read() {
        let rsa = KeyPair::from_pem(include_bytes!("../testdata/rsa-pkcs1.key")).unwrap();
        assert_eq!(rsa.algorithm(), Algorithm::Rs256);
        assert_eq!(KeyPair::from_pem(rsa.to_pem().as_bytes()).unwrap().spki(), rsa.spki());
        let ec = KeyPair::from_pem(include_bytes!("../testdata/ec-sec1.key")).unwrap();
        assert_eq!(ec.algorithm(), Algorithm::Es256);
        assert_eq!(KeyPair::from_pem(ec.to_pem().as_bytes()).unwrap().spki(), ec.spki());
        assert_eq!(ec.to_client_pem(), include_str!("../testdata/ec-sec1.key"), "as openssl writes it");
    }
}
