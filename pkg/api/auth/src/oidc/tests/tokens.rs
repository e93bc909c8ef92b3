//! Tokens: signatures, expiry, rotated keys, and issuers that do not answer.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use async_trait::async_trait;
use component_base::clock::Clock;
use parking_lot::Mutex;
use serde_json::{Value, json};

use super::signing::Signer;
use super::{changed, read, set};
use crate::authn::TokenAuthenticator as _;
use crate::oidc::FetchError;
use crate::oidc::{IssuerDocumentFetcher, IssuerOptions, OidcAuthenticator, SignatureAlgorithm, ValidatedConfig};

const NOW: i64 = 1_800_000_000;

struct Fixed;

impl Clock for Fixed {
    fn now(&self) -> Instant {
        Instant::now()
    }
    fn wall(&self) -> Duration {
        Duration::from_secs(NOW as u64)
    }
}

/// Published documents by URL; `null` means that the server never answers.
#[derive(Default)]
struct Site {
    pages: Mutex<HashMap<String, Value>>,
    asked: Mutex<Vec<String>>,
}

impl Site {
    fn publish(&self, issuer: &str, keys: &[&Signer]) {
        let keys: Vec<Value> = keys.iter().map(|key| key.published()).collect();
        let jwks_uri = format!("{issuer}/keys");
        let mut pages = self.pages.lock();
        pages.insert(jwks_uri.clone(), json!({ "keys": keys }));
        let discovery = json!({ "issuer": issuer, "jwks_uri": jwks_uri });
        pages.insert(format!("{issuer}/.well-known/openid-configuration"), discovery);
    }

    fn change(&self, url: &str, page: Value) {
        self.pages.lock().insert(url.to_owned(), page);
    }

    /// The number of requests since the last call.
    fn asked(&self) -> usize {
        std::mem::take(&mut *self.asked.lock()).len()
    }
}

#[async_trait]
impl IssuerDocumentFetcher for Site {
    async fn get(&self, url: &str, _: &str) -> Result<Vec<u8>, FetchError> {
        self.asked.lock().push(url.to_owned());
        let page = self.pages.lock().get(url).cloned();
        match page {
            None => Err(FetchError { url: url.to_owned(), why: "404 Not Found".to_owned() }),
            Some(Value::Null) => std::future::pending().await,
            Some(page) => Ok(page.to_string().into_bytes()),
        }
    }
}

const A: &str = "https://issuer/a";
const B: &str = "https://issuer/b";

/// A configuration with these issuers.
fn checked(issuers: &[&str]) -> ValidatedConfig {
    let mut tree = changed(&[]);
    let one = tree["jwt"][0].clone();
    let with = |url: &&str| {
        let mut one = one.clone();
        set(&mut one, "/issuer/url", json!(url));
        one
    };
    tree["jwt"] = issuers.iter().map(with).collect();
    read(&tree).unwrap()
}

fn issuers(site: &Arc<Site>, configuration: &ValidatedConfig) -> OidcAuthenticator {
    let options = IssuerOptions {
        audiences: vec!["api".to_owned()],
        algorithms: SignatureAlgorithm::ALL.to_vec(),
        documents: site.clone(),
        clock: Arc::new(Fixed),
    };
    OidcAuthenticator::new(options, configuration)
}

fn claims(issuer: &str) -> Value {
    json!({ "iss": issuer, "aud": "k", "sub": "jane", "exp": NOW + 600 })
}

/// The user's name, `-` for none, or the error.
fn told(issuers: &OidcAuthenticator, token: &str) -> String {
    match issuers.authenticate_token(token, &[]) {
        Ok(Some(verified)) => {
            assert_eq!(verified.audiences, ["api"]);
            verified.user.name.clone()
        }
        Ok(None) => "-".to_owned(),
        Err(why) => why.to_string(),
    }
}

#[tokio::test]
async fn all_signature_algorithms_work() {
    let site = Arc::new(Site::default());
    let rsa = Signer::rsa("r");
    let p256 = Signer::p256("e");
    let p384 = Signer::p384("f");
    site.publish(A, &[&rsa, &p256, &p384]);
    let issuers = issuers(&site, &checked(&[A]));
    issuers.reach().await.unwrap();
    let none = json!({});
    let good = claims(A);
    for algorithm in SignatureAlgorithm::ALL.map(SignatureAlgorithm::name) {
        let signer = match algorithm {
            "ES256" => &p256,
            "ES384" => &p384,
            _ => &rsa,
        };
        for header in [&none, &json!({ "typ": "JWT" }), &json!({ "kid": "" })] {
            assert_eq!(told(&issuers, &signer.sign(algorithm, header.clone(), &good)), "jane", "{algorithm} {header}");
        }
    }
    let unsigned = "oidc: verify token: failed to verify signature: failed to verify id token signature";
    let unsupported = |got: &str| {
        format!(
            "oidc: verify token: oidc: id token signed with unsupported algorithm, expected [\"ES256\" \"ES384\" \"PS256\" \
             \"PS384\" \"PS512\" \"RS256\" \"RS384\" \"RS512\"] got \"{got}\""
        )
    };
    for (header, want) in [
        (json!({ "alg": "ES256" }), unsigned),
        (json!({ "alg": "RS384" }), unsigned),
        (json!({ "kid": "x" }), unsigned),
        (json!({ "kid": "e" }), unsigned),
        (json!({ "crit": ["x"], "x": 1 }), unsigned),
        (json!({ "alg": "none" }), &unsupported("none")),
        (json!({ "alg": "HS256" }), &unsupported("HS256")),
        // Upstream supports this one.
        (json!({ "alg": "ES512" }), &unsupported("ES512")),
    ] {
        assert_eq!(told(&issuers, &rsa.sign("RS256", header.clone(), &good)), want, "{header}");
    }
    let token = rsa.sign("RS256", none.clone(), &good);
    let (message, _) = token.rsplit_once('.').unwrap();
    for signature in ["", "AAAA", "?"] {
        assert_eq!(told(&issuers, &format!("{message}.{signature}")), unsigned);
    }
    assert_eq!(told(&issuers, &Signer::p256("e").sign("ES256", none, &good)), unsigned, "another key of the same name");
}

