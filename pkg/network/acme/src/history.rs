//! The recent orders of each host, and the limits that follow from them. No I/O; times are in Unix seconds.
//!
//! The limits belong to hosts, so a new Ingress, Secret or namespace does not reset them. An order counts as failed from
//! before it is made, so a leader that dies loses none.

use std::collections::BTreeMap;

use apimachinery::stored_time::is_in_future;
use jiff::Timestamp;
use serde::{Deserialize, Serialize};

const HOUR: i64 = 3600;
const DAY: i64 = 24 * HOUR;
/// Let's Encrypt allows a host five failed validations in an hour.
pub const ORDERS_PER_HOUR: usize = 5;
/// The pauses after the first failures.
const PAUSES: [i64; 4] = [10, 60, 6 * 60, 36 * 60];
/// After so many failures in a row, a host is tried every six hours instead of hourly. Let's Encrypt blocks one that fails
/// about a thousand times.
const HOURLY_FAILURES: u32 = 24;
/// The time in which the gateway has read a new Secret.
const PAUSE_AFTER_SUCCESS: i64 = 10;
/// The longest limits of CAs last a week. A later time comes from a wrong clock.
const WAIT_MAX: i64 = 8 * DAY;
/// These keep the history within the size of a Secret, and leave room beside a namespace that floods it.
const HOSTS_MAX: usize = 1000;
const HOSTS_OF_NAMESPACE_MAX: usize = 200;
const CAUSE_BYTES_MAX: usize = 300;
/// The start of the stored cause if the CA did not get the answer to its challenge.
pub const NOT_VALIDATED: &str = "the CA cannot validate it";

#[derive(Clone, Debug, Default, Deserialize, PartialEq, Serialize)]
#[serde(default, rename_all = "camelCase")]
pub struct OrderHistory {
    hosts: BTreeMap<String, HostHistory>,
    /// The CA wants no request at all before this time.
    paused_until: i64,
    /// When an order last began or ended. It exposes a clock that was fast.
    changed_at: i64,
}

#[derive(Clone, Debug, Default, Deserialize, PartialEq, Serialize)]
#[serde(default, rename_all = "camelCase")]
struct HostHistory {
    namespace: String,
    /// The starts of the orders of the last hour, oldest first.
    orders: Vec<i64>,
    /// In a row, with the order that runs.
    failures: u32,
    retry_at: i64,
    /// Empty until an order has ended with a failure.
    cause: String,
}

impl HostHistory {
    fn pause(&self) -> i64 {
        let later = if self.failures < HOURLY_FAILURES { HOUR } else { 6 * HOUR };
        PAUSES.get(self.failures.saturating_sub(1) as usize).copied().unwrap_or(later)
    }

    /// The first moment at which another order is not one too many for any hour.
    fn hourly_limit_end(&self) -> i64 {
        self.orders.iter().rev().nth(ORDERS_PER_HOUR - 1).map_or(0, |start| start + HOUR + 1)
    }

    fn expiry(&self) -> i64 {
        let kept = if self.failures > 0 { DAY } else { 0 };
        (self.retry_at + kept).max(self.orders.last().map_or(0, |start| start + HOUR + 1))
    }
}

/// An order for one Secret.
#[derive(Clone, Debug, PartialEq)]
pub struct PlannedOrder {
    pub namespace: String,
    pub secret: String,
    pub hosts: Vec<String>,
    pub start: i64,
}

#[derive(Clone, Debug, Default, PartialEq)]
pub struct OrderFailure {
    /// By the hosts that are to blame: at least one of the order.
    pub causes: BTreeMap<String, String>,
    /// From the CA's `Retry-After`.
    pub retry_at: i64,
    /// Whether that time counts for all hosts.
    pub pauses_all: bool,
}

/// What keeps a host from being ordered, or has made its last order fail.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Obstacle<'a> {
    Failure(&'a str),
    HourlyLimit,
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
        for host in self.hosts.values_mut() {
            host.orders.retain(|start| (now - HOUR..now + DAY).contains(start));
        }
        self.hosts.retain(|_, host| host.expiry() > now && host.retry_at <= now + WAIT_MAX + HOUR);
    }

    fn is_from_fast_clock(&self, now: i64) -> bool {
        // Version 0.5.0 keeps only the starts of the orders.
        let latest = self.hosts.values().flat_map(|host| &host.orders).copied().fold(self.changed_at, i64::max);
        let time = |second| Timestamp::from_second(second).unwrap_or_default();
        is_in_future(time(latest), time(now))
    }

    /// The earliest time for an order with this host.
    pub fn free_at(&self, namespace: &str, host: &str) -> i64 {
        let own = match self.hosts.get(host) {
            Some(known) => known.retry_at.max(known.hourly_limit_end()),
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
            Some(known) if !known.cause.is_empty() => Some(Obstacle::Failure(&known.cause)),
            _ if self.paused_until > now => Some(Obstacle::PausedCa),
            Some(known) => (known.hourly_limit_end() > now).then_some(Obstacle::HourlyLimit),
            None => (self.room_at(namespace) > now).then_some(Obstacle::TooManyHosts),
        }
    }

    pub fn begin(&mut self, order: &PlannedOrder) {
        self.changed_at = order.start;
        for name in &order.hosts {
            let host = self.hosts.entry(name.clone()).or_default();
            host.namespace.clone_from(&order.namespace);
            host.orders.push(order.start);
            host.failures = host.failures.saturating_add(1);
            host.retry_at = order.start + host.pause();
        }
    }

    /// A second call for the same order changes no count.
    pub fn finish(&mut self, order: &PlannedOrder, failure: Option<&OrderFailure>, now: i64) {
        self.changed_at = now;
        let asked = failure.map_or(0, |failure| failure.retry_at.min(now + WAIT_MAX));
        if failure.is_some_and(|failure| failure.pauses_all) {
            self.paused_until = self.paused_until.max(asked);
        }

        for name in &order.hosts {
            let Some(host) = self.hosts.get_mut(name) else { continue };
            if let Some(cause) = failure.and_then(|failure| failure.causes.get(name)) {
                host.cause = cause[..cause.floor_char_boundary(CAUSE_BYTES_MAX)].replace(char::is_control, " ");
                host.retry_at = asked.max(now + host.pause());
                continue;
            }

            host.failures = 0;
            host.cause.clear();
            host.retry_at = now;
            match failure {
                // The limit of the host that is to blame bounds these orders.
                Some(_) => host.orders.retain(|start| *start != order.start),
                None => host.retry_at += PAUSE_AFTER_SUCCESS,
            }
        }
    }
}
