//! The published keys of one issuer. They are fetched when a token is signed with an unknown key.

use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use parking_lot::RwLock;
use serde::Deserialize;
use tokio::sync::Mutex;
use tokio::time::{Instant, timeout};

use super::configuration::IssuerConfig;
use super::error::{FetchError, KeySetError};
use super::keys::IssuerKey;
use super::url::{UrlParts, fault};

/// The minimum time between two requests to an issuer: any token, valid or not, can name an unknown key.
pub const PAUSE: Duration = Duration::from_secs(3);
/// Requests wait at most this long for an issuer.
const PATIENCE: Duration = Duration::from_secs(10);

/// Fetches the documents that issuers publish.
#[async_trait]
pub trait IssuerDocumentFetcher: Send + Sync {
    /// Returns the document at an `https` URL, or the reason for a failure. `authorities` (PEM) verify the server; if
    /// empty, this machine's trusted authorities do. Implementations must limit the length and follow
    /// redirects only to `https`.
    async fn get(&self, url: &str, authorities: &str) -> Result<Vec<u8>, FetchError>;
}

/// The keys, and how often they have changed. Version 0 means that they were never fetched.
#[derive(Clone, Debug, Default)]
pub struct CachedIssuerKeys {
    pub version: u64,
    pub keys: Arc<Vec<IssuerKey>>,
}

pub struct IssuerKeySource {
    documents: Arc<dyn IssuerDocumentFetcher>,
    known: RwLock<CachedIssuerKeys>,
    /// When the issuer was last asked. The request that asks holds the lock, so that others wait for the same answer.
    asked: Mutex<Option<Instant>>,
}

#[derive(Deserialize)]
struct OidcDiscoveryDocument {
    #[serde(default)]
    issuer: String,
    #[serde(default)]
    jwks_uri: String,
}

impl IssuerKeySource {
    pub fn new(documents: Arc<dyn IssuerDocumentFetcher>) -> Self {
        Self { documents, known: RwLock::default(), asked: Mutex::default() }
    }

    pub fn known(&self) -> CachedIssuerKeys {
        self.known.read().clone()
    }

    /// Looks for keys newer than `version`. Returns true if there are any.
    ///
    /// # Errors
    ///
    /// Says why the keys cannot be fetched. A request that comes too soon after the last one is not an error.
    pub async fn refresh(&self, issuer: &IssuerConfig, version: u64) -> Result<bool, KeySetError> {
        let mut asked = self.asked.lock().await;
        if self.known.read().version != version {
            return Ok(true);
        }
        if asked.is_some_and(|at| at.elapsed() < PAUSE) {
            return Ok(false);
        }
        // Set before the answer arrives, so that clients that give up do not cause more requests.
        *asked = Some(Instant::now());
        let fetched = timeout(PATIENCE, self.fetch(issuer)).await;
        // Requests that have waited for this attempt share its outcome.
        *asked = Some(Instant::now());
        let keys = fetched.map_err(|_| KeySetError::Timeout { seconds: PATIENCE.as_secs() })??;
        let mut known = self.known.write();
        let is_new = *known.keys != keys;
        if is_new {
            *known = CachedIssuerKeys { version: known.version + 1, keys: Arc::new(keys) };
        }
        Ok(is_new)
    }

    async fn fetch(&self, issuer: &IssuerConfig) -> Result<Vec<IssuerKey>, KeySetError> {
        let url = match issuer.discovery_url.as_str() {
            "" => format!("{}/.well-known/openid-configuration", issuer.url.strip_suffix('/').unwrap_or(&issuer.url)),
            url => url.to_owned(),
        };
        let document = self.documents.get(&url, &issuer.certificate_authority).await?;
        let OidcDiscoveryDocument { issuer: name, jwks_uri } =
            apimachinery::json::from_slice(&document).map_err(KeySetError::Discovery)?;
        if name != issuer.url {
            return Err(KeySetError::OtherIssuer { expected: issuer.url.clone(), found: name });
        }
        if fault(&jwks_uri).is_some() || !UrlParts::of(&jwks_uri).scheme.eq_ignore_ascii_case("https") {
            return Err(KeySetError::InsecureUri(jwks_uri));
        }
        IssuerKey::read_set(&self.documents.get(&jwks_uri, &issuer.certificate_authority).await?)
    }
}
