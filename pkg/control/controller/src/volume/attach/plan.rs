//! Decides to which nodes a volume is attached, and from which it may be detached.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use compact_str::CompactString;
use k8s_openapi::api::core::v1::Node;

use crate::node::is_ready;
use crate::pod::SlimPod;

/// An unready node that still has a volume after this time counts as dead. Upstream's value.
const PATIENCE: Duration = Duration::from_secs(6 * 60);
/// A driver's attacher that has not answered after this time may not exist. Upstream's value.
const ANSWER: Duration = Duration::from_secs(2 * 60);
/// With this taint an administrator declares that a node is gone for good.
const OUT_OF_SERVICE: &str = "node.kubernetes.io/out-of-service";

/// Why a node has a volume.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AttachReason {
    /// Its pods need it.
    Needed,
    /// It no longer uses the volume.
    Released,
    /// It may still use the volume but will never report again, so it is not waited for.
    Lost,
    /// It still uses the volume, and will report when it does not.
    Held,
    /// It still uses the volume, but is not ready. It counts as lost after this time.
    Silent(Duration),
}

/// One VolumeAttachment of the volume.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AttachmentState {
    pub attachment: CompactString,
    pub node: CompactString,
    pub is_deleting: bool,
    pub hold: AttachReason,
    /// How long its attacher has not answered, if an answer is pending.
    pub asked: Option<Duration>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum AttachStep {
    Attach {
        node: CompactString,
    },
    Detach {
        attachment: CompactString,
        node: CompactString,
        /// Whether the node is lost, so that its status is not checked once more.
        is_lost: bool,
    },
    /// No attacher answers.
    Miss {
        attachment: CompactString,
        node: CompactString,
    },
    /// The volume can be on one node at a time, and another one has it, for these pods or for some that are gone.
    Refuse {
        node: CompactString,
        users: Vec<CompactString>,
    },
}

#[derive(Debug, Default, PartialEq, Eq)]
pub struct AttachPlan {
    pub steps: Vec<AttachStep>,
    /// When to plan again without an event.
    pub again: Option<Duration>,
}

impl AttachPlan {
    fn look_again(&mut self, after: Duration) {
        self.again = Some(self.again.map_or(after, |again| again.min(after)));
    }
}

/// Pods that need a volume, by node.
pub type Wanted = BTreeMap<CompactString, Vec<Arc<SlimPod>>>;

/// A pod needs its volumes until its containers have ended. After that, its node reports when it has released them.
pub fn needs_volumes(pod: &SlimPod) -> bool {
    let runs = || pod.containers.iter().any(|container| !container.init && container.running);
    !pod.node_name.is_empty() && !pod.is_finished() && (!pod.is_deleting() || runs())
}

/// Whether the node will not return with its current state.
pub fn is_out_of_service(node: &Node) -> bool {
    let taints = node.spec.as_ref().and_then(|spec| spec.taints.as_deref()).unwrap_or_default();
    taints.iter().any(|taint| taint.key == OUT_OF_SERVICE)
}

/// How a node holds a volume that none of its pods have needed for the time `unwanted`.
pub fn hold(node: Option<&Node>, attachment: &str, unwanted: Duration) -> AttachReason {
    match node {
        Some(node) if is_out_of_service(node) => AttachReason::Lost,
        Some(node) if !uses(node, attachment) => AttachReason::Released,
        Some(node) if is_ready(node) => AttachReason::Held,
        _ => PATIENCE
            .checked_sub(unwanted)
            .filter(|left| !left.is_zero())
            .map_or(AttachReason::Lost, AttachReason::Silent),
    }
}

/// Whether the node reports the volume of this attachment as in use.
pub fn uses(node: &Node, attachment: &str) -> bool {
    let name = node.metadata.name.as_deref().unwrap_or_default();
    let used = node.status.as_ref().and_then(|status| status.volumes_in_use.as_deref()).unwrap_or_default();
    used.iter().any(|volume| csi::attachment_of(volume, name).is_some_and(|found| found == attachment))
}

/// `is_exclusive` means that only one node at a time may have the volume.
pub fn plan(wanted: &Wanted, places: &[AttachmentState], is_exclusive: bool) -> AttachPlan {
    let mut plan = AttachPlan::default();
    // Nodes that have the volume, and keep it for now.
    let mut keepers: Vec<&CompactString> = Vec::new();
    for place in places.iter().filter(|place| !place.is_deleting) {
        let AttachmentState { attachment, node, .. } = place;
        let detach = |is_lost| AttachStep::Detach { attachment: attachment.clone(), node: node.clone(), is_lost };
        match place.hold {
            AttachReason::Released => plan.steps.push(detach(false)),
            AttachReason::Lost => plan.steps.push(detach(true)),
            AttachReason::Needed | AttachReason::Held => keepers.push(node),
            AttachReason::Silent(left) => {
                keepers.push(node);
                plan.look_again(left);
            }
        }
        if let Some(asked) = place.asked {
            let left = ANSWER.saturating_sub(asked);
            if left.is_zero() {
                plan.steps.push(AttachStep::Miss { attachment: attachment.clone(), node: node.clone() });
            }
            plan.look_again(if left.is_zero() { ANSWER } else { left });
        }
    }
    let mut missing: Vec<_> =
        wanted.iter().filter(|(node, _)| places.iter().all(|place| place.node != **node)).collect();
    // The oldest pods are served first.
    missing.sort_by_key(|(_, pods)| pods.iter().map(|pod| pod.created).min());
    for (node, _) in missing {
        if !is_exclusive || (keepers.is_empty() && places.is_empty()) {
            plan.steps.push(AttachStep::Attach { node: node.clone() });
            keepers.push(node);
        } else if !keepers.is_empty() {
            let users = keepers.iter().filter_map(|keeper| wanted.get(*keeper)).flatten();
            let mut users: Vec<_> = users.map(|pod| pod.name.clone()).collect();
            users.sort();
            plan.steps.push(AttachStep::Refuse { node: node.clone(), users });
        }
        // Otherwise it is about to become free, which triggers another sync.
    }
    plan
}

#[cfg(test)]
#[path = "plan_tests.rs"]
mod tests;
