//! Authenticates tokens of the configured issuers.

use std::sync::Arc;
use std::time::Duration;

use apimachinery::UserInfo;
use async_trait::async_trait;
use component_base::clock::Clock;
use component_base::lasting::ProblemKind;
use parking_lot::RwLock;
use tokio::task::JoinSet;

use super::claims::{Claims, StandardClaims, listed};
use super::error::{IssuerError, KeySetError};
use super::keys::SignatureAlgorithm;
use super::mapping::ClaimMapper;
use super::source::{IssuerDocumentFetcher, IssuerKeySource, PAUSE};
use super::validation::ValidatedConfig;
use crate::authn::{TokenAuthenticator, TokenError, VerifiedToken};
use crate::cache::BoundedCache;
use crate::token::jwt::UnverifiedJwt;

const NO_KEYS: ProblemKind = ProblemKind::recent(
    "IssuerUnreachable",
    "Repair that issuer, or the servers' way to it. They ask it again when one of its tokens is used.",
)
.of_cluster();

const CACHED_TOKENS_MAX: usize = 8192;

/// Settings that all issuers share.
pub struct IssuerOptions {
    /// The audiences of this API server, for TokenReview. Issuers have their own audiences.
    pub audiences: Vec<String>,
    pub algorithms: Vec<SignatureAlgorithm>,
    pub documents: Arc<dyn IssuerDocumentFetcher>,
    pub clock: Arc<dyn Clock>,
}

/// Authenticates tokens of other issuers. A verified token is cached (bounded, by digest) until the issuer's keys
/// change; its expiry is checked every time.
pub struct OidcAuthenticator {
    options: IssuerOptions,
    current: RwLock<Arc<ActiveIssuers>>,
}

/// The configuration in force.
struct ActiveIssuers {
    issuers: Vec<Arc<OidcIssuer>>,
    verified: BoundedCache<CachedVerification>,
}

struct OidcIssuer {
    mapping: ClaimMapper,
    source: IssuerKeySource,
}

#[derive(Clone)]
struct CachedVerification {
    user: Arc<UserInfo>,
    expires: i64,
    issuer: Arc<OidcIssuer>,
    keys: u64,
}

/// Why a token was refused.
enum OidcTokenError {
    Said(String),
    /// No known key matches its signature. The number is the version of the keys that were tried.
    Unsigned(Arc<OidcIssuer>, u64),
}

impl From<String> for OidcTokenError {
    fn from(why: String) -> Self {
        Self::Said(why)
    }
}

impl OidcIssuer {
    /// Fetches the issuer's keys unless there are some.
    async fn reach(self: Arc<Self>) -> Result<(), String> {
        let outcome = match self.source.known().version {
            0 => self.source.refresh(&self.mapping.of.issuer, 0).await,
            _ => return Ok(()),
        };
        let why = match outcome {
            Ok(_) if self.source.known().version > 0 => return Ok(()),
            Ok(_) => KeySetError::TooRecent,
            Err(why) => why,
        };
        Err(format!("oidc: authenticator for issuer {:?} is not healthy: {why}", self.mapping.of.issuer.url))
    }
}

impl ActiveIssuers {
    fn new(issuers: Vec<Arc<OidcIssuer>>) -> Self {
        Self { issuers, verified: BoundedCache::new(CACHED_TOKENS_MAX) }
    }

    /// Fetches the keys of all issuers that have none yet, concurrently.
    async fn reach(&self) -> Result<(), IssuerError> {
        let mut asked: JoinSet<_> = self.issuers.iter().map(|issuer| issuer.clone().reach()).collect();
        let mut faults = Vec::new();
        while let Some(outcome) = asked.join_next().await {
            faults.extend(outcome.map_err(|error| error.to_string()).and_then(|reached| reached).err());
        }
        faults.sort();
        if faults.is_empty() { Ok(()) } else { Err(IssuerError::Unhealthy(faults)) }
    }
}

impl OidcAuthenticator {
    #[must_use]
    pub fn new(options: IssuerOptions, configuration: &ValidatedConfig) -> Self {
        let issuers = Self::build(&options, configuration, &[]);
        Self { options, current: RwLock::new(Arc::new(ActiveIssuers::new(issuers))) }
    }

    /// Keeps the issuers in `former` whose configuration has not changed, with their keys.
    fn build(
        options: &IssuerOptions,
        configuration: &ValidatedConfig,
        former: &[Arc<OidcIssuer>],
    ) -> Vec<Arc<OidcIssuer>> {
        let one = |mapping: &ClaimMapper| {
            let same = former.iter().find(|former| former.mapping.of == mapping.of).cloned();
            let new = || {
                Arc::new(OidcIssuer {
                    mapping: mapping.clone(),
                    source: IssuerKeySource::new(options.documents.clone()),
                })
            };
            same.unwrap_or_else(new)
        };
        configuration.mappings.iter().map(one).collect()
    }

    fn current(&self) -> Arc<ActiveIssuers> {
        self.current.read().clone()
    }

    /// Fetches the keys of all issuers before the first token arrives.
    ///
    /// # Errors
    ///
    /// Lists the issuers that cannot be reached. They are asked again when one of their tokens arrives.
    pub async fn reach(&self) -> Result<(), IssuerError> {
        self.current().reach().await
    }

