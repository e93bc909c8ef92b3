//! What the CA has signed, or may have signed, for each host. No I/O; times are in Unix seconds.
//!
//! The Secrets of Ingresses are copies of these certificates. A certificate or an order for several hosts is in the record
//! of the first, so that one write stores it. Each belongs to the namespace that has ordered it, and no other gets its key.

use std::collections::BTreeMap;
use std::fmt;

use component_base::hash::fnv32a;
use serde::{Deserialize, Serialize};

use crate::requests::StoredCertificate;

const WEEK: i64 = 7 * 24 * 3600;
/// No public CA signs for longer. A certificate that is taken over from a Secret may be forged, and last for a century.
const HOLD_MAX: i64 = 400 * 24 * 3600;
/// Let's Encrypt signs five certificates for the same set of names in a week.
pub const SIGNINGS_PER_WEEK: usize = 5;
/// For each list of a record. With [`PEM_BYTES_MAX`], this keeps a record within the size of a Secret.
const ENTRIES_MAX: usize = 16;
/// For a chain with its key. One with 100 of the longest names has 40 KiB.
pub const PEM_BYTES_MAX: usize = 48 << 10;

/// By host.
pub type HostRecords = BTreeMap<String, HostRecord>;

/// A private key in PEM, which no log shows.
#[derive(Clone, Default, Deserialize, PartialEq, Serialize)]
pub struct KeyPem(pub String);

impl fmt::Debug for KeyPem {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("KeyPem")
    }
}

#[derive(Clone, Debug, Default, Deserialize, PartialEq, Serialize)]
#[serde(default)]
pub struct HostRecord {
    /// The newest for each namespace and set of hosts, in the order of their arrival.
    pub certificates: Vec<SignedCertificate>,
    pub pending: Vec<PendingOrder>,
    signings: Vec<Signing>,
}

/// An order that the CA has validated. It is stored before the CA is asked to sign, and stays until its result is.
#[derive(Clone, Debug, Default, Deserialize, PartialEq, Serialize)]
#[serde(default)]
pub struct PendingOrder {
    pub namespace: String,
    /// Sorted.
    pub hosts: Vec<String>,
    pub url: String,
    pub key: KeyPem,
    pub start: i64,
}

#[derive(Clone, Debug, Default, Deserialize, PartialEq, Serialize)]
#[serde(default, rename_all = "camelCase")]
pub struct SignedCertificate {
    pub namespace: String,
    /// Its hosts are those of the order, sorted.
    pub facts: StoredCertificate,
    pub chain: String,
    pub key: KeyPem,
    pub recorded_at: i64,
    pub advice: RenewalAdvice,
}

/// What the CA has said about a renewal (RFC 9773).
#[derive(Clone, Copy, Debug, Default, Deserialize, PartialEq, Serialize)]
#[serde(default, rename_all = "camelCase")]
pub struct RenewalAdvice {
    pub renew_at: Option<i64>,
    /// When to ask again.
    pub ask_at: i64,
}

/// A certificate that counts against the weekly limit.
#[derive(Clone, Copy, Debug, Default, Deserialize, PartialEq, Serialize)]
#[serde(default)]
struct Signing {
    /// A hash of its hosts.
    hosts: u32,
    until: i64,
}

fn hash(hosts: &[String]) -> u32 {
    fnv32a(hosts.join(" ").as_bytes())
}

impl PendingOrder {
    /// CAs forget an order after a week at most.
    pub fn expiry(&self) -> i64 {
        self.start + WEEK
    }
}

impl SignedCertificate {
    pub fn renewal_time(&self) -> i64 {
        self.facts.renewal_time().min(self.advice.renew_at.unwrap_or(i64::MAX))
    }

    /// Whether a Secret of `namespace` with `stored` has this certificate.
    pub fn is_original_of(&self, namespace: &str, stored: &StoredCertificate) -> bool {
        self.namespace == namespace
            && (self.facts.not_before, self.facts.not_after) == (stored.not_before, stored.not_after)
            && self.facts.hosts.iter().all(|host| stored.hosts.contains(host))
    }

    fn is_for(&self, namespace: &str, hosts: &[String]) -> bool {
        self.namespace == namespace && self.facts.hosts == hosts
    }
}

impl HostRecord {
    pub fn add_pending(&mut self, order: &PendingOrder) {
        self.drop_pending(order);
        self.pending.push(order.clone());
        self.pending.drain(..self.pending.len().saturating_sub(ENTRIES_MAX));
    }

