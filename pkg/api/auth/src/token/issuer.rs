//! Signs tokens.

use std::sync::Arc;

use component_base::clock::Clock;
use pki::ServiceKeys;

use super::claims::{
    LEGACY_ISSUER, LegacyClaims, ObjectRef, PrivateClaims, TokenBinding, TokenClaims, service_account_user,
};
use super::jwt::{self, VerifyingKey};

/// Projected volumes of old clients request this duration. Their tokens are valid for a year and marked for a warning
/// after this time.
const WARN_ONLY_EXPIRATION_SECONDS: i64 = 60 * 60 + 7;
const EXTENDED_EXPIRATION_SECONDS: i64 = 365 * 24 * 60 * 60;

/// The contents of a token to sign.
#[derive(Clone, Debug)]
pub struct TokenSpec {
    pub namespace: String,
    pub service_account: ObjectRef,
    /// Empty means the API server.
    pub audiences: Vec<String>,
    pub expiration_seconds: i64,
    pub binding: Option<TokenBinding>,
}

/// A signed token.
#[derive(Clone, Debug)]
pub struct IssuedToken {
    pub token: String,
    /// When the client should renew it, in Unix seconds: `status.expirationTimestamp`.
    pub expiration: i64,
    /// The audiences of the token.
    pub audiences: Vec<String>,
    /// Its `jti`, for audit.
    pub id: String,
}

/// Signs with the current key under one issuer name.
#[derive(Clone)]
pub struct TokenIssuer {
    keys: ServiceKeys,
    issuer: String,
    /// Names under which it has signed before.
    earlier: Vec<String>,
    audiences: Vec<String>,
    clock: Arc<dyn Clock>,
}

impl TokenIssuer {
    /// `audiences` are those of the API server; by convention only the issuer.
    pub fn new(keys: impl Into<ServiceKeys>, issuer: &str, audiences: &[&str], clock: Arc<dyn Clock>) -> Self {
        let audiences = if audiences.is_empty() { &[issuer] } else { audiences };
        let audiences = audiences.iter().map(|a| (*a).to_owned()).collect();
        Self { keys: keys.into(), issuer: issuer.to_owned(), earlier: Vec::new(), audiences, clock }
    }

    /// Tokens with these issuers are valid too.
    #[must_use]
    pub fn also_known_as(self, earlier: &[String]) -> Self {
        Self { earlier: earlier.to_vec(), ..self }
    }

    pub(super) fn is_named(&self, name: &str) -> bool {
        name == self.issuer || self.earlier.iter().any(|earlier| earlier == name)
    }

    pub(super) fn keys(&self) -> &ServiceKeys {
        &self.keys
    }

    fn signed(&self, claims: &impl serde::Serialize) -> Result<String, pki::Error> {
        let key = &self.keys.current().0;
        jwt::sign(key, &jwt::key_id(key.spki()), claims)
    }

    pub fn name(&self) -> &str {
        &self.issuer
    }

    /// The API server's own audiences.
    pub fn audiences(&self) -> &[String] {
        &self.audiences
    }

    /// The public keys whose tokens are valid.
    pub fn verifying_keys(&self) -> Vec<VerifyingKey> {
        let (signing, others) = &*self.keys.current();
        std::iter::once(signing).chain(others).map(VerifyingKey::of).collect()
    }

    pub fn sign(&self, spec: &TokenSpec) -> Result<IssuedToken, pki::Error> {
        let now = i64::try_from(self.clock.wall().as_secs()).unwrap_or(i64::MAX);
        let audiences = if spec.audiences.is_empty() { self.audiences.clone() } else { spec.audiences.clone() };
        let mut private = PrivateClaims {
            namespace: spec.namespace.clone(),
            serviceaccount: spec.service_account.clone(),
            ..PrivateClaims::default()
        };
        match spec.binding.clone() {
            Some(TokenBinding::Pod(pod, node)) => (private.pod, private.node) = (Some(pod), node),
            Some(TokenBinding::Secret(secret)) => private.secret = Some(secret),
            Some(TokenBinding::Node(node)) => private.node = Some(node),
            None => {}
        }
        let expiration = now.saturating_add(spec.expiration_seconds);
        let mut exp = expiration;
        let for_us = audiences.iter().all(|a| self.audiences.contains(a));
        if for_us && spec.expiration_seconds == WARN_ONLY_EXPIRATION_SECONDS && private.pod.is_some() {
            exp = now.saturating_add(EXTENDED_EXPIRATION_SECONDS);
            private.warnafter = Some(expiration);
        }
        let id = uuid::Uuid::new_v4().to_string();
        let claims = TokenClaims {
            aud: audiences.clone(),
            exp,
            iat: now,
            iss: self.issuer.clone(),
            jti: id.clone(),
            private,
            nbf: now,
            sub: service_account_user(&spec.namespace, &spec.service_account.name),
        };
        let token = self.signed(&claims)?;
        Ok(IssuedToken { token, expiration, audiences, id })
    }

    /// Signs the token of a Secret of type `kubernetes.io/service-account-token`, which is valid as long as the Secret
    /// and the account exist.
    pub fn sign_legacy(
        &self,
        namespace: &str,
        service_account: &ObjectRef,
        secret_name: &str,
    ) -> Result<String, pki::Error> {
        let claims = LegacyClaims {
            iss: LEGACY_ISSUER.to_owned(),
            namespace: namespace.to_owned(),
            secret_name: secret_name.to_owned(),
            service_account_name: service_account.name.clone(),
            service_account_uid: service_account.uid.clone(),
            sub: service_account_user(namespace, &service_account.name),
        };
        self.signed(&claims)
    }
}
