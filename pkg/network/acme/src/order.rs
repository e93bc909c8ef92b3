//! One order, from the account to the record, and the hosts that are to blame if it fails.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use client::Client;
use component_base::backoff::Backoff;
use instant_acme::{
    Account, AuthorizationHandle, AuthorizationStatus, ChallengeStatus, ChallengeType, Identifier, Key, NewOrder,
    Order, OrderStatus, RetryPolicy,
};
use jiff::Timestamp;
use rustls::pki_types::PrivatePkcs8KeyDer;
use tokio::sync::{Mutex, watch};
use tokio::time::{Instant, sleep, timeout};

use crate::cause::Cause;
use crate::challenges::{ChallengeAnswers, ChallengeBoard};
use crate::history::{OrderFailure, PlannedOrder};
use crate::order_error::{OrderError, cause_of};
use crate::records::{HostRecord, KeyPem, PEM_BYTES_MAX, PendingOrder, SignedCertificate};
use crate::requests::{CertificateRequests, StoredCertificate};
use crate::secrets::read_chain;
use crate::transport::{AskedPauses, CaTransport};
use crate::{record_secrets, renewal_info};

const ORDER_LIMIT: Duration = Duration::from_mins(10);
/// For each of the CA's steps: the validation of all hosts, and the signing.
const STEP_LIMIT: Duration = Duration::from_secs(90);
const PATIENCE: RetryPolicy = RetryPolicy::new().timeout(STEP_LIMIT);
const POLL_FIRST: Duration = Duration::from_millis(500);
const POLL_MAX: Duration = Duration::from_secs(5);
const COMMON_NAME_BYTES_MAX: usize = 64;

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
    /// Ends when the record has the certificate. `key` is the account's.
    pub async fn order(&self, order: &PlannedOrder, key: Vec<u8>) -> Result<(), OrderFailure> {
        let transport =
            CaTransport::new().map_err(|error| OrderError::Trust(error).blame(&order.hosts, AskedPauses::default()))?;
        let outcome = timeout(ORDER_LIMIT, self.fetch(order, key, &transport)).await.unwrap_or(Err(OrderError::Late));

        if let Err(error) = self.board.withdraw(&order.hosts).await {
            tracing::debug!(%error, "cannot withdraw an ACME challenge; the next order does");
        }
        outcome.map_err(|error| error.blame(&order.hosts, transport.pauses()))
    }

    async fn fetch(&self, planned: &PlannedOrder, key: Vec<u8>, transport: &CaTransport) -> Result<(), OrderError> {
        let account = self.sign_in(key, transport).await.map_err(OrderError::Account)?;
        let (mut order, pending) = match &planned.resumes {
            Some(pending) => (self.find_again(&account, pending).await?, pending.clone()),
            None => self.prepare(&account, planned, transport).await?,
        };

        let chain = sign(&mut order, &pending).await;
        if order.state().status == OrderStatus::Invalid {
            self.update_record(&pending.hosts, &|record| record.drop_pending(&pending)).await?;
        }
        let certificate = match chain.and_then(|chain| read_result(&pending, chain)) {
            Err(error) if order.state().status == OrderStatus::Valid => return Err(self.lose(&pending, error).await),
            result => result?,
        };
        Ok(self.update_record(&pending.hosts, &|record| record.complete(&pending, &certificate)).await?)
    }

    /// Has a new order validated, and records it with its key.
    async fn prepare(
        &self,
        account: &Account,
        planned: &PlannedOrder,
        transport: &CaTransport,
    ) -> Result<(Order, PendingOrder), OrderError> {
        let mut order = create(account, planned).await?;
        let answers = find_answers(&mut order).await?;
        if !answers.is_empty() {
            self.board.publish(&answers).await?;
        }
        validate(&mut order, transport).await?;
        order.poll_ready(&PATIENCE).await?;

        // The namespace may have lost a host meanwhile.
        if !self.is_wanted(&planned.namespace, &planned.hosts) {
            return Err(OrderError::Unwanted);
        }
        let pending = PendingOrder {
            namespace: planned.namespace.clone(),
            hosts: planned.hosts.clone(),
            url: order.url().to_owned(),
            key: KeyPem(pki::KeyPair::generate()?.to_pem()),
            start: Timestamp::now().as_second(),
        };
        self.update_record(&pending.hosts, &|record| record.add_pending(&pending)).await?;
        Ok((order, pending))
    }

    async fn find_again(&self, account: &Account, pending: &PendingOrder) -> Result<Order, OrderError> {
        match account.order(pending.url.clone()).await {
            Ok(order) => Ok(order),
            Err(error) => Err(self.lose(pending, error.into()).await),
        }
    }

    /// Gives an order up if the error shows that its certificate cannot be had. Returns the error to report.
    async fn lose(&self, pending: &PendingOrder, error: OrderError) -> OrderError {
        if !error.is_final() {
            return error;
        }
        let recorded = self.update_record(&pending.hosts, &|record| record.give_up(pending)).await;
        recorded.map_or_else(OrderError::from, |()| error)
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

    pub async fn update_record(
        &self,
        hosts: &[String],
        change: &(dyn Fn(&mut HostRecord) + Sync),
    ) -> Result<(), kube::Error> {
        record_secrets::update(&self.client, &self.directory, hosts, change).await
    }

    pub fn is_wanted(&self, namespace: &str, hosts: &[String]) -> bool {
        let requests = self.requests.borrow();
        let mut own = requests.wanted.iter().filter(|request| request.namespace == namespace);
        own.any(|request| hosts.iter().all(|host| request.hosts.contains_key(host)))
    }
}

