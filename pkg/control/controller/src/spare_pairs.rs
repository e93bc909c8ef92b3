//! Pairs spare pods with their originals, for the controllers that count a pair as one pod. See [`crate::replicaset`].

use std::collections::HashMap;
use std::sync::Arc;

use compact_str::CompactString;
use failover::spare::SPARE_FOR;

use crate::pod::SlimPod;

/// Follows the original's name in [`SPARE_FOR`] when the spare has handed its Services back. No name has a slash.
const HANDED_BACK: &str = "/ending";

fn original_name(spare: &SlimPod) -> Option<&str> {
    spare.annotation(SPARE_FOR).map(|value| value.strip_suffix(HANDED_BACK).unwrap_or(value))
}

fn has_handed_back(spare: &SlimPod) -> bool {
    spare.annotation(SPARE_FOR).is_some_and(|value| value.ends_with(HANDED_BACK))
}

/// The new value of the spare's [`SPARE_FOR`], unless it already says whether the spare `hands_back`.
pub fn new_annotation(spare: &SlimPod, hands_back: bool) -> Option<String> {
    let original = original_name(spare).filter(|_| has_handed_back(spare) != hands_back)?;
    Some(if hands_back { format!("{original}{HANDED_BACK}") } else { original.to_owned() })
}

/// The active spares by the name of their original. A spare whose original is not active is an ordinary pod.
pub struct SparePairs(HashMap<CompactString, Vec<Arc<SlimPod>>>);

impl SparePairs {
    pub fn among(pods: &[Arc<SlimPod>]) -> Self {
        let mut pairs = Self(HashMap::new());
        let active = || pods.iter().filter(|pod| pod.is_active());
        if active().all(|pod| pod.annotation(SPARE_FOR).is_none()) {
            return pairs;
        }

        let by_name: HashMap<&str, &SlimPod> = active().map(|pod| (pod.name.as_str(), &**pod)).collect();
        let named_by = |pod: &SlimPod| by_name.get(original_name(pod)?).copied();
        for spare in active() {
            // A spare has no spare, whatever somebody has written into the annotations.
            if let Some(original) = named_by(spare).filter(|original| named_by(original).is_none()) {
                pairs.0.entry(original.name.clone()).or_default().push(spare.clone());
            }
        }
        pairs
    }

    pub fn spares_of(&self, original: &SlimPod) -> &[Arc<SlimPod>] {
        self.0.get(&original.name).map_or(&[], Vec::as_slice)
    }

    pub fn is_spare(&self, pod: &SlimPod) -> bool {
        original_name(pod).is_some_and(|original| self.0.contains_key(original))
    }

    /// Whether the other pod of a pair serves in the place of this one. That is the spare from when it is ready until it
    /// hands back.
    pub fn is_relieved(&self, pod: &SlimPod) -> bool {
        let serves = |spare: &Arc<SlimPod>| {
            spare.is_ready() && !has_handed_back(spare) && spare.controller() == pod.controller()
        };
        self.spares_of(pod).iter().any(serves) || has_handed_back(pod) && self.is_spare(pod)
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{from_value, json};

    use super::*;

    fn ready_pod(name: &str, owner: &str, spare_for: Option<&str>) -> Arc<SlimPod> {
        let owners = json!([{ "uid": owner, "controller": true }]);
        let annotations = spare_for.map(|original| json!({ SPARE_FOR: original }));
        let metadata = json!({ "name": name, "ownerReferences": owners, "annotations": annotations });
        let status = json!({ "conditions": [{ "type": "Ready", "status": "True" }] });
        from_value(json!({ "metadata": metadata, "status": status })).unwrap()
    }

    #[test]
    fn one_pod_of_a_pair_serves() {
        let spare = ready_pod("spare", "set", Some("original"));
        assert_eq!(new_annotation(&spare, false), None);
        let ending = ready_pod("spare", "set", new_annotation(&spare, true).as_deref());
        assert_eq!(new_annotation(&ending, false).as_deref(), Some("original"));

        let original = ready_pod("original", "set", None);
        for (pods, wanted) in [
            ([original.clone(), spare], [true, false]),
            ([original.clone(), ending.clone()], [false, true]),
            ([ready_pod("other", "set", None), ending], [false, false]),
            ([original, ready_pod("released", "other", Some("original"))], [false, false]),
        ] {
            let pairs = SparePairs::among(&pods);
            assert_eq!(pods.each_ref().map(|pod| pairs.is_relieved(pod)), wanted, "{:?}", pods[1].annotations);
        }
    }
}
