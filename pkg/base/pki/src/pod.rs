//! Keys for pods, each with an empty certificate request that shows it to a signer.

use ring::rand::SystemRandom;
use ring::signature::{
    ECDSA_P256_SHA256_ASN1_SIGNING, ECDSA_P384_SHA384_ASN1_SIGNING, EcdsaKeyPair, EcdsaSigningAlgorithm,
    Ed25519KeyPair, KeyPair as _,
};

use crate::error::Error;
use crate::file::to_pem;
use crate::key::{Algorithm, EC_P256_ALGORITHM, KeyPair, der_header, der_sequence, pkcs8, spki_der};

// AlgorithmIdentifiers in DER: { id-ecPublicKey, secp384r1 }, and those of signatures.
const EC_P384_ALGORITHM: &[u8] =
    &[0x30, 0x10, 0x06, 0x07, 0x2a, 0x86, 0x48, 0xce, 0x3d, 0x02, 0x01, 0x06, 0x05, 0x2b, 0x81, 0x04, 0x00, 0x22];
const ECDSA_SHA256: &[u8] = &[0x30, 0x0a, 0x06, 0x08, 0x2a, 0x86, 0x48, 0xce, 0x3d, 0x04, 0x03, 0x02];
const ECDSA_SHA384: &[u8] = &[0x30, 0x0a, 0x06, 0x08, 0x2a, 0x86, 0x48, 0xce, 0x3d, 0x04, 0x03, 0x03];
const RSA_SHA256: &[u8] = &[0x30, 0x0d, 0x06, 0x09, 0x2a, 0x86, 0x48, 0x86, 0xf7, 0x0d, 0x01, 0x01, 0x0b, 0x05, 0x00];
const ED25519: &[u8] = &[0x30, 0x05, 0x06, 0x03, 0x2b, 0x65, 0x70];
/// The position of the key in ring's encoding of an Ed25519 key.
const ED25519_SEED: std::ops::Range<usize> = 16..48;

/// A new private key, and a PKCS#10 request with an empty subject that proves its possession.
#[derive(Clone)]
pub struct PodKey {
    /// The key as PKCS#8 PEM.
    pub pem: String,
    /// In DER.
    pub request: Vec<u8>,
}

impl std::fmt::Debug for PodKey {
    /// Never shows the key.
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("PodKey").finish_non_exhaustive()
    }
}

impl PodKey {
    /// Creates a key of the type that the API calls `kind`. Returns `None` for unsupported types: RSA and ECDSA P-521.
    pub fn generate(kind: &str) -> Option<Result<Self, Error>> {
        Some(match kind {
            "ECDSAP256" => ecdsa(&ECDSA_P256_SHA256_ASN1_SIGNING, EC_P256_ALGORITHM, ECDSA_SHA256),
            "ECDSAP384" => ecdsa(&ECDSA_P384_SHA384_ASN1_SIGNING, EC_P384_ALGORITHM, ECDSA_SHA384),
            "ED25519" => ed25519(),
            _ => return None,
        })
    }

    /// Uses an existing PEM key.
    pub fn of(pem: &[u8]) -> Result<Self, Error> {
        let key = KeyPair::from_pem(pem)?;
        let algorithm = match key.algorithm() {
            Algorithm::Es256 => ECDSA_SHA256,
            Algorithm::Rs256 => RSA_SHA256,
        };
        let request = request(key.spki(), algorithm, |message| key.sign_asn1(message))?;
        Ok(Self { pem: key.to_pem(), request })
    }
}

fn ecdsa(of: &'static EcdsaSigningAlgorithm, algorithm: &[u8], signature: &[u8]) -> Result<PodKey, Error> {
    let random = SystemRandom::new();
    let pkcs8 = EcdsaKeyPair::generate_pkcs8(of, &random)?;
    let key =
        EcdsaKeyPair::from_pkcs8(of, pkcs8.as_ref(), &random).map_err(|_| Error::Key("the new key is unusable"))?;
    let spki = spki_der(algorithm, key.public_key().as_ref());
    let request = request(&spki, signature, |message| Ok(key.sign(&random, message)?.as_ref().to_vec()))?;
    Ok(PodKey { pem: to_pem("PRIVATE KEY", pkcs8.as_ref()), request })
}

fn ed25519() -> Result<PodKey, Error> {
    let made = Ed25519KeyPair::generate_pkcs8(&SystemRandom::new())?;
    let unusable = || Error::Key("the new key is unusable");
    let key = Ed25519KeyPair::from_pkcs8(made.as_ref()).map_err(|_| unusable())?;
    let spki = spki_der(ED25519, key.public_key().as_ref());
    let request = request(&spki, ED25519, |message| Ok(key.sign(message).as_ref().to_vec()))?;
    // ring also includes the public key, but OpenSSL cannot read that form.
    let seed = made.as_ref().get(ED25519_SEED).ok_or_else(unusable)?;
    let plain = pkcs8(ED25519, &[&der_header(0x04, seed.len()), seed].concat());
    Ok(PodKey { pem: to_pem("PRIVATE KEY", &plain), request })
}

fn request(
    spki: &[u8],
    algorithm: &[u8],
    sign: impl FnOnce(&[u8]) -> Result<Vec<u8>, Error>,
) -> Result<Vec<u8>, Error> {
    // Version 0, no subject, the key, no attributes.
    let info = der_sequence(&[&[0x02, 0x01, 0x00], &[0x30, 0x00], spki, &[0xa0, 0x00]]);
    let signature = sign(&info)?;
    let mut bits = der_header(0x03, signature.len() + 1);
    bits.push(0);
    bits.extend_from_slice(&signature);
    Ok(der_sequence(&[&info, algorithm, &bits]))
}

/// Returns the certificates of a chain, without headers and any text between them.
pub fn clean_chain(chain: &str) -> String {
    crate::inspect::pem_blocks(chain).iter().map(|block| to_pem("CERTIFICATE", &block.der)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::inspect::{KeyKind, request_facts};

    #[test]
    fn requests_prove_the_key_whatever_its_type() {
        let rsa = PodKey::of(include_bytes!("../testdata/rsa-pkcs1.key")).unwrap();
        let made = |kind| PodKey::generate(kind).unwrap().unwrap();
        let cases = [
            (made("ECDSAP256"), KeyKind::Ec(256)),
            (made("ECDSAP384"), KeyKind::Ec(384)),
            (made("ED25519"), KeyKind::Ed25519),
            (rsa, KeyKind::Rsa(2048)),
        ];
        for (key, kind) in cases {
            assert_eq!(request_facts(&key.request).unwrap().key, kind);
            assert!(key.pem.starts_with("-----BEGIN PRIVATE KEY-----\n") && !format!("{key:?}").contains("BEGIN"));
        }
        assert!(PodKey::generate("RSA3072").is_none());
    }

    #[test]
    fn chains_keep_only_their_certificates() {
        let dirty = "a leaf\n-----BEGIN CERTIFICATE-----\nx: y\n\nAw==\n-----END CERTIFICATE-----\nmore\n";
        assert_eq!(clean_chain(dirty), "-----BEGIN CERTIFICATE-----\nAw==\n-----END CERTIFICATE-----\n");
    }
}
