//! A cluster and a CA with the limits of Let's Encrypt, around the real plan, history and records.

use std::collections::{BTreeMap, BTreeSet};

use rand::rngs::SmallRng;
use rand::{RngExt as _, SeedableRng as _};

use crate::cause::{Cause, CauseKind};
use crate::delays::{HostDelay, find_delays};
use crate::history::{OrderFailure, OrderHistory, PlannedOrder, Probe};
use crate::plan::{Chore, decide};
use crate::records::{HostRecord, HostRecords, KeyPem, PendingOrder, RenewalAdvice, SignedCertificate};
use crate::requests::{CertificateRequest, StoredCertificate};

pub const HOUR: i64 = 3600;
pub const DAY: i64 = 24 * HOUR;
pub const WEEK: i64 = 7 * DAY;
pub const START: i64 = 1_800_000_000;
/// A planted bug may order without end.
const ORDERS_WITH_BUG_MAX: usize = 500;

#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub enum Rule {
    NoLimitIsReached,
    NothingIsSignedTwice,
    NoCertificateEndsUnnamed,
    NoNamespaceGetsAnothersKey,
    EveryHostIsServedInTheEnd,
}

#[derive(Clone, Copy, Debug, PartialEq)]
pub enum PlantedBug {
    LeadersForgetTheHistory,
    KeepsOnlyCopies,
    KeepsNoPendingOrder,
    StatusTrustsTheRecord,
    RecordsFollowTheOwner,
    TriesACopyOnce,
}

/// What a backup has.
#[derive(Clone, Default)]
pub struct Store {
    pub history: OrderHistory,
    pub records: HostRecords,
    /// The hosts that Ingresses ask for, by namespace and Secret.
    pub ingresses: BTreeMap<(String, String), BTreeSet<String>>,
    pub secrets: BTreeMap<(String, String), SignedCertificate>,
}

/// A certificate as the CA knows it. Its key is the name of the namespace that has ordered it.
pub struct Issued {
    pub certificate: SignedCertificate,
    pub is_downloaded: bool,
    pub is_revoked: bool,
}

/// The end of an attempt without a certificate.
enum Stop {
    Failure(OrderFailure),
    LeaderDies,
}

pub struct World {
    pub now: i64,
    pub random: SmallRng,
    pub bug: Option<PlantedBug>,
    pub store: Store,
    /// A cluster cannot know what has happened between its backup and this time.
    pub restored_at: i64,
    /// The namespaces that refuse Secrets.
    pub full: BTreeSet<String>,
    /// The hosts that the CA cannot validate, and its answer for those.
    pub bad: BTreeSet<String>,
    pub refusal: OrderFailure,
    /// What a probe finds, if that is not what the CA finds.
    pub probe_result: Option<bool>,
    /// The chances of each step of an order.
    pub ca_errors: f64,
    pub deaths: f64,
    pub lifetime: i64,
    pub orders: Vec<PlannedOrder>,
    failed_validations: Vec<(String, i64)>,
    /// By the URL of the order.
    pub issued: BTreeMap<String, Issued>,
    refused_copies: Vec<(String, String)>,
    pub broken: BTreeMap<Rule, String>,
    pub seen: BTreeSet<&'static str>,
}

impl World {
    pub fn new(seed: u64) -> Self {
        Self {
            now: START,
            random: SmallRng::seed_from_u64(seed),
            bug: None,
            store: Store::default(),
            restored_at: 0,
            full: BTreeSet::new(),
            bad: BTreeSet::from(["bad".to_owned()]),
            refusal: OrderFailure::default(),
            probe_result: None,
            ca_errors: 0.0,
            deaths: 0.0,
            lifetime: 90 * DAY,
            orders: Vec::new(),
            failed_validations: Vec::new(),
            issued: BTreeMap::new(),
            refused_copies: Vec::new(),
            broken: BTreeMap::new(),
            seen: BTreeSet::new(),
        }
    }

    pub fn ask(&mut self, namespace: &str, secret: &str, hosts: &str) {
        let asked = self.store.ingresses.entry((namespace.to_owned(), secret.to_owned())).or_default();
        asked.extend(hosts.split(' ').map(str::to_owned));
    }

    pub fn requests(&self) -> Vec<CertificateRequest> {
        let mut requests = Vec::new();
        for (place, hosts) in self.store.ingresses.iter().filter(|(_, hosts)| !hosts.is_empty()) {
            requests.push(CertificateRequest {
                namespace: place.0.clone(),
                secret: place.1.clone(),
                hosts: hosts.iter().map(|host| (host.clone(), Vec::new())).collect(),
                stored: self.store.secrets.get(place).map(|copy| copy.facts.clone()),
            });
        }
        requests
    }

