//! Decides which of the pods that nodes have refused keep their places for now, without I/O. See [`crate::failed_pods`].

use std::cmp::Reverse;
use std::sync::Arc;
use std::time::Duration;

use failover::spare::SPARE_FOR;

use crate::pod::SlimPod;

#[derive(Default)]
pub struct RefusedPodPlan {
    /// Each stands for a missing replica or spare.
    pub kept: Vec<Arc<SlimPod>>,
    pub doomed: Vec<Arc<SlimPod>>,
    /// The replicas to create now.
    pub missing: usize,
    /// The replicas that get a spare now.
    pub uncovered: Vec<Arc<SlimPod>>,
    /// When the first delay ends.
    pub again: Option<Duration>,
}

impl RefusedPodPlan {
    /// `left` gives the delay of a refused pod. One that stands for nothing has none, so it cannot delay the successor of a
    /// pod that is evicted later.
    pub fn of(
        mut refused: Vec<Arc<SlimPod>>,
        missing: usize,
        uncovered: &[Arc<SlimPod>],
        left: impl Fn(&SlimPod) -> Duration,
    ) -> Self {
        let mut plan = Self { missing, uncovered: uncovered.to_vec(), ..Self::default() };
        let mut places = missing;
        refused.sort_by_key(|pod| Reverse(pod.created));

        for pod in refused {
            let original = pod.annotation(SPARE_FOR).map(|name| plan.uncovered.iter().position(|it| it.name == name));
            let has_place = original.map_or(places > 0, |index| index.is_some());
            places -= usize::from(has_place && original.is_none());

            let wait = if has_place { left(&pod) } else { Duration::ZERO };
            if wait.is_zero() {
                plan.doomed.push(pod);
                continue;
            }

            match original.flatten() {
                Some(index) => drop(plan.uncovered.remove(index)),
                None => plan.missing -= 1,
            }
            plan.again = Some(plan.again.map_or(wait, |again| again.min(wait)));
            plan.kept.push(pod);
        }
        plan
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// `spare:original` is a spare. Later ones are newer.
    fn pods(names: &str) -> Vec<Arc<SlimPod>> {
        let pod = |(name, second): (&str, i64)| SlimPod {
            name: name.into(),
            created: jiff::Timestamp::from_second(second).ok(),
            annotations: name.split_once(':').map(|(_, of)| (SPARE_FOR.into(), of.into())).into_iter().collect(),
            ..SlimPod::default()
        };
        names.split_whitespace().zip(0..).map(pod).map(Arc::new).collect()
    }

    #[test]
    fn a_refused_pod_keeps_only_its_own_place() {
        // The refused pods, the missing replicas and the uncovered ones; then the doomed pods, and what is created.
        for (refused, missing, uncovered, wanted) in [
            ("a", 1, "", ("", 0, "")),
            ("due", 1, "", ("due", 1, "")),
            ("a", 2, "", ("", 1, "")),
            ("a b c", 1, "", ("b a", 0, "")),
            ("a due", 1, "", ("due a", 1, "")),
            ("a", 0, "", ("a", 0, "")),
            ("s:x", 0, "x y", ("", 0, "y")),
            ("s:x t:x", 0, "x", ("s:x", 0, "")),
            ("due:x", 0, "x", ("due:x", 0, "x")),
            ("s:evicted", 1, "", ("s:evicted", 1, "")),
        ] {
            let left = |pod: &SlimPod| Duration::from_secs(u64::from(!pod.name.starts_with("due")));
            let plan = RefusedPodPlan::of(pods(refused), missing, &pods(uncovered), left);
            let names = |pods: &[Arc<SlimPod>]| pods.iter().map(|pod| &*pod.name).collect::<Vec<_>>().join(" ");
            assert_eq!((&*names(&plan.doomed), plan.missing, &*names(&plan.uncovered)), wanted, "{refused}");
            assert_eq!(plan.again.is_some(), !plan.kept.is_empty());
        }
    }
}
