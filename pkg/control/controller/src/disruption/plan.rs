//! Calculates the status of a budget, without I/O.
//! See <https://kubernetes.io/docs/concepts/workloads/pods/disruptions/>.

use std::collections::BTreeMap;
use std::sync::Arc;

use apimachinery::stored_time::credible;
use jiff::Timestamp;
use k8s_openapi::api::policy::v1::{PodDisruptionBudget, PodDisruptionBudgetStatus};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{Condition, LabelSelector, Time};
use k8s_openapi::apimachinery::pkg::util::intstr::IntOrString;

use crate::pod::SlimPod;
use crate::scaled::scaled;
use crate::spare_pairs::SparePairs;
use crate::status::count;

const CONDITION: &str = "DisruptionAllowed";
/// A granted eviction counts against the budget until the pod is being deleted, or for at most this long.
pub(super) const GRANTED_SECONDS: i64 = 120;

/// Whether the budget depends on the size of workloads, or only on the existing pods.
pub(super) fn counts_workloads(budget: &PodDisruptionBudget) -> bool {
    let spec = budget.spec.as_ref();
    spec.is_some_and(|spec| {
        spec.max_unavailable.is_some() || matches!(spec.min_available, Some(IntOrString::String(_)))
    })
}

/// `total` is the size of the workloads, for budgets that depend on it. A pod that `may_be_dead` is not healthy, or a drain
/// could take the last live one. An original and its spare count once, as one of them will go.
pub(super) fn status(
    budget: &PodDisruptionBudget,
    pods: &[Arc<SlimPod>],
    may_be_dead: impl Fn(&SlimPod) -> bool,
    total: i32,
    now: Timestamp,
) -> PodDisruptionBudgetStatus {
    let spec = budget.spec.as_ref();
    let (expected, desired) =
        match (spec.and_then(|s| s.max_unavailable.as_ref()), spec.and_then(|s| s.min_available.as_ref())) {
            (Some(max), _) => (total, (total - scaled(max, total, true)).max(0)),
            (None, Some(IntOrString::Int(min))) => (count(pods.len()), *min),
            (None, Some(min)) => (total, scaled(min, total, true)),
            (None, None) => (0, 0),
        };
    let current = budget.status.clone().unwrap_or_default();
    let granted: BTreeMap<String, Time> = pods
        .iter()
        .filter(|pod| !pod.is_deleting())
        .filter_map(|pod| Some((pod.name.to_string(), granted(budget, pod)?)))
        .filter(|(_, at)| !is_overdue(*at, now))
        .map(|(name, at)| (name, Time(at)))
        .collect();
    let pairs = SparePairs::among(pods);
    let healthy =
        |pod: &&Arc<SlimPod>| pod.is_ready() && !pod.is_deleting() && !granted.contains_key(pod.name.as_str());
    let healthy = count(pods.iter().filter(healthy).filter(|pod| !may_be_dead(pod) && !pairs.is_relieved(pod)).count());
    let allowed = if expected <= 0 { 0 } else { (healthy - desired).max(0) };
    let mut status = PodDisruptionBudgetStatus {
        current_healthy: Some(healthy),
        desired_healthy: Some(desired),
        expected_pods: Some(expected),
        disruptions_allowed: Some(allowed),
        disrupted_pods: (!granted.is_empty()).then_some(granted),
        observed_generation: budget.metadata.generation,
        conditions: current.conditions,
    };
    let (value, reason) = if allowed > 0 { ("True", "SufficientPods") } else { ("False", "InsufficientPods") };
    set_condition(&mut status, value, reason, "", now);
    status
}

/// When the eviction of a pod was granted, if it was.
fn granted(budget: &PodDisruptionBudget, pod: &SlimPod) -> Option<Timestamp> {
    budget.status.as_ref()?.disrupted_pods.as_ref()?.get(pod.name.as_str()).map(|at| at.0)
}

fn is_overdue(granted: Timestamp, now: Timestamp) -> bool {
    credible(granted, now).as_second() + GRANTED_SECONDS <= now.as_second()
}

/// Pods whose eviction was granted but that still exist.
pub(super) fn not_deleted<'a>(
    budget: &'a PodDisruptionBudget,
    pods: &'a [Arc<SlimPod>],
    now: Timestamp,
) -> impl Iterator<Item = &'a Arc<SlimPod>> {
    pods.iter().filter(move |pod| !pod.is_deleting() && granted(budget, pod).is_some_and(|at| is_overdue(at, now)))
}

/// If the budget cannot be calculated, it allows no disruptions.
pub(super) fn failed(budget: &PodDisruptionBudget, message: &str, now: Timestamp) -> PodDisruptionBudgetStatus {
    let mut status = budget.status.clone().unwrap_or_default();
    status.disruptions_allowed = Some(0);
    set_condition(&mut status, "False", "SyncFailed", message, now);
    status
}

fn set_condition(status: &mut PodDisruptionBudgetStatus, value: &str, reason: &str, message: &str, now: Timestamp) {
    let generation = status.observed_generation;
    let conditions = status.conditions.get_or_insert_default();
    let old = conditions.iter().find(|condition| condition.type_ == CONDITION);
    let kept = old.filter(|old| old.status == value).map(|old| old.last_transition_time.clone());
    let condition = Condition {
        type_: CONDITION.into(),
        status: value.into(),
        reason: reason.into(),
        message: message.into(),
        last_transition_time: kept.unwrap_or(Time(now)),
        observed_generation: generation,
    };
    conditions.retain(|condition| condition.type_ != CONDITION);
    conditions.push(condition);
}

