//! Decides which pods get a spare, and which spares go, without I/O.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;

use compact_str::CompactString;

use crate::pod::SlimPod;
use crate::spare_pairs::SparePairs;

/// A spare may be stranded too, for example if it tolerates the taints of a lost node. That must not go on for ever.
const SPARES_MAX: usize = 3;

/// The pods that may be dead and may have a spare.
#[derive(Default)]
pub struct StrandedPods(HashSet<CompactString>);

impl StrandedPods {
    pub fn of<'a>(pods: impl IntoIterator<Item = &'a Arc<SlimPod>>) -> Self {
        Self(pods.into_iter().map(|pod| pod.name.clone()).collect())
    }

    pub fn has(&self, pod: &SlimPod) -> bool {
        self.0.contains(&pod.name)
    }
}

/// The active pods of a set, by what happens to them.
#[derive(Default)]
pub struct SparePodPlan {
    /// All pods but the spares.
    pub replicas: Vec<Arc<SlimPod>>,
    /// The replicas that need a spare.
    pub uncovered: Vec<Arc<SlimPod>>,
    /// The spares that go at once, because they serve nobody.
    pub obsolete: Vec<Arc<SlimPod>>,
    /// The ready spares whose original is available again. They go after the [handover](super::handover).
    pub superfluous: Vec<Arc<SlimPod>>,
    /// The spares that are not obsolete, by the name of their original.
    kept: HashMap<CompactString, Vec<Arc<SlimPod>>>,
    /// The ready spares that make up for their original, by its name.
    stand_ins: HashMap<CompactString, Arc<SlimPod>>,
}

impl SparePodPlan {
    pub fn of(pods: &[Arc<SlimPod>], stranded: &StrandedPods, is_available: impl Fn(&SlimPod) -> bool) -> Self {
        let pairs = SparePairs::among(pods);
        let mut plan = Self::default();
        for original in pods.iter().filter(|pod| pod.is_active() && !pairs.is_spare(pod)) {
            plan.settle(original, pairs.spares_of(original), stranded, is_available(original));
        }
        plan
    }

    fn settle(
        &mut self,
        original: &Arc<SlimPod>,
        spares: &[Arc<SlimPod>],
        stranded: &StrandedPods,
        is_available: bool,
    ) {
        let is_lost = stranded.has(original);
        let live = spares.iter().filter(|spare| !stranded.has(spare));
        let best = live.min_by_key(|spare| (!spare.is_ready(), spare.created, &spare.name));
        let ready = best.filter(|spare| spare.is_ready());
        let stays = |spare: &Arc<SlimPod>| {
            let is_best = best.is_some_and(|best| best.name == spare.name);
            // Stranded spares keep the next one off their nodes.
            if ready.is_some() { is_best } else { is_lost && (is_best || stranded.has(spare)) }
        };
        let (kept, obsolete): (Vec<_>, Vec<_>) = spares.iter().cloned().partition(stays);

        self.replicas.push(original.clone());
        self.obsolete.extend(obsolete);
        if !kept.is_empty() {
            self.kept.insert(original.name.clone(), kept);
        }
        match ready {
            Some(spare) if is_available && !is_lost => self.superfluous.push(spare.clone()),
            Some(spare) => drop(self.stand_ins.insert(original.name.clone(), spare.clone())),
            None if is_lost && best.is_none() && spares.len() < SPARES_MAX => self.uncovered.push(original.clone()),
            None => {}
        }
    }

    /// The pod whose state counts for a replica: a spare that makes up for it, or else itself.
    pub fn serving<'a>(&'a self, replica: &'a Arc<SlimPod>) -> &'a Arc<SlimPod> {
        self.stand_ins.get(&replica.name).unwrap_or(replica)
    }

    pub fn kept_spares(&self) -> impl Iterator<Item = &Arc<SlimPod>> {
        self.kept.values().flatten()
    }

