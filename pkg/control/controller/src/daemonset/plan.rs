//! Decides which pods of a DaemonSet to create and delete, without I/O.
//! See <https://kubernetes.io/docs/concepts/workloads/controllers/daemonset/>.

use std::collections::{BTreeMap, HashMap, HashSet};
use std::sync::Arc;

use jiff::Timestamp;
use k8s_openapi::api::apps::v1::{DaemonSet, DaemonSetStatus, RollingUpdateDaemonSet};
use k8s_openapi::api::core::v1::{Node, PodTemplateSpec};
use k8s_openapi::apimachinery::pkg::util::intstr::IntOrString;

use super::place::should_run;
use crate::history::HASH_LABEL;
use crate::pod::SlimPod;
use crate::scaled::scaled;
use crate::status::count;

/// The node that a pod runs on or is intended for.
pub(super) fn node_of(pod: &SlimPod) -> &str {
    if pod.node_name.is_empty() { &pod.target_node } else { &pod.node_name }
}

pub(super) type ByNode = BTreeMap<String, Vec<Arc<SlimPod>>>;

pub(super) fn by_node(pods: &[Arc<SlimPod>]) -> ByNode {
    let mut by_node = ByNode::new();
    // A finalizer may hold a pod that has ended, which must not hold up its successor.
    for pod in pods.iter().filter(|pod| !(pod.is_finished() && pod.is_deleting())) {
        by_node.entry(node_of(pod).to_owned()).or_default().push(pod.clone());
    }
    by_node
}

#[derive(Debug, Default)]
pub(super) struct DaemonSetPlan {
    /// Nodes that need a pod.
    pub create: Vec<String>,
    pub delete: Vec<Arc<SlimPod>>,
    /// The part of `delete` that ended by itself, with whether it failed.
    pub ended: Vec<(Arc<SlimPod>, bool)>,
}

fn rolling(set: &DaemonSet) -> Option<&RollingUpdateDaemonSet> {
    let strategy = set.spec.update_strategy.as_ref();
    let strategy = strategy.filter(|strategy| strategy.type_.as_deref().is_none_or(|kind| kind == "RollingUpdate"));
    strategy.and_then(|strategy| strategy.rolling_update.as_ref())
}

/// Whether a rollout starts the new pod before it deletes the old one.
fn surges(set: &DaemonSet) -> bool {
    rolling(set).and_then(|rolling| rolling.max_surge.as_ref()).is_some_and(|surge| scaled(surge, 1, true) > 0)
}

/// The excess pods of a node. The oldest one stays. During a surge the oldest of each revision stays, until the new one
/// is available or the old one no longer serves.
fn surplus(set: &DaemonSet, mut alive: Vec<Arc<SlimPod>>, hash: &str, now: Timestamp) -> Vec<Arc<SlimPod>> {
    alive.sort_by_key(|pod| (pod.node_name.is_empty(), pod.created, pod.name.clone()));
    if !surges(set) {
        return alive.into_iter().skip(1).collect();
    }
    let (new, old): (Vec<_>, Vec<_>) = alive.into_iter().partition(|pod| is_of(pod, hash));
    let min_ready = set.spec.min_ready_seconds.unwrap_or(0);
    let replaced = match (new.first(), old.first()) {
        (Some(new), Some(old)) => !old.is_ready() || new.is_available(min_ready, now),
        _ => false,
    };
    new.into_iter().skip(1).chain(old.into_iter().skip(usize::from(!replaced))).collect()
}

/// Creates missing pods, and deletes pods that do not belong on their node.
pub(super) fn manage(
    set: &DaemonSet,
    template: &PodTemplateSpec,
    nodes: &[Arc<Node>],
    pods: &ByNode,
    hash: &str,
    now: Timestamp,
) -> DaemonSetPlan {
    let mut plan = DaemonSetPlan::default();
    let known: HashMap<&str, &Arc<Node>> =
        nodes.iter().map(|n| (n.metadata.name.as_deref().unwrap_or(""), n)).collect();
    for node in nodes {
        let name = node.metadata.name.as_deref().unwrap_or("");
        let here = pods.get(name).map(Vec::as_slice).unwrap_or_default();
        let (should, may_stay) = should_run(template, node);
        let (ended, alive): (Vec<_>, Vec<_>) =
            here.iter().filter(|pod| !pod.is_deleting()).cloned().partition(|p| p.is_finished());
        if !may_stay {
            plan.delete.extend(alive.into_iter().chain(ended));
            continue;
        }
        for pod in ended {
            plan.ended.push((pod.clone(), pod.phase == "Failed"));
            plan.delete.push(pod);
        }
        if should && here.is_empty() {
            plan.create.push(name.to_owned());
        }
        plan.delete.extend(surplus(set, alive, hash, now));
    }
    for (node, lost) in pods {
        if !known.contains_key(node.as_str()) {
            // The node may register again, so its bound pods are left to the collector of pods.
            plan.delete.extend(lost.iter().filter(|pod| pod.node_name.is_empty() && !pod.is_deleting()).cloned());
        }
    }
    plan
}