    /// Switches to another configuration once all of its issuers have been reached.
    ///
    /// # Errors
    ///
    /// Lists the issuers that did not answer within `limit`. The previous configuration then stays in force.
    pub async fn replace(&self, configuration: &ValidatedConfig, limit: Duration) -> Result<(), IssuerError> {
        let next = ActiveIssuers::new(Self::build(&self.options, configuration, &self.current().issuers));
        let mut failed = IssuerError::Timeout;
        let reached = async {
            while let Err(why) = next.reach().await {
                failed = why;
                tokio::time::sleep(PAUSE).await;
            }
        };
        let reached = tokio::time::timeout(limit, reached).await;
        reached.map_err(|_| failed)?;
        *self.current.write() = Arc::new(next);
        Ok(())
    }

    fn now(&self) -> i64 {
        i64::try_from(self.options.clock.wall().as_secs()).unwrap_or(i64::MAX)
    }

    /// Returns the user of a token; `None` if its issuer is not configured.
    fn judge(&self, current: &ActiveIssuers, token: &str) -> Result<Option<Arc<UserInfo>>, OidcTokenError> {
        let key = BoundedCache::<CachedVerification>::key(token.as_bytes());
        if let Some(verified) = current.verified.get(&key)
            && verified.expires >= self.now()
            && verified.keys == verified.issuer.source.known().version
        {
            return Ok(Some(verified.user));
        }
        let Some(unverified) = UnverifiedJwt::parse(token) else { return Ok(None) };
        let Some(claims) = unverified.claims::<Claims>() else { return Ok(None) };
        let name = match claims.get("iss").and_then(|name| name.as_str()) {
            // Google's tokens omit the scheme.
            Some("accounts.google.com") => "https://accounts.google.com",
            Some(name) => name,
            None => return Ok(None),
        };
        let Some(issuer) = current.issuers.iter().find(|issuer| issuer.mapping.of.issuer.url == name) else {
            return Ok(None);
        };
        let (expires, keys) = self.verify(issuer, &unverified, &claims)?;
        let user = Arc::new(issuer.mapping.user(&claims).map_err(|why| why.to_string())?);
        current.verified.insert(key, CachedVerification { user: user.clone(), expires, issuer: issuer.clone(), keys });
        Ok(Some(user))
    }

    /// Returns the expiry of the token, and the version of the issuer's keys that verified it.
    fn verify(
        &self,
        issuer: &Arc<OidcIssuer>,
        token: &UnverifiedJwt<'_>,
        claims: &Claims,
    ) -> Result<(i64, u64), OidcTokenError> {
        let refused = |why: String| format!("oidc: verify token: {why}");
        let standard =
            StandardClaims::read(claims).map_err(|why| refused(format!("oidc: failed to unmarshal claims: {why}")))?;
        standard.check(&issuer.mapping.of.issuer.audiences, self.now()).map_err(|why| refused(why.to_string()))?;
        let algorithms = &self.options.algorithms;
        let algorithm = SignatureAlgorithm::named(token.algorithm()).filter(|algorithm| algorithms.contains(algorithm));
        let algorithm = algorithm.ok_or_else(|| {
            let names: Vec<&str> = algorithms.iter().map(|algorithm| algorithm.name()).collect();
            let expected = listed(&names);
            let got = token.algorithm();
            refused(format!("oidc: id token signed with unsupported algorithm, expected {expected} got {got:?}"))
        })?;
        let known = issuer.source.known();
        let is_signed = token.signature().is_some_and(|signature| {
            let mut meant = known.keys.iter().filter(|key| key.is_meant(token.key_id()));
            meant.any(|key| key.verifies(algorithm, token.message(), &signature))
        });
        // No critical extension is supported.
        if is_signed && !token.has_critical() {
            Ok((standard.expires, known.version))
        } else {
            Err(OidcTokenError::Unsigned(issuer.clone(), known.version))
        }
    }
}

#[async_trait]
impl TokenAuthenticator for OidcAuthenticator {
    fn authenticate_token(&self, token: &str, audiences: &[String]) -> Result<Option<VerifiedToken>, TokenError> {
        let current = self.current();
        if current.issuers.is_empty() {
            return Ok(None);
        }
        let own = &self.options.audiences;
        let met: Vec<String> =
            own.iter().filter(|own| audiences.is_empty() || audiences.contains(own)).cloned().collect();
        if met.is_empty() {
            return Ok(None);
        }
        match self.judge(&current, token) {
            Ok(user) => Ok(user.map(|user| VerifiedToken { user, audiences: met })),
            Err(OidcTokenError::Said(why)) => Err(TokenError::Invalid(why)),
            Err(OidcTokenError::Unsigned(_, 0)) => Err(TokenError::NoKeys),
            Err(OidcTokenError::Unsigned(..)) => Err(TokenError::UnknownKey),
        }
    }

    /// An unknown key may be a new one.
    async fn learn(&self, token: &str) -> bool {
        let (issuer, version) = match self.judge(&self.current(), token) {
            Err(OidcTokenError::Unsigned(issuer, version)) => (issuer, version),
            // Another request has fetched the key in the meantime.
            Ok(user) => return user.is_some(),
            Err(OidcTokenError::Said(_)) => return false,
        };
        let url = &issuer.mapping.of.issuer.url;
        let refreshed = issuer.source.refresh(&issuer.mapping.of.issuer, version).await;
        // Between two attempts, the source answers at once that it has nothing new.
        if !matches!(refreshed, Ok(false)) {
            NO_KEYS.follow(
                url,
                format_args!("tokens of {url} are refused, because its keys cannot be fetched"),
                &refreshed,
            );
        }
        refreshed.unwrap_or_else(|why| {
            tracing::warn!(
                issuer = issuer.mapping.of.issuer.url,
                why = why.to_string(),
                "cannot fetch the keys of the issuer"
            );
            false
        })
    }
}
