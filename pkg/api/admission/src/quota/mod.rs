//! Charges writes to ResourceQuotas, by the rules of [`pod_rules::quota`].
//! Follows `k8s.io/apiserver/pkg/admission/plugin/resourcequota`.
//!
//! The object and the new status of its quotas are written in one transaction, which fails if a quota has changed since
//! it was checked. So concurrent requests and servers cannot exceed a quota together, and a recount sees each write
//! completely or not at all. Upstream charges first and stores the object afterwards; a recount in between misses it.
//! The price: writers in a namespace with quotas take turns, each for a whole commit.

use std::borrow::Cow;
use std::collections::BTreeSet;
use std::hash::{BuildHasher, RandomState};
use std::sync::Arc;

use apimachinery::meta::ObjectExt;
use apimachinery::{ApiError, ApiResult, GroupResource};
use serde_json::Value;
use tokio::sync::{Mutex, OwnedMutexGuard};

use pod_rules::Amounts;
use pod_rules::amounts::{add, amounts, mask, shown, subtract, to_value};
use pod_rules::quota::{
    DEVICE_CLASSES, Kind, MEASURED, ObjectUsage, PODS, RESOURCE_CLAIMS, Recount, counts, extended_usage,
    is_extended_request, is_terminating, matches, missing_constraints, usage,
};

use crate::{Attributes, ObjectReader, Operation};

/// Namespaces share these locks by hash: their number is bounded, and collisions are rare.
const LOCKS: usize = 64;

pub struct ResourceQuota {
    reader: Arc<dyn ObjectReader>,
    quotas: GroupResource,
    locks: Vec<Arc<Mutex<()>>>,
    hasher: RandomState,
    now: fn() -> i64,
    trusts_status: bool,
}

/// The quota changes that belong to a write.
#[derive(Debug, Default)]
pub struct QuotaCharge {
    /// The quotas as they were read, with their new status.
    pub quotas: Vec<Value>,
    /// Held until the write is done, so that writers of a namespace take turns: of several concurrent ones only one
    /// could succeed.
    pub turn: Option<OwnedMutexGuard<()>>,
}

impl ResourceQuota {
    pub const NAME: &'static str = "ResourceQuota";

    pub fn new(reader: Arc<dyn ObjectReader>) -> Self {
        Self {
            reader,
            quotas: GroupResource::new("", "resourcequotas"),
            locks: (0..LOCKS).map(|_| Arc::default()).collect(),
            hasher: RandomState::new(),
            now: unix_now,
            trusts_status: false,
        }
    }

    /// Takes limits and usage from the status alone, as upstream does, and never counts objects itself.
    #[must_use]
    pub fn trusting_status(self, trusts_status: bool) -> Self {
        Self { trusts_status, ..self }
    }

    /// Adds the usage of the write to every matching quota, or refuses it. Writes nothing.
    pub async fn charge(&self, a: &Attributes<'_>, new: &Value, old: Option<&Value>) -> ApiResult<QuotaCharge> {
        if !is_counted(a, new, old) || self.reader.list(&self.quotas, a.namespace).is_empty() {
            return Ok(QuotaCharge::default());
        }
        let lock = &self.locks[self.hasher.hash_one(a.namespace) as usize % LOCKS];
        let turn = lock.clone().lock_owned().await;
        let quotas = match self.charged(a, new, old) {
            // The state may have been outdated.
            Err(_) if self.reader.catch_up().await? => self.charged(a, new, old)?,
            outcome => outcome?,
        };
        let is_written = !quotas.is_empty() && !a.dry_run;
        Ok(if is_written { QuotaCharge { quotas, turn: Some(turn) } } else { QuotaCharge::default() })
    }

    /// Returns the quotas whose usage the write increases.
    fn charged(&self, a: &Attributes<'_>, new: &Value, old: Option<&Value>) -> ApiResult<Vec<Value>> {
        let mut charged = Vec::new();
        for quota in self.reader.list(&self.quotas, a.namespace) {
            let mut quota = self.observed(&quota);
            let Some(delta) = self.delta(a, &quota, new, old)? else { continue };
            if check(a, new, &quota, &delta).is_err() {
                // The stored usage may be too high, because deletions are counted later. Recount before refusing.
                quota = Cow::Owned(self.counted(&quota));
                check(a, new, &quota, &delta)?;
            }
            let mut quota = quota.into_owned();
            let mut used = amounts(quota.at("status/used"));
            add(&mut used, &delta);
            quota["status"]["used"] = to_value(&used);
            charged.push(quota);
        }
        Ok(charged)
    }

    /// The additional usage that this quota counts; `None` if there is none.
    fn delta(&self, a: &Attributes<'_>, quota: &Value, new: &Value, old: Option<&Value>) -> ApiResult<Option<Amounts>> {
        if !matches(quota, a.group, a.resource, new) {
            return Ok(None);
        }
        let hard: BTreeSet<String> = amounts(quota.at("status/hard")).into_keys().collect();
        if a.group.is_empty()
            && a.resource == "pods"
            && let Some(missing) = missing_constraints(new, &hard)
        {
            return Err(a.forbidden(Some(new), format!("failed quota: {}: {missing}", quota.name())));
        }
        let now = (self.now)();
        let mut delta = usage(a.group, a.resource, new, now);
        if let Some(old) = old.filter(|_| a.operation == Operation::Update) {
            // Subtract the usage of the old object only if this quota counted it.
            if matches(quota, a.group, a.resource, old) {
                subtract(&mut delta, &usage(a.group, a.resource, old, now));
            }
        }
        if (a.group, a.resource) == RESOURCE_CLAIMS && hard.iter().any(|name| is_extended_request(name)) {
            add(&mut delta, &self.extended_delta(a.namespace, new));
        }
        delta = mask(&delta, &hard);
        delta.retain(|_, amount| !amount.is_zero());
        Ok((!delta.is_empty()).then_some(delta))
    }

