//! One order, from the account to the Secret, and the hosts that are to blame if it fails.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use client::Client;
use client::raw::root_cause;
use component_base::backoff::Backoff;
use instant_acme::{
    Account, AuthorizationHandle, AuthorizationStatus, ChallengeStatus, ChallengeType, Identifier, Key, NewOrder,
    Order, Problem, RetryPolicy,
};
use rustls::pki_types::PrivatePkcs8KeyDer;
use tokio::sync::{Mutex, watch};
use tokio::time::{Instant, sleep, timeout};

use crate::challenges::{ChallengeAnswers, ChallengeBoard};
use crate::history::{NOT_VALIDATED, OrderFailure, PlannedOrder};
use crate::requests::{CertificateRequests, StoredCertificate};
use crate::secrets::{self, SecretError, TlsContents};
use crate::transport::{AskedPauses, CaTransport};

const ORDER_LIMIT: Duration = Duration::from_mins(10);
/// For each of the CA's steps: the validation of all hosts, and the signing.
const STEP_LIMIT: Duration = Duration::from_secs(90);
const POLL_FIRST: Duration = Duration::from_millis(500);
const POLL_MAX: Duration = Duration::from_secs(5);
/// A certificate counts against the CA's limits, so it outlasts an election of the store.
const WRITES_MAX: u32 = 8;

