//! The leader's loop: records orders, runs them, and tells the Ingresses about the results.

use std::collections::{BTreeSet, HashSet};
use std::sync::Arc;
use std::time::{Duration, UNIX_EPOCH};

use client::election::Election;
use client::{Client, EventType, Informers, ObjectReference, Recorder, WatchScope};
use component_base::Shutdown;
use component_base::backoff::Backoff;
use component_base::clock::{jumps, sleep_until};
use futures::StreamExt as _;
use futures::future::BoxFuture;
use futures::stream::FuturesUnordered;
use jiff::Timestamp;
use k8s_openapi::api::core::v1::Secret;
use tokio::sync::watch;

use crate::challenges::ChallengeBoard;
use crate::history::{OrderFailure, OrderHistory, PlannedOrder};
use crate::order::Orderer;
use crate::plan;
use crate::record::{self, RecordError};
use crate::requests::{AskingIngress, CertificateRequest, CertificateRequests, StoredCertificate, time_text};

/// Events expire after an hour, but a failure may last.
const REPEAT_SECONDS: i64 = 30 * 60;
const RETRY_FIRST: Duration = Duration::from_secs(1);
const RETRY_MAX: Duration = Duration::from_secs(60);

#[derive(Clone)]
pub struct IssuerConfig {
    pub client: Client,
    pub election: Election,
    /// The name of the own node.
    pub node: String,
    /// The administrator's address.
    pub email: String,
    /// The URL of the CA's directory.
    pub directory: String,
    /// From this server's gateway.
    pub requests: watch::Receiver<Arc<CertificateRequests>>,
    /// The nodes whose gateways answer challenges.
    pub gateway_nodes: WatchScope,
}

type OrderOutcome = (PlannedOrder, Result<StoredCertificate, OrderFailure>);

struct Issuer {
    orderer: Arc<Orderer>,
    recorder: Recorder,
    running: Vec<PlannedOrder>,
    outcomes: FuturesUnordered<BoxFuture<'static, OrderOutcome>>,
    /// The ended orders that the record lacks.
    unrecorded: Vec<(PlannedOrder, Option<OrderFailure>)>,
    /// The failures that have an Event, by the UID of the Ingress.
    told: HashSet<(String, String)>,
    repeat_at: i64,
}

/// The end of the term drops the running orders. The record has them, so the next leader waits before it repeats them.
pub async fn lead(config: IssuerConfig, term: Shutdown) {
    let IssuerConfig { client, node, email, directory, requests, gateway_nodes, .. } = config;
    let informers = Informers::new(client.clone(), term.clone());
    let board = ChallengeBoard::new(informers.clone(), gateway_nodes);
    let issuer = Issuer {
        recorder: Recorder::new(client.clone(), "coracle-acme", &node, &term),
        orderer: Arc::new(Orderer { client, directory, email, requests, board, signing_in: Default::default() }),
        running: Vec::new(),
        outcomes: FuturesUnordered::new(),
        unrecorded: Vec::new(),
        told: HashSet::new(),
        repeat_at: 0,
    };
    term.race(issuer.run(informers)).await;
}

impl Issuer {
    async fn run(mut self, informers: Informers) {
        let mut requests = self.orderer.requests.clone();
        let records = informers.get::<Secret>(record::scope(&self.orderer.directory));
        let mut record_changes = records.subscribe();
        let mut jumps = jumps();
        let mut backoff = Backoff::new(RETRY_FIRST, RETRY_MAX);
        loop {
            let current = requests.borrow_and_update().clone();
            let next_look = match self.advance(&current.wanted).await {
                Ok(next_look) => {
                    backoff.reset();
                    next_look
                }
                Err(error) => {
                    tracing::warn!(%error, "cannot record ACME orders, so none is made; trying again");
                    Some(Timestamp::now().as_second() + 1 + backoff.next_delay().as_secs().cast_signed())
                }
            };

            let time = UNIX_EPOCH + Duration::from_secs(next_look.unwrap_or_default().unsigned_abs());
            tokio::select! {
                Some((order, outcome)) = self.outcomes.next() => self.end(order, outcome, &current.wanted),
                Ok(()) = requests.changed() => {}
                _ = record_changes.next() => {}
                Ok(()) = jumps.changed() => self.repeat_at = 0,
                () = sleep_until(time), if next_look.is_some() => {}
            }
        }
    }