/// Event text about pods without a workload.
pub(super) fn unmanaged_text(selector: Option<&LabelSelector>) -> String {
    format!(
        "Pods selected by this PodDisruptionBudget (selector: {}) were found to be unmanaged. As a result, the status of \
         the PDB cannot be calculated correctly, which may result in undefined behavior. To account for these pods \
         please set \".spec.minAvailable\" field of the PDB to an integer value.",
        selector.map_or_else(|| "nil".to_owned(), selector_text)
    )
}

/// A selector as Go prints it.
fn selector_text(selector: &LabelSelector) -> String {
    let labels = selector.match_labels.iter().flatten().map(|(key, value)| format!("{key}: {value},"));
    let expressions = selector.match_expressions.iter().flatten().map(|requirement| {
        let values = requirement.values.as_deref().unwrap_or_default().join(" ");
        let key = &requirement.key;
        let operator = &requirement.operator;
        format!("LabelSelectorRequirement{{Key:{key},Operator:{operator},Values:[{values}],}},")
    });
    format!(
        "&LabelSelector{{MatchLabels:map[string]string{{{}}},MatchExpressions:[]LabelSelectorRequirement{{{}}},}}",
        labels.collect::<String>(),
        expressions.collect::<String>()
    )
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn budget(spec: Value, status: Value) -> PodDisruptionBudget {
        serde_json::from_value(json!({ "metadata": { "name": "b", "generation": 1 }, "spec": spec, "status": status }))
            .unwrap()
    }

    fn pods(ready: usize, all: usize) -> Vec<Arc<SlimPod>> {
        let pod = |i: usize| {
            let ready = if i < ready { "True" } else { "False" };
            let pod = json!({ "metadata": { "name": format!("p{i}") }, "status": { "conditions": [{ "type": "Ready", "status": ready }] } });
            Arc::new(serde_json::from_value(pod).unwrap())
        };
        (0..all).map(pod).collect()
    }

    #[test]
    fn budgets() {
        let now = Timestamp::UNIX_EPOCH;
        for (spec, ready, all, workloads, wanted) in [
            (json!({ "minAvailable": 2 }), 3, 3, 3, (3, 2, 1)),
            (json!({ "minAvailable": 2 }), 2, 3, 3, (3, 2, 0)),
            (json!({ "minAvailable": "50%" }), 5, 5, 5, (5, 3, 2)),
            (json!({ "maxUnavailable": 1 }), 3, 3, 4, (4, 3, 0)),
            (json!({ "maxUnavailable": "30%" }), 10, 10, 10, (10, 7, 3)),
            (json!({ "minAvailable": 0 }), 0, 0, 0, (0, 0, 0)),
        ] {
            let status = status(&budget(spec.clone(), Value::Null), &pods(ready, all), |_| false, workloads, now);
            let seen =
                (status.expected_pods.unwrap(), status.desired_healthy.unwrap(), status.disruptions_allowed.unwrap());
            assert_eq!(seen, wanted, "{spec}");
        }
    }

    #[test]
    fn a_failure_leaves_what_was_observed() {
        let known = json!({ "disruptionsAllowed": 2, "observedGeneration": 0, "currentHealthy": 3 });
        let status = failed(&budget(json!({ "maxUnavailable": 1 }), known), "why", Timestamp::UNIX_EPOCH);
        let condition = &status.conditions.as_ref().unwrap()[0];
        assert_eq!((condition.reason.as_str(), condition.message.as_str()), ("SyncFailed", "why"));
        assert_eq!((status.disruptions_allowed, status.observed_generation), (Some(0), Some(0)));
    }

    #[test]
    fn selectors_are_printed_as_go_does() {
        let selector = json!({ "matchLabels": { "a": "b" }, "matchExpressions": [{ "key": "c", "operator": "In", "values": ["d", "e"] }] });
        let text = selector_text(&serde_json::from_value(selector).unwrap());
        let expressions = "[]LabelSelectorRequirement{LabelSelectorRequirement{Key:c,Operator:In,Values:[d e],},}";
        assert_eq!(
            text,
            format!("&LabelSelector{{MatchLabels:map[string]string{{a: b,}},MatchExpressions:{expressions},}}")
        );
    }

    #[test]
    fn a_granted_eviction_counts_until_the_pod_goes_or_time_is_up() {
        let granted = budget(
            json!({ "minAvailable": 1 }),
            json!({ "disruptedPods": { "p0": "2026-01-01T00:00:00Z", "gone": "2026-01-01T00:00:00Z" } }),
        );
        let at = |s: i64| "2026-01-01T00:00:00Z".parse::<Timestamp>().unwrap() + jiff::SignedDuration::from_secs(s);
        let during = status(&granted, &pods(2, 2), |_| false, 2, at(60));
        assert_eq!((during.current_healthy, during.disruptions_allowed), (Some(1), Some(0)));
        assert_eq!(during.disrupted_pods.unwrap().len(), 1);
        assert_eq!(not_deleted(&granted, &pods(2, 2), at(60)).count(), 0);
        assert_eq!(status(&granted, &pods(2, 2), |_| false, 2, at(121)).disruptions_allowed, Some(1));
        assert!(not_deleted(&granted, &pods(2, 2), at(121)).all(|pod| pod.name == "p0"));
    }
}
