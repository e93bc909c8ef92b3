//! Gives the cgroups of all pods, and those of the reservations, their limits.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use client::EventType::{Normal, Warning};
use kubelet_base::reservations::ReservedResources;
use kubelet_base::resources::cpu_shares;
use kubelet_base::warn_once;

use crate::cgroups::CgroupLimits;
use crate::kubelet::Kubelet;

const RETRY: Duration = Duration::from_secs(10);

/// Retries until the limits are set. After a larger reservation, pods may use more memory than they now have; evictions
/// make room then.
pub async fn run(kubelet: Arc<Kubelet>) {
    while let Err(error) = enforce(&kubelet).await {
        let message = format!("Failed to update Node Allocatable Limits: {error}");
        kubelet.events.node(Warning, "FailedNodeAllocatableEnforcement", &message);
        warn_once!((), error, "cannot limit pods to their part of the node, retrying");
        tokio::time::sleep(RETRY).await;
    }
    kubelet.events.node(Normal, "NodeAllocatableEnforced", "Updated Node Allocatable limit across pods");
    std::future::pending().await
}

async fn enforce(kubelet: &Kubelet) -> io::Result<()> {
    let reservations = &kubelet.config.reservations;
    let machine = &kubelet.machine;
    let groups = [(&reservations.kube_cgroup, reservations.kube), (&reservations.system_cgroup, reservations.system)];
    for (group, reserved) in groups {
        if let Some(group) = group {
            kubelet.cgroups.limit_existing(group, limits_of(reserved)).await?;
        }
    }
    // Without enforcement the limits are the capacity, which lifts those of an earlier start.
    let (withheld, pids) = match reservations.limits_pods {
        true => (reservations.total(), reservations.kube.pids.saturating_add(reservations.system.pids)),
        false => Default::default(),
    };
    let rest = machine.capacity().without(withheld);
    if kubelet.cgroups.working_set_of_pods().is_some_and(|used| used > rest.memory.unsigned_abs()) {
        return Err(io::Error::other("the running pods use more memory than the reservations leave"));
    }
    let all_pids = kubelet_base::thresholds::processes().and_then(|found| i64::try_from(found.capacity).ok());
    let limits = CgroupLimits {
        cpu_shares: Some(cpu_shares(rest.cpu_milli)),
        cpu_quota: None,
        memory: Some(rest.memory),
        pids: all_pids.map(|all| all.saturating_sub(pids).max(0)),
    };
    kubelet.cgroups.limit_pods(limits).await
}

/// An amount that is not reserved is no limit.
fn limits_of(ReservedResources { resources, pids }: ReservedResources) -> CgroupLimits {
    let given = |amount: i64| (amount > 0).then_some(amount);
    CgroupLimits {
        cpu_shares: given(resources.cpu_milli).map(cpu_shares),
        cpu_quota: None,
        memory: given(resources.memory),
        pids: given(pids),
    }
}
