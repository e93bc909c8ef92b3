//! The workloads that ran before a recovery and do not now.

use std::fmt;

use crate::gap::CoverageGap;
use crate::objects::ClusterObjects;
use crate::pods::PodObstacle;
use crate::workload::{RunningWorkload, Workload, WorkloadName};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Outlook {
    /// It may only need more time.
    Starting,
    /// A container fails, perhaps only until its database is back.
    Failing,
    Stuck,
    /// Neither its object nor a pod is there.
    Gone,
}

#[derive(Clone, Debug)]
pub struct StrandedWorkload {
    pub workload: WorkloadName,
    pub cause: String,
    pub remedy: String,
    pub outlook: Outlook,
}

impl fmt::Display for StrandedWorkload {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} ran before the recovery, but {}", self.workload, self.cause)
    }
}

impl StrandedWorkload {
    fn new(name: &WorkloadName, outlook: Outlook, cause: String, remedy: String) -> Self {
        Self { workload: name.clone(), cause, remedy, outlook }
    }

    fn of_gap(name: &WorkloadName, gap: CoverageGap) -> Self {
        Self::new(name, Outlook::Stuck, gap.message, gap.remedy)
    }
}

pub fn stranded(ran: &[RunningWorkload], now: &ClusterObjects) -> Vec<StrandedWorkload> {
    ran.iter().filter_map(|before| judge(before, now)).collect()
}

fn judge(before: &RunningWorkload, now: &ClusterObjects) -> Option<StrandedWorkload> {
    let name = &before.workload;
    let Some(workload) = now.workloads.get(name) else {
        let remedy = "Create it again from its manifest, unless an operator does.".to_owned();
        return Some(StrandedWorkload::new(name, Outlook::Gone, "no pod of it is left".to_owned(), remedy));
    };

    // A DaemonSet has fewer pods on fewer nodes, and anybody may have scaled the others down.
    let wanted = workload.replicas.unwrap_or(workload.pods.len().max(1)).min(before.ready);
    (workload.ready() < wanted).then(|| diagnose(name, workload, now))
}

fn diagnose(name: &WorkloadName, workload: &Workload, now: &ClusterObjects) -> StrandedWorkload {
    let namespace = &name.namespace;
    if let Some(need) = workload.needs.nodes.iter().find(|need| !now.has_node_for(need)) {
        return StrandedWorkload::of_gap(name, CoverageGap::of_node(need));
    }
    if let Some(object) = now.lacking(namespace, workload).first() {
        return StrandedWorkload::of_gap(name, CoverageGap::of_missing_object(namespace, object));
    }

    let Some(pod) = workload.pods.iter().filter(|pod| !pod.is_ready).min_by_key(|pod| pod.obstacle.is_none()) else {
        let remedy = format!("If this lasts, `coracle kubectl describe {}` says why.", name.arguments());
        return StrandedWorkload::new(name, Outlook::Starting, "it lacks a pod".to_owned(), remedy);
    };
    let pod_name = &pod.name;
    let details = format!("`coracle kubectl describe -n {namespace} pod/{pod_name}`");
    let (outlook, state, remedy) = match &pod.obstacle {
        Some(PodObstacle::Unschedulable(why)) => {
            (Outlook::Stuck, format!("fits no node: {}", why.trim_end_matches('.')), placement_remedy(name, workload))
        }
        Some(PodObstacle::Image(image)) => (
            Outlook::Stuck,
            format!("cannot get the image {image}"),
            "Run `coracle image import FILE` on its node, or make its registry reachable.".to_owned(),
        ),
        Some(PodObstacle::NodeAway(node)) => (
            Outlook::Starting,
            format!("waits for the node {node}"),
            format!("Start that machine. If it is gone for good, run `coracle machine remove {node}`."),
        ),
        Some(PodObstacle::Container(reason)) => (
            Outlook::Failing,
            format!("fails with {reason}"),
            format!("{details} and `coracle kubectl logs -n {namespace} {pod_name}` say why."),
        ),
        None => (Outlook::Starting, "is not ready".to_owned(), start_remedy(workload, &details)),
    };
    StrandedWorkload::new(name, outlook, format!("its pod {pod_name} {state}"), remedy)
}

fn placement_remedy(name: &WorkloadName, workload: &Workload) -> String {
    let mut remedy = "Add a machine on which it can run.".to_owned();
    if workload.needs.claims().next().is_some() {
        let command = format!("coracle volume move -n {} PVC --to NODE", name.namespace);
        remedy.push_str(&format!(" If its volume then holds it back, run `{command}`."));
    }
    remedy
}

fn start_remedy(workload: &Workload, details: &str) -> String {
    match workload.needs.host_paths.first() {
        Some(path) => format!("Check that its node has the host path {path}. {details} has the details."),
        None => format!("If this lasts, {details} says why."),
    }
}
