//! Plans the order in which pods stop when the machine shuts down, and their grace periods. Pure.

use std::sync::Arc;
use std::time::Duration;

use k8s_openapi::api::core::v1::Pod;
use kubelet_base::pod::PodExt as _;
use kubelet_base::settings::ShutdownGrace;
use pod_rules::priority::is_critical_priority;

/// Pods that stop together.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ShutdownGroup {
    /// After this time the next group starts, even if some pods of this one are still running.
    pub limit: Duration,
    /// The uid and the grace period of each pod.
    pub pods: Vec<(String, Duration)>,
}

/// Returns the groups in order. A pod's own grace period is limited by that of its group. A group without pods takes no
/// time; the pods of a group without time are killed.
pub fn groups(pods: &[Arc<Pod>], grace: ShutdownGrace) -> Vec<ShutdownGroup> {
    let (last, first): (Vec<_>, Vec<_>) = pods.iter().partition(|pod| is_critical_priority(pod.pod_spec().priority));
    let group = |pods: Vec<&Arc<Pod>>, limit: Duration| ShutdownGroup {
        limit,
        pods: pods.iter().map(|pod| (pod.uid().to_owned(), pod.grace_period().min(limit))).collect(),
    };
    let groups = [group(first, grace.total.saturating_sub(grace.critical)), group(last, grace.critical)];
    groups.into_iter().filter(|group| !group.pods.is_empty()).collect()
}

/// Whether a pod that was stopped with the machine starts again with it. Except after a pause, pods of a controller do
/// not, because their replacements may already run elsewhere.
pub fn returns(pod: &Pod, is_pause: bool) -> bool {
    let is_controlled = pod.metadata.owner_references.iter().flatten().any(|owner| owner.controller == Some(true));
    match pod.pod_spec().restart_policy.as_deref().unwrap_or("Always") {
        "Always" => is_pause || !is_controlled,
        "OnFailure" => is_pause,
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    const CRITICAL: i32 = pod_rules::priority::SYSTEM_CLUSTER_CRITICAL.1;

    fn pod(uid: &str, priority: Option<i32>, grace: i64) -> Arc<Pod> {
        let pod = json!({"metadata": {"uid": uid},
            "spec": {"priority": priority, "terminationGracePeriodSeconds": grace, "containers": []}});
        Arc::new(serde_json::from_value(pod).expect("a pod"))
    }

    #[test]
    fn pods_that_nobody_replaces_return() {
        let pod = |owner: Option<bool>, policy: &str| -> Pod {
            let owners = owner.map(|controller| {
                json!([{"apiVersion": "v1", "kind": "X", "name": "x", "uid": "x", "controller": controller}])
            });
            let pod = json!({"metadata": {"ownerReferences": owners},
                "spec": {"restartPolicy": policy, "containers": []}});
            serde_json::from_value(pod).expect("a pod")
        };
        // The owner, the policy, and whether the pod returns after a shutdown and after a pause.
        for (owner, policy, wanted) in [
            (None, "Always", [true, true]),
            (Some(false), "Always", [true, true]),
            (Some(true), "Always", [false, true]),
            (None, "OnFailure", [false, true]),
            (None, "Never", [false, false]),
        ] {
            assert_eq!(
                [false, true].map(|is_pause| returns(&pod(owner, policy), is_pause)),
                wanted,
                "{owner:?} {policy}"
            );
        }
    }

    #[test]
    fn critical_pods_end_last_and_nobody_has_more_than_the_group() {
        let low = pod("low", Some(-5), 1);
        let plain = pod("plain", None, 5);
        let slow = pod("slow", Some(10), 300);
        let almost = pod("almost", Some(CRITICAL - 1), 30);
        let critical = pod("critical", Some(CRITICAL), 30);
        let node = pod("node", Some(CRITICAL + 1000), 4);
        let all = [node.clone(), low.clone(), plain.clone(), critical.clone(), slow.clone(), almost.clone()];
        type Case<'a> = (&'a str, &'a [Arc<Pod>], (u64, u64), &'a [(u64, &'a [(&'a str, u64)])]);
        let cases: &[Case<'_>] = &[
            ("no pods", &[], (30, 10), &[]),
            ("only plain ones", &[plain.clone(), slow.clone()], (30, 10), &[(20, &[("plain", 5), ("slow", 20)])]),
            (
                "only critical ones wait for nobody",
                std::slice::from_ref(&critical),
                (30, 10),
                &[(10, &[("critical", 10)])],
            ),
            (
                "both",
                &all,
                (30, 10),
                &[
                    (20, &[("low", 1), ("plain", 5), ("slow", 20), ("almost", 20)]),
                    (10, &[("node", 4), ("critical", 10)]),
                ],
            ),
            (
                "all the time is for critical ones",
                &all[2..4],
                (10, 10),
                &[(0, &[("plain", 0)]), (10, &[("critical", 10)])],
            ),
            ("none is", &all[2..4], (10, 0), &[(10, &[("plain", 5)]), (0, &[("critical", 0)])]),
        ];
        for (name, pods, (total, critical), want) in cases {
            let grace = ShutdownGrace { total: Duration::from_secs(*total), critical: Duration::from_secs(*critical) };
            let got = groups(pods, grace);
            let got: Vec<(u64, Vec<(&str, u64)>)> = got
                .iter()
                .map(|g| {
                    (g.limit.as_secs(), g.pods.iter().map(|(uid, grace)| (uid.as_str(), grace.as_secs())).collect())
                })
                .collect();
            let want: Vec<(u64, Vec<(&str, u64)>)> = want.iter().map(|(limit, pods)| (*limit, pods.to_vec())).collect();
            assert_eq!(got, want, "{name}");
        }
    }
}