#[tokio::test]
async fn audience_and_expiry_are_checked() {
    let site = Arc::new(Site::default());
    let key = Signer::p256("e");
    site.publish(A, &[&key]);
    let issuers = issuers(&site, &checked(&[A]));
    issuers.reach().await.unwrap();
    let field = |kind: &str, field: &str, of: &str| {
        format!(
            "oidc: failed to unmarshal claims: json: cannot unmarshal {kind} into Go struct field idToken.{field} of type {of}"
        )
    };
    let expired = |at: &str| format!("oidc: token is expired (Token Expiry: {at} +0000 UTC)");
    for (name, value, want) in [
        ("aud", json!(["z", "k"]), "jane".to_owned()),
        ("aud", json!("z"), "oidc: expected audience \"k\" got [\"z\"]".to_owned()),
        ("aud", json!(null), "oidc: expected audience \"k\" got []".to_owned()),
        ("aud", json!(1), field("number", "aud", "[]string")),
        ("sub", json!(5), field("number", "sub", "string")),
        ("exp", json!(NOW as f64 + 60.5), "jane".to_owned()),
        ("exp", json!((NOW + 60).to_string()), "jane".to_owned()),
        ("exp", json!(NOW - 5), expired("2027-01-15 07:59:55")),
        (
            "exp",
            json!("x"),
            "oidc: failed to unmarshal claims: json: invalid number literal, trying to unmarshal \"\\\"x\\\"\" into Number"
                .to_owned(),
        ),
        (
            "nbf",
            json!(NOW + 600),
            "oidc: current time 2027-01-15 08:00:00 +0000 UTC before the nbf (not before) time: 2027-01-15 08:10:00 +0000 UTC"
                .to_owned(),
        ),
        ("nbf", json!(NOW + 40), "jane".to_owned()),
        ("iat", json!(NOW + 600), "jane".to_owned()),
        ("iss", json!(B), "-".to_owned()),
        ("iss", json!(1), "-".to_owned()),
    ] {
        let mut claims = claims(A);
        claims[name] = value.clone();
        let found = told(&issuers, &key.sign("ES256", json!({}), &claims));
        assert_eq!(found.strip_prefix("oidc: verify token: ").unwrap_or(&found), want, "{name}: {value}");
    }
    let mut forever = claims(A);
    forever.as_object_mut().unwrap().remove("exp");
    let found = told(&issuers, &key.sign("ES256", json!({}), &forever));
    assert_eq!(found, format!("oidc: verify token: {}", expired("0001-01-01 00:00:00")));
    for nothing in ["", "abc", "a.b.c", ".."] {
        assert_eq!(told(&issuers, nothing), "-", "{nothing:?}");
    }
    let token = key.sign("ES256", json!({}), &claims(A));
    let ask = |audience: &str| issuers.authenticate_token(&token, &[audience.to_owned()]).unwrap().is_some();
    assert!(ask("api"));
    assert!(!ask("k"), "the issuer's audience is not one of this server");
}