/// An order that names the certificate that it replaces is exempt from limits. The CA refuses the name if another order
/// or account has a claim to that certificate.
async fn create(account: &Account, planned: &PlannedOrder) -> Result<Order, instant_acme::Error> {
    let identifiers: Vec<_> = planned.hosts.iter().cloned().map(Identifier::Dns).collect();
    if let Some(old) = planned.replaces.as_deref().and_then(renewal_info::identifier) {
        match account.new_order(&NewOrder::new(&identifiers).replaces(old)).await {
            Err(error) if !cause_of(&error).kind.may_pass() => {}
            result => return result,
        }
    }
    account.new_order(&NewOrder::new(&identifiers)).await
}

/// Returns the chain. An order that an earlier attempt has finalized is only downloaded.
async fn sign(order: &mut Order, pending: &PendingOrder) -> Result<String, OrderError> {
    if order.state().status == OrderStatus::Ready {
        order.finalize_csr(&signing_request(pending)?).await?;
    }
    Ok(order.poll_certificate(&PATIENCE).await?)
}

/// In DER.
fn signing_request(pending: &PendingOrder) -> Result<Vec<u8>, pki::Error> {
    let common_name = pending.hosts.iter().find(|host| host.len() <= COMMON_NAME_BYTES_MAX).map_or("", String::as_str);
    let names = pki::Sans { hostnames: pending.hosts.clone(), ips: Vec::new() };
    let pem = pki::KeyPair::from_pem(pending.key.0.as_bytes())?.request(common_name, &[], &names)?;
    Ok(pki::inspect::pem_blocks(&pem).pop().map(|block| block.der).unwrap_or_default())
}

fn read_result(pending: &PendingOrder, chain: String) -> Result<SignedCertificate, OrderError> {
    let facts = read_chain(chain.as_bytes())
        .filter(|facts| pending.hosts.iter().all(|host| facts.hosts.contains(host)) && chain.len() <= PEM_BYTES_MAX)
        .ok_or(OrderError::Unfit)?;
    Ok(SignedCertificate {
        namespace: pending.namespace.clone(),
        facts: StoredCertificate { hosts: pending.hosts.clone(), ..facts },
        chain,
        key: pending.key.clone(),
        recorded_at: Timestamp::now().as_second(),
        ..SignedCertificate::default()
    })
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
                Err(instant_acme::Error::Api(problem)) => {
                    causes.insert(challenge.identifier().to_string(), Cause::of_challenge(&problem));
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
) -> Result<Option<Cause>, instant_acme::Error> {
    let mut backoff = Backoff::new(POLL_FIRST, POLL_MAX);
    while authorization.status == AuthorizationStatus::Pending {
        if authorization.refresh().await?.status != AuthorizationStatus::Pending || Instant::now() >= deadline {
            break;
        }
        let asked = u64::try_from(transport.pauses().poll_at - Timestamp::now().as_second()).unwrap_or(0);
        sleep(backoff.next_delay().max(Duration::from_secs(asked).min(STEP_LIMIT))).await;
    }

    let problem = authorization.challenges.iter().find_map(|challenge| challenge.error.as_ref());
    let cause = problem.map_or_else(|| Cause::not_validated("it has no result in time"), Cause::of_challenge);
    Ok((authorization.status != AuthorizationStatus::Valid).then_some(cause))
}
