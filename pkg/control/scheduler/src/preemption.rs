//! DefaultPreemption: if no node fits, finds one where evicting pods of lower priority makes room, with as few and as
//! unimportant victims as possible. Pure; the loop deletes the victims.
//! Follows `k8s.io/kubernetes/pkg/scheduler/framework/plugins/defaultpreemption`.
//! See <https://kubernetes.io/docs/concepts/scheduling-eviction/pod-priority-preemption/>.

use std::cmp::Reverse;
use std::collections::HashMap;
use std::sync::Arc;

use k8s_openapi::api::policy::v1::PodDisruptionBudget;

use crate::cluster::{ClusterState, NodeIndex, NodeInfo};
use crate::cycle::{FitError, PodFilters, Scheduler, tally};
use crate::nominations::Nominations;
use crate::plugins::spares;
use crate::selector;
use crate::types::Pod;

const NO_VICTIMS: &str = "No preemption victims found for incoming pod";
const NOT_HELPFUL: &str = "Preemption is not helpful for scheduling";

/// The nominated node, and the pods that must leave it first.
#[derive(Debug)]
pub struct Nomination {
    pub node: String,
    pub victims: Vec<Arc<Pod>>,
}

/// A node on which room can be made.
pub struct PreemptionCandidate {
    pub node: NodeIndex,
    /// Most important first.
    pub victims: Vec<Arc<Pod>>,
    /// The number of victims that are protected by a disruption budget.
    pub violations: usize,
}

impl PreemptionCandidate {
    pub fn new(node: NodeIndex, mut victims: Vec<Arc<Pod>>, violations: usize) -> Self {
        victims.sort_by(|a, b| importance(b).cmp(&importance(a)));
        Self { node, victims, violations }
    }
}

/// Chooses the node where making room costs least.
pub fn nominate(candidates: &[PreemptionCandidate], cluster: &ClusterState) -> Option<Nomination> {
    let best = candidates.iter().min_by_key(|candidate| cost(candidate))?;
    Some(Nomination { node: cluster.node(best.node)?.name.clone(), victims: best.victims.clone() })
}

/// The reason why no pods make room.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct NoRoom {
    /// The end of the `FailedScheduling` message; may be empty.
    pub text: String,
    /// The node of an earlier nomination is of no use either.
    pub ends_nomination: bool,
}

impl NoRoom {
    /// Nothing was tried, so that an earlier nomination stays.
    pub fn untried(text: impl Into<String>) -> Self {
        Self { text: text.into(), ends_nomination: false }
    }
}

/// Finds nodes on which to make room.
pub fn candidates(
    scheduler: &Scheduler,
    pod: &Arc<Pod>,
    error: &FitError,
    cluster: &mut ClusterState,
    budgets: &[Arc<PodDisruptionBudget>],
) -> Result<Vec<PreemptionCandidate>, NoRoom> {
    let nodes = error.nodes;
    let none =
        |text: String| Err(NoRoom { text: format!("0/{nodes} nodes are available: {text}."), ends_nomination: true });
    if pod.spec.preemption_policy == "Never" {
        return Err(NoRoom::untried("not eligible due to preemptionPolicy=Never."));
    }
    // The original's node may return, and Kubernetes would then have kept the victims.
    if spares::has_original(pod, cluster) {
        return Err(NoRoom::untried("not eligible until the original of this spare is deleted."));
    }
    if waits_for_victims(pod, error, cluster) {
        return Err(NoRoom::untried("not eligible due to a terminating pod on the nominated node."));
    }
    let Ok(filters) = scheduler.compile(pod, cluster) else { return none(format!("{nodes} {NOT_HELPFUL}")) };
    let Some(settings) = &scheduler.profile().preemption else { return Err(NoRoom::default()) };
    // The number of candidate nodes to choose from.
    let wanted = (nodes * settings.candidates_percentage / 100).max(settings.candidates_absolute);
    let mut candidates = Vec::new();
    let mut texts = Vec::new();
    // Begins at a random node, or every pod would first try those where others have just made room.
    let (first, rest) = error.reasons.split_at(rand::random_range(0..=error.reasons.len()));
    for (index, reason) in rest.iter().chain(first) {
        let Some(info) = cluster.node(*index).filter(|_| reason.preemption_helps) else {
            texts.push(NOT_HELPFUL);
            continue;
        };
        match victims(pod, *index, info, &cluster.nominated, &filters, budgets) {
            Some(candidate) => candidates.push(candidate),
            None => texts.push(NO_VICTIMS),
        }
        // The search goes on while every candidate would violate a budget.
        if candidates.len() >= wanted && candidates.iter().any(|candidate| candidate.violations == 0) {
            break;
        }
    }
    match candidates.is_empty() {
        false => Ok(candidates),
        true if error.rejection.is_some() => none(format!("{nodes} {NOT_HELPFUL}")),
        true => none(tally(texts.into_iter())),
    }
}

