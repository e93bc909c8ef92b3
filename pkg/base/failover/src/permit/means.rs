//! How a node can stop a pod while no program of Coracle runs, or why it cannot.

use std::borrow::Borrow;

use k8s_openapi::api::core::v1::{PersistentVolume, Pod, PodSpec};
use serde::{Deserialize, Serialize};

use super::DISARM;
use crate::storage::{StorageScope, is_writable, reaches};

/// With fewer, the loss of one server ends the quorum, and so would stop the pods of all other nodes.
pub const VOTERS_MIN: usize = 3;

/// The timer in the kernel that acts when it is no longer fed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum FencingMethod {
    /// Drops the packets of the pod.
    Network,
    /// Resets the machine.
    Watchdog,
}

/// Why a pod runs without the permit that it asks for.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum PermitRefusal {
    #[error("permits need {VOTERS_MIN} voting servers, and the cluster has {0}; add servers")]
    FewVoters(usize),
    #[error("its node has not confirmed the permit; if the node runs, upgrade Coracle there or read its log")]
    // A Node may still have that refusal of 0.6.0. A migration can come too late: a kubelet that cannot read its record
    // replaces it, also a revoked one.
    #[serde(alias = "OldServer")]
    NoAnswer,
    #[error("its node is disarmed; remove the annotation {DISARM} from the Node")]
    Disarmed,
    #[error("it needs a watchdog, and cannot have one: {0}")]
    NoWatchdog(String),
    #[error("its node cannot filter its packets ({0}); install nftables")]
    NoFilter(String),
    #[error(
        "the local volume {0:?} ties it to its node; use the class standby, or storage that other machines can reach"
    )]
    LocalVolume(String),
    #[error("it writes to the host's directory {0:?}; mount that read-only, or use a PersistentVolume")]
    HostPath(String),
    #[error("it belongs to a DaemonSet, which starts it on no other node")]
    DaemonSet,
    #[error("it is a static pod, which starts on no other node")]
    StaticPod,
}

impl PermitRefusal {
    pub const REASON: &str = "PermitRefused";

    /// The message of the pod's Event.
    pub fn event(&self) -> String {
        format!("The pod runs without a permit, and does not move early if its node is lost: {self}")
    }
}

/// What the pod needs. `bound` finds the PersistentVolume of a claim by the claim's name.
pub fn means<V: Borrow<PersistentVolume>>(
    pod: &Pod,
    bound: impl Fn(&str) -> Option<V>,
) -> Result<FencingMethod, PermitRefusal> {
    if pod.metadata.owner_references.iter().flatten().any(|owner| owner.kind == "DaemonSet") {
        return Err(PermitRefusal::DaemonSet);
    }
    let Some(spec) = &pod.spec else { return Ok(FencingMethod::Watchdog) };
    let mut means = if can_avoid_a_filter(spec) { FencingMethod::Watchdog } else { FencingMethod::Network };
    for (volume, reach) in reaches(pod, bound) {
        match reach {
            StorageScope::Local => return Err(PermitRefusal::LocalVolume(volume.name.clone())),
            _ if !is_writable(spec, volume) => {}
            // Its data would stay behind. If it is a mount of the host's, nobody here could unmount it.
            StorageScope::HostPath => return Err(PermitRefusal::HostPath(volume.name.clone())),
            // The kernel writes the pages of a killed process when the link returns.
            StorageScope::Shared | StorageScope::Unknown => means = FencingMethod::Watchdog,
            // No other machine sees a late write to the disk.
            StorageScope::Pod | StorageScope::Standby => {}
        }
    }
    Ok(means)
}

/// Whether the pod's packets bypass the rules of its network namespace, or it may remove them.
fn can_avoid_a_filter(pod: &PodSpec) -> bool {
    let containers = pod.containers.iter().chain(pod.init_containers.iter().flatten());
    let mut contexts = containers.filter_map(|container| container.security_context.as_ref());
    let is_enough = |name: &String| ["ALL", "NET_ADMIN"].contains(&name.to_uppercase().trim_start_matches("CAP_"));
    pod.host_network == Some(true)
        || pod.runtime_class_name.as_ref().is_some_and(|name| !name.is_empty())
        || contexts.any(|context| {
            let mut added = context.capabilities.iter().flat_map(|capabilities| capabilities.add.iter().flatten());
            context.privileged == Some(true) || added.any(is_enough)
        })
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, from_value, json};

    use super::*;

    fn judge(spec: Value) -> Result<FencingMethod, PermitRefusal> {
        let pinned = json!({"spec": {"local": {"path": "/a"}, "nodeAffinity": {"required": {}}}});
        let pinned: PersistentVolume = from_value(pinned).unwrap();
        means(&from_value(json!({"spec": spec})).unwrap(), |claim| (claim == "local").then_some(&pinned))
    }

    #[test]
    fn volumes_decide_the_means() {
        let mounted = |mut volume: Value, read_only: bool| {
            volume["name"] = "data".into();
            judge(
                json!({"containers": [{"volumeMounts": [{"name": "data", "readOnly": read_only}]}], "volumes": [volume]}),
            )
        };
        let claim = |name| json!({"persistentVolumeClaim": {"claimName": name}});
        assert_eq!(mounted(json!({"emptyDir": {}}), false), Ok(FencingMethod::Network));
        assert_eq!(mounted(json!({"nfs": {}}), true), Ok(FencingMethod::Network));
        assert_eq!(mounted(json!({"nfs": {}}), false), Ok(FencingMethod::Watchdog));
        assert_eq!(mounted(claim("unknown"), false), Ok(FencingMethod::Watchdog));
        assert_eq!(mounted(claim("local"), true), Err(PermitRefusal::LocalVolume("data".into())));
        assert_eq!(mounted(json!({"hostPath": {}}), true), Ok(FencingMethod::Network));
        assert_eq!(mounted(json!({"hostPath": {}}), false), Err(PermitRefusal::HostPath("data".into())));
    }

    #[test]
    fn a_pod_that_can_avoid_a_filter_needs_the_watchdog() {
        let adding = |name| json!({"initContainers": [{"securityContext": {"capabilities": {"add": [name]}}}]});
        let privileged = json!({"containers": [{"securityContext": {"privileged": true}}]});
        for spec in [json!({"hostNetwork": true}), json!({"runtimeClassName": "kata"}), privileged, adding("NET_ADMIN")]
        {
            assert_eq!(judge(spec.clone()), Ok(FencingMethod::Watchdog), "{spec}");
        }
        assert_eq!(judge(adding("NET_BIND_SERVICE")), Ok(FencingMethod::Network));
    }
}
