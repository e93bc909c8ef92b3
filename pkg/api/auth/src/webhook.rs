//! Authentication and authorization by other servers, which get a TokenReview or a SubjectAccessReview.
//! Follows `k8s.io/apiserver/plugin/pkg/{authenticator/token,authorizer}/webhook`.
//!
//! A server that does not answer accepts no token and allows no request. Its failures are not cached.

use std::sync::Arc;
use std::time::{Duration, Instant};

use apimachinery::UserInfo;
use apimachinery::meta::{ObjectExt as _, object_mut};
use async_trait::async_trait;
use component_base::lasting::ProblemKind;
use serde_json::{Value, json};

use crate::RequestAttributes;
use crate::authn::{TokenAuthenticator, TokenError, VerifiedToken};
use crate::authz::{Authorizer, Decision};
use crate::cache::BoundedCache;

const SILENT: ProblemKind = ProblemKind::recent(
    "AuthWebhookFailing",
    "Repair that webhook, or the way to it. `coracle settings` shows the file with its address.",
)
.of_cluster();

const CACHED_MAX: usize = 8192;
/// A token is checked right after its review, so the answer must be kept at least this long.
const LIFETIME_MIN: Duration = Duration::from_secs(1);

/// Why a webhook gave no answer.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct EndpointError(pub String);

/// The URL of a webhook, with the credentials for it.
#[async_trait]
pub trait WebhookEndpoint: Send + Sync {
    /// Posts JSON and returns the body of a successful response, within a time limit.
    async fn post(&self, body: String) -> Result<String, EndpointError>;
}

/// Sends a review, and returns the `status` of the answer.
async fn status_of(endpoint: &dyn WebhookEndpoint, review: &Value) -> Result<Value, EndpointError> {
    let answer: Value = apimachinery::tree::parse_text(&endpoint.post(review.to_string()).await?)
        .map_err(|error| EndpointError(format!("the answer is not JSON: {error}")))?;
    answer
        .get("status")
        .filter(|status| status.is_object())
        .cloned()
        .ok_or_else(|| EndpointError("the answer has no status".to_owned()))
}

fn texts(list: &[Value]) -> Vec<String> {
    list.iter().filter_map(Value::as_str).map(str::to_owned).collect()
}

/// Answers with the times when they expire.
struct ResponseCache<V>(BoundedCache<(V, Instant)>);

impl<V: Clone> ResponseCache<V> {
    fn new() -> Self {
        Self(BoundedCache::new(CACHED_MAX))
    }

    fn get(&self, question: &str) -> Option<V> {
        self.0
            .get(&BoundedCache::<V>::key(question.as_bytes()))
            .filter(|(_, until)| Instant::now() < *until)
            .map(|(answer, _)| answer)
    }

    fn keep(&self, question: &str, answer: V, lifetime: Duration) {
        self.0.insert(BoundedCache::<V>::key(question.as_bytes()), (answer, Instant::now() + lifetime));
    }
}

pub struct TokenWebhook {
    endpoint: Arc<dyn WebhookEndpoint>,
    /// Of `authentication.k8s.io`.
    version: String,
    /// Those of the API server. Tokens are reviewed for them alone.
    audiences: Vec<String>,
    lifetime: Duration,
    answers: ResponseCache<Result<VerifiedToken, TokenError>>,
}

impl TokenWebhook {
    pub fn new(endpoint: Arc<dyn WebhookEndpoint>, version: &str, audiences: &[String], lifetime: Duration) -> Self {
        let version = version.to_owned();
        let audiences = audiences.to_vec();
        Self { endpoint, version, audiences, lifetime: lifetime.max(LIFETIME_MIN), answers: ResponseCache::new() }
    }

    fn verdict(&self, status: &Value) -> Result<VerifiedToken, TokenError> {
        if status["authenticated"] != true || status.str_at("user/username").is_empty() {
            return Err(TokenError::Invalid(
                status["error"].as_str().unwrap_or("the webhook refused the token").to_owned(),
            ));
        }
        let meant = texts(status.array_at("audiences"));
        let met: Vec<String> =
            self.audiences.iter().filter(|own| meant.is_empty() || meant.contains(own)).cloned().collect();
        if met.is_empty() {
            return Err(TokenError::Audience { meant, wanted: self.audiences.clone() });
        }
        let groups = texts(status.array_at("user/groups"));
        let groups = groups.iter().map(String::as_str).filter(|group| *group != "system:authenticated");
        let extra = status.at("user/extra").and_then(Value::as_object).into_iter().flatten();
        let extra = extra.map(|(key, values)| (key.clone(), texts(apimachinery::tree::items(values)))).collect();
        let user = UserInfo {
            uid: status.str_at("user/uid").to_owned(),
            extra,
            ..UserInfo::new(status.str_at("user/username"), groups)
        };
        Ok(VerifiedToken { user: Arc::new(user), audiences: met })
    }
}

#[async_trait]
impl TokenAuthenticator for TokenWebhook {
    fn authenticate_token(&self, token: &str, audiences: &[String]) -> Result<Option<VerifiedToken>, TokenError> {
        let mut verified = self
            .answers
            .get(token)
            .ok_or_else(|| TokenError::Invalid("the token webhook has not answered".to_owned()))??;
        verified.audiences.retain(|met| audiences.is_empty() || audiences.contains(met));
        Ok((!verified.audiences.is_empty()).then_some(verified))
    }

