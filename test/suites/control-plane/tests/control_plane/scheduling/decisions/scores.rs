//! The preferences among feasible nodes, each from 0 to 100, with their default weights.

use std::collections::BTreeSet;

use serde_json::Value;

use super::rules::{
    allocatable, are_together, in_domain, is_counted, label, node_term_matches, pods_on, requested, required,
    term_matches, untolerated,
};
use super::{World, list, text};

const PREFERRED: &str = "/preferredDuringSchedulingIgnoredDuringExecution";

/// The names of the feasible nodes with the highest sum of scores.
pub fn best<'a>(world: &World, pod: &Value, feasible: &[&'a Value]) -> BTreeSet<&'a str> {
    let each = |score: fn(&World, &Value, &Value) -> i64| feasible.iter().map(|n| score(world, pod, n)).collect();
    let scores: [(i64, Vec<i64>); 7] = [
        (1, each(free_share)),
        (1, each(balance)),
        (1, each(images)),
        (3, to_hundred(each(avoided_taints)).iter().map(|score| 100 - score).collect()),
        (2, to_hundred(each(node_preferences))),
        (2, between_extremes(&each(pod_preferences))),
        (2, spread(world, pod, feasible)),
    ];
    let total = |index: usize| -> i64 { scores.iter().map(|(weight, all)| weight * all[index]).sum() };
    let highest = (0..feasible.len()).map(total).max();
    let best = feasible.iter().enumerate().filter(|(index, _)| Some(total(*index)) == highest);
    best.map(|(_, node)| text(node, "/metadata/name")).collect()
}

/// Scales scores so that the highest becomes 100.
fn to_hundred(scores: Vec<i64>) -> Vec<i64> {
    let highest = scores.iter().copied().max().unwrap_or(0);
    scores.into_iter().map(|score| if highest == 0 { 0 } else { score * 100 / highest }).collect()
}

/// Scales scores so that the lowest becomes 0 and the highest 100.
fn between_extremes(scores: &[i64]) -> Vec<i64> {
    let least = scores.iter().min().copied().unwrap_or(0);
    let most = scores.iter().max().copied().unwrap_or(0);
    scores.iter().map(|score| if most == least { 0 } else { (score - least) * 100 / (most - least) }).collect()
}

/// The mean free share of CPU and memory. Containers without a request count as 100m and 200 MiB.
fn free_share(world: &World, pod: &Value, node: &Value) -> i64 {
    let share = |(name, assumed): (&str, i64)| {
        let has = allocatable(node, name);
        let used: i64 = pods_on(world, node).chain([pod]).map(|pod| requested(pod, name, assumed)).sum();
        (has - used).max(0) * 100 / has
    };
    (share(("cpu", 100)) + share(("memory", 200))) / 2
}

/// Highest where equal shares of CPU and memory are requested. Pods without requests do not care.
fn balance(world: &World, pod: &Value, node: &Value) -> i64 {
    if requested(pod, "cpu", 0) == 0 && requested(pod, "memory", 0) == 0 {
        return 0;
    }
    let share = |name: &str, added: Option<&Value>| {
        let used: i64 = pods_on(world, node).chain(added).map(|pod| requested(pod, name, 0)).sum();
        (used as f64 / allocatable(node, name) as f64).min(1.0)
    };
    let evenness = |added| ((1.0 - (share("cpu", added) - share("memory", added)).abs() / 2.0) * 100.0) as i64;
    (150 + evenness(Some(pod)) - evenness(None)) / 2
}

