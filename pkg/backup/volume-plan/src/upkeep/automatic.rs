//! The operations that the controller starts by itself.

use std::time::Duration;

use client::ObjectKey;
use volume_api::record::Beginning;
use volume_api::standby::PromotionObstacle;
use volume_api::volume::LocalVolume;
use volume_api::volume_operation::{OperationAction, OperationSpec, OperationStep, VolumeOperation};

use crate::disks::{DataVerdict, StandbyCopy, common_standby, directories};
use crate::effect::Effect;
use crate::facts::ClusterFacts;
use crate::operation::endings::time_left;
use crate::resolve::{SYSTEM_NAMESPACE, nodes, with_partners};

/// The delay after an operation that has failed or was cancelled.
const RETRY: Duration = Duration::from_secs(60);

pub fn next(facts: &ClusterFacts, volume: &LocalVolume, verdict: &DataVerdict) -> Vec<Effect> {
    let spec = |action| OperationSpec { action, ..OperationSpec::default() };
    match verdict {
        _ if volume.is_ending() => Vec::new(),
        // The forgotten operation has ended the pods on the old node already.
        DataVerdict::Elsewhere(node) => request(
            facts,
            volume,
            OperationSpec { node: Some(node.clone()), machine_is_off: true, ..spec(OperationAction::Choose) },
        ),
        _ if !volume.is_bound() => Vec::new(),
        _ if volume.record.beginning == Beginning::AwaitsRestore => {
            request(facts, volume, OperationSpec { alone: true, ..spec(OperationAction::Recover) })
        }
        DataVerdict::Missing | DataVerdict::Unknown if volume.record.loss.is_some() => {
            promotion_obstacle(facts, volume).unwrap_or_else(|| request(facts, volume, spec(OperationAction::Promote)))
        }
        DataVerdict::Present | DataVerdict::Unknown if is_drained(facts, volume) => {
            request(facts, volume, spec(OperationAction::Move))
        }
        DataVerdict::Present if awaits_scheduler(facts, volume) => {
            // Room that becomes free on another node brings no event.
            if strands_pod(facts, volume) {
                request(facts, volume, spec(OperationAction::Move))
            } else {
                vec![Effect::Wait(RETRY)]
            }
        }
        _ => Vec::new(),
    }
}

/// Whether a pod waits for a node, and all its volumes may follow it. The facts then need the misfits of the claim.
/// The first name decides for the group.
pub fn awaits_scheduler(facts: &ClusterFacts, volume: &LocalVolume) -> bool {
    let waits = |member: &LocalVolume| {
        let pods = facts.pods_of(member);
        member.record.follows_pod
            && !member.is_hand_written()
            && member.operation().is_none()
            && !pods.is_empty()
            && pods.iter().all(|pod| pod.node.is_empty())
    };
    waits(volume) && group(facts, volume).iter().all(|member| waits(member) && member.name >= volume.name)
}

/// Whether the pod cannot run on the volume's node, but on another.
fn strands_pod(facts: &ClusterFacts, volume: &LocalVolume) -> bool {
    let fits = |node: &String| nodes::require_fit(facts, std::slice::from_ref(&volume.claim), node).is_ok();
    // A directory that has returned is set aside first, so that the status tells of it.
    directories(facts, volume).count() == 1 && !fits(&volume.node) && facts.nodes.keys().any(fits)
}

/// The namespace of the volume's operations, and the name by which they know it.
pub fn address(volume: &LocalVolume) -> ObjectKey {
    if volume.is_released() { ObjectKey::new(SYSTEM_NAMESPACE, &volume.name) } else { volume.claim.clone() }
}

/// A volume has one name for each action, so no repetition starts a second operation, and failures do not pile up.
fn request(facts: &ClusterFacts, volume: &LocalVolume, spec: OperationSpec) -> Vec<Effect> {
    let address = address(volume);
    let name = format!("{}-{}", spec.action.noun(), volume.name);
    let spec = OperationSpec { claims: vec![address.name.to_string()], ..spec };
    let mut operation = Box::new(VolumeOperation::new(&address.namespace, spec));
    operation.metadata.generate_name = None;
    operation.metadata.name = Some(name);
    let Some(earlier) = facts.operation(&operation.object_key()) else {
        return vec![Effect::WriteOperation(operation)];
    };

    // A complete operation that has changed nothing would otherwise be repeated without a pause.
    let has_worked =
        earlier.status.step == OperationStep::Complete && earlier.status.claims.iter().any(|plan| plan.has_work());
    match time_left(earlier, RETRY, facts.now) {
        _ if !earlier.status.step.has_ended() || earlier.metadata.deletion_timestamp.is_some() => Vec::new(),
        Some(left) if !has_worked => vec![Effect::Wait(left)],
        _ => vec![Effect::DeleteOperation(Box::new(earlier.clone()))],
    }
}