pub(super) fn is_of(pod: &SlimPod, hash: &str) -> bool {
    pod.label(HASH_LABEL) == Some(hash)
}

/// The pods of one node during a rollout.
struct NodeRollout<'a> {
    name: &'a String,
    /// False if a taint keeps new pods away, while the present one may stay.
    is_wanted: bool,
    new: Option<&'a Arc<SlimPod>>,
    old: Option<&'a Arc<SlimPod>>,
}

/// The old pods that a rolling update may delete now, and the nodes that may get a new pod beside an old one.
pub(super) fn roll(
    set: &DaemonSet,
    wanted_nodes: &[String],
    pods: &ByNode,
    hash: &str,
    now: Timestamp,
) -> DaemonSetPlan {
    if set.spec.update_strategy.as_ref().and_then(|s| s.type_.as_deref()).is_some_and(|kind| kind != "RollingUpdate") {
        return DaemonSetPlan::default();
    }

    let wanted: HashSet<&String> = wanted_nodes.iter().collect();
    let of_node = |name| {
        let find = |is_new| pods.get(name)?.iter().find(|pod| is_of(pod, hash) == is_new && !pod.is_deleting());
        NodeRollout { name, is_wanted: wanted.contains(name), new: find(true), old: find(false) }
    };
    let nodes: Vec<_> =
        wanted_nodes.iter().chain(pods.keys().filter(|name| !wanted.contains(name))).map(of_node).collect();

    let limit =
        |value: Option<&IntOrString>| value.map_or(0, |value| scaled(value, count(wanted.len()), true)).max(1) as usize;
    let is_available = |pod: &SlimPod| pod.is_available(set.spec.min_ready_seconds.unwrap_or(0), now);
    if surges(set) {
        create_beside_old(&nodes, limit(rolling(set).and_then(|it| it.max_surge.as_ref())), is_available)
    } else {
        delete_old(&nodes, limit(rolling(set).and_then(|it| it.max_unavailable.as_ref())), is_available)
    }
}

