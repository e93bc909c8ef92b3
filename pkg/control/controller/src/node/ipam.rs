//! Assigns each node a pod address range from each of the cluster's.
//! Follows `k8s.io/kubernetes/pkg/controller/nodeipam`.

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;

use client::{Api, Cached as _, EventType, ObjectChange, ObjectKey, Store, WatchScope, WorkQueue};
use families::{Family, HasFamily as _, PerFamily};
use ipnet::IpNet;
use k8s_openapi::api::core::v1::Node;
use kube::api::{Patch, PatchParams};
use parking_lot::Mutex;
use serde_json::json;

use crate::skeleton::{ControllerContext, ControllerTasks, Error, SyncResult, is_not_found};

const NAME: &str = "node_ipam";
/// Prefix length of a node's range, by family.
const NODE_MASK_V4: u8 = 24;
const NODE_MASK_V6: u8 = 64;

/// The assigned ranges of one address family.
#[derive(Debug)]
struct PodCidrRanges {
    cluster: IpNet,
    mask: u8,
    /// Range → owner. Normally that is one node; if two have the same range, it is free when both are gone.
    taken: HashMap<IpNet, BTreeSet<String>>,
}

impl PodCidrRanges {
    fn new(cluster: &IpNet) -> Self {
        let mask = match cluster.family() {
            Family::V4 => NODE_MASK_V4,
            Family::V6 => NODE_MASK_V6,
        };
        Self { cluster: cluster.trunc(), mask: mask.max(cluster.prefix_len()), taken: HashMap::new() }
    }

    /// The node's range: its existing one, or the first free one that overlaps no other.
    fn find(&self, node: &str) -> Option<IpNet> {
        if let Some((range, _)) = self.taken.iter().find(|(_, owners)| owners.contains(node)) {
            return Some(*range);
        }
        let overlaps =
            |range: &IpNet| self.taken.keys().any(|t| t.contains(&range.network()) || range.contains(&t.network()));
        let mut ranges = self.cluster.subnets(self.mask).ok()?;
        ranges.find(|range| !self.taken.contains_key(range) && !overlaps(range))
    }
}

/// The assigned ranges. Kept in memory besides the cache, so that two nodes never get the same one while the cache
/// lags.
#[derive(Debug)]
struct AssignedPodCidrs {
    /// For each address family of the cluster, the primary one first.
    families: Vec<PodCidrRanges>,
    /// Nodes for which no range was left.
    waiting: BTreeSet<String>,
}

impl AssignedPodCidrs {
    fn new(cluster: &PerFamily<IpNet>) -> Self {
        Self { families: cluster.iter().map(PodCidrRanges::new).collect(), waiting: BTreeSet::new() }
    }

    fn take(&mut self, range: IpNet, node: &str) {
        self.waiting.remove(node);
        for ranges in self.families.iter_mut().filter(|ranges| ranges.cluster.family() == range.family()) {
            ranges.taken.entry(range.trunc()).or_default().insert(node.to_owned());
        }
    }

    /// Frees a node's ranges, and returns the nodes that wait for one.
    fn free(&mut self, node: &str) -> BTreeSet<String> {
        self.waiting.remove(node);
        for ranges in &mut self.families {
            ranges.taken.retain(|_, owners| {
                owners.remove(node);
                !owners.is_empty()
            });
        }
        std::mem::take(&mut self.waiting)
    }

    /// The node's ranges, one of each family. If one family has none left, the node waits.
    fn allocate(&mut self, node: &str) -> Option<Vec<IpNet>> {
        let found: Option<Vec<IpNet>> = self.families.iter().map(|ranges| ranges.find(node)).collect();
        match &found {
            Some(ranges) => ranges.iter().for_each(|range| self.take(*range, node)),
            None => _ = self.waiting.insert(node.to_owned()),
        }
        found
    }
}

