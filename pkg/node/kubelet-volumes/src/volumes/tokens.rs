//! ServiceAccount tokens for pods, cached until they are due for renewal.

use std::collections::HashMap;
use std::time::Duration;

use jiff::Timestamp;
use k8s_openapi::api::authentication::v1::TokenRequest;
use k8s_openapi::api::core::v1::{Pod, ServiceAccountTokenProjection};
use kubelet_base::checkpoint::{PATIENCE_WITH_KEPT, PodObjectCheckpoint};
use kubelet_base::pod::PodExt as _;
use kubelet_base::warn_once;
use parking_lot::Mutex;
use serde_json::json;
use sha2::{Digest as _, Sha256};

/// Tokens are renewed after this part of their lifetime, and after a day at the latest.
const RENEW_AT_PERCENT: i64 = 80;
const RENEW_AFTER_MAX: Duration = Duration::from_secs(24 * 3600);
/// Tokens are renewed this often while the server's clock is further ahead than the second, or a token's life behind.
const SKEWED_RENEW: Duration = Duration::from_secs(30);
const SKEW_MAX: Duration = Duration::from_secs(300);
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);

/// The delay before the next attempt if a renewal fails.
const RETRY: Duration = Duration::from_secs(10);

/// The reason why there is no new token.
#[derive(Debug, thiserror::Error)]
pub enum TokenError {
    #[error("this node has no API server")]
    NoServer,
    #[error("the API server did not answer in time")]
    Late,
    #[error("the API server answered without a token")]
    Empty,
    #[error(transparent)]
    Call(#[from] kube::Error),
}

impl TokenError {
    /// Whether no server has made a decision.
    fn is_silence(&self) -> bool {
        match self {
            Self::Late => true,
            Self::Call(kube::Error::Api(status)) => status.code >= 500,
            Self::Call(_) => true,
            Self::NoServer | Self::Empty => false,
        }
    }
}

#[derive(Clone, Debug, serde::Serialize, serde::Deserialize)]
pub struct CachedToken {
    pub token: String,
    pub renew_at: Timestamp,
    pub expires_at: Timestamp,
}

/// The tokens of all pods on this node.
pub struct TokenManager {
    client: Option<client::Client>,
    cached: Mutex<HashMap<String, CachedToken>>,
}

impl TokenManager {
    pub fn new(client: Option<client::Client>) -> Self {
        Self { client, cached: Mutex::default() }
    }

    /// Returns a valid token, requesting a new one if necessary. If no server responds, returns the one stored in
    /// `given`, even if it has expired: the pod should run anyway, and there is no server that could reject the token.
    pub async fn get(
        &self,
        pod: &Pod,
        source: &ServiceAccountTokenProjection,
        given: Option<&PodObjectCheckpoint>,
    ) -> Result<CachedToken, TokenError> {
        let account = pod.pod_spec().service_account_name.as_deref().unwrap_or("default");
        let audience = source.audience.clone().unwrap_or_default();
        let seconds = source.expiration_seconds.unwrap_or(3600);
        let key = format!("{}/{account}/{audience}/{seconds}", pod.uid());
        let now = Timestamp::now();
        let cached = self.cached.lock().get(&key).cloned();
        if let Some(token) = cached.clone().filter(|token| token.renew_at > now) {
            return Ok(token);
        }
        let file = file_of(&key);
        let kept = given.and_then(|given| given.recall::<CachedToken>(&file));
        let patience = if kept.is_some() { PATIENCE_WITH_KEPT } else { REQUEST_TIMEOUT };
        let asked = tokio::time::timeout(patience, self.request(pod, account, &audience, seconds)).await;
        let error = match asked.unwrap_or(Err(TokenError::Late)) {
            Ok(token) => {
                if let Some(given) = given {
                    given.keep(&file, &token);
                }
                self.cached.lock().insert(key, token.clone());
                return Ok(token);
            }
            Err(error) => error,
        };
        // The old token is still valid for a while.
        let old = cached.filter(|token| token.expires_at > now);
        let old = old.or_else(|| kept.filter(|_| error.is_silence()));
        match old {
            Some(token) => {
                warn_once!((), error, pod = pod.describe(), "cannot renew token; keeping the old one");
                // Until then, no sync of the pod waits for the server again.
                let token = CachedToken { renew_at: Timestamp::now() + RETRY, ..token };
                self.cached.lock().insert(key, token.clone());
                Ok(token)
            }
            None => Err(error),
        }
    }

    async fn request(&self, pod: &Pod, account: &str, audience: &str, seconds: i64) -> Result<CachedToken, TokenError> {
        let client = self.client.as_ref().ok_or(TokenError::NoServer)?;
        let audiences: Vec<&str> = Some(audience).filter(|a| !a.is_empty()).into_iter().collect();
        let body = json!({
            "apiVersion": "authentication.k8s.io/v1",
            "kind": "TokenRequest",
            "spec": {
                "audiences": audiences,
                "expirationSeconds": seconds,
                "boundObjectRef": {"apiVersion": "v1", "kind": "Pod", "name": pod.name(), "uid": pod.uid()},
            },
        });
        let path = format!("/api/v1/namespaces/{}/serviceaccounts/{account}/token", pod.namespace());
        let request = http::Request::post(path)
            .header(http::header::CONTENT_TYPE, "application/json")
            .body(body.to_string().into_bytes())
            .map_err(kube::Error::HttpError)?;
        let status = client::request::<TokenRequest>(client, request).await?.status.ok_or(TokenError::Empty)?;
        let now = Timestamp::now();
        let asked = Duration::from_secs(u64::try_from(seconds).unwrap_or(0));
        let expires_at = status.expiration_timestamp.map_or(now + asked, |at| at.0);
        Ok(token(status.token.unwrap_or_default(), expires_at, asked, now))
    }

    pub fn forget_all(&self) {
        self.cached.lock().clear();
    }

    pub fn forget(&self, uid: &str) {
        let prefix = format!("{uid}/");
        self.cached.lock().retain(|key, _| !key.starts_with(&prefix));
    }
}

/// The name of a token in the checkpoint.
pub fn file_of(key: &str) -> String {
    format!("token-{}", hex::encode(Sha256::digest(key)))
}

fn token(token: String, expires_at: Timestamp, asked: Duration, now: Timestamp) -> CachedToken {
    let life = expires_at.duration_since(now).as_secs().max(0);
    let after = Duration::from_secs(u64::try_from(life * RENEW_AT_PERCENT / 100).unwrap_or(0)).min(RENEW_AFTER_MAX);
    // The clocks of node and server disagree. When one of them is corrected, the token may be invalid.
    let is_skewed = life == 0 || expires_at > now + asked + SKEW_MAX;
    CachedToken { token, renew_at: now + if is_skewed { SKEWED_RENEW } else { after }, expires_at }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tokens_are_renewed_before_they_expire() {
        const YEAR: i64 = 365 * 86400;
        let at = |seconds: i64| Timestamp::from_second(YEAR + seconds).expect("a time");
        for (asked, expires, renewed) in [(3600, 3600, 2880), (YEAR, YEAR, 86400), (3600, YEAR, 30), (3600, -YEAR, 30)]
        {
            let asked = Duration::from_secs(asked.cast_unsigned());
            assert_eq!(token(String::new(), at(expires), asked, at(0)).renew_at, at(renewed), "{expires}");
        }
    }
}
