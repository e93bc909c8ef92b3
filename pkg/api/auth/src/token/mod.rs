//! ServiceAccount tokens: JSON Web Tokens signed with the cluster's key. They are bound to a Pod, Secret or Node and
//! valid while all of these exist. Start reading at [`TokenIssuer`] and [`TokenVerifier`].
//! Follows `k8s.io/kubernetes/pkg/serviceaccount`.
//! See <https://kubernetes.io/docs/reference/access-authn-authz/service-accounts-admin/>.

mod claims;
mod discovery;
mod issuer;
pub(crate) mod jwt;
mod request;
mod verifier;

pub use claims::{ObjectRef, TokenBinding, TokenClaims};
pub use discovery::{jwks, openid_configuration};
pub use issuer::{IssuedToken, TokenIssuer, TokenSpec};
pub use jwt::VerifyingKey;
pub use request::{DEFAULT_EXPIRATION_SECONDS, token_request};
pub use verifier::{BoundObject, BoundObjectLister, INVALID_SINCE, LAST_USED, TokenVerifier};

/// The issuer of a cluster with the domain `cluster.local`, and its only audience by default.
pub const DEFAULT_ISSUER: &str = "https://kubernetes.default.svc.cluster.local";
