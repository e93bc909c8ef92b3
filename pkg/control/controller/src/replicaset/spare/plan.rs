//! Pairs spares with their originals, and decides which of them stays, without I/O.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;

use compact_str::CompactString;
use failover::spare::SPARE_FOR;

use crate::pod::SlimPod;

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

/// The active pods of a set, by what happens to them. Spares that are still starting are in no list.
#[derive(Default)]
pub struct SparePodPlan {
    /// They count as replicas.
    pub replicas: Vec<Arc<SlimPod>>,
    /// Originals whose spare is available, and spares that are no longer needed.
    pub obsolete: Vec<Arc<SlimPod>>,
    /// The replicas that need a spare.
    pub uncovered: Vec<Arc<SlimPod>>,
}

impl SparePodPlan {
    pub fn of(pods: &[Arc<SlimPod>], stranded: &StrandedPods, is_available: impl Fn(&SlimPod) -> bool) -> Self {
        let active = || pods.iter().filter(|pod| pod.is_active());
        let by_name: HashMap<&str, &SlimPod> = active().map(|pod| (pod.name.as_str(), &**pod)).collect();
        let named_by = |pod: &SlimPod| by_name.get(pod.annotation(SPARE_FOR)?).copied();
        // A spare has no spare, whatever somebody has written into the annotations.
        let original_of = |pod: &SlimPod| named_by(pod).filter(|original| named_by(original).is_none());
        let mut spares: HashMap<&str, Vec<Arc<SlimPod>>> = HashMap::new();
        for (original, spare) in active().filter_map(|pod| Some((original_of(pod)?, pod))) {
            spares.entry(&original.name).or_default().push(spare.clone());
        }
        let mut plan = Self::default();
        for original in active().filter(|pod| original_of(pod).is_none()) {
            let mut spares = spares.remove(original.name.as_str()).unwrap_or_default();
            spares.sort_by_key(|spare| (stranded.has(spare), !is_available(spare), spare.created, spare.name.clone()));
            plan.settle(original.clone(), spares, stranded, &is_available);
        }
        plan
    }

    /// `spares` begins with the best one.
    fn settle(
        &mut self,
        original: Arc<SlimPod>,
        mut spares: Vec<Arc<SlimPod>>,
        stranded: &StrandedPods,
        is_available: impl Fn(&SlimPod) -> bool,
    ) {
        let best = spares.first().filter(|spare| !stranded.has(spare));
        if best.is_some_and(|spare| is_available(spare)) && (stranded.has(&original) || !original.is_ready()) {
            self.replicas.push(spares.remove(0));
            self.obsolete.extend(spares.into_iter().chain([original]));
            return;
        }
        if !stranded.has(&original) {
            self.obsolete.extend(spares);
        } else if best.is_some() {
            self.obsolete.extend(spares.into_iter().skip(1).filter(|spare| !stranded.has(spare)));
        } else if spares.len() < SPARES_MAX {
            self.uncovered.push(original.clone());
        }
        self.replicas.push(original);
    }
}

#[cfg(test)]
mod tests {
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
    fn one_of_an_original_and_its_spares_stays() {
        // The pods, and then the replicas, the obsolete and the uncovered ones.
        for (pods, wanted) in [
            ("a ready, b", ["a b", "", ""]),
            ("a ready lost, b ready", ["a b", "", "a"]),
            ("a ready lost, s for=a", ["a", "", ""]),
            ("a ready lost, s for=a ready", ["s", "a", ""]),
            ("a ready lost deleted, s for=a", ["s", "", ""]),
            // The node has returned.
            ("a ready, s for=a", ["a", "s", ""]),
            ("a ready, s for=a ready", ["a", "s", ""]),
            ("a, s for=a", ["a", "s", ""]),
            ("a, s for=a ready", ["s", "a", ""]),
            // The spare is lost too, or has gone.
            ("a ready lost, s for=a deleted", ["a", "", "a"]),
            ("a ready lost, s for=a ready lost", ["a", "", "a"]),
            ("a ready lost, s for=a lost, t for=a", ["a", "", ""]),
            ("a ready lost, s for=a lost, t for=a ready", ["t", "s a", ""]),
            ("a ready lost, s for=a lost, t for=a lost, u for=a lost", ["a", "", ""]),
            ("s for=gone ready lost", ["s", "", "s"]),
            // Two leaders have made one each.
            ("a ready lost, s for=a, t for=a", ["a", "t", ""]),
            ("a for=b, b for=a, c for=c", ["a b c", "", ""]),
        ] {
            let all: Vec<_> = pods.split(", ").map(pod).collect();
            let stranded = StrandedPods::of(all.iter().filter(|pod| pod.node_name == "lost"));
            let SparePodPlan { replicas, obsolete, uncovered } = SparePodPlan::of(&all, &stranded, SlimPod::is_ready);
            let names = |pods: Vec<Arc<SlimPod>>| pods.iter().map(|pod| &*pod.name).collect::<Vec<_>>().join(" ");
            assert_eq!([replicas, obsolete, uncovered].map(names), wanted, "{pods}");
        }
    }
}
