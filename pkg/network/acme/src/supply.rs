//! What the records have for the Secret of one request. No I/O; times are in Unix seconds.

use crate::records::{HostRecord, HostRecords, PendingOrder, SignedCertificate};
use crate::requests::{CertificateRequest, StoredCertificate};

pub struct Supply<'a> {
    pub request: &'a CertificateRequest,
    /// The record's entry for the certificate that the Secret has.
    pub original: Option<&'a SignedCertificate>,
    /// A certificate that the Secret should have instead.
    pub better: Option<&'a SignedCertificate>,
    records: &'a HostRecords,
    now: i64,
}

impl<'a> Supply<'a> {
    pub fn new(request: &'a CertificateRequest, records: &'a HostRecords, now: i64) -> Self {
        let mut supply = Self { request, original: None, better: None, records, now };
        supply.original = request.stored.as_ref().and_then(|stored| {
            let all = stored.hosts.iter().filter_map(|host| records.get(host)).flat_map(|record| &record.certificates);
            all.filter(|signed| signed.is_original_of(&request.namespace, stored))
                .max_by_key(|signed| signed.facts.hosts.len())
        });
        supply.better = supply.find_better();
        supply
    }

    fn own_records(&self) -> impl Iterator<Item = &'a HostRecord> + use<'a> {
        let records = self.records;
        self.request.hosts.keys().filter_map(move |host| records.get(host))
    }

    /// A key goes only to the namespace that has ordered it, and only while that owns each of its hosts.
    fn may_have(&self, namespace: &str, hosts: &[String]) -> bool {
        namespace == self.request.namespace && hosts.iter().all(|host| self.request.hosts.contains_key(host))
    }

    fn find_better(&self) -> Option<&'a SignedCertificate> {
        let present = self.certificate().filter(|stored| stored.not_after > self.now);
        let present_rank = present.map(|stored| self.rank(stored, self.renewal_time()));
        let kept: Vec<_> = self.request.hosts.keys().filter(|host| self.would_lose(host)).collect();

        let all = self.own_records().flat_map(|record| &record.certificates);
        all.filter(|signed| self.may_have(&signed.namespace, &signed.facts.hosts) && signed.facts.not_after > self.now)
            .filter(|signed| kept.iter().all(|host| signed.facts.hosts.contains(host)))
            .map(|signed| (self.rank(&signed.facts, signed.renewal_time()), signed))
            .filter(|(rank, _)| Some(*rank) > present_rank)
            .max_by_key(|(rank, _)| *rank)
            .map(|(_, signed)| signed)
    }

    /// A greater rank is better: the certificate is not about to end, has more of the hosts, is not due, is newer.
    fn rank(&self, facts: &StoredCertificate, renewal_time: i64) -> (bool, usize, bool, i64) {
        let covered = facts.hosts.iter().filter(|host| self.request.hosts.contains_key(*host)).count();
        (covered > 0 && self.now < facts.parting_time(), covered, self.now < renewal_time, facts.not_before)
    }

    /// The certificate that the Secret has, or gets without an order.
    pub fn certificate(&self) -> Option<&'a StoredCertificate> {
        self.better.map(|signed| &signed.facts).or(self.request.stored.as_ref())
    }

    pub fn signed(&self) -> Option<&'a SignedCertificate> {
        self.better.or(self.original)
    }

    pub fn renewal_time(&self) -> i64 {
        let usual = self.certificate().map(StoredCertificate::renewal_time);
        self.signed().map(SignedCertificate::renewal_time).or(usual).unwrap_or_default()
    }

    fn certificate_of(&self, host: &str) -> Option<&'a StoredCertificate> {
        self.certificate().filter(|facts| facts.hosts.iter().any(|name| name == host))
    }

    pub fn is_due(&self, host: &str) -> bool {
        self.certificate_of(host).is_none() || self.renewal_time() <= self.now
    }

    pub fn needs_order(&self) -> bool {
        self.request.hosts.keys().any(|host| self.is_due(host))
    }

    /// Whether a certificate without this host would take one from it that is not about to end.
    pub fn would_lose(&self, host: &str) -> bool {
        self.certificate_of(host).is_some_and(|facts| self.now < facts.parting_time())
    }

    /// An order to go on with, instead of a new one.
    pub fn pending(&self) -> Option<&'a PendingOrder> {
        self.own_records().flat_map(|record| &record.pending).find(|order| {
            self.may_have(&order.namespace, &order.hosts)
                && order.expiry() > self.now
                && order.hosts.iter().any(|host| self.is_due(host))
        })
    }

    pub fn weekly_limit_end(&self, hosts: &[String]) -> i64 {
        let record = hosts.first().and_then(|host| self.records.get(host));
        record.map_or(0, |record| record.weekly_limit_end(hosts, self.now))
    }

    /// The Secret's certificate with sorted hosts, if the records lack it: they drop hosts that nobody wants, and a
    /// recovered namespace brings only its Secrets.
    pub fn unrecorded(&self) -> Option<StoredCertificate> {
        let mut facts = self.request.stored.clone().filter(|_| self.original.is_none() && self.better.is_none())?;
        facts.hosts.sort();
        let namespace = &self.request.namespace;
        let has_room = self.records.get(facts.hosts.first()?).is_none_or(|record| record.can_adopt(namespace, &facts));
        (has_room && facts.not_after > self.now && self.may_have(namespace, &facts.hosts)).then_some(facts)
    }
}
