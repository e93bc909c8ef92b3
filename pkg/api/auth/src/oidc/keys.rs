//! Keys of issuers (JSON Web Key Sets), and verification of their signatures.
//! See <https://www.rfc-editor.org/rfc/rfc7517>.

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use ring::signature::{
    ECDSA_P256_SHA256_FIXED, ECDSA_P384_SHA384_FIXED, EcdsaVerificationAlgorithm, RSA_PKCS1_2048_8192_SHA256,
    RSA_PKCS1_2048_8192_SHA384, RSA_PKCS1_2048_8192_SHA512, RSA_PSS_2048_8192_SHA256, RSA_PSS_2048_8192_SHA384,
    RSA_PSS_2048_8192_SHA512, RsaParameters, RsaPublicKeyComponents, UnparsedPublicKey,
};
use serde_json::Value;

use super::error::KeySetError;

/// The maximum number of keys per issuer: a token without a key ID is tried with all of them.
const KEYS_MAX: usize = 64;

/// Signature algorithms. ES512, which upstream also accepts, is missing because `ring` does not support it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SignatureAlgorithm {
    Es256,
    Es384,
    Ps256,
    Ps384,
    Ps512,
    Rs256,
    Rs384,
    Rs512,
}

enum SignatureMethod {
    Rsa(&'static RsaParameters),
    Ec(&'static EcdsaVerificationAlgorithm, Curve),
}

impl SignatureAlgorithm {
    /// All algorithms, sorted by name.
    pub const ALL: [Self; 8] =
        [Self::Es256, Self::Es384, Self::Ps256, Self::Ps384, Self::Ps512, Self::Rs256, Self::Rs384, Self::Rs512];

    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::Es256 => "ES256",
            Self::Es384 => "ES384",
            Self::Ps256 => "PS256",
            Self::Ps384 => "PS384",
            Self::Ps512 => "PS512",
            Self::Rs256 => "RS256",
            Self::Rs384 => "RS384",
            Self::Rs512 => "RS512",
        }
    }

    /// Finds an algorithm by name.
    #[must_use]
    pub fn named(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|known| known.name() == name)
    }

    fn method(self) -> SignatureMethod {
        match self {
            Self::Es256 => SignatureMethod::Ec(&ECDSA_P256_SHA256_FIXED, Curve::P256),
            Self::Es384 => SignatureMethod::Ec(&ECDSA_P384_SHA384_FIXED, Curve::P384),
            Self::Ps256 => SignatureMethod::Rsa(&RSA_PSS_2048_8192_SHA256),
            Self::Ps384 => SignatureMethod::Rsa(&RSA_PSS_2048_8192_SHA384),
            Self::Ps512 => SignatureMethod::Rsa(&RSA_PSS_2048_8192_SHA512),
            Self::Rs256 => SignatureMethod::Rsa(&RSA_PKCS1_2048_8192_SHA256),
            Self::Rs384 => SignatureMethod::Rsa(&RSA_PKCS1_2048_8192_SHA384),
            Self::Rs512 => SignatureMethod::Rsa(&RSA_PKCS1_2048_8192_SHA512),
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Curve {
    P256,
    P384,
}

#[derive(Clone, Debug, PartialEq, Eq)]
enum PublicKeyMaterial {
    Rsa { n: Vec<u8>, e: Vec<u8> },
    Ec(Curve, Vec<u8>),
}

/// A public key of an issuer.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct IssuerKey {
    id: String,
    public: PublicKeyMaterial,
}

impl IssuerKey {
    /// Reads a key set, without keys of other kinds and those for encryption.
    ///
    /// # Errors
    ///
    /// Reports an invalid document, or one without a usable key.
    pub fn read_set(document: &[u8]) -> Result<Vec<Self>, KeySetError> {
        let document: Value = apimachinery::tree::parse(document).map_err(KeySetError::Decoding)?;
        let keys = document["keys"].as_array().map(Vec::as_slice).unwrap_or_default();
        let usable: Vec<Self> = keys.iter().filter_map(Self::read).take(KEYS_MAX).collect();
        if usable.is_empty() { Err(KeySetError::NoUsableKey(keys.len())) } else { Ok(usable) }
    }

    fn read(key: &Value) -> Option<Self> {
        let number = |name: &str| {
            let bytes = URL_SAFE_NO_PAD.decode(key[name].as_str()?.trim_end_matches('=')).ok()?;
            let start = bytes.iter().position(|byte| *byte != 0)?;
            Some(bytes[start..].to_vec())
        };
        let coordinate = |name: &str, length: usize| {
            let number = number(name)?;
            Some([vec![0; length.checked_sub(number.len())?], number].concat())
        };
        let point = |length| Some([vec![4], coordinate("x", length)?, coordinate("y", length)?].concat());
        let public = match (key["kty"].as_str()?, key["crv"].as_str().unwrap_or_default()) {
            _ if key["use"] == "enc" => return None,
            ("RSA", _) => PublicKeyMaterial::Rsa { n: number("n")?, e: number("e")? },
            ("EC", "P-256") => PublicKeyMaterial::Ec(Curve::P256, point(32)?),
            ("EC", "P-384") => PublicKeyMaterial::Ec(Curve::P384, point(48)?),
            _ => return None,
        };
        Some(Self { id: key["kid"].as_str().unwrap_or_default().to_owned(), public })
    }

    /// Returns true if a token with this key ID may be signed with this key. A token without an ID may be signed with
    /// any.
    pub fn is_meant(&self, id: &str) -> bool {
        id.is_empty() || self.id == id
    }

    pub fn verifies(&self, algorithm: SignatureAlgorithm, message: &[u8], signature: &[u8]) -> bool {
        match (algorithm.method(), &self.public) {
            (SignatureMethod::Rsa(parameters), PublicKeyMaterial::Rsa { n, e }) => {
                RsaPublicKeyComponents { n, e }.verify(parameters, message, signature).is_ok()
            }
            (SignatureMethod::Ec(method, curve), PublicKeyMaterial::Ec(own, point)) if curve == *own => {
                UnparsedPublicKey::new(method, point).verify(message, signature).is_ok()
            }
            _ => false,
        }
    }
}
