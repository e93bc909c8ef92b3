//! Which certificates to order or copy now, what to probe, and when to look again. No I/O; times are in Unix seconds.

use std::collections::{BTreeMap, BTreeSet};

use crate::history::{OrderHistory, PlannedOrder, Probe};
use crate::records::{HostRecords, SignedCertificate};
use crate::requests::{CertificateRequest, StoredCertificate};
use crate::supply::Supply;

/// How many orders run at a time.
const RUNNING_MAX: usize = 16;
/// An order for a host that does not answer takes long, so one namespace must leave room for the others.
const RUNNING_OF_NAMESPACE_MAX: usize = 4;
/// So many hosts can be probed within a minute, even if none answers.
const PROBES_MAX: usize = 100;
/// The records of hosts that nobody wants.
pub const SPARE_RECORDS_MAX: usize = 1000;
/// No CA may put off the next question about a renewal for longer. A later time comes from a fast clock.
pub const ADVICE_SECONDS_MAX: i64 = 24 * 3600;

/// Work that spends none of the CA's limits, and that may be repeated.
#[derive(Clone, Debug, PartialEq)]
pub enum Chore {
    /// Writes a recorded certificate into a Secret of its namespace.
    Copy { secret: String, certificate: SignedCertificate },
    /// Records the certificate of a Secret.
    Adopt { namespace: String, secret: String, facts: StoredCertificate },
    /// Asks the CA when to renew.
    AskForAdvice(SignedCertificate),
    /// Deletes the Secret of a record, unless that has changed.
    Delete { name: String, version: Option<String> },
}

#[derive(Debug, Default)]
pub struct Plan<'a> {
    pub orders: Vec<PlannedOrder>,
    pub chores: Vec<Chore>,
    pub probes: Vec<Probe>,
    /// The hosts whose records are too many.
    pub surplus: Vec<&'a str>,
    /// The next time at which the plan may be another.
    pub next_look: Option<i64>,
}

/// Enters the new orders in the history, which must be stored before they are made.
pub fn decide<'a>(
    requests: &[CertificateRequest],
    records: &'a HostRecords,
    running: &[PlannedOrder],
    history: &mut OrderHistory,
    now: i64,
) -> Plan<'a> {
    history.forget_old(now);
    let supplies: Vec<_> = requests.iter().map(|request| Supply::new(request, records, now)).collect();
    let orders = begin_orders(&supplies, running, history, now);
    let busy = running.iter().chain(&orders).flat_map(|order| &order.hosts).collect();

    let times = supplies.iter().flat_map(|supply| turning_points(supply, history, now));
    Plan {
        chores: supplies.iter().filter_map(|supply| find_chore(supply, history, now)).collect(),
        probes: find_probes(&supplies, &busy, history),
        surplus: find_surplus(requests, records),
        next_look: times.chain(records.values().map(|record| record.expiry())).filter(|time| *time > now).min(),
        orders,
    }
}

/// Hosts with fewer failures come first.
fn begin_orders(
    supplies: &[Supply<'_>],
    running: &[PlannedOrder],
    history: &mut OrderHistory,
    now: i64,
) -> Vec<PlannedOrder> {
    let mut due: Vec<_> = supplies.iter().filter(|supply| supply.needs_order()).collect();
    due.sort_by_cached_key(|supply| supply.request.hosts.keys().map(|host| history.failures(host)).max());

    let mut busy: BTreeSet<_> = running.iter().flat_map(|order| order.hosts.clone()).collect();
    let mut orders = Vec::new();
    for supply in due {
        let request = supply.request;
        let of_namespace = running.iter().chain(&orders).filter(|order| order.namespace == request.namespace).count();
        let is_full = running.len() + orders.len() >= RUNNING_MAX || of_namespace >= RUNNING_OF_NAMESPACE_MAX;
        if is_full || request.hosts.keys().any(|host| busy.contains(host)) {
            continue;
        }
        let Ok(hosts) = choose_hosts(supply, history, now) else { continue };

        busy.extend(hosts.clone());
        let advised = supply.signed().filter(|old| old.advice.renew_at.is_some() && old.facts.hosts == hosts);
        let order = PlannedOrder {
            namespace: request.namespace.clone(),
            secret: request.secret.clone(),
            replaces: advised.map(|old| old.chain.clone()),
            resumes: supply.pending().cloned(),
            hosts,
            start: now,
        };
        history.begin(&order);
        orders.push(order);
    }
    orders
}

/// Why a Secret that needs an order gets none now.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Hold<'a> {
    /// Each host that is due has to wait.
    OwnWaits,
    /// This host has to wait, and the order cannot do without it.
    Neighbour(&'a str),
    WeeklyLimit {
        end: i64,
    },
}

/// An order leaves out the hosts that have to wait, so that they hold up no other. But a Secret has one certificate, and a
/// passing fault must not cost a host its place in that.
pub fn choose_hosts<'a>(supply: &Supply<'a>, history: &OrderHistory, now: i64) -> Result<Vec<String>, Hold<'a>> {
    let request = supply.request;
    let (free, waiting): (Vec<_>, Vec<_>) =
        request.hosts.keys().partition(|host| history.free_at(&request.namespace, host) <= now);
    if let Some(pending) = supply.pending() {
        let awaited = waiting.into_iter().find(|host| pending.hosts.contains(host));
        return awaited.map_or_else(|| Ok(pending.hosts.clone()), |host| Err(Hold::Neighbour(host)));
    }

    if !free.iter().any(|host| supply.is_due(host)) {
        return Err(Hold::OwnWaits);
    }
    if let Some(host) = waiting.into_iter().find(|host| history.was_just_issued(host, now) || supply.would_lose(host)) {
        return Err(Hold::Neighbour(host));
    }
    let hosts: Vec<_> = free.into_iter().cloned().collect();
    let end = supply.weekly_limit_end(&hosts);
    if end > now { Err(Hold::WeeklyLimit { end }) } else { Ok(hosts) }
}