/// Victims of an earlier preemption are still terminating on the nominated node; evicting more pods would be too much.
fn waits_for_victims(pod: &Pod, error: &FitError, cluster: &ClusterState) -> bool {
    let node = cluster.nominated.node_of(pod).and_then(|node| cluster.node_named(node));
    let Some((index, info)) = node else { return false };
    let is_ruled_out = error.reasons.iter().any(|(node, reason)| *node == index && !reason.preemption_helps);
    !is_ruled_out
        && info.pods.iter().any(|p| p.is_deleting() && p.status.is_preempted && p.spec.priority < pod.spec.priority)
}

/// Order of preference: fewest budget violations, lowest maximum priority, lowest sum of priorities, fewest victims,
/// latest start of the most important victim.
fn cost(candidate: &PreemptionCandidate) -> (usize, i32, i64, usize, Reverse<&str>) {
    let highest = candidate.victims.first().map_or(i32::MIN, |v| v.spec.priority);
    // Priorities are shifted to be positive, so that more victims never lower the sum.
    let sum = candidate.victims.iter().map(|v| i64::from(v.spec.priority) + i64::from(i32::MAX) + 1).sum();
    let important = candidate.victims.iter().filter(|v| v.spec.priority == highest);
    let started = important.map(|v| start_time(v)).min().unwrap_or_default();
    (candidate.violations, highest, sum, candidate.victims.len(), Reverse(started))
}

/// A node without some of its pods, and the filters that count across nodes updated accordingly.
struct PreemptionDryRun<'a> {
    index: NodeIndex,
    info: NodeInfo,
    filters: &'a PodFilters,
    supposed: Vec<(usize, Option<Box<dyn crate::framework::Filter>>)>,
}

impl PreemptionDryRun<'_> {
    fn change(&mut self, pod: &Arc<Pod>, sign: i64) {
        if sign > 0 {
            self.info.add(pod.clone());
        } else {
            self.info.remove(pod);
        }
        for filter in self.supposed.iter_mut().filter_map(|(_, filter)| filter.as_mut()) {
            filter.suppose(pod, self.index, &self.info, sign);
        }
    }

    fn fits(&self) -> bool {
        self.supposed.iter().all(|(position, own)| {
            let filter = own.as_deref().unwrap_or_else(|| self.filters.at(*position));
            filter.filter(self.index, &self.info).is_ok()
        })
    }
}

/// Removes all pods of lower priority, then puts back as many as possible: those protected by budgets first, and the
/// most important ones first.
fn victims(
    pod: &Arc<Pod>,
    index: NodeIndex,
    info: &NodeInfo,
    nominated: &Nominations,
    filters: &PodFilters,
    budgets: &[Arc<PodDisruptionBudget>],
) -> Option<PreemptionCandidate> {
    let mut lower: Vec<Arc<Pod>> = info.pods.iter().filter(|p| p.spec.priority < pod.spec.priority).cloned().collect();
    if lower.is_empty() {
        return None;
    }
    let mut node = PreemptionDryRun { index, info: info.clone(), filters, supposed: filters.supposing() };
    lower.iter().for_each(|p| node.change(p, -1));
    // The room that earlier victims leave is taken.
    nominated.ahead_of(pod, &info.name).for_each(|p| node.change(p, 1));
    if !node.fits() {
        return None;
    }
    lower.sort_by(|a, b| importance(b).cmp(&importance(a)));
    let (protected, free) = split_by_budgets(lower, budgets);
    let mut victims = Vec::new();
    let mut violations = 0;
    for (candidate, counts) in protected.into_iter().map(|p| (p, 1)).chain(free.into_iter().map(|p| (p, 0))) {
        node.change(&candidate, 1);
        if !node.fits() {
            node.change(&candidate, -1);
            victims.push(candidate);
            violations += counts;
        }
    }
    (!victims.is_empty()).then(|| PreemptionCandidate::new(index, victims, violations))
}

