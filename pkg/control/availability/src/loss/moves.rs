//! The way on which each pod of one lost node moves, if any.

use std::time::Duration;

use controller::lost_nodes;
use failover::permit;
use failover::spare::{self, SpareRefusal};
use failover::storage::StorageScope;
use k8s_openapi::api::core::v1::Pod;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;

use super::detection::LossDetection;
use super::local_volumes;
use crate::fate::{ClaimCopy, FailoverMethod, FailoverObstacle, NoSpare, PodForecast};
use crate::images;
use crate::placement::PlacementSimulator;
use crate::quota::{OldPod, SimulatedQuotas};
use crate::settings::FailoverSettings;
use crate::snapshot::{ActivePod, ClusterSnapshot};

/// For a new leader of the controllers, scheduling, and the start of a pod whose image is there.
const START: Duration = Duration::from_secs(5);

pub struct LostPod<'a> {
    pub active: &'a ActivePod,
    pub whole: &'a Pod,
    /// Its replacement exists, so the quotas have admitted it.
    pub has_successor: bool,
}

/// What is known about a pod so far.
enum MoveStep {
    Done(PodForecast),
    Spare,
    Permit,
    Eviction(NoSpare),
}

pub struct PodMoves<'a, 'b> {
    snapshot: &'a ClusterSnapshot,
    settings: &'a FailoverSettings,
    node: &'a str,
    placement: &'a mut PlacementSimulator<'b>,
    quotas: SimulatedQuotas<'a>,
    detection: LossDetection,
}

/// The kind of the pod's controller, if Kubernetes' own controllers know it.
fn built_in_kind(pod: &ActivePod) -> Option<&str> {
    let controller = pod.controller.as_ref()?;
    ["v1", "apps/v1", "batch/v1"].contains(&&*controller.api_version).then_some(&controller.kind)
}

fn is_part_of_node(pod: &ActivePod) -> bool {
    matches!(built_in_kind(pod), Some("DaemonSet" | "Node"))
}

/// `None` if the pod asks for no permit; otherwise whether it has one, or why not.
fn permit_of(snapshot: &ClusterSnapshot, pod: &Pod) -> Option<Result<(), permit::PermitRefusal>> {
    let node = snapshot.nodes.get(pod.spec.as_ref()?.node_name.as_ref()?)?;
    permit::is_asked(pod).then(|| permit::refusal(pod, node).map_or(Ok(()), Err))
}

/// Nothing moves, and the permits of all other nodes end too. Adds the pods that stop there.
pub fn without_quorum<'a>(snapshot: &'a ClusterSnapshot, lost: &mut Vec<LostPod<'a>>, node: &str) -> Vec<PodForecast> {
    let stays = |pod: &LostPod<'_>| match is_part_of_node(pod.active) {
        true => PodForecast::EndsWithNode,
        false => PodForecast::StaysDown(FailoverObstacle::NoQuorum),
    };
    let mut fates: Vec<PodForecast> = lost.iter().map(stays).collect();
    for active in snapshot.pods.iter().filter(|pod| pod.scheduled.node_name != node) {
        if let Some(whole) = active.whole.as_deref().filter(|whole| permit_of(snapshot, whole) == Some(Ok(()))) {
            lost.push(LostPod { active, whole, has_successor: false });
            fates.push(PodForecast::StaysDown(FailoverObstacle::PermitEnds));
        }
    }
    fates
}

impl<'a, 'b> PodMoves<'a, 'b> {
    pub fn new(
        snapshot: &'a ClusterSnapshot,
        settings: &'a FailoverSettings,
        node: &'a str,
        placement: &'a mut PlacementSimulator<'b>,
    ) -> Self {
        let detection = LossDetection::of(node, snapshot, settings);
        Self { snapshot, settings, node, placement, quotas: SimulatedQuotas::new(&snapshot.quotas), detection }
    }

