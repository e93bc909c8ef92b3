//! Bearer tokens from the Authorization header, or from the protocol list of a WebSocket, because browsers cannot set
//! headers.

use std::sync::Arc;

use apimachinery::{ApiError, UserInfo};
use async_trait::async_trait;
use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use http::header::{AUTHORIZATION, SEC_WEBSOCKET_PROTOCOL};
use http::request::Parts;
use pki::CertificateDer;

use super::{Authenticator, unauthorized};

/// Why a token of a known kind is refused, in upstream's words.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum TokenError {
    /// It is malformed, forged, expired or revoked, or its claims break a rule.
    #[error("{0}")]
    Invalid(String),
    #[error("token audiences [{}] is invalid for the target audiences [{}]", quoted(.meant), quoted(.wanted))]
    Audience { meant: Vec<String>, wanted: Vec<String> },
    /// Its issuer has not been reached yet.
    #[error("oidc: authenticator not initialized")]
    NoKeys,
    /// No known key of its issuer has signed it.
    #[error("oidc: verify token: failed to verify signature: failed to verify id token signature")]
    UnknownKey,
}

fn quoted(texts: &[String]) -> String {
    texts.iter().map(|text| format!("{text:?}")).collect::<Vec<_>>().join(" ")
}

/// A valid token: its user, and the requested audiences that it is meant for.
#[derive(Clone, Debug, PartialEq)]
pub struct VerifiedToken {
    pub user: Arc<UserInfo>,
    pub audiences: Vec<String>,
}

/// Reads one kind of token. Returns `Ok(None)` for other kinds. An error says why a token of this kind is invalid; it
/// goes into the log and into `status.error` of a TokenReview, never to the sender.
#[async_trait]
pub trait TokenAuthenticator: Send + Sync {
    /// The token must be meant for one of `audiences`; empty means the API server itself.
    fn authenticate_token(&self, token: &str, audiences: &[String]) -> Result<Option<VerifiedToken>, TokenError>;

    /// Tries to obtain what was missing to accept a refused token, such as a new key of its issuer. Returns true if a
    /// second attempt may succeed.
    async fn learn(&self, _token: &str) -> bool {
        false
    }
}

/// Finds the token of a request and asks each reader.
///
/// Authentication only looks at memory. If no reader accepts a token and its issuer may have new keys,
/// [`Self::learn_of`] fetches them, and the caller authenticates once more. Authenticators that wait for I/O would slow
/// down every request.
pub struct BearerToken(pub Vec<Arc<dyn TokenAuthenticator>>);

const PROTOCOL_PREFIX: &str = "base64url.bearer.authorization.k8s.io.";

impl BearerToken {
    /// Asks all readers, as TokenReview does.
    pub fn review(&self, token: &str, audiences: &[String]) -> Result<Option<VerifiedToken>, TokenError> {
        let mut failure = None;
        for reader in &self.0 {
            match reader.authenticate_token(token, audiences) {
                Ok(None) => {}
                Ok(found) => return Ok(found),
                Err(why) => failure = Some(why),
            }
        }
        failure.map_or(Ok(None), Err)
    }

    /// Like [`Self::review`], with a second attempt if a reader could learn something about a refused token.
    pub async fn review_and_learn(
        &self,
        token: &str,
        audiences: &[String],
    ) -> Result<Option<VerifiedToken>, TokenError> {
        let found = self.review(token, audiences);
        if found.is_err() && self.learn(token).await { self.review(token, audiences) } else { found }
    }

    /// Returns true if a refused request may succeed now because a reader learned something about its token.
    pub async fn learn_of(&self, request: &Parts) -> bool {
        match bearer_of(request) {
            Some(token) => self.learn(&token).await,
            None => false,
        }
    }

    async fn learn(&self, token: &str) -> bool {
        for reader in &self.0 {
            if reader.learn(token).await {
                return true;
            }
        }
        false
    }
}

impl Authenticator for BearerToken {
    fn authenticate(&self, request: &Parts, _: &[CertificateDer<'_>]) -> Result<Option<Arc<UserInfo>>, ApiError> {
        let Some(token) = bearer_of(request) else { return Ok(None) };
        match self.review(&token, &[]) {
            Ok(Some(verified)) => Ok(Some(verified.user)),
            Ok(None) | Err(_) => Err(unauthorized()),
        }
    }
}

/// Returns the bearer token of a request.
pub fn bearer_of(request: &Parts) -> Option<String> {
    if let Some(header) = request.headers.get(AUTHORIZATION) {
        let (scheme, token) = header.to_str().ok()?.trim().split_once(' ')?;
        let token = token.trim_start();
        return (scheme.eq_ignore_ascii_case("bearer") && !token.is_empty()).then(|| token.to_owned());
    }
    let protocols = request.headers.get_all(SEC_WEBSOCKET_PROTOCOL).iter();
    let encoded = protocols
        .filter_map(|value| value.to_str().ok())
        .flat_map(|value| value.split(','))
        .find_map(|protocol| protocol.trim().strip_prefix(PROTOCOL_PREFIX))?;
    let bytes = URL_SAFE_NO_PAD.decode(encoded).ok()?;
    String::from_utf8(bytes).ok().filter(|token| !token.is_empty())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tokens_are_found_where_clients_put_them() {
        let encoded = format!("v5.channel.k8s.io, {PROTOCOL_PREFIX}{}", URL_SAFE_NO_PAD.encode("abc"));
        let cases: [(&str, &str, Option<&str>); 6] = [
            ("authorization", "Bearer abc", Some("abc")),
            ("authorization", "bearer  abc", Some("abc")),
            ("authorization", "Basic abc", None),
            ("authorization", "Bearer ", None),
            ("sec-websocket-protocol", &encoded, Some("abc")),
            ("sec-websocket-protocol", "v5.channel.k8s.io", None),
        ];
        for (header, value, want) in cases {
            let parts = http::Request::get("/").header(header, value).body(()).unwrap().into_parts().0;
            assert_eq!(bearer_of(&parts).as_deref(), want, "{header}: {value}");
        }
    }
}
