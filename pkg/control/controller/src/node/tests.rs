//! Loses nodes for minutes, in paused time, under the controllers for their health and for evictions.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use apimachinery::meta::ObjectExt as _;
use jiff::SignedDuration;
use serde_json::json;

use super::silence::NODE_GRACE;
use super::{eviction, lifecycle, plan};
use crate::fake::{Fake, PausedClock};

const NODES: &str = "/api/v1/nodes";
const PODS: &str = "/api/v1/pods";
const LEASES: &str = "/apis/coordination.k8s.io/v1/leases";
const NONE: [&str; 0] = [];

/// Each node has one pod with its name, which stays for five minutes. The first letter of a name is the zone.
struct Cluster {
    fake: Fake,
    clock: Arc<PausedClock>,
    nodes: &'static [&'static str],
    lost: BTreeSet<&'static str>,
    seconds: u64,
}

impl Cluster {
    async fn start(nodes: &'static [&'static str]) -> Self {
        let (fake, clock) = (Fake::new(), PausedClock::at("2026-01-01T00:00:00Z"));
        fake.serve("", "v1", "nodes", "Node");
        fake.serve("", "v1", "pods", "Pod");
        fake.serve("coordination.k8s.io", "v1", "leases", "Lease");
        for name in nodes {
            let labels = json!({ "topology.kubernetes.io/zone": name[..1] });
            fake.put(NODES, json!({ "metadata": { "name": name, "labels": labels } }));
            let toleration = json!({ "key": plan::UNREACHABLE, "operator": "Exists", "tolerationSeconds": 300 });
            let spec = json!({ "nodeName": name, "tolerations": [toleration] });
            fake.put(PODS, json!({ "metadata": { "name": name, "namespace": "ns" }, "spec": spec }));
        }

        let context = fake.context_with(&clock);
        let mut cluster = Self { fake, clock, nodes, lost: BTreeSet::new(), seconds: 0 };
        cluster.bring_back(nodes);
        tokio::spawn(lifecycle::run(context.clone(), NODE_GRACE));
        tokio::spawn(eviction::run(context));
        cluster.pass(60).await;
        cluster
    }

    fn bring_back(&mut self, names: &[&'static str]) {
        for name in names {
            self.lost.remove(name);
            let mut node = self.fake.get(NODES, &format!("/{name}")).unwrap();
            node["status"] = json!({ "conditions": [{ "type": "Ready", "status": "True" }] });
            self.fake.put(NODES, node);
        }
    }

    /// The nodes that are not lost send a heartbeat at each tenth second.
    async fn pass(&mut self, seconds: u64) {
        for _ in 0..seconds {
            tokio::time::sleep(Duration::from_secs(1)).await;
            self.seconds += 1;
            for name in self.nodes.iter().filter(|name| self.seconds.is_multiple_of(10) && !self.lost.contains(*name)) {
                let spec = json!({ "renewTime": format!("{:.6}", self.clock.timestamp()) });
                let metadata = json!({ "name": name, "namespace": lifecycle::LEASES });
                self.fake.put(LEASES, json!({ "metadata": metadata, "spec": spec }));
            }
        }
    }

    fn tainted(&self, effect: &str) -> Vec<&'static str> {
        self.nodes.iter().copied().filter(|name| self.has_taint(name, effect)).collect()
    }

    fn has_taint(&self, name: &str, effect: &str) -> bool {
        let node = self.fake.get(NODES, &format!("/{name}")).unwrap();
        node.array_at("spec/taints").iter().any(|taint| taint["key"] == plan::UNREACHABLE && taint["effect"] == effect)
    }

    fn evicted(&self) -> Vec<&'static str> {
        self.nodes.iter().copied().filter(|name| self.fake.get(PODS, &format!("ns/{name}")).is_none()).collect()
    }
}

#[tokio::test(start_paused = true)]
async fn a_lost_node_loses_its_pods_unless_it_returns_in_time() {
    let mut cluster = Cluster::start(&["a1", "a2", "a3"]).await;
    cluster.lost.extend(["a1", "a2"]);
    cluster.pass(45).await;
    assert_eq!(cluster.tainted("NoSchedule"), NONE);
    cluster.pass(4 * 60).await;
    assert_eq!(cluster.tainted("NoExecute"), ["a1", "a2"]);
    assert_eq!(cluster.evicted(), NONE);

    cluster.bring_back(&["a2"]);
    cluster.pass(10 * 60).await;
    assert_eq!(cluster.tainted("NoSchedule"), ["a1"]);
    assert_eq!(cluster.evicted(), ["a1"]);
}

#[tokio::test(start_paused = true)]
async fn each_zone_loses_one_node_after_the_other() {
    let nodes = &["a1", "a2", "a3", "a4", "a5", "a6", "a7", "b1", "b2", "c1", "c2", "c3", "c4"];
    let mut cluster = Cluster::start(nodes).await;
    cluster.lost.extend(["a1", "a2", "a3", "b1", "c1", "c2", "c3"]);
    cluster.pass(45).await;
    for of_a in 1..=3 {
        cluster.pass(10).await;
        let tainted = cluster.tainted("NoExecute");
        let [a, b, c] = ["a", "b", "c"].map(|zone| tainted.iter().filter(|name| name.starts_with(zone)).count());
        // Most of zone c is away, so its network may be at fault. That shows only after its first node was noticed.
        assert!((a, b) == (of_a, 1) && c <= 1, "{tainted:?}");
        assert_eq!(cluster.tainted("NoSchedule").len(), 7);
    }
}

#[tokio::test(start_paused = true)]
async fn nobody_is_evicted_when_all_nodes_are_silent() {
    let mut cluster = Cluster::start(&["a1", "a2", "a3"]).await;
    cluster.lost.insert("a1");
    cluster.pass(60).await;
    assert_eq!(cluster.tainted("NoExecute"), ["a1"]);

    // Now the server itself is cut off, and the eviction that has begun ends as well.
    cluster.lost.extend(["a2", "a3"]);
    cluster.pass(10 * 60).await;
    assert_eq!(cluster.tainted("NoSchedule"), cluster.nodes);
    assert_eq!([cluster.tainted("NoExecute"), cluster.evicted()], [NONE; 2]);

    cluster.bring_back(cluster.nodes);
    cluster.pass(10 * 60).await;
    assert_eq!([cluster.tainted("NoSchedule"), cluster.evicted()], [NONE; 2]);
}

#[tokio::test(start_paused = true)]
async fn neither_a_clock_that_jumps_nor_a_failing_server_loses_a_node() {
    let mut cluster = Cluster::start(&["a1", "a2"]).await;
    for hours in [1, -1] {
        cluster.clock.set(SignedDuration::from_hours(hours));
        cluster.pass(1).await;
        assert_eq!(cluster.tainted("NoSchedule"), NONE);
        cluster.pass(2 * 60).await;
    }

    cluster.fake.breaks("leases");
    cluster.lost.insert("a1");
    cluster.pass(10 * 60).await;
    assert_eq!(cluster.tainted("NoSchedule"), NONE);
}
