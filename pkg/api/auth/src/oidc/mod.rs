//! Users and programs that sign in with other identity providers, configured by kube-apiserver's
//! `AuthenticationConfiguration` file. Follows `k8s.io/apiserver/plugin/pkg/authenticator/token/oidc`.
//!
//! [`AuthenticationConfiguration::read`] parses the file, and [`ValidatedConfig`] is the validated form with compiled expressions.
//! [`OidcAuthenticator`] authenticates tokens with it. Documents that issuers publish are fetched through [`IssuerDocumentFetcher`].

mod claims;
mod configuration;
mod error;
mod expressions;
mod issuers;
mod keys;
mod mapping;
mod source;
#[cfg(test)]
mod tests;
mod url;
mod validation;

pub use configuration::{
    AnonymousCondition, AnonymousConfig, AuthenticationConfiguration, ClaimMappings, ClaimOrExpression,
    ClaimValidationRule, ExtraMapping, IssuerConfig, JwtAuthenticator, UidMapping, UserValidationRule,
};
pub use error::{ConfigurationError, FetchError, IssuerError};
pub use issuers::{IssuerOptions, OidcAuthenticator};
pub use keys::SignatureAlgorithm;
pub use source::IssuerDocumentFetcher;
pub use validation::ValidatedConfig;
