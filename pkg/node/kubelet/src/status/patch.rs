//! The patch that brings the server's copy of a pod's status in line with the node's. Pure.

use jiff::Timestamp;
use k8s_openapi::api::core::v1::{Pod, PodCondition, PodStatus};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use kubelet_base::pod::PodExt as _;
use serde_json::{Map, Value, json};

use super::conditions::{OWNED, PASSING, SCHEDULED, is_added_by_kubelet};

/// Fields that controllers and the scheduler write.
const OF_OTHERS: [&str; 4] = [
    "resourceClaimStatuses",
    "extendedResourceClaimStatus",
    "nodeAllocatableResourceClaimStatuses",
    "nominatedNodeName",
];
/// Fields that never change once they are set.
const SET_ONCE: [&str; 2] = ["qosClass", "startTime"];
/// The same for a pod that has ended.
const FINAL: [&str; 3] = ["phase", "reason", "message"];

/// A strategic merge patch that applies only to this version of `observed`; `None` if nothing differs.
pub fn patch(observed: &Pod, wanted: &PodStatus, now: Timestamp) -> Option<Value> {
    let has_ended = observed.is_terminal() && !observed.is_mirror();
    if has_ended && !matches!(wanted.phase.as_deref(), Some("Failed" | "Succeeded")) {
        // The worker is about to stop the pod.
        return None;
    }
    let tree = |status: Option<&PodStatus>| match serde_json::to_value(status) {
        Ok(Value::Object(map)) => map,
        _ => Map::new(),
    };
    let old = tree(observed.status.as_ref());
    let new = tree(Some(wanted));
    let is_fixed =
        |field: &str| old.contains_key(field) && (SET_ONCE.contains(&field) || has_ended && FINAL.contains(&field));
    let is_ours = |field: &str| field != "conditions" && !OF_OTHERS.contains(&field) && !is_fixed(field);
    let mut changes = Map::new();
    for field in old.keys().chain(new.keys()).filter(|field| is_ours(field) && old.get(*field) != new.get(*field)) {
        changes.insert(field.clone(), merged_list(field, old.get(field), new.get(field).unwrap_or(&Value::Null)));
    }
    let present = observed.status.as_ref().and_then(|status| status.conditions.as_deref()).unwrap_or_default();
    let conditions = changed_conditions(present, wanted.conditions.as_deref().unwrap_or_default(), now);
    if !conditions.is_empty() {
        changes.insert("conditions".to_owned(), Value::Array(conditions));
    }
    let metadata = json!({"uid": observed.uid(), "resourceVersion": observed.metadata.resource_version});
    (!changes.is_empty()).then(|| json!({"metadata": metadata, "status": changes}))
}

/// A strategic merge patch merges these lists by address, so removed entries must be deleted explicitly.
fn merged_list(field: &str, old: Option<&Value>, new: &Value) -> Value {
    let (Value::Array(items), true) = (new, field == "podIPs" || field == "hostIPs") else {
        return new.clone();
    };
    let gone = old.and_then(Value::as_array).into_iter().flatten().filter(|entry| !items.contains(entry));
    let deletions = gone.map(|entry| json!({"$patch": "delete", "ip": entry.get("ip")}));
    Value::Array(items.iter().cloned().chain(deletions).collect())
}

fn changed_conditions(old: &[PodCondition], new: &[PodCondition], now: Timestamp) -> Vec<Value> {
    let is_passing = |c: &PodCondition| PASSING.contains(&c.type_.as_str());
    let over = old.iter().filter(|c| is_passing(c) && new.iter().all(|wanted| wanted.type_ != c.type_));
    let removal = over.map(|c| json!({"type": c.type_, "$patch": "delete"}));
    let changed = new.iter().filter_map(|wanted| {
        let present = old.iter().find(|c| c.type_ == wanted.type_);
        // Another writer's reason for a disruption stays.
        let is_free = wanted.type_ == SCHEDULED || present.is_none_or(|present| present.status != "True");
        let is_ours =
            OWNED.contains(&wanted.type_.as_str()) || is_passing(wanted) || is_added_by_kubelet(wanted) && is_free;
        is_ours.then(|| changed_condition(present, wanted.clone(), now))?
    });
    changed.chain(removal).collect()
}

fn changed_condition(present: Option<&PodCondition>, mut wanted: PodCondition, now: Timestamp) -> Option<Value> {
    // The server has seen a transition that the node has not. Its time must not go back.
    if let Some(present) = present.filter(|present| present.last_transition_time > wanted.last_transition_time) {
        let is_same = present.status == wanted.status;
        wanted.last_transition_time = if is_same { present.last_transition_time.clone() } else { Some(Time(now)) };
    }
    let mut wanted = json!(wanted);
    if wanted == json!(present) {
        return None;
    }
    // Fields of the previous condition must not remain.
    for field in ["reason", "message"] {
        wanted.as_object_mut()?.entry(field).or_insert(Value::Null);
    }
    Some(wanted)
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOW: &str = "2026-01-03T00:00:00Z";

    fn changes(observed: &Value, wanted: &Value) -> Option<Value> {
        let pod = json!({"metadata": {"uid": "u", "resourceVersion": "7"}, "status": observed});
        let wanted = serde_json::from_value(wanted.clone()).expect("a status");
        let sent = patch(&serde_json::from_value(pod.clone()).expect("a pod"), &wanted, NOW.parse().expect("a time"))?;
        assert_eq!(sent["metadata"], pod["metadata"]);
        Some(sent["status"].clone())
    }

    #[test]
    fn only_changes_are_sent_and_foreign_conditions_stay() {
        let old = json!({"phase": "Pending", "message": "m", "resourceClaimStatuses": [{"name": "c"}],
            "podIPs": [{"ip": "1.1.1.1"}], "conditions": [{"type": "PodScheduled", "status": "True"},
            {"type": "Ready", "status": "False", "reason": "ContainersNotReady"}]});
        let new = json!({"phase": "Running", "podIPs": [{"ip": "1.2.3.4"}], "conditions": [
            {"type": "Ready", "status": "True"}, {"type": "PodScheduled", "status": "False"},
            {"type": "example.com/removed", "status": "True"}]});
        let expected = json!({
            "phase": "Running", "message": null, "podIPs": [{"ip": "1.2.3.4"}, {"$patch": "delete", "ip": "1.1.1.1"}],
            "conditions": [{"type": "Ready", "status": "True", "reason": null, "message": null}]});
        assert_eq!(changes(&old, &new), Some(expected));
        assert_eq!(changes(&new, &new), None);
    }

    #[test]
    fn a_corrected_condition_changes_now_and_once() {
        let ready = |status, at| json!({"conditions": [{"type": "Ready", "status": status, "lastTransitionTime": at}]});
        let wanted = ready("True", "2026-01-01T00:00:00Z");
        let sent = changes(&ready("False", "2026-01-02T00:00:00Z"), &wanted).expect("a patch");
        assert_eq!(sent["conditions"][0]["lastTransitionTime"], NOW);
        assert_eq!(changes(&ready("True", NOW), &wanted), None);
    }

    #[test]
    fn a_final_phase_stays() {
        for phase in ["Running", "Succeeded"] {
            assert_eq!(changes(&json!({"phase": "Failed", "reason": "Lost"}), &json!({"phase": phase})), None);
        }
    }
}
