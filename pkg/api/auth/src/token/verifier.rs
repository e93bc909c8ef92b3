//! Verifies tokens: signature, issuer, times, audiences, and that all objects that the token is bound to still exist.

use std::sync::Arc;

use apimachinery::UserInfo;
use component_base::clock::Clock;
use jiff::Timestamp;
use jiff::tz::TimeZone;

use super::claims::{LEGACY_ISSUER, LegacyClaims, ObjectRef, TokenClaims, user_info};
use super::issuer::TokenIssuer;
use super::jwt::UnverifiedJwt;
use crate::authn::{TokenAuthenticator, TokenError, VerifiedToken};
use crate::cache::BoundedCache;

/// Why a token of this cluster is refused.
#[derive(Debug, thiserror::Error)]
enum ServiceAccountTokenError {
    #[error("invalid signature")]
    Signature,
    #[error("Token is invalid: claims are missing or malformed")]
    Malformed,
    #[error("token has expired")]
    Expired,
    #[error("token is not valid yet")]
    NotYetValid,
    #[error("the token's subject does not match its service account")]
    Subject,
    #[error("Token has been invalidated")]
    Invalidated,
    #[error("Token does not match server's copy")]
    Replaced,
    #[error(
        "the token in secret {secret} was marked invalid because nobody used it; request a token, or remove the label {INVALID_SINCE}"
    )]
    Unused { secret: String },
    #[error("{kind} {name:?} has been deleted")]
    Deleted { kind: &'static str, name: String },
    #[error("{kind} UID ({found}) does not match claim ({claimed})")]
    Uid { kind: &'static str, found: String, claimed: String },
}

impl From<ServiceAccountTokenError> for TokenError {
    fn from(error: ServiceAccountTokenError) -> Self {
        Self::Invalid(error.to_string())
    }
}

/// Tolerated difference between clocks. An object also remains valid this long after its deletion was requested.
const LEEWAY_SECONDS: i64 = 60;
const CACHED_TOKENS_MAX: usize = 8192;
/// Labels of Secrets with legacy tokens. The controller that removes unused ones reads and writes them, too.
pub const LAST_USED: &str = "kubernetes.io/legacy-token-last-used";
pub const INVALID_SINCE: &str = "kubernetes.io/legacy-token-invalid-since";

/// The current state of an object that a token is bound to.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct BoundObject {
    pub uid: String,
    /// `metadata.deletionTimestamp` in Unix seconds.
    pub deletion_timestamp: Option<i64>,
    /// The decoded `data.token` of a Secret, to compare with legacy tokens; empty for other kinds.
    pub token: Vec<u8>,
    /// The day of a legacy token's last use, as its Secret says.
    pub last_used: String,
    /// Whether the Secret was marked as invalid, because nobody had used it for long.
    pub is_invalid: bool,
}

/// Reads the newest state of objects that tokens are bound to. It is called for every request with a token and must be
/// fast.
pub trait BoundObjectLister: Send + Sync {
    fn service_account(&self, namespace: &str, name: &str) -> Option<BoundObject>;
    fn pod(&self, namespace: &str, name: &str) -> Option<BoundObject>;
    fn secret(&self, namespace: &str, name: &str) -> Option<BoundObject>;
    fn node(&self, name: &str) -> Option<BoundObject>;
    /// Writes the day of a legacy token's last use to its Secret, in the background.
    fn note_use(&self, namespace: &str, secret: &str, day: String);
}

/// The keys that were valid when a signature was checked.
type Keys = Arc<(pki::KeyPair, Vec<pki::KeyPair>)>;

#[derive(Clone)]
enum VerifiedClaims {
    /// With the user that the claims describe.
    Bound(Arc<(TokenClaims, Arc<UserInfo>)>),
    Legacy(Arc<LegacyClaims>),
}

/// Authenticates ServiceAccount tokens. A verified signature is cached (bounded, by digest); times and bound objects
/// are checked every time.
pub struct TokenVerifier {
    issuer: TokenIssuer,
    audiences: Vec<String>,
    lister: Arc<dyn BoundObjectLister>,
    clock: Arc<dyn Clock>,
    proven: BoundedCache<(VerifiedClaims, Keys)>,
    /// Secrets with the day of use that is written already, or is being written.
    noted: BoundedCache<()>,
}

impl TokenVerifier {
    pub fn new(issuer: &TokenIssuer, lister: Arc<dyn BoundObjectLister>, clock: Arc<dyn Clock>) -> Self {
        Self {
            issuer: issuer.clone(),
            audiences: issuer.audiences().to_vec(),
            lister,
            clock,
            proven: BoundedCache::new(CACHED_TOKENS_MAX),
            noted: BoundedCache::new(CACHED_TOKENS_MAX),
        }
    }

    /// Returns the claims after verifying signature and form; `Ok(None)` for a token of another issuer.
    fn prove(&self, token: &str) -> Result<Option<VerifiedClaims>, ServiceAccountTokenError> {
        let key = BoundedCache::<VerifiedClaims>::key(token.as_bytes());
        let keys = self.issuer.keys().current();
        if let Some((proven, _)) = self.proven.get(&key).filter(|(_, then)| Arc::ptr_eq(then, &keys)) {
            return Ok(Some(proven));
        }
        #[derive(serde::Deserialize)]
        struct IssuerClaim {
            iss: String,
        }
        let Some(unverified) = UnverifiedJwt::parse(token) else { return Ok(None) };
        let Some(IssuerClaim { iss }) = unverified.claims() else { return Ok(None) };
        let legacy = iss == LEGACY_ISSUER;
        if !legacy && !self.issuer.is_named(&iss) {
            return Ok(None);
        }
        if !unverified.is_signed_by(&self.issuer.verifying_keys()) {
            return Err(ServiceAccountTokenError::Signature);
        }
        let proven = if legacy {
            unverified.claims().map(|claims| VerifiedClaims::Legacy(Arc::new(claims)))
        } else {
            unverified.claims().map(|claims: TokenClaims| {
                let user = Arc::new(claims.user_info());
                VerifiedClaims::Bound(Arc::new((claims, user)))
            })
        };
        let proven = proven.ok_or(ServiceAccountTokenError::Malformed)?;
        self.proven.insert(key, (proven.clone(), keys));
        Ok(Some(proven))
    }