    /// A replica with the spares that have to go if it is surplus.
    pub fn with_spares(&self, replica: Arc<SlimPod>) -> impl Iterator<Item = Arc<SlimPod>> {
        self.kept.get(&replica.name).into_iter().flatten().cloned().chain([replica])
    }
}

#[cfg(test)]
mod tests {
    use failover::spare::SPARE_FOR;
    use serde_json::{from_value, json};

    use super::*;

    /// From its name and words: `ready`, `lost`, `deleted`, and `for=` with the name of an original.
    fn pod(text: &str) -> Arc<SlimPod> {
        let words: Vec<&str> = text.split(' ').collect();
        let ready = if words.contains(&"ready") { "True" } else { "False" };
        let mut pod = json!({
            "metadata": { "name": words[0] },
            "spec": { "nodeName": if words.contains(&"lost") { "lost" } else { "live" } },
            "status": { "conditions": [{ "type": "Ready", "status": ready }] },
        });
        if let Some(original) = words.iter().find_map(|word| word.strip_prefix("for=")) {
            pod["metadata"]["annotations"] = json!({ SPARE_FOR: original });
        }
        if words.contains(&"deleted") {
            pod["metadata"]["deletionTimestamp"] = "2026-01-01T00:00:00Z".into();
        }
        from_value(pod).unwrap()
    }

    #[test]
    fn no_original_is_ended_and_no_service_has_a_gap() {
        // The pods; then the replicas, the pods that count for them, and the uncovered, obsolete and superfluous ones.
        for (pods, wanted) in [
            ("a ready, b", ["a b", "a b", "", "", ""]),
            ("a ready lost, b ready", ["a b", "a b", "a", "", ""]),
            ("a ready lost, s for=a", ["a", "a", "", "", ""]),
            ("a ready lost, s for=a ready", ["a", "s", "", "", ""]),
            ("a lost, s for=a ready", ["a", "s", "", "", ""]),
            // The toleration has ended.
            ("a ready lost deleted, s for=a", ["s", "s", "", "", ""]),
            // The node has returned.
            ("a ready, s for=a", ["a", "a", "", "s", ""]),
            ("a, s for=a", ["a", "a", "", "s", ""]),
            ("a, s for=a ready", ["a", "s", "", "", ""]),
            ("a ready, s for=a ready", ["a", "a", "", "", "s"]),
            ("a ready, s for=a ready lost", ["a", "a", "", "s", ""]),
            // The spare is lost too, or has gone.
            ("a ready lost, s for=a deleted", ["a", "a", "a", "", ""]),
            ("a ready lost, s for=a ready lost", ["a", "a", "a", "", ""]),
            ("a ready lost, s for=a lost, t for=a", ["a", "a", "", "", ""]),
            ("a ready lost, s for=a ready lost, t for=a ready", ["a", "t", "", "s", ""]),
            ("a ready lost, s for=a lost, t for=a lost, u for=a lost", ["a", "a", "", "", ""]),
            ("s for=gone ready lost", ["s", "s", "s", "", ""]),
            // Two leaders have made one each.
            ("a ready lost, s for=a, t for=a", ["a", "a", "", "t", ""]),
            ("a ready lost, s for=a, t for=a ready", ["a", "t", "", "s", ""]),
            ("a for=b, b for=a, c for=c", ["a b c", "a b c", "", "", ""]),
        ] {
            let all: Vec<_> = pods.split(", ").map(pod).collect();
            let stranded = StrandedPods::of(all.iter().filter(|pod| pod.node_name == "lost"));
            let plan = SparePodPlan::of(&all, &stranded, SlimPod::is_ready);
            let serving = plan.replicas.iter().map(|replica| plan.serving(replica).clone()).collect();
            let names = |pods: Vec<Arc<SlimPod>>| pods.iter().map(|pod| &*pod.name).collect::<Vec<_>>().join(" ");
            let found = [plan.replicas, serving, plan.uncovered, plan.obsolete, plan.superfluous];
            assert_eq!(found.map(names), wanted, "{pods}");
        }
    }
}
