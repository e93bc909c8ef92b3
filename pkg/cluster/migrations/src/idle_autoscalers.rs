//! An autoscaler of 0.3.0 has not noted that it took the last replica away itself. Without that condition, its workload
//! would count as turned off by a person, and never start again.

use serde_json::{Value, json};

pub(crate) const PREFIX: &str = "/registry/autoscaling/horizontalpodautoscalers/";
const SCALED_TO_ZERO: &str = "ScaledToZero";

/// Returns the autoscaler with the condition, or `None` if it needs none.
pub(crate) fn mark(mut autoscaler: Value) -> Option<Value> {
    let status = autoscaler.get_mut("status")?;
    let time = status["lastScaleTime"].as_str()?.to_owned();
    let mut conditions = status["conditions"].as_array().cloned().unwrap_or_default();
    let is_settled = conditions.iter().any(|it| it["type"] == SCALED_TO_ZERO || it["reason"] == "ScalingDisabled");
    if is_settled || status["desiredReplicas"].as_i64().is_some_and(|replicas| replicas != 0) {
        return None;
    }

    conditions
        .push(json!({"type": SCALED_TO_ZERO, "status": "True", "reason": SCALED_TO_ZERO, "lastTransitionTime": time}));
    status["conditions"] = conditions.into();
    Some(autoscaler)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn scaled_to(replicas: u32, reason: &str) -> Value {
        let conditions = [json!({"type": "ScalingActive", "reason": reason})];
        json!({"status": {"lastScaleTime": "2030-01-31T14:05:00Z", "desiredReplicas": replicas, "conditions": conditions}})
    }

    #[test]
    fn only_an_autoscalers_own_zero_is_marked_and_only_once() {
        let marked = mark(scaled_to(0, "ValidMetricFound")).unwrap();
        assert_eq!(marked["status"]["conditions"][1]["type"], SCALED_TO_ZERO);
        assert_eq!(marked["status"]["conditions"][1]["status"], "True");

        let unused = json!({"status": {"desiredReplicas": 0}});
        for kept in [marked, unused, scaled_to(2, "ValidMetricFound"), scaled_to(0, "ScalingDisabled")] {
            assert_eq!(mark(kept), None);
        }
    }
}
