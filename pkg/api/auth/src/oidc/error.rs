//! Errors of the configuration and of issuers, in upstream's words.

use apimachinery::field::aggregate;

/// Why an AuthenticationConfiguration cannot be used.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ConfigurationError {
    #[error("empty config data")]
    Empty,
    /// The text is not YAML, or not of this kind, or has an unknown or repeated field.
    #[error("{0}")]
    Decoding(String),
    /// The errors of its fields.
    #[error("{}", aggregate(.0))]
    Invalid(Vec<String>),
}

/// A document of an issuer cannot be fetched.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("Get {url:?}: {why}")]
pub struct FetchError {
    pub url: String,
    pub why: String,
}

/// Why the keys of some issuers are missing.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum IssuerError {
    /// One reason for each issuer.
    #[error("{}", .0.join(", "))]
    Unhealthy(Vec<String>),
    #[error("no answer in time")]
    Timeout,
}

/// Why the keys of one issuer cannot be fetched.
#[derive(Debug, thiserror::Error)]
pub enum KeySetError {
    #[error(transparent)]
    Fetch(#[from] FetchError),
    #[error("no answer within {seconds} seconds")]
    Timeout { seconds: u64 },
    #[error("the last attempt was too recent")]
    TooRecent,
    #[error("oidc: failed to decode provider discovery object: {0}")]
    Discovery(serde_json::Error),
    #[error("oidc: issuer did not match the issuer returned by provider, expected {expected:?} got {found:?}")]
    OtherIssuer { expected: String, found: String },
    #[error("oidc: jwks_uri {0:?} is no https URL")]
    InsecureUri(String),
    #[error("oidc: failed to decode keys: {0}")]
    Decoding(serde_json::Error),
    #[error("oidc: none of its {0} keys can be used")]
    NoUsableKey(usize),
}