pub async fn run(context: ControllerContext, cluster_cidr: PerFamily<IpNet>) -> Result<(), Error> {
    let nodes = context.informers.get::<Node>(WatchScope::all());
    nodes.synced().await;
    let ranges = Arc::new(Mutex::new(AssignedPodCidrs::new(&cluster_cidr)));
    for node in nodes.store().list() {
        occupy(&mut ranges.lock(), &node);
        tell_missing(&node, &cluster_cidr);
    }
    let queue: WorkQueue<ObjectKey> = WorkQueue::new(NAME);
    let mut tasks = ControllerTasks::new();
    tasks.feed(&nodes, {
        let queue = queue.clone();
        let ranges = ranges.clone();
        move |change: &ObjectChange<Node>| {
            match &change.new {
                None => release(&ranges, &queue, &change.key.name),
                Some(node) => occupy(&mut ranges.lock(), node),
            }
            queue.add(change.key.clone());
        }
    });
    let shared = Arc::new((context.clone(), nodes.store(), ranges, queue.clone()));
    tasks.work_with(NAME, &queue, 1, &shared, |shared, key: ObjectKey| async move {
        let (context, store, ranges, queue) = &*shared;
        sync(context, store, ranges, queue, &key.name).await
    });
    tasks.run(&context).await
}

fn occupy(ranges: &mut AssignedPodCidrs, node: &Node) {
    let spec = node.spec.as_ref();
    let listed = spec.and_then(|spec| spec.pod_cidrs.clone()).unwrap_or_default();
    for range in listed.iter().chain(spec.and_then(|spec| spec.pod_cidr.as_ref())) {
        if let Ok(range) = range.parse::<IpNet>() {
            ranges.take(range, node.name());
        }
    }
}

/// Says that a node lacks an address family that the cluster got later: the ranges of a node cannot change.
fn tell_missing(node: &Node, cluster_cidr: &PerFamily<IpNet>) {
    let ranges = node.spec.as_ref().and_then(|spec| spec.pod_cidrs.as_deref()).unwrap_or_default();
    let has = |family: Family| ranges.iter().any(|range| Family::of_text(range) == family);
    for family in cluster_cidr.families().filter(|family| !ranges.is_empty() && !has(*family)) {
        let node = node.name();
        tracing::warn!(
            node,
            "the node has no {family} addresses for pods; drain and delete it, so that it registers anew"
        );
    }
}

/// Frees a node's ranges and enqueues the nodes that wait for one.
fn release(ranges: &Mutex<AssignedPodCidrs>, queue: &WorkQueue<ObjectKey>, node: &str) {
    let waiting = ranges.lock().free(node);
    waiting.iter().for_each(|waiting| queue.add(ObjectKey::new("", waiting)));
}

