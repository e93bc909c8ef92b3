//! Counts the usage of a quota from the objects of its namespace, without keeping them.

use std::collections::BTreeSet;

use apimachinery::meta::ObjectExt;
use apimachinery::quantity::Quantity;
use serde_json::Value;

use super::extended::GeneratingPod;
use super::scopes::{ScopeFacts, selectors};
use super::usage::{count_name, grace_end, is_extended_request, one, resources_of, usage};
use super::{Kind, PODS, RESOURCE_CLAIMS};
use crate::Amounts;
use crate::amounts::amounts;

/// The resources (group, plural) whose objects count against these hard limits.
pub fn counted_resources<'a>(hard: impl IntoIterator<Item = &'a str>) -> BTreeSet<(String, String)> {
    let mut resources = BTreeSet::new();
    for name in hard {
        resources.extend(resources_of(name));
        if is_extended_request(name) {
            resources.insert((RESOURCE_CLAIMS.0.to_owned(), RESOURCE_CLAIMS.1.to_owned()));
        }
    }
    resources
}

/// All that any quota needs to know about an object. It is equal for the pods of a workload.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ObjectUsage {
    pub amounts: Amounts,
    /// After this time, in Unix seconds, a deleted pod counts only as an object.
    pub ends_at: Option<i64>,
    scopes: ScopeFacts,
    pub(super) generated_for: Option<GeneratingPod>,
}

impl ObjectUsage {
    pub fn of(kind: Kind<'_>, object: &Value) -> Self {
        Self {
            amounts: usage(kind.0, kind.1, object, i64::MIN),
            ends_at: (kind == PODS).then(|| grace_end(object)).flatten(),
            scopes: ScopeFacts::of(kind, object),
            generated_for: (kind == RESOURCE_CLAIMS).then(|| GeneratingPod::of(object)).flatten(),
        }
    }

    pub(super) fn has_ended(&self, now: i64) -> bool {
        self.ends_at.is_some_and(|at| at < now)
    }
}

/// The sum for each limit in a quota's spec.
pub struct Recount {
    used: Amounts,
    selectors: Vec<Value>,
    now: i64,
}

impl Recount {
    pub fn new(quota: &Value, now: i64) -> Self {
        let used = amounts(quota.at("spec/hard")).into_keys().map(|name| (name, Quantity::ZERO)).collect();
        Self { used, selectors: selectors(quota), now }
    }

    pub fn resources(&self) -> BTreeSet<(String, String)> {
        counted_resources(self.used.keys().map(String::as_str))
    }

    /// Adds `times` objects that use the same.
    pub fn add(&mut self, object: &ObjectUsage, times: usize) {
        if !self.selectors.iter().all(|selector| object.scopes.satisfy(selector)) {
            return;
        }
        if object.has_ended(self.now) {
            self.add_amounts(&[(count_name(PODS.0, PODS.1), one())].into(), times);
        } else {
            self.add_amounts(&object.amounts, times);
        }
    }

    /// Adds objects of a kind that is not [`MEASURED`](super::MEASURED).
    pub fn add_number(&mut self, kind: Kind<'_>, number: usize) {
        self.add(&ObjectUsage::of(kind, &Value::Null), number);
    }

    /// Whether [`extended_usage`](super::extended_usage) belongs into the sum.
    pub fn counts_extended(&self) -> bool {
        self.selectors.is_empty() && self.used.keys().any(|name| is_extended_request(name))
    }

    pub fn add_amounts(&mut self, amounts: &Amounts, times: usize) {
        for (name, amount) in amounts {
            if let Some(used) = self.used.get_mut(name) {
                *used += *amount * i64::try_from(times).unwrap_or(i64::MAX);
            }
        }
    }

    pub fn used(self) -> Amounts {
        self.used
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::amounts::shown;

    #[test]
    fn a_sum_follows_scopes_and_the_end_of_a_grace_period() {
        let running = json!({"spec": {"containers": [{"resources": {"requests": {"memory": "1Gi"}}}]}});
        let mut deleted = running.clone();
        deleted["metadata"] = json!({"deletionTimestamp": "1970-01-01T00:01:00Z"});
        let used = |scopes: &[&str], now| {
            let hard = json!({"count/pods": "9", "memory": "9Gi", "secrets": "9"});
            let mut recount = Recount::new(&json!({"spec": {"hard": hard, "scopes": scopes}}), now);
            recount.add(&ObjectUsage::of(PODS, &running), 3);
            recount.add(&ObjectUsage::of(PODS, &deleted), 1);
            recount.add_number(("", "secrets"), 7);
            shown(&recount.used())
        };
        assert_eq!(used(&[], 60), "count/pods=4,memory=4Gi,secrets=7");
        assert_eq!(used(&[], 61), "count/pods=4,memory=3Gi,secrets=7");
        assert_eq!(used(&["NotBestEffort"], 0), "count/pods=4,memory=4Gi,secrets=0");
        assert_eq!(used(&["BestEffort"], 0), "count/pods=0,memory=0,secrets=0");
    }
}