    pub fn status<T>(&self, read: impl Fn(&HostDelay<'_>) -> T) -> Vec<T> {
        let requests = self.requests();
        let mut delays = find_delays(&requests, &self.store.records, &self.store.history, self.now);
        if self.bug == Some(PlantedBug::StatusTrustsTheRecord) {
            delays.retain(|delay| !self.store.records.contains_key(delay.host));
        }
        delays.iter().map(read).collect()
    }

    pub fn break_rule(&mut self, rule: Rule, text: &str) {
        self.broken.entry(rule).or_insert_with(|| format!("after {} s: {text}", self.now - START));
    }

    /// A new leader knows only what is stored.
    pub fn change_leader(&mut self) {
        let stored = serde_json::to_string(&(&self.store.history, &self.store.records)).unwrap();
        (self.store.history, self.store.records) = serde_json::from_str(&stored).unwrap();
        if self.bug == Some(PlantedBug::LeadersForgetTheHistory) {
            self.store.history = OrderHistory::default();
        }
    }

    /// The leader wakes only when its plan says so.
    pub fn play(&mut self, seconds: i64) {
        let end = self.now + seconds;
        let mut rounds_at_once = 0;
        while self.now < end && (self.bug.is_none() || self.orders.len() < ORDERS_WITH_BUG_MAX) {
            rounds_at_once += 1;
            assert!(rounds_at_once < 1000, "the plan does not come to rest");
            if let Some(next_look) = self.round() {
                (self.now, rounds_at_once) = (next_look.min(end), 0);
                self.judge_status();
            }
        }
    }

    /// Returns when to look again, or `None` if something has changed.
    fn round(&mut self) -> Option<i64> {
        let requests = self.requests();
        self.plant_in_records(&requests);
        let plan = decide(&requests, &self.store.records, &[], &mut self.store.history, self.now);
        let (orders, chores, probes, next_look) = (plan.orders, plan.chores, plan.probes, plan.next_look);

        let mut has_changed = !orders.is_empty();
        let refused_before = std::mem::take(&mut self.refused_copies);
        for chore in chores {
            has_changed |= self.do_chore(chore, &refused_before);
        }
        let refusals = self.refused_copies.iter().map(|(namespace, secret)| (&**namespace, &**secret, "no quota"));
        self.store.history.set_refused_copies(refusals);

        for probe in probes {
            let is_reachable = self.probe_result.unwrap_or(!self.bad.contains(&probe.host));
            if is_reachable != probe.is_reachable {
                has_changed = true;
                self.seen.insert("probe");
                self.store.history.note_probe(&Probe { is_reachable, ..probe }, self.now);
            }
        }
        for order in orders {
            match self.order(&order) {
                Ok(()) => self.store.history.finish(&order, None, self.now),
                Err(Stop::Failure(failure)) => self.store.history.finish(&order, Some(&failure), self.now),
                Err(Stop::LeaderDies) => self.change_leader(),
            }
        }
        (!has_changed).then_some(next_look.unwrap_or(i64::MAX))
    }

    fn plant_in_records(&mut self, requests: &[CertificateRequest]) {
        for (host, record) in &mut self.store.records {
            let owner = requests.iter().find(|request| request.hosts.contains_key(host));
            match (self.bug, owner) {
                (Some(PlantedBug::KeepsNoPendingOrder), _) => record.pending.clear(),
                (Some(PlantedBug::KeepsOnlyCopies), Some(owner))
                    if owner.stored.is_none() && self.full.contains(&owner.namespace) =>
                {
                    *record = HostRecord::default();
                }
                (Some(PlantedBug::RecordsFollowTheOwner), Some(owner)) => {
                    record.certificates.iter_mut().for_each(|signed| signed.namespace.clone_from(&owner.namespace));
                }
                _ => {}
            }
        }
    }

    fn record(&mut self, hosts: &[String]) -> &mut HostRecord {
        let record = self.store.records.entry(hosts[0].clone()).or_default();
        record.forget_old(self.now);
        record
    }

    /// Returns whether it has succeeded.
    fn do_chore(&mut self, chore: Chore, refused_before: &[(String, String)]) -> bool {
        match chore {
            Chore::Copy { secret, certificate } => {
                let place = (certificate.namespace.clone(), secret);
                let has_given_up = self.bug == Some(PlantedBug::TriesACopyOnce) && refused_before.contains(&place);
                if self.full.contains(&place.0) || has_given_up {
                    self.seen.insert("refused copy");
                    self.refused_copies.push(place);
                    return false;
                }
                self.judge_copy(&place, &certificate);
                self.store.secrets.insert(place, certificate);
            }
            Chore::Adopt { namespace, secret, facts } => {
                let copy = self.store.secrets[&(namespace, secret)].clone();
                let certificate =
                    SignedCertificate { facts, recorded_at: self.now, advice: RenewalAdvice::default(), ..copy };
                self.seen.insert("adoption");
                self.record(&certificate.facts.hosts).adopt(&certificate);
            }
            Chore::AskForAdvice(SignedCertificate { facts, chain, .. }) => {
                let renew_at = if self.issued[&chain].is_revoked { self.now } else { facts.renewal_time() + HOUR };
                let advice = RenewalAdvice { renew_at: Some(renew_at), ask_at: self.now + DAY };
                self.record(&facts.hosts).advise(&chain, advice);
            }
            Chore::Delete { .. } => unreachable!("the issuer adds these"),
        }
        true
    }

    /// Follows the steps of `Orderer::fetch`.
    fn order(&mut self, order: &PlannedOrder) -> Result<(), Stop> {
        self.orders.push(order.clone());
        self.step(order, true)?;
        let pending = match &order.resumes {
            Some(pending) => {
                self.seen.insert("resumed order");
                pending.clone()
            }
            None => self.prepare(order)?,
        };

        self.step(order, false)?;
        if !self.issued.contains_key(&pending.url) {
            self.sign(order, &pending)?;
        }
        self.step(order, false)?;
        let issued = self.issued.get_mut(&pending.url).unwrap();
        issued.is_downloaded = true;
        let certificate = SignedCertificate { recorded_at: self.now, ..issued.certificate.clone() };
        self.record(&order.hosts).complete(&pending, &certificate);
        Ok(())
    }

    /// Between any two steps, the CA may fail and the leader may die.
    fn step(&mut self, order: &PlannedOrder, is_before_order: bool) -> Result<(), Stop> {
        if self.random.random_bool(self.deaths) {
            return Err(Stop::LeaderDies);
        }
        if self.random.random_bool(self.ca_errors) {
            let kind = if self.random.random() { CauseKind::BusyCa } else { CauseKind::UnreachableCa };
            return Err(Stop::Failure(OrderFailure { is_before_order, ..failure(order.hosts.iter(), kind) }));
        }
        Ok(())
    }

    fn prepare(&mut self, order: &PlannedOrder) -> Result<PendingOrder, Stop> {
        let recent = self.orders.iter().rev().take_while(|old| old.start >= self.now - 3 * HOUR);
        let starts = recent.filter(|old| old.resumes.is_none()).skip(1).map(|old| old.start).collect();
        self.limit(order, "orders", 300, 3 * HOUR, starts)?;
        for host in &order.hosts {
            let recent = self.failed_validations.iter().rev().take_while(|(_, time)| *time >= self.now - HOUR);
            let times = recent.filter(|(name, _)| name == host).map(|(_, time)| *time).collect();
            self.limit(order, "failed validations", 5, HOUR, times)?;
        }
        self.limit_signings(order)?;
        self.step(order, false)?;

        let bad: Vec<_> = order.hosts.iter().filter(|host| self.bad.contains(*host)).collect();
        self.failed_validations.extend(bad.iter().map(|host| ((*host).clone(), self.now)));
        self.step(order, false)?;
        if !bad.is_empty() {
            let causes = failure(bad.into_iter(), CauseKind::Validation).causes;
            return Err(Stop::Failure(OrderFailure { causes, ..self.refusal.clone() }));
        }

        let pending = PendingOrder {
            namespace: order.namespace.clone(),
            hosts: order.hosts.clone(),
            url: self.orders.len().to_string(),
            key: KeyPem(order.namespace.clone()),
            start: self.now,
        };
        self.record(&order.hosts).add_pending(&pending);
        Ok(pending)
    }

    fn limit_signings(&mut self, order: &PlannedOrder) -> Result<(), Stop> {
        let all = self.issued.values().map(|issued| &issued.certificate.facts);
        let times = all.filter(|facts| facts.hosts == order.hosts).map(|facts| facts.not_before).collect();
        self.limit(order, "certificates", 5, WEEK, times)
    }

    /// Refuses the order if `allowed` of the earlier `times` lie within the period.
    fn limit(
        &mut self,
        order: &PlannedOrder,
        what: &str,
        allowed: usize,
        period: i64,
        mut times: Vec<i64>,
    ) -> Result<(), Stop> {
        times.retain(|time| time + period > self.now);
        if times.len() < allowed {
            return Ok(());
        }
        if times.iter().filter(|time| **time >= self.restored_at).count() >= allowed {
            self.break_rule(Rule::NoLimitIsReached, &format!("too many {what} for {:?}", order.hosts));
        }
        let retry_at = times.iter().min().unwrap() + period;
        Err(Stop::Failure(OrderFailure { retry_at, ..failure(order.hosts.iter(), CauseKind::RateLimit) }))
    }

    fn sign(&mut self, order: &PlannedOrder, pending: &PendingOrder) -> Result<(), Stop> {
        self.limit_signings(order)?;
        self.judge_signing(order);
        let certificate = SignedCertificate {
            namespace: pending.namespace.clone(),
            facts: StoredCertificate {
                hosts: order.hosts.clone(),
                not_before: self.now,
                not_after: self.now + self.lifetime,
            },
            chain: pending.url.clone(),
            key: pending.key.clone(),
            ..SignedCertificate::default()
        };
        self.issued.insert(pending.url.clone(), Issued { certificate, is_downloaded: false, is_revoked: false });
        Ok(())
    }
}

fn failure<'a>(hosts: impl Iterator<Item = &'a String>, kind: CauseKind) -> OrderFailure {
    let causes = hosts.map(|host| (host.clone(), Cause { kind, text: "no answer".to_owned() })).collect();
    OrderFailure { causes, ..OrderFailure::default() }
}
