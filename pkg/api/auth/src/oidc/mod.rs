//! Users and programs that sign in with other identity providers, configured by kube-apiserver's
//! `AuthenticationConfiguration` file. Follows `k8s.io/apiserver/plugin/pkg/authenticator/token/oidc`.
//!
//! [`Configuration::read`] parses the file, and [`Checked`] is the validated form with compiled expressions.
//! [`Issuers`] authenticates tokens with it. Documents that issuers publish are fetched through [`Documents`].

mod claims;
mod configuration;
mod error;
mod expressions;
mod issuers;
mod keys;
mod mapping;
mod shape;
mod source;
#[cfg(test)]
mod tests;
mod url;
mod validation;

pub use configuration::{
    Anonymous, AnonymousCondition, ClaimMappings, ClaimOrExpression, ClaimValidationRule, Configuration, ExtraMapping,
    Issuer, JwtAuthenticator, UserValidationRule,
};
pub use error::{ConfigurationError, FetchError, IssuerError};
pub use issuers::{Issuers, Options};
pub use keys::Algorithm;
pub use source::Documents;
pub use validation::Checked;
