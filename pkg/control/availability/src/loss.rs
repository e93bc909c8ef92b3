//! Plays through the loss of each node. Pods move in the order of real time: spares, then pods with a permit, then
//! evicted pods. Each takes room and quota from those that follow.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};

use failover::node_faults::NewPods;

use crate::placement::PlacementSimulator;
use crate::report::{NodeReport, PodReport, Report, WorkloadReport, WorkloadVerdict};
use crate::settings::{FailoverSettings, StoreMember, ends_majority};
use crate::snapshot::{ActivePod, ClusterSnapshot, Workload};
use moves::{LostPod, PodMoves};

mod detection;
mod local_volumes;
mod moves;

/// The pods of a snapshot by their node, and by the UID of their controller.
#[derive(Default)]
struct PodIndex<'a> {
    by_node: HashMap<&'a str, Vec<&'a ActivePod>>,
    by_controller: HashMap<&'a str, Vec<&'a ActivePod>>,
    /// Those that serve: ready, not being deleted, and on a node that clients reach.
    serving: BTreeMap<Workload, Vec<&'a ActivePod>>,
}

impl<'a> PodIndex<'a> {
    fn of(snapshot: &'a ClusterSnapshot) -> Self {
        let mut pods = Self::default();
        for pod in &snapshot.pods {
            pods.by_node.entry(snapshot.home(pod)).or_default().push(pod);
            if let Some(controller) = &pod.controller {
                pods.by_controller.entry(&controller.uid).or_default().push(pod);
            }
            if pod.is_ready && !pod.scheduled.is_deleting() && snapshot.can_serve(&pod.scheduled.node_name) {
                pods.serving.entry(snapshot.workload(pod)).or_default().push(pod);
            }
        }
        pods
    }
}

/// Predicts the loss of each node in the snapshot's focus.
pub fn predict(snapshot: &ClusterSnapshot, settings: &FailoverSettings, servers: &[StoreMember]) -> Report {
    let pods = PodIndex::of(snapshot);
    let mut placement = PlacementSimulator::new(snapshot);
    let serving: HashSet<&str> = pods.serving.values().flatten().map(|pod| &*pod.scheduled.metadata.uid).collect();
    let mut nodes = Vec::new();
    for node in snapshot.nodes.keys().filter(|node| snapshot.is_in_focus(node)) {
        placement.lose(node);
        let mut lost = lost_pods(snapshot, &pods, node, &mut placement);
        let ends_majority = ends_majority(servers, node);
        let fates = if ends_majority {
            moves::without_quorum(snapshot, &mut lost, node)
        } else {
            PodMoves::new(snapshot, settings, node, &mut placement).play(&lost)
        };
        let gone: BTreeSet<&str> = lost.iter().map(|pod| &*pod.active.scheduled.metadata.uid).collect();
        let mut by_workload: BTreeMap<Workload, Vec<PodReport>> = BTreeMap::new();
        for (pod, fate) in lost.iter().zip(fates) {
            let metadata = &pod.active.scheduled.metadata;
            let report = PodReport {
                name: metadata.name.clone(),
                uid: metadata.uid.clone(),
                verdict: WorkloadVerdict::of(&fate, node),
            };
            by_workload.entry(snapshot.workload(pod.active)).or_default().push(report);
        }
        let survives = |uid: &str| serving.contains(uid) && !gone.contains(uid);
        let judge = |(workload, reports)| {
            let serving = pods.serving.get(&workload).into_iter().flatten();
            let survivors = serving.filter(|pod| !gone.contains(&*pod.scheduled.metadata.uid)).count();
            let mut report = WorkloadReport::new(workload, reports, survivors)?;
            report.consider_services(&snapshot.services, &survives);
            Some(report)
        };
        let mut workloads: Vec<_> = by_workload.into_iter().filter_map(judge).collect();
        workloads.sort_by_key(|workload| Reverse(workload.verdict.rank()));
        nodes.push(NodeReport { name: node.clone(), lost_already: snapshot.is_lost(node), ends_majority, workloads });
    }
    Report { nodes, notes: notes(snapshot, settings) }
}

/// The pods of the node that are still wanted, the most important first.
///
/// If the node is lost already, some have a successor. A ready one settles the matter. Any other is taken out of the
/// `placement`, so that the pod gets the same verdict as before the loss.
fn lost_pods<'a>(
    snapshot: &ClusterSnapshot,
    pods: &PodIndex<'a>,
    node: &str,
    placement: &mut PlacementSimulator<'_>,
) -> Vec<LostPod<'a>> {
    let mut here = pods.by_node.get(node).cloned().unwrap_or_default();
    here.sort_by_key(|pod| {
        let pod = &pod.scheduled;
        (pod.is_deleting(), Reverse(pod.spec.priority), &pod.metadata.namespace, &pod.metadata.name)
    });
    let is_lost = snapshot.is_lost(node);
    let mut successors: HashMap<&str, SurvivingReplicas<'_>> = HashMap::new();
    let mut lost = Vec::new();
    for active in here.into_iter().filter(|pod| is_lost || !pod.scheduled.is_deleting()) {
        let Some(whole) = active.whole.as_deref() else { continue };
        let mut has_successor = false;
        if let Some((controller, owner)) = active.controller.as_ref().zip(snapshot.owner(active))
            && is_lost
            && matches!(&*controller.kind, "ReplicaSet" | "ReplicationController")
        {
            let siblings = &pods.by_controller[&*controller.uid];
            let left = successors
                .entry(&controller.uid)
                .or_insert_with(|| SurvivingReplicas::of(siblings, owner.replicas, node));
            let Some(missing) = left.missing.checked_sub(1) else { continue };
            left.missing = missing;
            if let Some(successor) = left.unready.pop() {
                placement.remove(&successor.scheduled);
                has_successor = true;
            }
        }
        lost.push(LostPod { active, whole, has_successor });
    }
    lost
}

/// The pods that a ReplicaSet has beside those of a lost node.
struct SurvivingReplicas<'a> {
    /// The number of ready pods that it lacks.
    missing: usize,
    unready: Vec<&'a ActivePod>,
}

impl<'a> SurvivingReplicas<'a> {
    fn of(siblings: &[&'a ActivePod], replicas: usize, node: &str) -> Self {
        let elsewhere = siblings.iter().filter(|pod| pod.scheduled.node_name != node && !pod.scheduled.is_deleting());
        let (ready, unready): (Vec<&ActivePod>, _) = elsewhere.partition(|pod| pod.is_ready);
        Self { missing: replicas.saturating_sub(ready.len()), unready }
    }
}

fn notes(snapshot: &ClusterSnapshot, settings: &FailoverSettings) -> Vec<String> {
    let specs = || snapshot.pods.iter().map(|pod| &pod.scheduled.spec);
    let is_custom = |name: &str| !["", scheduler::types::DEFAULT_SCHEDULER].contains(&name);
    let notes = [
        (
            settings.has_scheduler_config || specs().any(|spec| is_custom(&spec.scheduler_name)),
            "the scheduler's default rules were used, not those of --scheduler-config or of other schedulers",
        ),
        (
            snapshot.nodes.values().any(|node| NewPods::on(node) != NewPods::Unaffected),
            "some nodes have faults that may keep pods from working there; see `coracle status`",
        ),
        (
            specs().any(|spec| !spec.resource_claims.is_empty()),
            "other nodes were taken to have the devices that ResourceClaims ask for",
        ),
    ];
    notes.into_iter().filter(|(applies, _)| *applies).map(|(_, note)| note.to_owned()).collect()
}