#[tokio::test(start_paused = true)]
async fn keys_are_rotated() {
    let site = Arc::new(Site::default());
    let old = Signer::p256("old");
    let new = Signer::p256("new");
    let token = |key: &Signer| key.sign("ES256", json!({}), &claims(A));
    let first = token(&old);
    let second = token(&new);
    let unknown = token(&Signer::p256("x"));
    let issuers = issuers(&site, &checked(&[A]));

    assert_eq!(told(&issuers, &first), "oidc: authenticator not initialized");
    assert!(!issuers.learn(&first).await, "nothing is published yet");
    site.publish(A, &[&old]);
    assert!(!issuers.learn(&first).await, "the last attempt was too recent");
    assert_eq!(site.asked(), 1);
    tokio::time::advance(Duration::from_secs(10)).await;
    assert!(issuers.learn(&first).await);
    assert_eq!(told(&issuers, &first), "jane");
    assert_eq!(site.asked(), 2, "the document and the keys");

    site.publish(A, &[&new]);
    assert_eq!(told(&issuers, &first), "jane", "the new keys have not been fetched yet");
    tokio::time::advance(Duration::from_secs(10)).await;
    let (one, other) = tokio::join!(issuers.learn(&second), issuers.learn(&second));
    assert!(one && other, "concurrent requests share one response");
    assert_eq!(site.asked(), 2);
    assert_eq!(told(&issuers, &second), "jane");
    assert!(told(&issuers, &first).contains("failed to verify"), "a verified token becomes invalid with its key");

    tokio::time::advance(Duration::from_secs(10)).await;
    for _ in 0..9 {
        assert!(!issuers.learn(&unknown).await);
    }
    assert_eq!(site.asked(), 2, "unknown keys do not cause a request each time");
    assert_eq!(told(&issuers, &second), "jane");
    let mut late = claims(A);
    late["exp"] = json!(NOW - 1);
    tokio::time::advance(Duration::from_secs(10)).await;
    assert!(!issuers.learn(&Signer::p256("x").sign("ES256", json!({}), &late)).await);
    assert_eq!(site.asked(), 0, "no new key would make this token valid");
}

#[tokio::test(start_paused = true)]
async fn invalid_discovery_documents_are_refused() {
    let site = Arc::new(Site::default());
    let key = Signer::p256("e");
    let discovery = format!("{A}/.well-known/openid-configuration");
    let keys = format!("{A}/keys");
    for (url, page, want) in [
        (&discovery, json!("garbage"), "oidc: failed to decode provider discovery object: "),
        (
            &discovery,
            json!({ "issuer": B, "jwks_uri": keys }),
            "oidc: issuer did not match the issuer returned by provider",
        ),
        (
            &discovery,
            json!({ "issuer": A, "jwks_uri": "http://issuer/keys" }),
            "oidc: jwks_uri \"http://issuer/keys\" is no",
        ),
        (&discovery, json!({ "issuer": A }), "oidc: jwks_uri \"\" is no"),
        (&discovery, Value::Null, "no answer within 10 seconds"),
        (&keys, Value::Null, "no answer within 10 seconds"),
        (&keys, json!([]), "oidc: none of its 0 keys can be used"),
        (
            &keys,
            json!({ "keys": [{ "kty": "oct", "k": "AAAA" }, { "kty": "EC", "crv": "P-256" }, 1] }),
            "oidc: none of its 3",
        ),
    ] {
        site.publish(A, &[&key]);
        site.change(url, page.clone());
        let why = issuers(&site, &checked(&[A])).reach().await.unwrap_err().to_string();
        let told = why.strip_prefix("oidc: authenticator for issuer \"https://issuer/a\" is not healthy: ").unwrap();
        assert!(told.starts_with(want), "{page}: {told}");
    }
}

#[tokio::test(start_paused = true)]
async fn an_unresponsive_issuer_delays_no_other() {
    let site = Arc::new(Site::default());
    let key = Signer::p256("e");
    site.publish(A, &[&key]);
    site.change(&format!("{B}/.well-known/openid-configuration"), Value::Null);
    let issuers = issuers(&site, &checked(&[B, A]));
    let silent = key.sign("ES256", json!({}), &claims(B));
    let good = key.sign("ES256", json!({}), &claims(A));
    let waiting = issuers.learn(&silent);
    tokio::pin!(waiting);
    assert!(tokio::time::timeout(Duration::from_secs(1), &mut waiting).await.is_err());
    assert!(issuers.learn(&good).await);
    assert_eq!(told(&issuers, &good), "jane");
    assert!(!waiting.await, "the wait times out");
}

#[tokio::test(start_paused = true)]
async fn a_configuration_applies_once_its_issuers_respond() {
    let site = Arc::new(Site::default());
    let key = Signer::p256("e");
    site.publish(A, &[&key]);
    let issuers = issuers(&site, &checked(&[A]));
    issuers.reach().await.unwrap();
    site.asked();
    let first = key.sign("ES256", json!({}), &claims(A));
    let second = key.sign("ES256", json!({}), &claims(B));

    let minute = Duration::from_secs(60);
    let why = issuers.replace(&checked(&[B]), minute).await.unwrap_err().to_string();
    assert!(why.contains("\"https://issuer/b\" is not healthy: Get"), "{why}");
    assert!(why.ends_with("/b/.well-known/openid-configuration\": 404 Not Found"), "{why}");
    assert_eq!((told(&issuers, &first), told(&issuers, &second)), ("jane".to_owned(), "-".to_owned()));

    site.asked();
    site.publish(B, &[&key]);
    site.change(&format!("{A}/keys"), Value::Null);
    issuers.replace(&checked(&[A, B]), minute).await.unwrap();
    assert_eq!(site.asked(), 2, "the unchanged issuer keeps its keys");
    assert_eq!((told(&issuers, &first), told(&issuers, &second)), ("jane".to_owned(), "jane".to_owned()));

    issuers.replace(&checked(&[]), minute).await.unwrap();
    assert_eq!((told(&issuers, &first), told(&issuers, &second)), ("-".to_owned(), "-".to_owned()));
}
