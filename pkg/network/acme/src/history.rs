//! The recent orders of each host, and the limits that follow from them. No I/O; times are in Unix seconds.
//!
//! The limits belong to hosts, so a new Ingress, Secret or namespace does not reset them. An order counts as failed from
//! before it is made, so a leader that dies loses none.

use std::collections::BTreeMap;

use apimachinery::stored_time::is_in_future;
use jiff::Timestamp;
use serde::{Deserialize, Serialize};

use crate::cause::{Cause, CauseKind, shorten};
use crate::records::PendingOrder;

const HOUR: i64 = 3600;
const DAY: i64 = 24 * HOUR;
/// Let's Encrypt allows a host five failed validations in an hour.
pub const FAILURES_PER_HOUR: usize = 5;
/// The pauses after the first failures.
const PAUSES: [i64; 4] = [10, 60, 6 * 60, 36 * 60];
/// Let's Encrypt pauses a host that fails about a thousand times in a row, and forgives one failure a day. So after so many
/// failures, a host is tried every six hours instead of hourly, and then daily.
const HOURLY_FAILURES: u32 = 24;
const SIX_HOURLY_FAILURES: u32 = 144;
/// How often a probe may bring an order forward until one succeeds. A name that comes and goes must not spend the limits.
const EARLY_ORDERS_MAX: u32 = 10;
/// Let's Encrypt allows an account 300 orders in three hours. The repeats of all failing hosts get half of them.
const REPEATS_MAX: usize = 150;
const REPEATS_PERIOD: i64 = 3 * HOUR;
/// The time in which the gateway has read a new Secret.
const PAUSE_AFTER_SUCCESS: i64 = 10;
/// The longest limits of CAs last a week. A later time comes from a wrong clock.
const WAIT_MAX: i64 = 8 * DAY;
/// These keep the history within the size of a Secret, and leave room beside a namespace that floods it.
const HOSTS_MAX: usize = 1000;
const HOSTS_OF_NAMESPACE_MAX: usize = 200;
const REFUSED_COPIES_MAX: usize = 200;
const CAUSE_BYTES_MAX: usize = 1500;
/// When the causes of all hosts have so many bytes, further ones are short.
const ALL_CAUSES_BYTES: usize = 100_000;
const SHORT_CAUSE_BYTES_MAX: usize = 200;
const REFUSAL_BYTES_MAX: usize = 400;

#[derive(Clone, Debug, Default, Deserialize, PartialEq, Serialize)]
#[serde(default, rename_all = "camelCase")]
pub struct OrderHistory {
    hosts: BTreeMap<String, HostHistory>,
    /// The CA wants no request at all before this time.
    paused_until: i64,
    /// When an order last began or ended. It exposes a clock that was fast.
    changed_at: i64,
    /// The starts of the recent orders that the schedule has repeated, oldest first.
    repeats: Vec<i64>,
    /// Why Secrets cannot be written, by `NAMESPACE/NAME`.
    refused_copies: BTreeMap<String, String>,
}

#[derive(Clone, Debug, Default, Deserialize, PartialEq, Serialize)]
#[serde(default, rename_all = "camelCase")]
struct HostHistory {
    namespace: String,
    /// The starts of the orders of the last hour that may have failed a validation, oldest first.
    orders: Vec<i64>,
    /// The start of the last order.
    ordered_at: i64,
    /// In a row, with the order that runs.
    failures: u32,
    retry_at: i64,
    /// From the CA's `Retry-After`. Not even a probe brings an order before it.
    asked_at: i64,
    /// Empty until an order has ended with a failure.
    cause: String,
    kind: CauseKind,
    /// The result of the last probe. While it stays true, the servers see something else than the CA does.
    is_reachable: bool,
    /// Whether a probe has brought the next order forward.
    is_early: bool,
    early_orders: u32,
}

impl HostHistory {
    fn pause(&self) -> i64 {
        let later = match self.failures {
            ..HOURLY_FAILURES => HOUR,
            HOURLY_FAILURES..SIX_HOURLY_FAILURES => 6 * HOUR,
            _ => DAY,
        };
        PAUSES.get(self.failures.saturating_sub(1) as usize).copied().unwrap_or(later)
    }

    /// The first moment at which another failure is not one too many for any hour. The schedule leaves the last attempt
    /// to the probe.
    fn hourly_limit_end(&self) -> i64 {
        let allowed = FAILURES_PER_HOUR - usize::from(self.kind.has_probe() && !self.is_early);
        self.orders.iter().rev().nth(allowed - 1).map_or(0, |start| start + HOUR + 1)
    }

