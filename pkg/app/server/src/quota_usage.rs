//! Resource usage for the quota controller, computed by the rules that admission uses.

use std::collections::BTreeMap;

use admission::quota;
use component_base::clock::{Clock as _, SystemClock};
use serde_json::Value;

pub struct AdmissionUsage;

impl controller::QuotaUsage for AdmissionUsage {
    fn resources(&self, hard: &[&str]) -> Vec<(String, String)> {
        quota::watched_resources(hard.iter().copied())
    }

    fn used(&self, quota: &Value, objects: &BTreeMap<(String, String), Vec<Value>>) -> BTreeMap<String, String> {
        let now = i64::try_from(SystemClock.wall().as_secs()).unwrap_or(i64::MAX);
        let used = quota::recount(quota, objects, now);
        used.into_iter().map(|(name, amount)| (name, amount.to_string())).collect()
    }
}
