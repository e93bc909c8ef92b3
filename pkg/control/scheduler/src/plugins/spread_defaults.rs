//! PodTopologySpread: the constraints of pods without their own. They count pods of the same controller, which are
//! recognised by the labels that it gives them.

use apimachinery::labels::{LabelSelector, Operator, Requirement};
use k8s_openapi::api::core::v1::TopologySpreadConstraint;

use super::spread::Constraint;
use crate::configuration::arguments::Spread;
use crate::types::Pod;

/// Labels that differ between pods of the same controller, so they do not identify the group.
const INDIVIDUAL: [&str; 3] =
    ["statefulset.kubernetes.io/pod-name", "apps.kubernetes.io/pod-index", "batch.kubernetes.io/job-completion-index"];

/// Upstream's defaults: topology keys, each with its maximum skew.
const PREFERRED: [(&str, i64); 2] = [("kubernetes.io/hostname", 3), ("topology.kubernetes.io/zone", 5)];

/// The constraints of one kind (`DoNotSchedule`, `ScheduleAnyway`) that apply to a pod without its own.
pub fn constraints(pod: &Pod, kind: &str, defaults: &Spread) -> Vec<Constraint> {
    let is_meant = |one: &&TopologySpreadConstraint| one.when_unsatisfiable == kind;
    let applies = match defaults {
        Spread::System => kind == "ScheduleAnyway",
        Spread::List(list) => list.iter().any(|one| is_meant(&one)),
    };
    if !applies || !pod.is_controlled {
        return Vec::new();
    }
    let labels = pod.metadata.labels.iter().filter(|(key, _)| !INDIVIDUAL.contains(&key.as_str()));
    let requirements: Vec<Requirement> =
        labels.filter_map(|(key, value)| Requirement::new(key, Operator::In, vec![value.clone()]).ok()).collect();
    if requirements.is_empty() {
        return Vec::new();
    }
    let selector = LabelSelector::new(requirements);
    match defaults {
        Spread::System => PREFERRED.map(|(key, skew)| Constraint::preferred(key, skew, selector.clone())).to_vec(),
        Spread::List(list) => {
            let compile = |one| Constraint::compile(one, &pod.metadata.labels).counting(selector.clone());
            list.iter().filter(is_meant).map(compile).collect()
        }
    }
}