async fn sync(
    context: &ControllerContext,
    nodes: &Store<Node>,
    ranges: &Mutex<AssignedPodCidrs>,
    queue: &WorkQueue<ObjectKey>,
    name: &str,
) -> SyncResult {
    let Some(node) = nodes.get("", name) else { return Ok(None) };
    if node.spec.as_ref().is_some_and(|spec| spec.pod_cidr.is_some()) {
        return Ok(None);
    }
    let Some(assigned) = ranges.lock().allocate(name) else {
        let text = format!("Node {name} status is now: CIDRNotAvailable");
        context.recorder.event(&client::recorder::reference(&*node), EventType::Normal, "CIDRNotAvailable", &text);
        tracing::warn!(node = name, "no pod address range is left; the node has to wait until another one is deleted");
        return Ok(None);
    };
    let api: Api<Node> = Api::all(context.client.clone());
    let assigned: Vec<String> = assigned.iter().map(ToString::to_string).collect();
    let patch = json!({
        "metadata": { "uid": node.metadata.uid },
        "spec": { "podCIDR": assigned.first(), "podCIDRs": assigned }
    });
    match api.patch(name, &PatchParams::default(), &Patch::Strategic(&patch)).await {
        // The deletion event may have arrived before the range was assigned.
        Err(error) if is_not_found(&error) => {
            release(ranges, queue, name);
            Ok(None)
        }
        outcome => Ok(outcome.map(|_| None)?),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn assigned(cluster: &str) -> AssignedPodCidrs {
        AssignedPodCidrs::new(&cluster.parse().unwrap())
    }

    /// The ranges that a node gets, as in `podCIDRs`.
    fn allocate(assigned: &mut AssignedPodCidrs, node: &str) -> Option<String> {
        let ranges = assigned.allocate(node)?;
        Some(ranges.iter().map(ToString::to_string).collect::<Vec<_>>().join(","))
    }

    #[test]
    fn each_node_gets_its_own_range_and_keeps_it() {
        let mut assigned = assigned("10.42.0.0/16");
        let mut next = |node: &str| allocate(&mut assigned, node).unwrap();
        assert_eq!(next("old"), "10.42.0.0/24");
        assert_eq!(next("a"), "10.42.1.0/24");
        assert_eq!(next("a"), "10.42.1.0/24");
        assert_eq!(next("b"), "10.42.2.0/24");
        assigned.free("a");
        assert_eq!(allocate(&mut assigned, "c").unwrap(), "10.42.1.0/24");
        // A range that was assigned manually in another size is respected.
        assigned.take("10.42.4.0/22".parse().unwrap(), "wide");
        assert_eq!(allocate(&mut assigned, "d").unwrap(), "10.42.3.0/24");
        assert_eq!(allocate(&mut assigned, "e").unwrap(), "10.42.8.0/24");
    }

    #[test]
    fn a_node_gets_a_range_of_each_family() {
        for (cluster, first, second) in [
            ("10.42.0.0/16,fd42::/56", "10.42.0.0/24,fd42::/64", "10.42.1.0/24,fd42:0:0:1::/64"),
            ("fd42::/56,10.42.0.0/16", "fd42::/64,10.42.0.0/24", "fd42:0:0:1::/64,10.42.1.0/24"),
            ("fd42::/48", "fd42::/64", "fd42:0:0:1::/64"),
        ] {
            let mut assigned = assigned(cluster);
            assert_eq!(allocate(&mut assigned, "a").unwrap(), first);
            assert_eq!(allocate(&mut assigned, "b").unwrap(), second);
        }
    }

    #[test]
    fn exhaustion_of_one_family_takes_nothing_of_the_other() {
        let mut assigned = assigned("10.0.0.0/16,fd42::/63");
        for node in ["a", "b"] {
            assert!(allocate(&mut assigned, node).is_some());
        }
        assert_eq!(allocate(&mut assigned, "c"), None);
        assert_eq!(assigned.free("a"), BTreeSet::from(["c".to_owned()]));
        assert_eq!(allocate(&mut assigned, "c").unwrap(), "10.0.0.0/24,fd42::/64");
    }

    #[test]
    fn a_node_that_found_none_gets_the_range_of_one_that_leaves() {
        let mut assigned = assigned("10.0.0.0/23");
        let (a, _) = (allocate(&mut assigned, "a"), allocate(&mut assigned, "b"));
        assert_eq!((allocate(&mut assigned, "c"), allocate(&mut assigned, "d")), (None, None));
        assert!(assigned.free("d").contains("c"), "waiting nodes are synced again, but not deleted ones");
        assert_eq!(allocate(&mut assigned, "c"), None);
        assert_eq!(assigned.free("a"), BTreeSet::from(["c".to_owned()]));
        assert_eq!(allocate(&mut assigned, "c"), a);
        assert!(assigned.free("c").is_empty(), "nobody waits any more");
    }

    #[test]
    fn a_range_that_two_nodes_have_is_free_when_both_are_gone() {
        // As after a change of leader, when the previous one had one more write in flight.
        let mut assigned = assigned("10.0.0.0/23");
        let range = "10.0.0.0/24".parse().unwrap();
        assigned.take(range, "a");
        assigned.take(range, "b");
        assigned.free("b");
        assert_eq!(allocate(&mut assigned, "c").unwrap(), "10.0.1.0/24");
        assigned.free("a");
        assert_eq!(allocate(&mut assigned, "d").unwrap(), "10.0.0.0/24");
    }
}