fn delete_old(
    nodes: &[NodeRollout<'_>],
    unavailable_max: usize,
    is_available: impl Fn(&SlimPod) -> bool,
) -> DaemonSetPlan {
    let unavailable = nodes.iter().filter(|node| node.new.or(node.old).is_none_or(|pod| !is_available(pod))).count();
    // A pod that is not available can be deleted without loss.
    let (serving, mut delete): (Vec<_>, Vec<_>) =
        nodes.iter().filter_map(|node| node.old.cloned()).partition(|pod| is_available(pod));
    delete.extend(serving.into_iter().take(unavailable_max.saturating_sub(unavailable)));
    DaemonSetPlan { delete, ..DaemonSetPlan::default() }
}

fn create_beside_old(
    nodes: &[NodeRollout<'_>],
    surge_max: usize,
    is_available: impl Fn(&SlimPod) -> bool,
) -> DaemonSetPlan {
    let mut plan = DaemonSetPlan::default();
    let mut surging = 0;
    let mut waiting = Vec::new();
    let mut without_successor = Vec::new();
    for node in nodes {
        let Some(old) = node.old else { continue };
        match (node.new, node.is_wanted, is_available(old)) {
            (Some(new), ..) if !is_available(new) => surging += 1,
            (Some(_), ..) | (None, false, false) => plan.delete.push(old.clone()),
            (None, false, true) => without_successor.push(old.clone()),
            // A node without a working pod does not wait for its turn.
            (None, true, false) => plan.create.push(node.name.clone()),
            (None, true, true) => waiting.push(node.name.clone()),
        }
    }
    plan.create.extend(waiting.into_iter().take(surge_max.saturating_sub(surging)));

    let available = nodes.iter().filter(|node| node.old.or(node.new).is_some_and(|pod| is_available(pod))).count();
    let desired = nodes.iter().filter(|node| node.is_wanted).count();
    plan.delete.extend(without_successor.into_iter().take(available.saturating_sub(desired)));
    plan
}

pub(super) fn status(
    set: &DaemonSet,
    template: &PodTemplateSpec,
    nodes: &[Arc<Node>],
    pods: &ByNode,
    hash: &str,
    now: Timestamp,
) -> DaemonSetStatus {
    let mut status = DaemonSetStatus {
        observed_generation: set.metadata.generation,
        collision_count: set.status.as_ref().and_then(|status| status.collision_count),
        conditions: set.status.as_ref().and_then(|status| status.conditions.clone()),
        ..DaemonSetStatus::default()
    };
    let mut available = 0;
    let mut updated = 0;
    for node in nodes {
        let here = pods.get(node.metadata.name.as_deref().unwrap_or("")).map(Vec::as_slice).unwrap_or_default();
        let (should, _) = should_run(template, node);
        if !should {
            status.number_misscheduled += i32::from(!here.is_empty());
            continue;
        }
        status.desired_number_scheduled += 1;
        if here.is_empty() {
            continue;
        }
        status.current_number_scheduled += 1;
        // The oldest pod represents the node, or a surge would look complete while the new pods do not work.
        let age = |pod: &&Arc<SlimPod>| (pod.node_name.is_empty(), pod.created, is_of(pod, hash));
        let Some(pod) = here.iter().min_by_key(age) else { continue };
        status.number_ready += i32::from(pod.is_ready());
        available += i32::from(pod.is_available(set.spec.min_ready_seconds.unwrap_or(0), now));
        updated += i32::from(is_of(pod, hash));
    }
    let nonzero = |number: i32| (number != 0).then_some(number);
    status.number_available = nonzero(available);
    status.updated_number_scheduled = nonzero(updated);
    status.number_unavailable = nonzero(status.desired_number_scheduled - available);
    status
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::daemonset::place::daemon_template;
    use crate::daemonset::place::tests::{node, set};

    fn pod(name: &str, node: &str, hash: &str, phase: &str, ready: bool) -> Arc<SlimPod> {
        let ready = json!([{ "type": "Ready", "status": if ready { "True" } else { "False" }, "lastTransitionTime": "2026-01-01T00:00:00Z" }]);
        let pod = json!({ "metadata": { "name": name, "uid": name, "labels": { HASH_LABEL: hash } },
            "spec": { "nodeName": node }, "status": { "phase": phase, "conditions": ready } });
        Arc::new(serde_json::from_value(pod).unwrap())
    }

    fn names(pods: &[Arc<SlimPod>]) -> Vec<&str> {
        pods.iter().map(|pod| pod.name.as_str()).collect()
    }

    #[test]
    fn one_pod_a_node_and_none_elsewhere() {
        let set = set(json!({ "containers": [] }), json!({}));
        let nodes = [
            node("a", json!({}), json!([])),
            node("b", json!({}), json!([])),
            node("c", json!({}), json!([{ "key": "x", "effect": "NoExecute" }])),
        ];
        let pods = [
            pod("b1", "b", "h", "Running", true),
            pod("b2", "b", "h", "Running", true),
            pod("c1", "c", "h", "Running", true),
            pod("lost", "gone", "h", "Running", true),
        ];
        let run = |nodes: &[Arc<Node>], pods: &[Arc<SlimPod>]| {
            manage(&set, &daemon_template(&set, "h"), nodes, &by_node(pods), "h", Timestamp::now())
        };
        let plan = run(&nodes, &pods);
        assert_eq!((plan.create, names(&plan.delete)), (vec!["a".to_owned()], vec!["b2", "c1"]));
        let plan = run(&nodes[..1], &[pod("a1", "a", "h", "Failed", false)]);
        assert_eq!(
            (plan.create.len(), names(&plan.delete), plan.ended[0].1),
            (0, vec!["a1"], true),
            "it is deleted before another one is created"
        );
        let status = status(&set, &daemon_template(&set, "h"), &nodes, &by_node(&pods), "h", Timestamp::now());
        assert_eq!(
            (status.desired_number_scheduled, status.current_number_scheduled, status.number_misscheduled),
            (2, 1, 1)
        );
        assert_eq!((status.number_ready, status.number_unavailable), (1, Some(1)));
    }

    #[test]
    fn a_surge_keeps_both_pods_until_the_new_one_serves() {
        let strategy = |surge: i32| json!({ "type": "RollingUpdate", "rollingUpdate": { "maxSurge": surge } });
        let old = |ready: bool| pod("a-old", "a", "old", "Running", ready);
        let new = |ready: bool| pod("b-new", "a", "new", "Running", ready);
        for (surge, pods, wanted) in [
            (1, [old(true), new(false)], [].as_slice()),
            (1, [old(true), new(true)], &["a-old"]),
            (1, [old(false), new(false)], &["a-old"]),
            (0, [old(true), new(false)], &["b-new"]),
        ] {
            let set = set(json!({ "containers": [] }), strategy(surge));
            let nodes = [node("a", json!({}), json!([]))];
            let plan = manage(&set, &daemon_template(&set, "new"), &nodes, &by_node(&pods), "new", Timestamp::now());
            assert_eq!(names(&plan.delete), wanted, "{surge} {pods:?}");
        }
    }

    #[test]
    fn rolls_a_few_at_a_time() {
        let nodes: Vec<String> = ["a", "b", "c"].map(String::from).into();
        let now = Timestamp::now();
        let old = |n: &str, ready: bool| pod(&format!("old-{n}"), n, "old", "Running", ready);
        let new = |n: &str, ready: bool| pod(&format!("new-{n}"), n, "new", "Running", ready);
        let one = set(json!({}), json!({ "type": "RollingUpdate", "rollingUpdate": { "maxUnavailable": 1 } }));
        let run = |set: &DaemonSet, pods: &[Arc<SlimPod>]| roll(set, &nodes, &by_node(pods), "new", now);
        assert_eq!(names(&run(&one, &[old("a", true), old("b", true), old("c", true)]).delete), ["old-a"]);
        assert!(run(&one, &[new("a", false), old("b", true), old("c", true)]).delete.is_empty());
        assert_eq!(names(&run(&one, &[new("a", true), old("b", true), old("c", true)]).delete), ["old-b"]);
        assert_eq!(names(&run(&one, &[old("a", true), old("b", false), old("c", true)]).delete), ["old-b"]);
        let surge =
            set(json!({}), json!({ "type": "RollingUpdate", "rollingUpdate": { "maxUnavailable": 0, "maxSurge": 1 } }));
        assert_eq!(run(&surge, &[old("a", true), old("b", true), old("c", true)]).create, ["a"]);
        assert!(run(&surge, &[old("a", true), new("a", false), old("b", true), old("c", true)]).create.is_empty());
        assert_eq!(
            names(&run(&surge, &[old("a", true), new("a", true), old("b", true), old("c", true)]).delete),
            ["old-a"]
        );
        assert!(run(&set(json!({}), json!({ "type": "OnDelete" })), &[old("a", true)]).delete.is_empty());
    }

    #[test]
    fn a_held_pod_that_has_ended_leaves_its_node_free() {
        let held =
            SlimPod { deleted: Some(Timestamp::UNIX_EPOCH), ..(*pod("held", "a", "h", "Failed", false)).clone() };
        assert!(by_node(&[Arc::new(held)]).is_empty());
    }

    #[test]
    fn a_rollout_removes_old_pods_from_nodes_that_are_no_longer_tolerated() {
        let pods = by_node(&[pod("new", "a", "new", "Running", true), pod("old", "tainted", "old", "Running", true)]);
        for limit in ["maxSurge", "maxUnavailable"] {
            let set = set(json!({}), json!({ "rollingUpdate": { limit: 1 } }));
            let plan = roll(&set, &["a".into()], &pods, "new", Timestamp::now());
            assert_eq!((names(&plan.delete), plan.create.len()), (vec!["old"], 0), "{limit}");
        }
    }

    #[test]
    fn a_stuck_surge_is_not_updated_and_still_replaces_broken_pods() {
        let set = set(json!({ "containers": [] }), json!({ "rollingUpdate": { "maxSurge": 1 } }));
        let pods = by_node(&[
            pod("a-old", "a", "old", "Running", true),
            pod("a-new", "a", "new", "Running", false),
            pod("b-old", "b", "old", "Running", false),
        ]);
        assert_eq!(roll(&set, &["a".into(), "b".into()], &pods, "new", Timestamp::now()).create, ["b"]);

        let nodes = [node("a", json!({}), json!([]))];
        let status = status(&set, &daemon_template(&set, "new"), &nodes, &pods, "new", Timestamp::now());
        assert_eq!((status.number_available, status.updated_number_scheduled), (Some(1), None));
    }
}