/// The volume, and the others of its pods on its node.
fn group<'a>(facts: &'a ClusterFacts, volume: &LocalVolume) -> Vec<&'a LocalVolume> {
    let namespace = &volume.claim.namespace;
    let spec = OperationSpec { claims: vec![volume.claim.name.to_string()], ..OperationSpec::default() };
    let names = with_partners(facts, namespace, &spec).concat();
    let all = names.iter().filter_map(|name| facts.volume_of(&ObjectKey::new(namespace, name)));
    all.filter(|other| other.node == volume.node && !other.is_hand_written()).collect()
}

/// Whether the pods have left a cordoned node, and their successors need the volumes. The first name decides for the group.
fn is_drained(facts: &ClusterFacts, volume: &LocalVolume) -> bool {
    if !facts.nodes.get(&volume.node).is_some_and(|node| node.is_cordoned && !node.is_lost)
        || facts.is_ephemeral(volume)
        || volume.is_hand_written()
    {
        return false;
    }

    let group = group(facts, volume);
    let pods: Vec<_> = group.iter().flat_map(|member| facts.pods_of(member)).collect();
    let is_ready =
        |it: &&LocalVolume| it.name >= volume.name && it.standby_settings().is_some() && it.operation().is_none();
    group.iter().all(is_ready)
        && pods.iter().all(|pod| pod.is_deleting || pod.node.is_empty())
        && pods.iter().any(|pod| pod.is_evicted || pod.node.is_empty())
}

/// `None` if the class allows a promotion, and the pods have surely stopped. The first name among the lost decides for the group.
fn promotion_obstacle(facts: &ClusterFacts, volume: &LocalVolume) -> Option<Vec<Effect>> {
    // A person who has deleted the Node can also promote.
    let (Some(node), Some(StandbyCopy { node: to, .. }), Some(own)) =
        (facts.nodes.get(&volume.node), common_standby(facts, volume), &volume.record.loss)
    else {
        return Some(Vec::new());
    };
    let group = group(facts, volume);
    let leaves_it = |it: &&LocalVolume| it.name < volume.name && it.record.loss.is_some() || it.operation().is_some();
    // A promotion loses writes, so a volume that nobody needs waits for its node.
    let is_needed = !own.was_unused || !facts.pods_of(volume).is_empty();
    if group.is_empty() || group.iter().any(leaves_it) || !facts.is_reachable(to) || !is_needed {
        return Some(Vec::new());
    }

    for member in group {
        let loss = member.record.loss.as_ref().unwrap_or(own);
        let has_stopped = !loss.permits.iter().any(|uid| node.permits.contains(uid))
            && facts.pods_of(member).iter().all(|pod| pod.node.is_empty());
        let time = member.record.standby.last_time(loss.since).unwrap_or_default();
        let verdict = match member.standby_settings() {
            _ if !member.record.unheard.is_empty() => Err(PromotionObstacle::Restored),
            Some(Ok(settings)) => settings.may_promote(time, loss, has_stopped || !node.is_lost, facts.now),
            _ => Err(PromotionObstacle::Manual),
        };

        match verdict {
            Ok(()) => {}
            Err(PromotionObstacle::Delay(left)) => return Some(vec![Effect::Wait(left)]),
            Err(PromotionObstacle::Running) => return Some(Vec::new()),
            Err(obstacle) => {
                let (state, flag) =
                    if node.is_lost { ("is lost", " --machine-is-off") } else { ("has lost the data", "") };
                let text = format!(
                    "Node {} {state}, and the copy on {to} is not promoted, because {obstacle}. To start from it, run \
                     `coracle recover{flag}`",
                    member.node
                );
                return Some(vec![Effect::warning(member, "StandbyNotPromoted", text)]);
            }
        }
    }
    None
}
