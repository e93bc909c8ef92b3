//! When tainted devices end the pods that use them. Pure: the objects are passed in.

use std::collections::BTreeSet;
use std::slice::from_ref;
use std::sync::Arc;

use apimachinery::stored_time::credible;
use device_allocation::taint::{applies, is_tolerated};
use device_allocation::{DeviceId, PoolId, Slice};
use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::resource::v1::{
    DeviceRequestAllocationResult, DeviceTaint, DeviceTaintRule, DeviceToleration, ResourceClaim,
};

const NO_EXECUTE: &str = "NoExecute";

#[derive(Debug, PartialEq, Eq)]
pub struct DeviceEviction {
    pub at: Timestamp,
    /// The names of the DeviceTaintRules behind it.
    pub rules: BTreeSet<String>,
}

impl DeviceEviction {
    /// Of several, the earliest counts.
    pub fn join(self, other: Option<Self>) -> Self {
        let Some(other) = other else { return self };
        Self { at: self.at.min(other.at), rules: self.rules.into_iter().chain(other.rules).collect() }
    }
}

pub fn ends_pods(rule: &DeviceTaintRule) -> bool {
    rule.spec.taint.effect == NO_EXECUTE
}

/// The taints of a slice's devices that end pods.
pub fn ending_taints(slice: &Slice) -> Vec<(&DeviceId, &DeviceTaint)> {
    let taints = slice.devices.iter().flat_map(|device| device.taints.iter().map(move |taint| (&device.id, taint)));
    taints.filter(|(_, taint)| taint.effect == NO_EXECUTE).collect()
}

pub fn results(claim: &ResourceClaim) -> &[DeviceRequestAllocationResult] {
    let allocation = claim.status.as_ref().and_then(|status| status.allocation.as_ref());
    let devices = allocation.and_then(|allocation| allocation.devices.as_ref());
    devices.and_then(|devices| devices.results.as_deref()).unwrap_or_default()
}

pub fn device(result: &DeviceRequestAllocationResult) -> DeviceId {
    DeviceId::new(&result.driver, &result.pool, &result.device)
}

/// Returns when the pods that use the claim have to go. `slices` finds those of a pool. Taints without a time count from
/// `since` on.
pub fn find_eviction(
    claim: &ResourceClaim,
    slices: impl Fn(&PoolId) -> Vec<Arc<Slice>>,
    rules: &[Arc<DeviceTaintRule>],
    since: Timestamp,
    now: Timestamp,
) -> Option<DeviceEviction> {
    let mut found: Option<DeviceEviction> = None;
    for result in results(claim) {
        let id = device(result);
        let slices = slices(&PoolId { driver: id.driver.clone(), pool: id.pool.clone() });
        let newest = slices.iter().map(|slice| slice.generation).max();
        let current = slices.iter().filter(|slice| Some(slice.generation) == newest);
        let own = current.flat_map(|slice| ending_taints(slice)).filter(|(of, _)| **of == id);
        let of_rules = rules.iter().filter(|rule| ends_pods(rule) && applies(rule, &id));
        let of_rules = of_rules.map(|rule| (rule.metadata.name.clone(), &rule.spec.taint));
        let tolerations = result.tolerations.as_deref().unwrap_or_default();
        for (rule, taint) in own.map(|(_, taint)| (None, taint)).chain(of_rules) {
            if let Some(at) = deadline(taint, tolerations, since, now) {
                found = Some(DeviceEviction { at, rules: rule.into_iter().collect() }.join(found));
            }
        }
    }
    found
}