/// The size of the pod's images on the node, each weighted by the share of nodes that have it: none below 23 MiB, all
/// from 1,000 MiB for each container.
fn images(world: &World, pod: &Value, node: &Value) -> i64 {
    let containers = list(pod, "/spec/containers").iter().chain(list(pod, "/spec/initContainers"));
    let names: Vec<String> = containers.map(|container| format!("{}:latest", text(container, "/image"))).collect();
    let size = |node: &Value, name: &String| {
        let image = list(node, "/status/images").iter().find(|image| image["names"][0] == *name);
        image.map(|image| image["sizeBytes"].as_i64().expect("a size"))
    };
    let weighted = |name: &String| {
        let having = world.nodes.iter().filter(|node| size(node, name).is_some()).count() as i64;
        size(node, name).unwrap_or(0) * having / world.nodes.len() as i64
    };
    let least = 23 << 20;
    let most = (1000 << 20) * names.len() as i64;
    (names.iter().map(weighted).sum::<i64>().clamp(least, most) - least) * 100 / (most - least)
}

fn avoided_taints(_: &World, pod: &Value, node: &Value) -> i64 {
    untolerated(pod, node, &["PreferNoSchedule"]) as i64
}

fn weight(preference: &Value) -> i64 {
    preference["weight"].as_i64().expect("a weight")
}

fn node_preferences(_: &World, pod: &Value, node: &Value) -> i64 {
    let terms = list(&pod["spec"]["affinity"]["nodeAffinity"], PREFERRED).iter();
    terms.filter(|term| node_term_matches(&term["preference"], node)).map(weight).sum()
}

/// The preferences of this pod for others nearby, and of others nearby for it. Required affinity of others counts as 1.
fn pod_preferences(world: &World, pod: &Value, node: &Value) -> i64 {
    let mut sum = 0;
    for other in &world.pods {
        for (owner, subject) in [(pod, other), (other, pod)] {
            for (kind, sign) in [("podAffinity", 1), ("podAntiAffinity", -1)] {
                for preference in list(&owner["spec"]["affinity"][kind], PREFERRED) {
                    let term = &preference["podAffinityTerm"];
                    if term_matches(world, owner, term, subject) && are_together(world, term, node, other) {
                        sum += sign * weight(preference);
                    }
                }
            }
        }
        let attracting = required(other, "podAffinity").iter();
        let attracting = attracting.filter(|term| term_matches(world, other, term, pod));
        sum += attracting.filter(|term| are_together(world, term, node, other)).count() as i64;
    }
    sum
}

/// Prefers domains with few pods. The more domains there are to choose from, the more each pod in them counts.
fn spread(world: &World, pod: &Value, feasible: &[&Value]) -> Vec<i64> {
    let constraints = list(pod, "/spec/topologySpreadConstraints").iter();
    let constraints: Vec<&Value> = constraints.filter(|c| c["whenUnsatisfiable"] == "ScheduleAnyway").collect();
    let has_keys = |node: &&Value| constraints.iter().all(|c| label(node, text(c, "/topologyKey")).is_some());
    let raw = |node: &Value| {
        let of = |constraint: &&Value| {
            let key = text(constraint, "/topologyKey");
            let here = label(node, key).expect("the label");
            let choices = feasible.iter().filter(|node| has_keys(node)).filter_map(|node| label(node, key));
            let weight = (choices.collect::<BTreeSet<_>>().len() as f64 + 2.0).ln();
            let pods = match key {
                "kubernetes.io/hostname" => {
                    pods_on(world, node).filter(|other| is_counted(constraint, pod, other)).count() as i64
                }
                _ => in_domain(world, pod, constraint, here),
            };
            pods as f64 * weight + (constraint["maxSkew"].as_i64().expect("a number") - 1) as f64
        };
        constraints.iter().map(of).sum::<f64>().round() as i64
    };
    let scores: Vec<Option<i64>> = feasible.iter().map(|node| has_keys(node).then(|| raw(node))).collect();
    let known = || scores.iter().flatten().copied();
    let least = known().min().unwrap_or(0);
    let most = known().max().unwrap_or(0);
    let scaled = |score: &Option<i64>| match score {
        None => 0,
        Some(_) if most == 0 => 100,
        Some(score) => 100 * (most + least - score) / most,
    };
    scores.iter().map(scaled).collect()
}
