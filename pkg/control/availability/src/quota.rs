//! Whether the ResourceQuotas of a namespace admit the replacement of a pod.

use std::collections::HashMap;

use apimachinery::meta::ObjectExt as _;
use apimachinery::quantity::Quantity;
use k8s_openapi::api::core::v1::Pod;
use pod_rules::Amounts;
use pod_rules::quota::{ObjectUsage, PODS, Recount};
use serde_json::{Value, json};

/// The state of the old pod when its replacement is created.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OldPod {
    Counts,
    /// It is past its grace period, and counts only as an object.
    Expired,
}

/// The quotas of a cluster, with what the replacements so far have added.
pub struct SimulatedQuotas<'a> {
    all: &'a [Value],
    /// By the quota's place in `all`.
    added: HashMap<usize, Amounts>,
}

impl<'a> SimulatedQuotas<'a> {
    pub fn new(all: &'a [Value]) -> Self {
        Self { all, added: HashMap::new() }
    }

    /// What a replacement adds to each quota of its namespace.
    fn growth(&self, pod: &Pod, old: OldPod) -> Vec<(usize, Amounts)> {
        let is_near = |(_, quota): &(usize, &Value)| Some(quota.namespace()) == pod.metadata.namespace.as_deref();
        let grow = |(place, quota)| {
            let phase = if old == OldPod::Counts { "Pending" } else { "Failed" };
            let mut recount = Recount::new(quota, 0);
            recount.add(&ObjectUsage::of(PODS, &json!({"spec": pod.spec, "status": {"phase": phase}})), 1);
            (place, recount.used())
        };
        self.all.iter().enumerate().filter(is_near).map(grow).collect()
    }

    /// The name of a quota that refuses the replacement.
    pub fn refusing(&self, pod: &Pod, old: OldPod) -> Option<String> {
        self.growth(pod, old).into_iter().find_map(|(place, growth)| {
            let quota = &self.all[place];
            let exceeds = |(name, more): (&String, &Quantity)| {
                let stated = |part: &str| Quantity::from_value(&quota["status"][part][name]).ok();
                let added = self.added.get(&place).and_then(|added| added.get(name)).copied().unwrap_or_default();
                !more.is_zero()
                    && stated("hard").is_some_and(|hard| stated("used").unwrap_or_default() + added + *more > hard)
            };
            growth.iter().any(exceeds).then(|| quota.name().to_owned())
        })
    }

    pub fn charge(&mut self, pod: &Pod, old: OldPod) {
        for (place, growth) in self.growth(pod, old) {
            let added = self.added.entry(place).or_default();
            for (name, more) in growth {
                *added.entry(name).or_default() += more;
            }
        }
    }
}