/// Orders pods by higher priority, then by earlier start. Those that leave anyway come last within their priority.
fn importance(pod: &Pod) -> (i32, bool, Reverse<&str>) {
    (pod.spec.priority, !pod.is_deleting(), Reverse(start_time(pod)))
}

/// A pod that has not started yet has the least to lose, so it sorts after all others.
fn start_time(pod: &Pod) -> &str {
    if pod.status.start_time.is_empty() { "9999" } else { &pod.status.start_time }
}

/// Separates the pods whose eviction would violate a disruption budget from the others, keeping the order.
fn split_by_budgets(pods: Vec<Arc<Pod>>, budgets: &[Arc<PodDisruptionBudget>]) -> (Vec<Arc<Pod>>, Vec<Arc<Pod>>) {
    let mut left: HashMap<usize, i32> = HashMap::new();
    pods.into_iter().partition(|pod| {
        let mut protected = false;
        for (index, budget) in budgets.iter().enumerate() {
            let spec = budget.spec.as_ref();
            let status = budget.status.as_ref();
            let covers = budget.metadata.namespace.as_deref() == Some(&pod.metadata.namespace)
                && spec.and_then(|s| s.selector.as_ref()).is_some_and(|s| {
                    let selector = selector::compile(Some(s));
                    !selector.is_everything() && selector::matches(&selector, &pod.metadata.labels)
                });
            let already =
                status.and_then(|s| s.disrupted_pods.as_ref()).is_some_and(|d| d.contains_key(&pod.metadata.name));
            if covers && !already {
                let allowed =
                    left.entry(index).or_insert_with(|| status.and_then(|s| s.disruptions_allowed).unwrap_or(0));
                *allowed -= 1;
                protected |= *allowed < 0;
            }
        }
        protected
    })
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::configuration::ProfileSettings;
    use crate::plugins::PluginState;
    use crate::profile::Profile;

    /// The name, priority and CPU request of each pod on a node.
    type Pods<'a> = &'a [(&'a str, i32, &'a str)];

    fn pod(name: &str, priority: i32, cpu: &str) -> Arc<Pod> {
        let pod = json!({
            "metadata": {"name": name, "namespace": "default", "uid": name, "labels": {"app": name}},
            "spec": {"priority": priority, "containers": [{"resources": {"requests": {"cpu": cpu}}}]},
        });
        Arc::new(serde_json::from_value(pod).expect("a pod"))
    }

    fn cluster(nodes: &[(&str, Pods<'_>)]) -> ClusterState {
        let mut cluster = ClusterState::default();
        for (name, pods) in nodes {
            let node = json!({"metadata": {"name": name}, "status": {"allocatable": {"cpu": "4", "pods": "10"}}});
            cluster.set_node(Arc::new(serde_json::from_value(node).expect("a node")));
            for (pod_name, priority, cpu) in *pods {
                cluster.place(pod(pod_name, *priority, cpu), name);
            }
        }
        cluster
    }

    fn outcome(
        pod: &Arc<Pod>,
        cluster: &mut ClusterState,
        budgets: &[Arc<PodDisruptionBudget>],
    ) -> Result<(String, Vec<String>), String> {
        let mut scheduler = Scheduler::new(Profile::new(&ProfileSettings::default(), &PluginState::default()));
        let error = scheduler.schedule(pod, cluster).expect_err("nothing is free");
        let found = candidates(&scheduler, pod, &error, cluster, budgets).map_err(|none| none.text)?;
        let nomination = nominate(&found, cluster).expect("a candidate");
        Ok((nomination.node, nomination.victims.iter().map(|v| v.metadata.name.clone()).collect()))
    }

    #[test]
    fn the_least_important_and_fewest_leave() {
        let nodes: [(&str, Pods<'_>); 3] = [
            ("a", &[("a-low", 1, "2"), ("a-high", 50, "2")]),
            ("b", &[("b-low", 1, "1"), ("b-low2", 1, "1"), ("b-high", 50, "2")]),
            ("c", &[("c-top", 1000, "4")]),
        ];
        let found = outcome(&pod("new", 100, "2"), &mut cluster(&nodes), &[]);
        assert_eq!(found, Ok(("a".into(), vec!["a-low".into()])), "one victim is better than two");
        let found = outcome(&pod("new", 100, "4"), &mut cluster(&nodes), &[]);
        assert_eq!(found, Ok(("a".into(), vec!["a-high".into(), "a-low".into()])));
    }

    #[test]
    fn budgets_are_spared_where_possible() {
        let nodes: [(&str, Pods<'_>); 2] = [("a", &[("guarded", 1, "4")]), ("b", &[("free", 2, "4")])];
        let budget = json!({
            "metadata": {"name": "b", "namespace": "default"},
            "spec": {"selector": {"matchLabels": {"app": "guarded"}}}, "status": {"disruptionsAllowed": 0,
            "currentHealthy": 1, "desiredHealthy": 1, "expectedPods": 1},
        });
        let budgets = [Arc::new(serde_json::from_value(budget).expect("a budget"))];
        assert_eq!(
            outcome(&pod("new", 100, "4"), &mut cluster(&nodes), &budgets),
            Ok(("b".into(), vec!["free".into()]))
        );

        // The search would usually end after 100 candidates.
        let names: Vec<String> = (0..900).map(|number| number.to_string()).collect();
        let mut large = cluster(&Vec::from_iter(names.iter().map(|name| (&**name, &[][..])).chain([nodes[1]])));
        for name in &names {
            let mut guarded = Arc::into_inner(pod("guarded", 1, "4")).expect("the only copy");
            guarded.metadata.uid.clone_from(name);
            large.place(Arc::new(guarded), name);
        }
        assert_eq!(outcome(&pod("new", 100, "4"), &mut large, &budgets).map(|(node, _)| node), Ok("b".into()));
    }

    #[test]
    fn where_it_does_not_help_it_says_so() {
        let nodes: [(&str, Pods<'_>); 1] = [("a", &[("top", 1000, "4")])];
        let cases = [
            ("2", "0/1 nodes are available: 1 No preemption victims found for incoming pod."),
            ("9", "0/1 nodes are available: 1 Preemption is not helpful for scheduling."),
        ];
        for (cpu, expected) in cases {
            assert_eq!(outcome(&pod("new", 100, cpu), &mut cluster(&nodes), &[]), Err(expected.into()));
        }
    }

    #[test]
    fn the_room_of_a_nominated_pod_is_taken() {
        let mut cluster = cluster(&[("a", &[("one", 1, "2"), ("two", 1, "2")])]);
        cluster.nominated.insert(client::ObjectKey::new("default", "first"), "a", pod("first", 100, "2"));
        let found = outcome(&pod("second", 100, "2"), &mut cluster, &[]);
        assert_eq!(found.map(|(_, victims)| victims.len()), Ok(2));
    }

    /// A pod of priority 1 with two CPUs.
    fn low_pod(mut metadata: serde_json::Value, status: serde_json::Value) -> Arc<Pod> {
        metadata["uid"] = metadata["name"].clone();
        let spec = json!({"priority": 1, "containers": [{"resources": {"requests": {"cpu": "2"}}}]});
        Arc::new(serde_json::from_value(json!({"metadata": metadata, "spec": spec, "status": status})).expect("a pod"))
    }

    #[test]
    fn a_pod_that_has_not_started_leaves_first() {
        let mut cluster = cluster(&[("a", &[("pulling", 1, "2")])]);
        cluster.place(low_pod(json!({"name": "running"}), json!({"startTime": "2026-01-01T00:00:00Z"})), "a");
        assert_eq!(outcome(&pod("new", 100, "2"), &mut cluster, &[]), Ok(("a".into(), vec!["pulling".into()])));
    }

    #[test]
    fn a_nominated_pod_waits_only_for_victims_on_a_usable_node() {
        for (reason, cordoned, waits) in [
            ("PreemptionByScheduler", false, true),
            ("PreemptionByScheduler", true, false),
            ("EvictionByEvictionAPI", false, false),
        ] {
            let mut cluster = cluster(&[("b", &[("other", 1, "4")])]);
            let room = json!({"allocatable": {"cpu": "4", "pods": "10"}});
            let node = json!({"metadata": {"name": "a"}, "spec": {"unschedulable": cordoned}, "status": room});
            cluster.set_node(Arc::new(serde_json::from_value(node).expect("a node")));
            let leaving = json!({"name": "leaving", "deletionTimestamp": "2026-01-01T00:00:00Z"});
            cluster
                .place(low_pod(leaving, json!({"conditions": [{"type": "DisruptionTarget", "reason": reason}]})), "a");

            let new = pod("new", 100, "4");
            cluster.nominated.insert(client::ObjectKey::new("default", "new"), "a", new.clone());
            assert_eq!(outcome(&new, &mut cluster, &[]).is_err(), waits, "{reason}, cordoned: {cordoned}");
        }
    }
}
