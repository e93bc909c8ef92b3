//! Decides which excess pods to delete first.
//! See <https://kubernetes.io/docs/concepts/workloads/controllers/replicaset/>.

use std::cmp::Ordering;
use std::collections::HashMap;
use std::sync::Arc;

use compact_str::CompactString;
use jiff::Timestamp;

use super::spare::plan::{SparePodPlan, StrandedPods};
use crate::pod::SlimPod;

const DELETION_COST: &str = "controller.kubernetes.io/pod-deletion-cost";

/// The `count` least valuable replicas with their spares. One that may be dead goes first, unless a spare makes up for it.
/// `related` is the number of related pods on each node.
pub(super) fn to_delete(
    plan: &SparePodPlan,
    stranded: &StrandedPods,
    related: &HashMap<CompactString, usize>,
    count: usize,
    now: Timestamp,
) -> Vec<Arc<SlimPod>> {
    let mut pods = plan.replicas.clone();
    if count < pods.len() {
        let health = |replica: &Arc<SlimPod>| {
            let serving = plan.serving(replica);
            (!stranded.has(serving), serving.progress())
        };
        pods.sort_by(|a, b| health(a).cmp(&health(b)).then_with(|| compare(a, b, related, now)));
        pods.truncate(count);
    }
    pods.into_iter().flat_map(|replica| plan.with_spares(replica)).collect()
}

/// Smaller means deleted earlier. The criteria and their order are upstream's: unassigned, pending, not ready, lower
/// deletion cost, on the fuller node, ready for a shorter time (in powers of two), more restarts, younger.
fn compare(a: &SlimPod, b: &SlimPod, related: &HashMap<CompactString, usize>, now: Timestamp) -> Ordering {
    let cost = |pod: &SlimPod| pod.annotation(DELETION_COST).and_then(|cost| cost.parse::<i32>().ok()).unwrap_or(0);
    let crowd = |pod: &SlimPod| related.get(&pod.node_name).copied().unwrap_or(0);
    let ready_since = |pod: &SlimPod| pod.ready_changed.filter(|_| pod.is_ready());
    a.progress()
        .cmp(&b.progress())
        .then_with(|| cost(a).cmp(&cost(b)))
        .then_with(|| crowd(b).cmp(&crowd(a)))
        .then_with(|| age(ready_since(a), now).cmp(&age(ready_since(b), now)))
        .then_with(|| b.most_restarts().cmp(&a.most_restarts()))
        .then_with(|| age(a.created, now).cmp(&age(b.created, now)))
        .then_with(|| a.uid.cmp(&b.uid))
}

/// The logarithm of an age. Pods of similar age then count as equal, so that the choice does not always hit the same
/// node. Without a time, a pod counts as the youngest.
fn age(since: Option<Timestamp>, now: Timestamp) -> i32 {
    let Some(since) = since else { return -1 };
    let seconds = u64::try_from(now.as_second() - since.as_second()).unwrap_or(0);
    seconds.checked_ilog2().and_then(|log| i32::try_from(log).ok()).unwrap_or(0)
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn pod(name: &str, node: &str, ready: Option<i64>, cost: i32, restarts: i32, created: i64) -> Arc<SlimPod> {
        let time = |s: i64| Timestamp::from_second(s).unwrap().to_string();
        let condition: Value = match ready {
            Some(at) => json!([{ "type": "Ready", "status": "True", "lastTransitionTime": time(at) }]),
            None => json!([]),
        };
        let pod = json!({
            "metadata": { "name": name, "uid": name, "creationTimestamp": time(created),
                "annotations": { DELETION_COST: cost.to_string() } },
            "spec": { "nodeName": node },
            "status": { "phase": if node.is_empty() { "Pending" } else { "Running" }, "conditions": condition,
                "containerStatuses": [{ "name": "c", "restartCount": restarts }] }
        });
        Arc::new(serde_json::from_value(pod).unwrap())
    }

    #[test]
    fn the_least_useful_goes_first() {
        let pods = vec![
            pod("old-and-ready", "n1", Some(0), 0, 0, 0),
            pod("young-and-ready", "n1", Some(99_000), 0, 0, 98_000),
            pod("expensive", "n1", Some(99_999), 10, 0, 99_000),
            pod("restarted", "n1", Some(0), 0, 5, 0),
            pod("on-the-full-node", "n2", Some(0), 0, 0, 0),
            pod("not-ready", "n1", None, 0, 0, 0),
            pod("unassigned", "", None, 0, 0, 0),
        ];
        let related = HashMap::from([("n1".into(), 1), ("n2".into(), 4)]);
        let wanted = ["unassigned", "not-ready", "on-the-full-node", "young-and-ready", "restarted", "old-and-ready"];
        assert_eq!(doomed(&pods, 0, &related, 6), wanted);
        assert_eq!(doomed(&pods, 1, &related, 1), ["old-and-ready"]);
    }

    /// The first `stranded` pods are on a lost node.
    fn doomed(
        pods: &[Arc<SlimPod>],
        stranded: usize,
        related: &HashMap<CompactString, usize>,
        count: usize,
    ) -> Vec<CompactString> {
        let stranded = StrandedPods::of(&pods[..stranded]);
        let plan = SparePodPlan::of(pods, &stranded, SlimPod::is_ready);
        let order = to_delete(&plan, &stranded, related, count, Timestamp::from_second(100_000).unwrap());
        order.iter().map(|pod| pod.name.clone()).collect()
    }

    #[test]
    fn a_pod_with_a_ready_spare_keeps_its_rank_and_goes_with_that_spare() {
        let mut spare = (*pod("spare", "n2", Some(0), 0, 0, 0)).clone();
        spare.annotations = [(failover::spare::SPARE_FOR.into(), "original".into())].into();
        let spare = Arc::new(spare);
        // When the original and another pod became ready, and the cost of that pod.
        for (original, other, cost, wanted) in [
            (Some(0), Some(0), -1, &["other"][..]),
            (Some(0), Some(0), 1, &["spare", "original"]),
            (None, Some(0), -1, &["spare", "original"]),
            (None, None, 1, &["other"]),
        ] {
            let pods = [pod("original", "n1", original, 0, 0, 0), spare.clone(), pod("other", "n3", other, cost, 0, 0)];
            assert_eq!(doomed(&pods, 1, &HashMap::new(), 1), wanted, "{original:?} {other:?} {cost}");
        }
    }

    #[test]
    fn restarts_of_main_containers_outweigh_those_of_sidecars() {
        let mut flaky_sidecar = (*pod("a", "n1", None, 0, 9, 0)).clone();
        flaky_sidecar.containers[0].init = true;
        assert!(
            compare(&pod("b", "n1", None, 0, 1, 0), &flaky_sidecar, &HashMap::new(), Timestamp::UNIX_EPOCH).is_lt()
        );
    }
}