    fn is_repeated(&self) -> bool {
        self.failures > 0 && !self.is_early
    }

    fn expiry(&self) -> i64 {
        let kept = if self.failures > 0 { DAY } else { 0 };
        let last_order = self.orders.last().map_or(self.ordered_at, |start| self.ordered_at.max(*start));
        (self.retry_at + kept).max(last_order + HOUR + 1)
    }

    /// Takes back the failure that [`OrderHistory::begin`] has counted for this hour.
    fn uncount(&mut self, order: &PlannedOrder) {
        if self.orders.last() == Some(&order.start) {
            self.orders.pop();
        }
    }
}

/// An order for one Secret.
#[derive(Clone, Debug, PartialEq)]
pub struct PlannedOrder {
    pub namespace: String,
    pub secret: String,
    /// Sorted.
    pub hosts: Vec<String>,
    pub start: i64,
    /// The CA has this order already.
    pub resumes: Option<PendingOrder>,
    /// The chain of the certificate that it renews, if the CA gives advice on that.
    pub replaces: Option<String>,
}

#[derive(Clone, Debug, Default, PartialEq)]
pub struct OrderFailure {
    /// By the hosts that are to blame: at least one of the order.
    pub causes: BTreeMap<String, Cause>,
    /// From the CA's `Retry-After`.
    pub retry_at: i64,
    /// Whether that time counts for all hosts.
    pub pauses_all: bool,
    /// Whether the attempt has ended before the CA was told any host.
    pub is_before_order: bool,
}

/// A check of a failing host that spends none of the CA's limits.
#[derive(Clone, Debug, PartialEq)]
pub struct Probe {
    pub host: String,
    pub kind: CauseKind,
    /// Those of the host. A result from before another order is void.
    pub failures: u32,
    pub is_reachable: bool,
}