fn find_chore(supply: &Supply<'_>, history: &OrderHistory, now: i64) -> Option<Chore> {
    let CertificateRequest { namespace, secret, .. } = supply.request;
    if let Some(better) = supply.better {
        return Some(Chore::Copy { secret: secret.clone(), certificate: better.clone() });
    }
    if let Some(facts) = supply.unrecorded() {
        return Some(Chore::Adopt { namespace: namespace.clone(), secret: secret.clone(), facts });
    }

    let original = supply.original.filter(|original| original.renewal_time() > now && history.paused_until() <= now)?;
    let is_fresh = (now + 1..=now + ADVICE_SECONDS_MAX).contains(&original.advice.ask_at);
    (!is_fresh).then(|| Chore::AskForAdvice(original.clone()))
}

/// If there are too many, each namespace gets an equal share.
fn find_probes(supplies: &[Supply<'_>], busy: &BTreeSet<&String>, history: &OrderHistory) -> Vec<Probe> {
    let mut counts = BTreeMap::<&str, usize>::new();
    let mut probes = BTreeMap::new();
    for request in supplies.iter().filter(|supply| supply.needs_order()).map(|supply| supply.request) {
        for probe in request.hosts.keys().filter(|host| !busy.contains(host)).filter_map(|host| history.probe(host)) {
            let count = counts.entry(&request.namespace).or_default();
            *count += 1;
            probes.entry(probe.host.clone()).or_insert((*count, probe));
        }
    }

    let mut probes = Vec::from_iter(probes.into_values());
    probes.sort_by_key(|(place, _)| *place);
    probes.into_iter().take(PROBES_MAX).map(|(_, probe)| probe).collect()
}

/// Of the records that nobody wants, those that end first go.
fn find_surplus<'a>(requests: &[CertificateRequest], records: &'a HostRecords) -> Vec<&'a str> {
    let wanted: BTreeSet<_> = requests.iter().flat_map(|request| request.hosts.keys()).collect();
    let mut spare: Vec<_> = records.iter().filter(|(host, _)| !wanted.contains(host)).collect();
    spare.sort_by_key(|(_, record)| record.expiry());
    spare.truncate(spare.len().saturating_sub(SPARE_RECORDS_MAX));
    spare.into_iter().map(|(host, _)| host.as_str()).collect()
}

/// The times at which the plan for this Secret may change.
fn turning_points(supply: &Supply<'_>, history: &OrderHistory, now: i64) -> Vec<i64> {
    let request = supply.request;
    let mut times = vec![supply.renewal_time(), history.paused_until()];
    for facts in request.stored.iter().chain(supply.certificate()) {
        times.extend([facts.overdue_time(), facts.parting_time(), facts.not_after]);
    }
    times.extend(supply.original.map(|original| original.advice.ask_at));

    if supply.needs_order() {
        times.extend(request.hosts.keys().map(|host| history.free_at(&request.namespace, host)));
        times.extend(supply.pending().map(|order| order.expiry()));
        if let Err(Hold::WeeklyLimit { end }) = choose_hosts(supply, history, now) {
            times.push(end);
        }
    }
    times
}