    /// Records the orders that have ended and those that are due, and only then starts the latter. Returns when to look again.
    async fn advance(&mut self, requests: &[CertificateRequest]) -> Result<Option<i64>, RecordError> {
        let orderer = self.orderer.clone();
        let mut record = record::read(&orderer.client, &orderer.directory).await?;
        let now = Timestamp::now().as_second();

        let before = record.history.clone();
        for (order, failure) in &self.unrecorded {
            record.history.finish(order, failure.as_ref(), now);
        }
        record.history.forget_old(now);
        let orders = plan::begin_orders(requests, &self.running, &mut record.history, now);
        if record.history != before {
            record::write(&orderer.client, &orderer.directory, &mut record).await?;
        }
        self.unrecorded.clear();

        for order in orders {
            self.start(order, record.key.clone());
        }
        self.tell_failures(requests, &record.history, now);
        let repeat_at = (!self.told.is_empty()).then_some(self.repeat_at);
        Ok(plan::next_look(requests, &record.history, now).into_iter().chain(repeat_at).min())
    }

    fn start(&mut self, order: PlannedOrder, key: Vec<u8>) {
        tracing::info!(namespace = order.namespace, secret = order.secret, hosts = ?order.hosts, "ordering a certificate");
        self.running.push(order.clone());

        let orderer = self.orderer.clone();
        self.outcomes.push(Box::pin(async move {
            let outcome = orderer.order(&order, key).await;
            (order, outcome)
        }));
    }

    fn end(
        &mut self,
        order: PlannedOrder,
        outcome: Result<StoredCertificate, OrderFailure>,
        requests: &[CertificateRequest],
    ) {
        match &outcome {
            Ok(stored) => self.tell_success(&order, stored, requests),
            Err(failure) => tracing::warn!(causes = ?failure.causes, "the order of a certificate has failed"),
        }
        self.running.retain(|other| *other != order);
        self.unrecorded.push((order, outcome.err()));
    }

    fn tell_success(&self, order: &PlannedOrder, stored: &StoredCertificate, requests: &[CertificateRequest]) {
        let message = format!(
            "The Secret {} has a certificate for {} until {}",
            order.secret,
            order.hosts.join(", "),
            time_text(stored.not_after)
        );
        let own =
            requests.iter().filter(|request| request.namespace == order.namespace && request.secret == order.secret);
        let ingresses: BTreeSet<_> = own.flat_map(|request| request.hosts.values().flatten()).collect();
        for ingress in ingresses {
            self.recorder.event(
                &reference(&order.namespace, ingress),
                EventType::Normal,
                "CertificateIssued",
                &message,
            );
        }
    }

    fn tell_failures(&mut self, requests: &[CertificateRequest], history: &OrderHistory, now: i64) {
        let mut before = std::mem::take(&mut self.told);
        if before.is_empty() || now >= self.repeat_at {
            before.clear();
            self.repeat_at = now + REPEAT_SECONDS;
        }

        let is_running = |host: &str| self.running.iter().any(|order| order.hosts.iter().any(|name| name == host));
        let delays = plan::find_delays(requests, history, now);
        for delay in delays.iter().filter(|delay| delay.obstacle.is_some() && !is_running(delay.host)) {
            let message = delay.message();
            for ingress in delay.request.hosts.get(delay.host).into_iter().flatten() {
                let failure = (ingress.uid.clone(), message.clone());
                if !before.contains(&failure) {
                    let regarding = reference(&delay.request.namespace, ingress);
                    let text = format!("{message}. {}", delay.remedy());
                    self.recorder.event(&regarding, EventType::Warning, "CertificateFailed", &text);
                }
                self.told.insert(failure);
            }
        }
    }
}

fn reference(namespace: &str, ingress: &AskingIngress) -> ObjectReference {
    ObjectReference {
        api_version: Some(ingress.kind.api_version().to_owned()),
        kind: Some(ingress.kind.name().to_owned()),
        namespace: Some(namespace.to_owned()),
        name: Some(ingress.name.clone()),
        uid: Some(ingress.uid.clone()),
        ..ObjectReference::default()
    }
}