/// What keeps a host from its certificate.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Obstacle<'a> {
    Failure(CauseKind, &'a str),
    RefusedCopy(&'a str),
    HourlyLimit,
    WeeklyLimit,
    PausedCa,
    TooManyHosts,
}

impl OrderHistory {
    /// Drops what no limit needs any more, and the times of a clock that was ahead.
    pub fn forget_old(&mut self, now: i64) {
        if self.is_from_fast_clock(now) {
            *self = Self::default();
        }
        if self.paused_until > now + WAIT_MAX + HOUR {
            self.paused_until = 0;
        }
        self.repeats.retain(|start| *start >= now - REPEATS_PERIOD);
        for host in self.hosts.values_mut() {
            host.orders.retain(|start| (now - HOUR..now + DAY).contains(start));
        }
        self.hosts.retain(|_, host| host.expiry() > now && host.retry_at <= now + WAIT_MAX + HOUR);
    }

    fn is_from_fast_clock(&self, now: i64) -> bool {
        let time = |second| Timestamp::from_second(second).unwrap_or_default();
        is_in_future(time(self.changed_at), time(now))
    }

    pub fn paused_until(&self) -> i64 {
        self.paused_until
    }

    /// The earliest time for an order with this host.
    pub fn free_at(&self, namespace: &str, host: &str) -> i64 {
        let own = match self.hosts.get(host) {
            Some(known) => {
                let of_account = self.repeats.iter().rev().nth(REPEATS_MAX - 1).filter(|_| known.is_repeated());
                let of_account = of_account.map_or(0, |start| start + REPEATS_PERIOD + 1);
                known.retry_at.max(known.hourly_limit_end()).max(of_account)
            }
            None => self.room_at(namespace),
        };
        own.max(self.paused_until)
    }

    /// The time at which the history may have room for another host.
    fn room_at(&self, namespace: &str) -> i64 {
        let own = || self.hosts.values().filter(|host| host.namespace == namespace);
        if own().count() >= HOSTS_OF_NAMESPACE_MAX {
            return own().map(HostHistory::expiry).min().unwrap_or_default();
        }
        if self.hosts.len() >= HOSTS_MAX {
            return self.hosts.values().map(HostHistory::expiry).min().unwrap_or_default();
        }
        0
    }

    pub fn failures(&self, host: &str) -> u32 {
        self.hosts.get(host).map_or(0, |known| known.failures)
    }

    /// Whether the host has a certificate that the gateway may not have read yet.
    pub fn was_just_issued(&self, host: &str, now: i64) -> bool {
        self.hosts.get(host).is_some_and(|known| known.failures == 0 && known.retry_at > now)
    }

    pub fn obstacle(&self, namespace: &str, host: &str, now: i64) -> Option<Obstacle<'_>> {
        match self.hosts.get(host) {
            Some(known) if !known.cause.is_empty() => Some(Obstacle::Failure(known.kind, &known.cause)),
            _ if self.paused_until > now => Some(Obstacle::PausedCa),
            Some(known) => (known.hourly_limit_end() > now).then_some(Obstacle::HourlyLimit),
            None => (self.room_at(namespace) > now).then_some(Obstacle::TooManyHosts),
        }
    }

    pub fn refusal_of_copy(&self, namespace: &str, secret: &str) -> Option<&str> {
        self.refused_copies.get(&format!("{namespace}/{secret}")).map(String::as_str)
    }

    /// Each has a namespace, a Secret and the API server's text.
    pub fn set_refused_copies<'a>(&mut self, refusals: impl Iterator<Item = (&'a str, &'a str, &'a str)>) {
        self.refused_copies = refusals
            .take(REFUSED_COPIES_MAX)
            .map(|(namespace, secret, text)| (format!("{namespace}/{secret}"), shorten(text, REFUSAL_BYTES_MAX)))
            .collect();
    }

    /// The probe that can tell when this host's cause is gone.
    pub fn probe(&self, host: &str) -> Option<Probe> {
        let known = self.hosts.get(host)?;
        let is_useful = known.kind.has_probe() && known.is_repeated() && known.early_orders < EARLY_ORDERS_MAX;
        is_useful.then(|| Probe {
            host: host.to_owned(),
            kind: known.kind,
            failures: known.failures,
            is_reachable: known.is_reachable,
        })
    }

    /// A probe that begins to work brings one order forward.
    pub fn note_probe(&mut self, result: &Probe, now: i64) {
        let is_news = self.probe(&result.host) == Some(Probe { is_reachable: !result.is_reachable, ..result.clone() });
        let Some(host) = self.hosts.get_mut(&result.host).filter(|_| is_news) else { return };
        host.is_reachable = result.is_reachable;
        if result.is_reachable {
            host.is_early = true;
            host.early_orders += 1;
            host.retry_at = host.retry_at.min(now).max(host.asked_at);
        }
    }

    pub fn begin(&mut self, order: &PlannedOrder) {
        self.changed_at = order.start;
        if order.hosts.iter().filter_map(|name| self.hosts.get(name)).any(HostHistory::is_repeated) {
            self.repeats.push(order.start);
        }

        for name in &order.hosts {
            let host = self.hosts.entry(name.clone()).or_default();
            host.namespace.clone_from(&order.namespace);
            host.orders.push(order.start);
            host.ordered_at = order.start;
            host.failures = host.failures.saturating_add(1);
            host.retry_at = order.start + host.pause();
            host.is_early = false;
        }
    }

    /// A second call for the same order changes no count.
    pub fn finish(&mut self, order: &PlannedOrder, failure: Option<&OrderFailure>, now: i64) {
        self.changed_at = now;
        let asked = failure.map_or(0, |failure| failure.retry_at.min(now + WAIT_MAX));
        if failure.is_some_and(|failure| failure.pauses_all) {
            self.paused_until = self.paused_until.max(asked);
        }
        let has_not_validated = order.resumes.is_some() || failure.is_some_and(|failure| failure.is_before_order);

        for name in &order.hosts {
            let is_crowded = self.hosts.values().map(|host| host.cause.len()).sum::<usize>() > ALL_CAUSES_BYTES;
            let Some(host) = self.hosts.get_mut(name) else { continue };
            let Some(cause) = failure.and_then(|failure| failure.causes.get(name)) else {
                // The limits of the host that is to blame bound the orders of the others.
                host.uncount(order);
                *host = HostHistory {
                    namespace: order.namespace.clone(),
                    orders: std::mem::take(&mut host.orders),
                    ordered_at: order.start,
                    retry_at: if failure.is_some() { now } else { now + PAUSE_AFTER_SUCCESS },
                    ..HostHistory::default()
                };
                continue;
            };

            if has_not_validated {
                host.uncount(order);
            }
            host.is_reachable &= host.kind == cause.kind;
            host.kind = cause.kind;
            host.cause = shorten(&cause.text, if is_crowded { SHORT_CAUSE_BYTES_MAX } else { CAUSE_BYTES_MAX });
            host.asked_at = asked;
            host.retry_at = asked.max(now + host.pause());
        }
    }
}