    async fn learn(&self, token: &str) -> bool {
        if let Some(known) = self.answers.get(token) {
            return known.is_ok();
        }
        let review = json!({
            "kind": "TokenReview", "apiVersion": format!("authentication.k8s.io/{}", self.version), "metadata": {},
            "spec": { "token": token, "audiences": self.audiences }, "status": { "user": {} },
        });
        let status = status_of(&*self.endpoint, &review).await;
        SILENT.follow("token", "tokens are refused, because the token webhook does not answer", &status);
        let status =
            status.inspect_err(|error| tracing::warn!(error = error.to_string(), "the token webhook did not answer"));
        status.map(|status| self.answers.keep(token, self.verdict(&status), self.lifetime)).is_ok()
    }
}

pub struct AuthorizationWebhook {
    endpoint: Arc<dyn WebhookEndpoint>,
    /// Of `authorization.k8s.io`.
    version: String,
    /// How long an answer is kept if it allows the request, and if it does not.
    lifetimes: [Duration; 2],
    answers: ResponseCache<Decision>,
}

impl AuthorizationWebhook {
    pub fn new(
        endpoint: Arc<dyn WebhookEndpoint>,
        version: &str,
        allowed_for: Duration,
        refused_for: Duration,
    ) -> Self {
        Self {
            endpoint,
            version: version.to_owned(),
            lifetimes: [allowed_for, refused_for],
            answers: ResponseCache::new(),
        }
    }

    fn review(&self, a: &RequestAttributes<'_>) -> Value {
        let given =
            |pairs: &[(&str, &str)]| pairs.iter().copied().filter(|(_, text)| !text.is_empty()).collect::<Value>();
        let mut spec = a.user.to_value();
        let groups = if self.version == "v1" { "groups" } else { "group" };
        for (from, to) in [("username", "user"), ("groups", groups)] {
            let moved = object_mut(&mut spec).remove(from);
            object_mut(&mut spec).extend(moved.map(|value| (to.to_owned(), value)));
        }
        if a.resource_request {
            let names = [
                ("namespace", a.namespace),
                ("verb", a.verb),
                ("group", a.api_group),
                ("version", a.api_version),
                ("resource", a.resource),
                ("subresource", a.subresource),
                ("name", a.name),
            ];
            spec["resourceAttributes"] = given(&names);
        } else {
            spec["nonResourceAttributes"] = given(&[("path", a.path), ("verb", a.verb)]);
        }
        json!({
            "kind": "SubjectAccessReview", "apiVersion": format!("authorization.k8s.io/{}", self.version), "metadata": {},
            "spec": spec, "status": { "allowed": false },
        })
    }
}

impl Authorizer for AuthorizationWebhook {
    /// Blocks until the webhook answers, after it has moved the other tasks of this thread to another one. That needs
    /// a runtime with several threads. Authorizers that could wait would slow down every request of every cluster.
    fn authorize(&self, attributes: &RequestAttributes<'_>) -> Decision {
        let review = self.review(attributes);
        let question = review.to_string();
        if let Some(known) = self.answers.get(&question) {
            return known;
        }
        let asked = tokio::task::block_in_place(|| {
            tokio::runtime::Handle::current().block_on(status_of(&*self.endpoint, &review))
        });
        SILENT.follow("authorization", "the authorization webhook does not answer", &asked);
        let status = match asked {
            Ok(status) => status,
            Err(error) => {
                tracing::warn!(error = error.to_string(), "the authorization webhook did not answer");
                return Decision::NoOpinion("the authorization webhook did not answer".to_owned());
            }
        };
        let reason = status.str_at("reason");
        let decision = match (status["denied"] == true, status["allowed"] == true) {
            (true, _) => Decision::Deny(reason.to_owned()),
            (false, true) => Decision::Allow(reason.into()),
            (false, false) => Decision::NoOpinion(reason.to_owned()),
        };
        self.answers.keep(&question, decision.clone(), self.lifetimes[usize::from(!decision.is_allowed())]);
        decision
    }
}

#[cfg(test)]
mod tests {
    use parking_lot::Mutex;

    use super::*;

    /// Gives these statuses in turn; null is a failure.
    struct Script(Mutex<Vec<Value>>);

    #[async_trait]
    impl WebhookEndpoint for Script {
        async fn post(&self, _: String) -> Result<String, EndpointError> {
            Ok(json!({ "status": self.0.lock().remove(0) }).to_string())
        }
    }

    const LONG: Duration = Duration::from_secs(3600);

    #[tokio::test(flavor = "multi_thread")]
    async fn a_failure_allows_nothing_and_is_not_kept() {
        let script =
            Script(Mutex::new(vec![Value::Null, json!({"allowed": true, "denied": true}), json!({"allowed": true})]));
        let webhook = AuthorizationWebhook::new(Arc::new(script), "v1", LONG, LONG);
        let bob = UserInfo::new("bob", []);
        let decide = |verb| webhook.authorize(&RequestAttributes::resource(&bob, verb, "", "pods"));
        assert!(matches!(decide("get"), Decision::NoOpinion(_)));
        for _ in 0..2 {
            assert_eq!((decide("get"), decide("list").is_allowed()), (Decision::Deny(String::new()), true));
        }
    }

    #[tokio::test]
    async fn a_token_counts_only_for_the_audiences_of_the_answer() {
        let accepted =
            |audience: &str| json!({"authenticated": true, "user": {"username": "bob"}, "audiences": [audience]});
        let script = Script(Mutex::new(vec![accepted("other"), accepted("api")]));
        let tokens = crate::authn::BearerToken(vec![Arc::new(TokenWebhook::new(
            Arc::new(script),
            "v1",
            &["api".to_owned()],
            LONG,
        ))]);
        assert!(matches!(tokens.review_and_learn("a", &[]).await, Err(TokenError::Audience { .. })));
        for _ in 0..2 {
            assert_eq!(*tokens.review_and_learn("b", &[]).await.unwrap().unwrap().user, UserInfo::new("bob", []));
        }
        assert_eq!(tokens.review("b", &["vault".to_owned()]), Ok(None));
    }
}
