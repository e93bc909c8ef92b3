//! Lets the renewals of long Leases wait for each other, so that they share one sync of the store's log.
//!
//! Each operator renews a Lease every few seconds, and on a quiet cluster those are most of the writes to disk. A renewal
//! waits before it is written, so it is still answered only when it is durable.

use std::time::Duration;

use apimachinery::meta::ObjectExt as _;
use component_base::clock::until_beat;
use serde_json::Value;
use tokio::sync::Semaphore;

use crate::call::WriteCall;

const BEAT: Duration = Duration::from_secs(1);
/// client-go's default. Its holders have ten seconds for a renewal.
const LEASE_SECONDS_MIN: i64 = 15;
/// Each waiting request keeps its seat. With so many renewals, the syncs are shared anyway.
static WAITING: Semaphore = Semaphore::const_new(16);

/// Whether the write only renews a Lease that nobody needs for Coracle's failover.
pub fn may_wait(call: &WriteCall<'_>, old: &Value, new: &Value) -> bool {
    (call.resource.group, call.resource.plural) == ("coordination.k8s.io", "leases")
        && !call.dry_run
        && !is_for_failover(call.namespace, &call.user.name)
        && is_long_renewal(old, new)
}

/// These are the heartbeats of nodes, and the elections of the servers' own loops. Operators have ServiceAccounts.
fn is_for_failover(namespace: &str, user: &str) -> bool {
    namespace == "kube-node-lease" || (namespace == "kube-system" && !user.starts_with("system:serviceaccount:"))
}

fn is_long_renewal(old: &Value, new: &Value) -> bool {
    let rest = |lease: &Value| {
        let mut spec = lease["spec"].as_object().cloned().unwrap_or_default();
        spec.remove("renewTime");
        spec
    };
    new.i64_at("spec/leaseDurationSeconds").is_some_and(|seconds| seconds >= LEASE_SECONDS_MIN)
        && old["spec"]["renewTime"] != new["spec"]["renewTime"]
        && rest(old) == rest(new)
        && ["labels", "annotations"].iter().all(|field| old["metadata"][field] == new["metadata"][field])
}

pub async fn wait_for_others() {
    if let Ok(_place) = WAITING.try_acquire() {
        tokio::time::sleep(until_beat(BEAT)).await;
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn only_a_new_time_of_a_long_lease_waits() {
        let lease = |holder: &str, seconds: i64, time: &str| json!({"spec": {"holderIdentity": holder, "leaseDurationSeconds": seconds, "renewTime": time}});
        for (old, new, expected) in [
            (lease("a", 15, "1"), lease("a", 15, "2"), true),
            (lease("a", 14, "1"), lease("a", 14, "2"), false),
            (lease("a", 15, "1"), lease("b", 15, "2"), false),
            (lease("a", 15, "1"), lease("a", 15, "1"), false),
        ] {
            assert_eq!(is_long_renewal(&old, &new), expected, "{old} to {new}");
        }
    }

    #[test]
    fn coracles_own_leases_wait_for_nothing() {
        assert!(
            is_for_failover("kube-node-lease", "system:node:a")
                && is_for_failover("kube-system", "system:kube-scheduler")
        );
        assert!(
            !is_for_failover("kube-system", "system:serviceaccount:cert-manager:main")
                && !is_for_failover("shop", "ann")
        );
    }
}