    /// For an order that the CA has not signed, and never will.
    pub fn drop_pending(&mut self, order: &PendingOrder) {
        self.pending.retain(|other| other.url != order.url);
    }

    /// For an order whose result cannot be had. The CA may have signed it, so it counts.
    pub fn give_up(&mut self, order: &PendingOrder) {
        if self.pending.contains(order) {
            self.drop_pending(order);
            self.signings.push(Signing { hosts: hash(&order.hosts), until: order.expiry() });
        }
    }

    /// Replaces an order by its result.
    pub fn complete(&mut self, order: &PendingOrder, certificate: &SignedCertificate) {
        self.drop_pending(order);
        self.add_certificate(certificate, certificate.recorded_at);
    }

    /// A second call for the same certificate changes nothing. `signed_by` is a time at which it existed.
    fn add_certificate(&mut self, new: &SignedCertificate, signed_by: i64) {
        let StoredCertificate { hosts, not_before, not_after } = &new.facts;
        if self.certificates.iter().any(|old| old.namespace == new.namespace && old.chain == new.chain) {
            return;
        }
        // A CA whose certificates last for a day has to allow more than five in a week.
        self.signings.push(Signing { hosts: hash(hosts), until: signed_by + WEEK.min(not_after - not_before) });

        self.certificates.retain(|old| !old.is_for(&new.namespace, hosts));
        self.certificates.push(new.clone());
        self.certificates.drain(..self.certificates.len().saturating_sub(ENTRIES_MAX));
    }

    /// Whether a certificate that only a Secret has would push out nothing better. `facts` has sorted hosts.
    pub fn can_adopt(&self, namespace: &str, facts: &StoredCertificate) -> bool {
        match self.certificates.iter().find(|old| old.is_for(namespace, &facts.hosts)) {
            Some(old) => old.facts.not_before < facts.not_before,
            None => self.certificates.len() < ENTRIES_MAX,
        }
    }

    pub fn adopt(&mut self, certificate: &SignedCertificate) {
        if self.can_adopt(&certificate.namespace, &certificate.facts) {
            // CAs date a certificate back by up to an hour.
            self.add_certificate(certificate, certificate.recorded_at.min(certificate.facts.not_before + 3600));
        }
    }

    pub fn advise(&mut self, chain: &str, advice: RenewalAdvice) {
        for certificate in self.certificates.iter_mut().filter(|certificate| certificate.chain == chain) {
            certificate.advice = advice;
        }
    }

    /// The first moment at which another certificate for exactly these hosts is not one too many for a week.
    pub fn weekly_limit_end(&self, hosts: &[String], now: i64) -> i64 {
        let set = hash(hosts);
        let signed = self.signings.iter().filter(|signing| signing.hosts == set).map(|signing| signing.until);
        let pending = self.pending.iter().filter(|order| order.hosts == hosts).map(PendingOrder::expiry);
        let mut ends: Vec<_> = signed.chain(pending).filter(|end| is_ahead(*end, now)).collect();
        ends.sort_unstable();
        ends.iter().rev().nth(SIGNINGS_PER_WEEK - 1).copied().unwrap_or_default()
    }

    pub fn forget_old(&mut self, now: i64) {
        self.certificates.retain(|certificate| certificate.facts.not_after > now);
        self.pending.retain(|order| order.expiry() > now);
        self.signings.retain(|signing| is_ahead(signing.until, now));
    }

    /// The time from which the record is of no use.
    pub fn expiry(&self) -> i64 {
        let certificates = self.certificates.iter().map(|certificate| certificate.facts.not_after);
        let signings = self.signings.iter().map(|signing| signing.until);
        certificates.chain(signings).chain(self.pending.iter().map(PendingOrder::expiry)).max().unwrap_or_default()
    }
}

/// Whether the end of a weekly count is still to come. One that is much more than a week away is from a fast clock.
fn is_ahead(end: i64, now: i64) -> bool {
    (now + 1..now + WEEK + 3600).contains(&end)
}

/// For each host with a valid certificate, the namespace of the one that was recorded last.
pub fn find_holders(records: &HostRecords, now: i64) -> BTreeMap<String, String> {
    let all = records.values().flat_map(|record| &record.certificates);
    let mut valid: Vec<_> =
        all.filter(|signed| signed.facts.not_after.min(signed.recorded_at + HOLD_MAX) > now).collect();
    valid.sort_by_key(|certificate| certificate.recorded_at);

    let mut holders = BTreeMap::new();
    for certificate in valid {
        holders.extend(certificate.facts.hosts.iter().map(|host| (host.clone(), certificate.namespace.clone())));
    }
    holders
}