#[derive(Debug, thiserror::Error)]
enum OrderError {
    #[error("{}", explain(.0))]
    Account(instant_acme::Error),
    #[error("{}", explain(.0))]
    Ca(#[from] instant_acme::Error),
    /// With the cause for each host that has failed.
    #[error("{NOT_VALIDATED}")]
    Validation(BTreeMap<String, String>),
    #[error("the CA offers no HTTP-01 challenge")]
    NoChallenge,
    #[error("the servers cannot be given the challenge: {}", root_cause(.0))]
    Challenges(kube::Error),
    #[error("the CA's certificate is unreadable, or lacks a host")]
    Unfit,
    #[error("its Ingress or Secret has changed during the order")]
    Unwanted,
    #[error("the order took too long")]
    Late,
    #[error(transparent)]
    Secret(#[from] SecretError),
    #[error(transparent)]
    Tls(#[from] pki::Error),
}

fn explain(error: &instant_acme::Error) -> String {
    match error {
        instant_acme::Error::Api(problem) => format!("the CA says: {}", detail(problem)),
        other => other.to_string(),
    }
}

fn detail(problem: &Problem) -> &str {
    problem.detail.as_deref().or(problem.r#type.as_deref()).unwrap_or("an error without a text")
}

/// What the orders of a leader share.
pub struct Orderer {
    pub client: Client,
    pub directory: String,
    pub email: String,
    pub requests: watch::Receiver<Arc<CertificateRequests>>,
    pub board: ChallengeBoard,
    /// Two orders must not both create the account.
    pub signing_in: Mutex<()>,
}

impl Orderer {
    /// `key` is the account's.
    pub async fn order(&self, order: &PlannedOrder, key: Vec<u8>) -> Result<StoredCertificate, OrderFailure> {
        let transport =
            CaTransport::new().map_err(|error| blame(&error.into(), &order.hosts, AskedPauses::default()))?;
        let outcome = timeout(ORDER_LIMIT, self.fetch(order, key, &transport)).await.unwrap_or(Err(OrderError::Late));

        if let Err(error) = self.board.withdraw(&order.hosts).await {
            tracing::debug!(%error, "cannot withdraw an ACME challenge; the next order does");
        }
        outcome.map_err(|error| blame(&error, &order.hosts, transport.pauses()))
    }

    async fn fetch(
        &self,
        planned: &PlannedOrder,
        key: Vec<u8>,
        transport: &CaTransport,
    ) -> Result<StoredCertificate, OrderError> {
        let account = self.sign_in(key, transport).await.map_err(OrderError::Account)?;
        let identifiers: Vec<_> = planned.hosts.iter().cloned().map(Identifier::Dns).collect();
        let mut order = account.new_order(&NewOrder::new(&identifiers)).await?;

        let answers = find_answers(&mut order).await?;
        if !answers.is_empty() {
            self.board.publish(&answers).await.map_err(OrderError::Challenges)?;
        }
        validate(&mut order, transport).await?;

        let patience = RetryPolicy::new().timeout(STEP_LIMIT);
        order.poll_ready(&patience).await?;
        let private_key = order.finalize().await?;
        let chain = order.poll_certificate(&patience).await?;
        self.store(planned, TlsContents { mark: None, chain: chain.as_bytes(), key: private_key.as_bytes() }).await
    }

    /// The CA finds the account by its key, or creates it. So a CA that has lost it needs no repair.
    async fn sign_in(&self, key: Vec<u8>, transport: &CaTransport) -> Result<Account, instant_acme::Error> {
        let _alone = self.signing_in.lock().await;
        let der = PrivatePkcs8KeyDer::from(key);
        let key = (Key::from_pkcs8_der(der.clone_key())?, der.into());

        let builder = Account::builder_with_http(Box::new(transport.clone()));
        let (account, _) = builder.create_from_key(key, self.directory.clone()).await?;
        let contact = format!("mailto:{}", self.email);
        account.update_contacts(&[contact.as_str()]).await?;
        Ok(account)
    }

    async fn store(&self, order: &PlannedOrder, fetched: TlsContents<'_>) -> Result<StoredCertificate, OrderError> {
        let mark = fetched.mark_for(&self.directory);
        let contents = TlsContents { mark: Some(&mark), ..fetched };
        let has_all = |stored: &StoredCertificate| order.hosts.iter().all(|host| stored.hosts.contains(host));
        let stored = contents.certificate_from(&self.directory).filter(has_all).ok_or(OrderError::Unfit)?;

        let mut backoff = Backoff::new(POLL_FIRST, POLL_MAX);
        while self.is_wanted(order) {
            match secrets::write(&self.client, &order.namespace, &order.secret, contents).await {
                Ok(()) => return Ok(stored),
                Err(error) if error.may_pass() && backoff.failures() < WRITES_MAX => backoff.wait().await,
                Err(error) => return Err(error.into()),
            }
        }
        Err(OrderError::Unwanted)
    }

    /// The namespace may have lost a host meanwhile.
    fn is_wanted(&self, order: &PlannedOrder) -> bool {
        self.requests.borrow().wanted.iter().any(|request| {
            request.namespace == order.namespace
                && request.secret == order.secret
                && order.hosts.iter().all(|host| request.hosts.contains_key(host))
        })
    }
}

/// A host that the CA has validated lately needs no answer.
async fn find_answers(order: &mut Order) -> Result<ChallengeAnswers, OrderError> {
    let mut answers = ChallengeAnswers::new();
    let mut authorizations = order.authorizations();
    while let Some(authorization) = authorizations.next().await {
        let mut authorization = authorization?;
        if authorization.status == AuthorizationStatus::Pending {
            let challenge = authorization.challenge(ChallengeType::Http01).ok_or(OrderError::NoChallenge)?;
            answers.insert(challenge.identifier().to_string(), challenge.key_authorization().as_str().to_owned());
        }
    }
    Ok(answers)
}

/// Waits for the result of every host, and not only for the first failure: the next order has those that passed.
async fn validate(order: &mut Order, transport: &CaTransport) -> Result<(), OrderError> {
    let mut causes = BTreeMap::new();
    let mut authorizations = order.authorizations();
    while let Some(authorization) = authorizations.next().await {
        let mut authorization = authorization?;
        let is_pending = authorization.status == AuthorizationStatus::Pending;
        let Some(mut challenge) = authorization.challenge(ChallengeType::Http01) else { continue };
        if is_pending && challenge.status == ChallengeStatus::Pending {
            match challenge.set_ready().await {
                Err(error @ instant_acme::Error::Api(_)) => {
                    causes.insert(challenge.identifier().to_string(), explain(&error));
                }
                told => told?,
            }
        }
    }

    let deadline = Instant::now() + STEP_LIMIT;
    let mut authorizations = order.authorizations();
    while let Some(authorization) = authorizations.next().await {
        let mut authorization = authorization?;
        let host = authorization.identifier().to_string();
        if !causes.contains_key(&host) {
            let cause = wait_for_result(&mut authorization, transport, deadline).await?;
            causes.extend(cause.map(|cause| (host, cause)));
        }
    }
    if causes.is_empty() { Ok(()) } else { Err(OrderError::Validation(causes)) }
}

/// Returns the cause of a failure.
async fn wait_for_result(
    authorization: &mut AuthorizationHandle<'_>,
    transport: &CaTransport,
    deadline: Instant,
) -> Result<Option<String>, instant_acme::Error> {
    let mut backoff = Backoff::new(POLL_FIRST, POLL_MAX);
    while authorization.status == AuthorizationStatus::Pending {
        if authorization.refresh().await?.status != AuthorizationStatus::Pending || Instant::now() >= deadline {
            break;
        }
        let asked = u64::try_from(transport.pauses().poll_at - jiff::Timestamp::now().as_second()).unwrap_or(0);
        sleep(backoff.next_delay().max(Duration::from_secs(asked).min(STEP_LIMIT))).await;
    }

    let problem = authorization.challenges.iter().find_map(|challenge| challenge.error.as_ref());
    let cause = format!("{NOT_VALIDATED}: {}", problem.map_or("it has no result in time", detail));
    Ok((authorization.status != AuthorizationStatus::Valid).then_some(cause))
}

/// A failure that names no host is that of all.
fn blame(error: &OrderError, hosts: &[String], pauses: AskedPauses) -> OrderFailure {
    let cause_of = |host: &String| match error {
        OrderError::Validation(causes) => causes.get(host).cloned(),
        OrderError::Ca(instant_acme::Error::Api(problem)) => {
            find_mention(problem, host).map(|text| format!("the CA says: {text}"))
        }
        _ => None,
    };
    let mut causes: BTreeMap<_, _> = hosts.iter().filter_map(|host| Some((host.clone(), cause_of(host)?))).collect();
    if causes.is_empty() {
        causes.extend(hosts.iter().map(|host| (host.clone(), error.to_string())));
    }

    // Most limits concern one name or domain, and one namespace must not pause the others with those.
    let pauses_all = pauses.is_unavailable || matches!(error, OrderError::Account(_));
    OrderFailure { causes, retry_at: pauses.retry_at, pauses_all }
}

/// CAs name a refused host in a subproblem, or only in the text.
fn find_mention<'a>(problem: &'a Problem, host: &str) -> Option<&'a str> {
    let text = detail(problem);
    let identifier = Identifier::Dns(host.to_owned());
    if let Some(own) = problem.subproblems.iter().find(|part| part.identifier.as_ref() == Some(&identifier)) {
        return Some(own.detail.as_deref().unwrap_or(text));
    }

    let mut words = text.split(|letter: char| !letter.is_ascii_alphanumeric() && !matches!(letter, '.' | '-'));
    words.any(|word| word.trim_end_matches('.') == host).then_some(text)
}

#[cfg(test)]
mod tests {
    use serde_json::{from_value, json};

    use super::*;

    #[test]
    fn a_refusal_counts_for_the_hosts_that_it_names() {
        let hosts = ["a.example", "www.a.example"].map(str::to_owned);
        let part = json!({"identifier": {"type": "dns", "value": "a.example"}, "detail": "CAA forbids it"});
        for (problem, blamed) in [
            (json!({"detail": "Cannot issue for \"www.a.example\": forbidden"}), &hosts[1..]),
            (json!({"detail": "Some names are refused", "subproblems": [part]}), &hosts[..1]),
            (json!({"detail": "too many certificates for this set of names"}), &hosts[..]),
        ] {
            let error = OrderError::Ca(instant_acme::Error::Api(from_value(problem).unwrap()));
            let failure = blame(&error, &hosts, AskedPauses { retry_at: 7, ..AskedPauses::default() });

            assert_eq!((failure.retry_at, failure.pauses_all), (7, false));
            assert_eq!(Vec::from_iter(failure.causes.into_keys()), blamed);
        }
    }
}