    fn now(&self) -> i64 {
        i64::try_from(self.clock.wall().as_secs()).unwrap_or(i64::MAX)
    }

    fn check_bound(
        &self,
        claims: &TokenClaims,
        user: &Arc<UserInfo>,
    ) -> Result<Arc<UserInfo>, ServiceAccountTokenError> {
        let now = self.now();
        if now >= claims.exp.saturating_add(LEEWAY_SECONDS) {
            return Err(ServiceAccountTokenError::Expired);
        }
        if now < claims.nbf.saturating_sub(LEEWAY_SECONDS) {
            return Err(ServiceAccountTokenError::NotYetValid);
        }
        let private = &claims.private;
        let namespace = private.namespace.as_str();
        let account = &private.serviceaccount;
        if claims.sub != user.name {
            return Err(ServiceAccountTokenError::Subject);
        }
        self.live("service account", account, self.lister.service_account(namespace, &account.name))?;
        if let Some(secret) = &private.secret {
            self.live("secret", secret, self.lister.secret(namespace, &secret.name))?;
        }
        if let Some(pod) = &private.pod {
            self.live("pod", pod, self.lister.pod(namespace, &pod.name))?;
        } else if let Some(node) = &private.node {
            // For tokens bound to a pod, the node is information only.
            self.live("node", node, self.lister.node(&node.name))?;
        }
        Ok(user.clone())
    }

    fn check_legacy(&self, claims: &LegacyClaims, token: &str) -> Result<Arc<UserInfo>, ServiceAccountTokenError> {
        let namespace = claims.namespace.as_str();
        let account = ObjectRef::new(&*claims.service_account_name, &*claims.service_account_uid);
        if claims.sub != super::claims::service_account_user(namespace, &account.name) {
            return Err(ServiceAccountTokenError::Subject);
        }
        let secret = self.lister.secret(namespace, &claims.secret_name);
        let secret = secret.filter(|s| s.deletion_timestamp.is_none()).ok_or(ServiceAccountTokenError::Invalidated)?;
        let same = ring::digest::digest(&ring::digest::SHA256, &secret.token).as_ref()
            == ring::digest::digest(&ring::digest::SHA256, token.as_bytes()).as_ref();
        if !same {
            return Err(ServiceAccountTokenError::Replaced);
        }
        self.note_use(namespace, &claims.secret_name, &secret);
        if secret.is_invalid {
            return Err(ServiceAccountTokenError::Unused { secret: format!("{namespace}/{}", claims.secret_name) });
        }
        self.live("service account", &account, self.lister.service_account(namespace, &account.name))?;
        Ok(user_info(namespace, &account, std::collections::BTreeMap::new()).into())
    }

    fn note_use(&self, namespace: &str, name: &str, secret: &BoundObject) {
        let Ok(now) = Timestamp::from_second(self.now()) else { return };
        let today = now.to_zoned(TimeZone::UTC).date().to_string();
        // Another server's clock may be a day ahead.
        if secret.last_used >= today {
            return;
        }
        let key = BoundedCache::<()>::key(format!("{}{today}", secret.uid).as_bytes());
        if self.noted.get(&key).is_none() {
            self.noted.insert(key, ());
            self.lister.note_use(namespace, name, today);
        }
    }

    fn live(
        &self,
        kind: &'static str,
        claimed: &ObjectRef,
        found: Option<BoundObject>,
    ) -> Result<(), ServiceAccountTokenError> {
        let found = found.filter(|found| found.deletion_timestamp.is_none_or(|at| at >= self.now() - LEEWAY_SECONDS));
        let found = found.ok_or_else(|| ServiceAccountTokenError::Deleted { kind, name: claimed.name.clone() })?;
        if found.uid != claimed.uid {
            return Err(ServiceAccountTokenError::Uid { kind, found: found.uid, claimed: claimed.uid.clone() });
        }
        Ok(())
    }
}

impl TokenAuthenticator for TokenVerifier {
    fn authenticate_token(&self, token: &str, audiences: &[String]) -> Result<Option<VerifiedToken>, TokenError> {
        let Some(proven) = self.prove(token)? else { return Ok(None) };
        let wanted = if audiences.is_empty() { &self.audiences } else { audiences };
        // A legacy token names no audience: it is meant for the API server.
        let meant = match &proven {
            VerifiedClaims::Bound(bound) => &bound.0.aud,
            VerifiedClaims::Legacy(_) => &self.audiences,
        };
        let met: Vec<String> = wanted.iter().filter(|a| meant.contains(a)).cloned().collect();
        if met.is_empty() {
            return Err(TokenError::Audience { meant: meant.clone(), wanted: wanted.to_vec() });
        }
        let user = match &proven {
            VerifiedClaims::Bound(bound) => self.check_bound(&bound.0, &bound.1),
            VerifiedClaims::Legacy(claims) => self.check_legacy(claims, token),
        };
        Ok(Some(VerifiedToken { user: user?, audiences: met }))
    }
}

#[cfg(test)]
#[path = "verifier_tests.rs"]
mod tests;
