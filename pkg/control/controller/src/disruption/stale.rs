//! Resets the condition `DisruptionTarget` of pods that were to be disrupted but still run.

use std::sync::Arc;
use std::time::Duration;

use apimachinery::stored_time::credible;
use client::{Api, Cached as _, Informer, ObjectChange, ObjectKey, WorkQueue};
use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::core::v1::Pod;
use kube::api::{Patch, PatchParams};
use serde_json::{Value, json};

use crate::pod::SlimPod;
use crate::skeleton::{ControllerContext, ControllerTasks, ignore_not_found};

const NAME: &str = "stale_pod_disruption";
const CONDITION: &str = "DisruptionTarget";
/// The condition's author deletes the pod right afterwards. After this time, that will not happen any more.
const STALE_AFTER: SignedDuration = SignedDuration::from_secs(120);

/// Adds a task to the controller that follows the pods.
pub(super) fn start(tasks: &mut ControllerTasks, context: &ControllerContext, pods: &Informer<SlimPod>) {
    let queue: WorkQueue<ObjectKey> = WorkQueue::new(NAME);
    tasks.feed(pods, {
        let queue = queue.clone();
        let context = context.clone();
        move |change: &ObjectChange<SlimPod>| {
            if change.new.as_ref().is_some_and(|pod| left(pod, context.now()).is_some()) {
                queue.add(change.key.clone());
            }
        }
    });
    let shared = Arc::new((context.clone(), pods.store()));
    tasks.work_with(NAME, &queue, 1, &shared, |shared, key| async move {
        let Some(pod) = shared.1.get_key(&key) else { return Ok(None) };
        match left(&pod, shared.0.now()) {
            Some(Duration::ZERO) => {}
            wait => return Ok(wait),
        }
        // The UID protects a later pod of the same name.
        let condition = json!({
            "type": CONDITION, "status": "False", "reason": Value::Null, "message": Value::Null,
            "lastTransitionTime": apimachinery::time::now_rfc3339(),
        });
        let patch = json!({ "metadata": { "uid": pod.uid }, "status": { "conditions": [condition] } });
        let api: Api<Pod> = Api::namespaced(shared.0.client.clone(), &pod.namespace);
        let written = api.patch_status(pod.name(), &PatchParams::default(), &Patch::Strategic(&patch)).await;
        Ok(ignore_not_found(written).map(|()| None)?)
    });
}

/// How long the condition may still stay; `None` if there is nothing to reset. The kubelet takes its own time with pods
/// that it terminates.
fn left(pod: &SlimPod, now: Timestamp) -> Option<Duration> {
    let condition = pod.condition(CONDITION).filter(|condition| condition.status == "True")?;
    if !pod.is_active() || condition.reason == "TerminationByKubelet" {
        return None;
    }
    let since = pod.disruption_changed.map_or(STALE_AFTER, |changed| now.duration_since(credible(changed, now)));
    Some(Duration::try_from(STALE_AFTER - since).unwrap_or_default())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_pod_that_goes_on_is_no_target_any_more() {
        let pod = |phase: &str, reason: &str, deleted: Value| -> SlimPod {
            let condition = json!({ "type": CONDITION, "status": "True", "reason": reason, "lastTransitionTime": "2026-01-01T00:00:00Z" });
            let status = json!({ "phase": phase, "conditions": [condition] });
            serde_json::from_value(json!({ "metadata": { "deletionTimestamp": deleted }, "status": status })).unwrap()
        };
        let at = |s: i64| "2026-01-01T00:00:00Z".parse::<Timestamp>().unwrap() + SignedDuration::from_secs(s);
        let evicted = pod("Running", "EvictionByEvictionAPI", Value::Null);
        assert_eq!(left(&evicted, at(30)), Some(Duration::from_secs(90)));
        assert_eq!(left(&evicted, at(500)), Some(Duration::ZERO));
        assert_eq!(left(&pod("Running", "EvictionByEvictionAPI", "2026-01-01T00:00:00Z".into()), at(500)), None);
        assert_eq!(left(&pod("Failed", "EvictionByEvictionAPI", Value::Null), at(500)), None);
        assert_eq!(left(&pod("Running", "TerminationByKubelet", Value::Null), at(500)), None);
    }
}
