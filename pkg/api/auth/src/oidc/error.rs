//! Errors of the configuration and of issuers, in upstream's words.

use apimachinery::field::aggregate;

/// Why an AuthenticationConfiguration cannot be used.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ConfigurationError {
    #[error("empty config data")]
    Empty,
    /// The text is not YAML, or not of this kind.
    #[error("{0}")]
    Decoding(String),
    /// Unknown and repeated fields.
    #[error("strict decoding error: {}", .0.join(", "))]
    Strict(Vec<String>),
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
