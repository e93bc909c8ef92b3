//! The condition of a DeviceTaintRule, which tells how many pods it ends.

use client::Api;
use k8s_openapi::api::resource::v1::DeviceTaintRule;
use kube::api::{Patch, PatchParams};
use serde_json::json;

use crate::skeleton::{ControllerContext, Error, ignore_not_found};

const CONDITION: &str = "EvictionInProgress";

/// What a rule selects now.
#[derive(Debug, Default)]
pub struct PendingEvictions {
    pub pods: usize,
    pub namespaces: usize,
    /// Devices in ResourceSlices.
    pub published: usize,
    pub allocated: usize,
}

fn count(number: usize, one: &str, many: &str) -> String {
    format!("{number} {}", if number == 1 { one } else { many })
}

/// Returns the condition's status, reason and message.
fn describe(effect: &str, pending: &PendingEvictions, evicted: usize) -> (bool, &'static str, String) {
    let pods = |one, many| {
        let namespaces = count(pending.namespaces, "namespace", "different namespaces");
        format!("{} in {namespaces}", count(pending.pods, one, many))
    };
    let (is_true, reason, mut message) = match effect {
        "NoExecute" if pending.pods > 0 => {
            (true, "PodsPendingEviction", format!("{}.", pods("pod needs to be evicted", "pods need to be evicted")))
        }
        "NoExecute" if evicted > 0 => (false, "Completed", String::new()),
        "NoExecute" => (false, "NotStarted", String::new()),
        "None" => {
            let published = count(pending.published, "published device", "published devices");
            let allocated = count(pending.allocated, "allocated device", "allocated devices");
            let pods = pods("pod would be evicted", "pods would be evicted");
            let text = format!(
                "{published} selected. {allocated} selected. {pods} if the effect was NoExecute. This information will \
                 not be updated again. Recreate the DeviceTaintRule to trigger an update."
            );
            (false, "NoEffect", text)
        }
        _ => (false, "OtherEffect", "Eviction only happens for the NoExecute effect.".to_owned()),
    };
    if evicted > 0 {
        let separator = if message.is_empty() { "" } else { " " };
        message += &format!("{separator}{} evicted since starting the controller.", count(evicted, "pod", "pods"));
    }
    (is_true, reason, message)
}

/// Writes the condition if it differs.
pub async fn write(
    context: &ControllerContext,
    rule: &DeviceTaintRule,
    pending: &PendingEvictions,
    evicted: usize,
) -> Result<(), Error> {
    let (is_true, reason, message) = describe(&rule.spec.taint.effect, pending, evicted);
    let status = if is_true { "True" } else { "False" };
    let mut conditions = rule.status.iter().flat_map(|status| status.conditions.iter().flatten());
    let old = conditions.find(|condition| condition.type_ == CONDITION);
    let generation = rule.metadata.generation;
    if old.is_some_and(|old| {
        (old.status.as_str(), old.reason.as_str(), &old.message) == (status, reason, &message)
            && old.observed_generation == generation
    }) {
        return Ok(());
    }
    let unchanged = old.filter(|old| old.status == status).map(|old| json!(old.last_transition_time));
    let condition = json!({
        "type": CONDITION, "status": status, "reason": reason, "message": message, "observedGeneration": generation,
        "lastTransitionTime": unchanged.unwrap_or_else(|| apimachinery::time::now_rfc3339().into()),
    });
    let patch = json!({ "metadata": { "uid": rule.metadata.uid }, "status": { "conditions": [condition] } });
    let name = rule.metadata.name.as_deref().unwrap_or_default();
    let api: Api<DeviceTaintRule> = Api::all(context.client.clone());
    ignore_not_found(api.patch_status(name, &PatchParams::default(), &Patch::Strategic(patch)).unread().await)?;
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_condition_tells_about_pods() {
        let pending = |pods, namespaces| PendingEvictions { pods, namespaces, published: 1, allocated: 2 };
        for (effect, pending, evicted, expected) in [
            ("NoExecute", pending(0, 0), 0, (false, "NotStarted", "")),
            ("NoExecute", pending(1, 1), 0, (true, "PodsPendingEviction", "1 pod needs to be evicted in 1 namespace.")),
            (
                "NoExecute",
                pending(3, 2),
                1,
                (
                    true,
                    "PodsPendingEviction",
                    "3 pods need to be evicted in 2 different namespaces. 1 pod evicted since starting the controller.",
                ),
            ),
            ("NoExecute", pending(0, 0), 2, (false, "Completed", "2 pods evicted since starting the controller.")),
            ("NoSchedule", pending(1, 1), 0, (false, "OtherEffect", "Eviction only happens for the NoExecute effect.")),
            (
                "None",
                pending(1, 1),
                0,
                (
                    false,
                    "NoEffect",
                    "1 published device selected. 2 allocated devices selected. 1 pod would be evicted in 1 namespace if \
                     the effect was NoExecute. This information will not be updated again. Recreate the DeviceTaintRule \
                     to trigger an update.",
                ),
            ),
        ] {
            let (is_true, reason, message) = describe(effect, &pending, evicted);
            assert_eq!((is_true, reason, message.as_str()), expected);
        }
    }
}
