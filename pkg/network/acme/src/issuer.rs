//! The leader's loop: reads the records, plans, stores the history, and only then starts the work.

use std::sync::Arc;
use std::time::{Duration, UNIX_EPOCH};

use client::election::Election;
use client::{Client, Informers, Recorder, WatchScope};
use component_base::Shutdown;
use component_base::backoff::Backoff;
use component_base::clock::{jumps, sleep_until};
use futures::future::{BoxFuture, join};
use futures::stream::FuturesUnordered;
use futures::{FutureExt as _, StreamExt as _};
use jiff::Timestamp;
use k8s_openapi::api::core::v1::Secret;
use tokio::sync::{mpsc, watch};

use crate::account::{self, RecordError};
use crate::challenges::ChallengeBoard;
use crate::chores::{self, ChoreAttempts, ChoreOutcome};
use crate::delays::find_delays;
use crate::events::CertificateEvents;
use crate::history::{OrderFailure, PlannedOrder, Probe};
use crate::order::Orderer;
use crate::plan::{self, Chore};
use crate::probes;
use crate::record_secrets::RecordSecrets;
use crate::requests::{CertificateRequest, CertificateRequests};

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

enum Outcome {
    Order(Box<PlannedOrder>, Option<OrderFailure>),
    Chores(Vec<ChoreOutcome>),
}

struct Issuer {
    orderer: Arc<Orderer>,
    events: CertificateEvents,
    running: Vec<PlannedOrder>,
    chores: ChoreAttempts,
    outcomes: FuturesUnordered<BoxFuture<'static, Outcome>>,
    probes: watch::Sender<Vec<Probe>>,
    /// The ended orders and the results of probes that the stored history lacks.
    unrecorded: Vec<(PlannedOrder, Option<OrderFailure>)>,
    probed: Vec<Probe>,
}

/// The end of the term drops the running orders. The history has them, so the next leader waits before it repeats them,
/// and it goes on with those that the CA may have signed.
pub async fn lead(config: IssuerConfig, term: Shutdown) {
    let IssuerConfig { client, node, email, directory, requests, gateway_nodes, .. } = config;
    let informers = Informers::new(client.clone(), term.clone());
    let board = ChallengeBoard::new(informers.clone(), gateway_nodes);
    let issuer = Issuer {
        events: CertificateEvents::new(Recorder::new(client.clone(), "coracle-acme", &node, &term)),
        orderer: Arc::new(Orderer { client, directory, email, requests, board, signing_in: Default::default() }),
        running: Vec::new(),
        chores: ChoreAttempts::default(),
        outcomes: FuturesUnordered::new(),
        probes: watch::Sender::default(),
        unrecorded: Vec::new(),
        probed: Vec::new(),
    };
    let (changes, probed) = mpsc::channel(1);
    let probing = probes::run(issuer.orderer.clone(), issuer.probes.subscribe(), changes).boxed();
    term.race(join(issuer.run(informers, probed), probing)).await;
}

impl Issuer {
    async fn run(mut self, informers: Informers, mut probed: mpsc::Receiver<Vec<Probe>>) {
        let mut requests = self.orderer.requests.clone();
        let accounts = informers.get::<Secret>(account::scope(&self.orderer.directory));
        let mut account_changes = accounts.subscribe();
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
                Some(outcome) = self.outcomes.next() => self.end(outcome, &current.wanted),
                Some(results) = probed.recv() => self.note_probes(results),
                Ok(()) = requests.changed() => {}
                _ = account_changes.next() => {}
                Ok(()) = jumps.changed() => self.events.repeat_now(),
                () = sleep_until(time), if next_look.is_some() => {}
            }
        }
    }

    /// Records the orders that have ended and those that are due, and only then starts the latter. Returns when to look again.
    async fn advance(&mut self, requests: &[CertificateRequest]) -> Result<Option<i64>, RecordError> {
        let orderer = self.orderer.clone();
        let Orderer { client, directory, .. } = &*orderer;
        // In this order, whatever another leader has signed since is in a history that the write below does not match.
        let mut account = account::read(client, directory).await?;
        let secrets = RecordSecrets::read(client).await?;
        let records = secrets.records(directory);
        let now = Timestamp::now().as_second();

        let before = account.history.clone();
        for (order, failure) in &self.unrecorded {
            account.history.finish(order, failure.as_ref(), now);
        }
        for result in &self.probed {
            account.history.note_probe(result, now);
        }
        let mut plan = plan::decide(requests, &records, &self.running, &mut account.history, now);
        let obsolete = secrets.find_obsolete(directory, &plan.surplus, now);
        plan.chores.extend(obsolete.into_iter().map(|(name, version)| Chore::Delete { name, version }));
        self.start_chores(plan.chores, now);

        account.history.set_refused_copies(self.chores.refused_copies());
        if account.history != before {
            account::write(client, directory, &mut account).await?;
        }
        self.unrecorded.clear();
        self.probed.clear();

        for order in plan.orders {
            self.start(order, account.key.clone());
        }
        self.probes.send_if_modified(|old| std::mem::replace(old, plan.probes) != *old);
        let mut delays = find_delays(requests, &records, &account.history, now);
        delays.retain(|delay| !self.running.iter().any(|order| order.hosts.iter().any(|host| host == delay.blamed)));
        self.events.tell_failures(&delays, now);
        Ok([plan.next_look, self.chores.next_look(), self.events.next_look()].into_iter().flatten().min())
    }

    fn start(&mut self, order: PlannedOrder, key: Vec<u8>) {
        let PlannedOrder { namespace, secret, hosts, .. } = &order;
        tracing::info!(namespace, secret, ?hosts, resumed = order.resumes.is_some(), "ordering a certificate");
        self.running.push(order.clone());

        let orderer = self.orderer.clone();
        self.outcomes.push(Box::pin(async move {
            let failure = orderer.order(&order, key).await.err();
            Outcome::Order(Box::new(order), failure)
        }));
    }

    fn start_chores(&mut self, planned: Vec<Chore>, now: i64) {
        // A slow CA must not hold up the copies.
        let (copies, others): (Vec<_>, Vec<_>) =
            self.chores.begin(planned, now).into_iter().partition(|chore| matches!(chore, Chore::Copy { .. }));
        for due in [copies, others].into_iter().filter(|due| !due.is_empty()) {
            self.outcomes.push(chores::run_all(self.orderer.clone(), due).map(Outcome::Chores).boxed());
        }
    }

    fn note_probes(&mut self, results: Vec<Probe>) {
        self.probed.retain(|old| results.iter().all(|new| new.host != old.host));
        self.probed.extend(results);
    }

    fn end(&mut self, outcome: Outcome, requests: &[CertificateRequest]) {
        match outcome {
            Outcome::Order(order, failure) => {
                if let Some(failure) = &failure {
                    tracing::warn!(causes = ?failure.causes, "the order of a certificate has failed");
                }
                self.running.retain(|other| *other != *order);
                self.unrecorded.push((*order, failure));
            }
            Outcome::Chores(outcomes) => {
                for outcome in outcomes {
                    if let (Chore::Copy { secret, certificate }, None) = &outcome {
                        self.events.tell_success(secret, certificate, requests);
                    }
                    self.chores.end(outcome, Timestamp::now().as_second());
                }
            }
        }
    }
}