    /// The quota with a status that matches its spec. A new or changed quota applies at once, before a controller has
    /// updated its status.
    fn observed<'q>(&self, quota: &'q Value) -> Cow<'q, Value> {
        let wanted = amounts(quota.at("spec/hard"));
        let hard = amounts(quota.at("status/hard"));
        let used = amounts(quota.at("status/used"));
        let fits = wanted == hard && hard.keys().all(|name| used.contains_key(name));
        if fits { Cow::Borrowed(quota) } else { Cow::Owned(self.counted(quota)) }
    }

    /// The quota with its actual usage, computed from the newest state of all matching objects. These are read after
    /// the quota, so writes in between change its version.
    fn counted(&self, quota: &Value) -> Value {
        let mut counted = quota.clone();
        if self.trusts_status {
            return counted;
        }
        let namespace = quota.namespace();
        let mut recount = Recount::new(quota, (self.now)());
        for (group, plural) in recount.resources() {
            let kind = (group.as_str(), plural.as_str());
            if MEASURED.contains(&kind) {
                self.usages(kind, namespace).for_each(|object| recount.add(&object, 1));
            } else {
                recount.add_number(kind, self.reader.count(&resource(kind), namespace));
            }
        }
        if recount.counts_extended() {
            recount.add_amounts(&self.extended(namespace, &Vec::from_iter(self.usages(RESOURCE_CLAIMS, namespace))), 1);
        }
        counted["status"]["hard"] = to_value(&amounts(quota.at("spec/hard")));
        counted["status"]["used"] = to_value(&recount.used());
        counted
    }

    /// The extended resources that a new claim adds to those of the others.
    fn extended_delta(&self, namespace: &str, claim: &Value) -> Amounts {
        let mut claims = Vec::from_iter(self.usages(RESOURCE_CLAIMS, namespace));
        let before = self.extended(namespace, &claims);
        claims.push(ObjectUsage::of(RESOURCE_CLAIMS, claim));
        let mut delta = self.extended(namespace, &claims);
        subtract(&mut delta, &before);
        delta
    }

    fn extended(&self, namespace: &str, claims: &[ObjectUsage]) -> Amounts {
        let find_pod = |name: &str, uid: &str| {
            let pod = self.reader.get(&resource(PODS), namespace, name).filter(|pod| pod.uid() == uid)?;
            Some(ObjectUsage::of(PODS, &pod))
        };
        extended_usage(claims, &self.reader.list(&resource(DEVICE_CLASSES), ""), find_pod, (self.now)())
    }

    fn usages(&self, kind: Kind<'_>, namespace: &str) -> impl Iterator<Item = ObjectUsage> {
        self.reader.scan(&resource(kind), namespace).map(move |object| ObjectUsage::of(kind, &object))
    }
}

fn resource(kind: Kind<'_>) -> GroupResource {
    GroupResource::new(kind.0, kind.1)
}

/// Counts creations of all namespaced kinds, and updates only of kinds whose usage can change.
fn is_counted(a: &Attributes<'_>, new: &Value, old: Option<&Value>) -> bool {
    if a.namespace.is_empty() || (a.group.is_empty() && a.resource == "namespaces") {
        return false;
    }
    let core = |resource: &str| a.group.is_empty() && a.resource == resource;
    match (a.operation, a.subresource) {
        (Operation::Create, "") => true,
        // A deadline moves a pod into the scope Terminating.
        (Operation::Update, "") if core("pods") => old.is_some_and(|old| is_terminating(old) != is_terminating(new)),
        (Operation::Update, "") => core("services") || core("persistentvolumeclaims"),
        (Operation::Update, "resize") => core("pods"),
        _ => false,
    }
}

/// Returns upstream's error if the charge would exceed the quota.
fn check(a: &Attributes<'_>, new: &Value, quota: &Value, delta: &Amounts) -> ApiResult<()> {
    let hard = amounts(quota.at("status/hard"));
    let used = amounts(quota.at("status/used"));
    let exceeded: BTreeSet<String> = delta
        .iter()
        .filter(|(name, delta)| {
            let Some(limit) = hard.get(*name) else { return false };
            counts(name, a.group, a.resource)
                && !delta.is_negative()
                && used.get(*name).copied().unwrap_or_default() + **delta > *limit
        })
        .map(|(name, _)| name.clone())
        .collect();
    if exceeded.is_empty() {
        return Ok(());
    }
    let part = |amounts: &Amounts| shown(&mask(amounts, &exceeded));
    Err(refuse(a, new, quota, &part(delta), &part(&used), &part(&hard)))
}

fn refuse(a: &Attributes<'_>, new: &Value, quota: &Value, requested: &str, used: &str, limited: &str) -> ApiError {
    let name = quota.name();
    let why = format!("exceeded quota: {name}, requested: {requested}, used: {used}, limited: {limited}");
    a.forbidden(Some(new), why)
}

fn unix_now() -> i64 {
    let elapsed = std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH);
    elapsed.map_or(0, |d| i64::try_from(d.as_secs()).unwrap_or(i64::MAX))
}

#[cfg(test)]
mod tests;