/// Returns the end of the shortest toleration, or `None` if one has no end.
fn deadline(
    taint: &DeviceTaint,
    tolerations: &[DeviceToleration],
    since: Timestamp,
    now: Timestamp,
) -> Option<Timestamp> {
    let added = credible(taint.time_added.as_ref().map_or(since, |time| time.0), now);
    let tolerating = tolerations.iter().filter(|toleration| is_tolerated(taint, from_ref(*toleration)));
    let seconds: Option<Vec<i64>> = tolerating.map(|toleration| toleration.toleration_seconds).collect();
    let shortest = SignedDuration::from_secs(seconds?.into_iter().min().unwrap_or(0).max(0));
    Some(added.checked_add(shortest).unwrap_or(Timestamp::MAX))
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn taint(effect: &str, added: i64) -> Value {
        let added = Timestamp::from_second(added).unwrap();
        json!({ "key": "broken", "value": "yes", "effect": effect, "timeAdded": added })
    }

    /// The devices `a`, which is tainted, and `b` of the pool `d/p`.
    fn slice(generation: i64, taints: &[Value]) -> Arc<Slice> {
        let devices = json!([{ "name": "a", "taints": taints }, { "name": "b" }]);
        let pool = json!({ "name": "p", "generation": generation, "resourceSliceCount": 1 });
        let spec = json!({ "driver": "d", "pool": pool, "allNodes": true, "devices": devices });
        Arc::new(serde_json::from_value(json!({ "metadata": { "name": "s" }, "spec": spec })).unwrap())
    }

    fn rule(name: &str, selector: Value, taint: Value) -> Arc<DeviceTaintRule> {
        let spec = json!({ "deviceSelector": selector, "taint": taint });
        Arc::new(serde_json::from_value(json!({ "metadata": { "name": name }, "spec": spec })).unwrap())
    }

    #[test]
    fn pods_go_when_the_first_toleration_ends() {
        let broken = |added| vec![slice(1, &[taint(NO_EXECUTE, added)])];
        let pool = json!({ "driver": "d", "pool": "p" });
        let tolerate = |seconds: Option<i64>| json!({ "operator": "Exists", "tolerationSeconds": seconds });
        let other = json!({ "key": "other", "operator": "Exists" });
        for (device, tolerations, slices, rules, expected) in [
            ("a", vec![], broken(100), vec![], Some((100, ""))),
            ("b", vec![], broken(100), vec![], None),
            ("a", vec![], vec![slice(1, &[taint("NoSchedule", 100)])], vec![], None),
            ("a", vec![], vec![slice(1, &[taint(NO_EXECUTE, 100)]), slice(2, &[])], vec![], None),
            ("a", vec![other], broken(100), vec![], Some((100, ""))),
            ("a", vec![tolerate(None)], broken(100), vec![], None),
            ("a", vec![tolerate(Some(30)), tolerate(Some(20))], broken(100), vec![], Some((120, ""))),
            ("a", vec![tolerate(Some(30)), tolerate(None)], broken(100), vec![], None),
            ("a", vec![tolerate(Some(-1))], broken(100), vec![], Some((100, ""))),
            ("b", vec![], vec![], vec![rule("r", pool.clone(), taint(NO_EXECUTE, 90))], Some((90, "r"))),
            ("b", vec![], vec![], vec![rule("r", pool.clone(), taint("None", 90))], None),
            ("b", vec![], vec![], vec![rule("r", json!({ "device": "a" }), taint(NO_EXECUTE, 90))], None),
            ("b", vec![], vec![], vec![rule("r", Value::Null, taint(NO_EXECUTE, 90))], None),
            (
                "a",
                vec![],
                broken(100),
                vec![rule("r", pool.clone(), taint(NO_EXECUTE, 110)), rule("s", json!({}), taint(NO_EXECUTE, 105))],
                Some((100, "r,s")),
            ),
        ] {
            let shown = format!("{device} {tolerations:?} {slices:?} {rules:?}");
            let result =
                json!({ "request": "r", "driver": "d", "pool": "p", "device": device, "tolerations": tolerations });
            let status = json!({ "allocation": { "devices": { "results": [result] } } });
            let claim = serde_json::from_value(json!({ "metadata": {}, "spec": {}, "status": status })).unwrap();
            let found = find_eviction(&claim, |_| slices.clone(), &rules, Timestamp::UNIX_EPOCH, Timestamp::MAX);
            let found = found.map(|found| (found.at.as_second(), Vec::from_iter(found.rules).join(",")));
            assert_eq!(found, expected.map(|(at, rules)| (at, rules.to_owned())), "{shown}");
        }
    }
}