    /// The fates are parallel to `pods`.
    pub fn play(mut self, pods: &[LostPod<'_>]) -> Vec<PodForecast> {
        let mut steps: Vec<MoveStep> = pods.iter().map(|pod| self.first_step(pod)).collect();
        for (pod, step) in pods.iter().zip(&mut steps).filter(|(_, step)| matches!(step, MoveStep::Spare)) {
            *step = self.spare(pod);
        }
        for (pod, step) in pods.iter().zip(&mut steps).filter(|(_, step)| matches!(step, MoveStep::Permit)) {
            self.placement.remove(&pod.active.scheduled);
            let wait = self.snapshot.nodes.get(self.node).map(|node| permit::moves_after(node)).unwrap_or_default();
            *step = MoveStep::Done(
                self.replace(pod, self.detection.after + wait + START, FailoverMethod::Permit)
                    .unwrap_or_else(PodForecast::StaysDown),
            );
        }
        let last = |(pod, step)| match step {
            MoveStep::Done(fate) => fate,
            MoveStep::Eviction(why) => self.evict(pod, why).unwrap_or_else(PodForecast::StaysDown),
            MoveStep::Spare | MoveStep::Permit => unreachable!("these have moved above"),
        };
        pods.iter().zip(steps).map(last).collect()
    }

    fn first_step(&mut self, pod: &LostPod<'_>) -> MoveStep {
        let down = |obstacle| MoveStep::Done(PodForecast::StaysDown(obstacle));
        if is_part_of_node(pod.active) {
            return MoveStep::Done(PodForecast::EndsWithNode);
        }
        let Some(controller) = &pod.active.controller else { return down(FailoverObstacle::BarePod) };
        if let Some(fate) = self.with_local_volumes(pod) {
            return MoveStep::Done(fate);
        }
        let Some(owner) = self.snapshot.owner(pod.active) else {
            return MoveStep::Done(PodForecast::Unknown(controller.kind.clone()));
        };
        if owner.names_a_node {
            return down(FailoverObstacle::NodeName);
        }
        if owner.has_no_retries {
            return down(FailoverObstacle::JobFails);
        }
        let is_stateful = controller.kind == "StatefulSet";
        match permit_of(self.snapshot, pod.whole) {
            Some(Ok(())) => MoveStep::Permit,
            Some(Err(why)) if is_stateful => down(FailoverObstacle::PermitRefused(why)),
            None if is_stateful => down(FailoverObstacle::NoPermit),
            _ if owner.waits_for_the_end => down(FailoverObstacle::JobWaits),
            Some(Err(why)) => MoveStep::Eviction(NoSpare::PermitRefused(why)),
            None => self.no_spare(pod).map_or(MoveStep::Spare, MoveStep::Eviction),
        }
    }

    /// The claims of the pod that outlive it, with their volumes.
    fn bound(&self, pod: &LostPod<'_>) -> impl Iterator<Item = (String, &'a volume_binding::Volume)> {
        let snapshot = self.snapshot;
        let lasting = pod.active.scheduled.claims().filter(|(_, is_ephemeral)| !is_ephemeral);
        lasting.filter_map(move |(key, _)| Some((key.name.to_string(), &*snapshot.bound(&key.namespace, &key.name)?.1)))
    }

    /// The fate of a pod with volumes that no other node can reach, whichever driver made them.
    fn with_local_volumes(&mut self, pod: &LostPod<'_>) -> Option<PodForecast> {
        let local = self.bound(pod).filter(|(_, volume)| {
            let mut others = self.snapshot.scheduled_nodes.iter().filter(|(name, _)| *name != self.node);
            volume.affinity.as_ref().is_some_and(|affinity| !others.any(|(_, node)| node.is_in(affinity)))
        });
        let namespace = &pod.active.scheduled.metadata.namespace;
        let volumes = local.filter_map(|(claim, _)| Some((&self.snapshot.bound(namespace, &claim)?.0, claim)));
        let has_permit = permit_of(self.snapshot, pod.whole) == Some(Ok(()));
        let promotion = local_volumes::promotion(volumes, has_permit, self.has_unused_claims(pod))?;
        if let Ok((copy, _)) | Err(FailoverObstacle::StandbyVolume(copy, _)) = &promotion
            && let Err(obstacle) = self.place_beside(pod, copy)
        {
            return Some(PodForecast::StaysDown(obstacle));
        }

        let (copy, delay) = match promotion {
            Ok(promotion) => promotion,
            Err(obstacle) => return Some(PodForecast::StaysDown(obstacle)),
        };
        let fenced = self.snapshot.nodes.get(self.node).map(|node| permit::moves_after(node)).unwrap_or_default();
        let after = self.detection.after + delay.max(fenced) + START;
        Some(PodForecast::Returns { after, way: FailoverMethod::Standby(copy), preempts: Vec::new() })
    }

    /// Whether no pod on the node mounts the claims of this one, as after a drain.
    fn has_unused_claims(&self, pod: &LostPod<'_>) -> bool {
        let own = &pod.active.scheduled;
        let on_node = self.snapshot.pods.iter().filter(|other| other.scheduled.node_name == self.node);
        let mut used = on_node.flat_map(|other| other.scheduled.claims());
        own.node_name.is_empty() && !used.any(|claim| own.claims().any(|it| it == claim))
    }

    /// Gives the replacement room on the node of a standby copy.
    fn place_beside(&mut self, pod: &LostPod<'_>, copy: &ClaimCopy) -> Result<(), FailoverObstacle> {
        let volume = self.snapshot.bound(&pod.active.scheduled.metadata.namespace, &copy.claim);
        let class = volume.and_then(|(volume, _)| volume.spec.as_ref()?.storage_class_name.as_deref());
        let named_node = self.snapshot.owner(pod.active).is_some_and(|owner| owner.names_a_node).then_some(self.node);

        self.placement.remove(&pod.active.scheduled);
        let placed = self.placement.follow_volumes(&[pod.whole], class.unwrap_or_default(), named_node, &copy.node);
        placed.map_err(|misfit| FailoverObstacle::StandbyMisfit(copy.clone(), misfit.reason))
    }

    fn no_spare(&self, pod: &LostPod<'_>) -> Option<NoSpare> {
        let Some(deployment) = self.snapshot.deployment(pod.active) else { return Some(NoSpare::NoDeployment) };
        let unknown = ObjectMeta::default();
        let name = &pod.active.scheduled.metadata.namespace;
        let namespace = self.snapshot.namespaces.get(name).unwrap_or(&unknown);
        match spare::refusal(deployment, namespace, self.settings.default_toleration_seconds.into()) {
            Some(SpareRefusal::WritableVolume(volume)) if self.is_host_path(pod, &volume) => {
                Some(NoSpare::HostPath(volume))
            }
            Some(refusal) => Some(NoSpare::Refused(refusal)),
            None if !self.settings.makes_spares => Some(NoSpare::SwitchedOff),
            None if self.detection.is_mass_failure => Some(NoSpare::MassFailure),
            None => None,
        }
    }

    fn is_host_path(&self, pod: &LostPod<'_>, name: &str) -> bool {
        let namespace = &pod.active.scheduled.metadata.namespace;
        let bound = |claim: &str| self.snapshot.bound(namespace, claim).map(|(volume, _)| volume);
        let mut volumes = pod.whole.spec.iter().flat_map(|spec| spec.volumes.iter().flatten());
        volumes.any(|volume| volume.name == name && StorageScope::of(volume, bound) == StorageScope::HostPath)
    }

    fn spare(&mut self, pod: &LostPod<'_>) -> MoveStep {
        if let Some(quota) = self.refusing_quota(pod, OldPod::Counts) {
            return MoveStep::Eviction(NoSpare::Quota(quota));
        }
        if let Some(claim) = self.attached_claim(pod) {
            return MoveStep::Done(PodForecast::StaysDown(FailoverObstacle::AttachedVolume(claim)));
        }
        match self.replace(pod, self.detection.after + START, FailoverMethod::Spare) {
            Ok(fate) => {
                self.charge(pod, OldPod::Counts);
                MoveStep::Done(fate)
            }
            // It may fit when the old pod is being deleted.
            Err(FailoverObstacle::NoMatchingNode(reasons)) => MoveStep::Eviction(NoSpare::Placement(reasons)),
            Err(obstacle) => MoveStep::Done(PodForecast::StaysDown(obstacle)),
        }
    }

    /// The old pod stays in the API until its node confirms its end, and so keeps its volumes and its name.
    fn evict(&mut self, pod: &LostPod<'_>, why: NoSpare) -> Result<PodForecast, FailoverObstacle> {
        let spec = pod.whole.spec.as_ref();
        let tolerations = spec.and_then(|spec| spec.tolerations.as_deref()).unwrap_or_default();
        let tolerated = lost_nodes::tolerated(tolerations).ok_or(FailoverObstacle::NeverEvicted)?;
        if !self.detection.evicts && self.snapshot.nodes.len() > 1 {
            return Err(FailoverObstacle::EvictionsHalted);
        }
        if let Some(claim) = self.attached_claim(pod) {
            return Err(FailoverObstacle::AttachedVolume(claim));
        }
        if let Some(quota) = self.refusing_quota(pod, OldPod::Expired) {
            return Err(FailoverObstacle::Quota(quota));
        }
        let mut after = Duration::from_secs(self.settings.node_grace_seconds).saturating_add(tolerated);
        if self.refusing_quota(pod, OldPod::Counts).is_some() {
            let grace = spec.and_then(|spec| spec.termination_grace_period_seconds).unwrap_or_default();
            after = after.saturating_add(Duration::from_secs(grace.unsigned_abs()));
        }
        self.placement.evict(&pod.active.scheduled, pod.whole);
        let fate = self.replace(pod, after, FailoverMethod::Eviction(why))?;
        self.charge(pod, OldPod::Expired);
        Ok(fate)
    }

    /// A claim whose volume is attached to the lost node, and cannot be attached to a second one.
    fn attached_claim(&self, pod: &LostPod<'_>) -> Option<String> {
        let mut attached = self.bound(pod).filter(|(_, volume)| {
            controller::is_for_one_node(volume)
                && self.snapshot.attachments.contains(&(volume.name.to_string(), self.node.to_owned()))
        });
        attached.next().map(|(claim, _)| claim)
    }

    fn refusing_quota(&self, pod: &LostPod<'_>, old: OldPod) -> Option<String> {
        if pod.has_successor { None } else { self.quotas.refusing(pod.whole, old) }
    }

    fn charge(&mut self, pod: &LostPod<'_>, old: OldPod) {
        if !pod.has_successor {
            self.quotas.charge(pod.whole, old);
        }
    }

    /// Gives the replacement a node. One that lacks its image takes room all the same.
    fn replace(
        &mut self,
        pod: &LostPod<'_>,
        after: Duration,
        way: FailoverMethod,
    ) -> Result<PodForecast, FailoverObstacle> {
        let place = self.placement.find(pod.whole)?;
        if way == FailoverMethod::Spare && !place.victims.is_empty() {
            return Err(FailoverObstacle::NoMatchingNode("a spare preempts no pod".into()));
        }
        let lacking = images::obstacle(self.snapshot, pod.whole, &place.candidates, self.settings.shares_images);
        let victims = place.victims.iter().map(|victim| &victim.metadata);
        let preempts = victims.map(|victim| format!("{}/{}", victim.namespace, victim.name)).collect();
        self.placement.take(place);
        lacking.map_or(Ok(PodForecast::Returns { after, way, preempts }), Err)
    }
}
