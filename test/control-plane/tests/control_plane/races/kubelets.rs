//! The kubelets of all nodes. They start and end pods after a short while, and remember where each pod arrived.

use std::collections::{BTreeMap, BTreeSet};
use std::net::Ipv4Addr;
use std::sync::Arc;
use std::time::Duration;

use apimachinery::meta::ObjectExt as _;
use failover::suspicion::SERVER_LABEL;
use fake_kubelet::Report;
use futures::StreamExt as _;
use parking_lot::Mutex;
use rand::Rng as _;
use serde_json::{Value, json};
use tokio::sync::watch;

use super::seeded;
use super::server::Server;
use super::state::{is_ready, node_of};

pub const NODES: &str = "/api/v1/nodes";
/// The node of the server, which has no pods.
pub const SERVER: &str = "server";
/// The nodes of the pool `steady`, which all stories share.
pub const STEADY: [&str; 2] = ["steady-a", "steady-b"];
/// A pod with this annotation is not ready.
pub const SICK: &str = "sick";
/// The longest time that a kubelet takes for a step.
const PACE: Duration = Duration::from_millis(300);

/// A pod was bound to a node.
#[derive(Clone)]
pub struct Arrival {
    pub pod: Arc<Value>,
    /// The other pods of the node at that moment.
    pub neighbours: Vec<Arc<Value>>,
}

pub struct Kubelets {
    server: Arc<Server>,
    /// The pods that have a node, by UID.
    pods: Mutex<BTreeMap<String, Arc<Value>>>,
    arrivals: Mutex<Vec<Arrival>>,
    /// The nodes that do nothing.
    off: watch::Sender<BTreeSet<String>>,
}

/// A ready node with two cores.
pub fn node(name: &str, pool: &str) -> Value {
    let room = json!({ "cpu": "2", "memory": "64Gi", "pods": "110" });
    let status =
        json!({ "capacity": room, "allocatable": room, "conditions": [{ "type": "Ready", "status": "True" }] });
    json!({ "metadata": { "name": name, "labels": { "pool": pool, "kubernetes.io/hostname": name } }, "status": status })
}

impl Kubelets {
    pub async fn start(seed: u64, server: Arc<Server>) -> Arc<Self> {
        let mut of_server = node(SERVER, "servers");
        of_server["metadata"]["labels"][SERVER_LABEL] = "true".into();
        for node in STEADY.map(|name| node(name, "steady")).iter().chain([&of_server]) {
            server.send("POST", NODES, node).await.expect(201);
        }

        let mut lines = server.watch(server.request("GET", "/api/v1/pods?watch=1", &Value::Null)).await.into_body();
        let kubelets = Arc::new(Self {
            server,
            pods: Mutex::default(),
            arrivals: Mutex::default(),
            off: watch::Sender::default(),
        });
        let this = kubelets.clone();
        tokio::spawn(async move {
            let mut random = seeded((seed, "kubelets"));
            loop {
                let event = serde_json::from_str(&lines.next().await.expect("the watch goes on").unwrap()).unwrap();
                if let Some(pod) = this.note(event) {
                    tokio::spawn(this.clone().tend(pod, PACE.mul_f64(random.random())));
                }
            }
        });
        kubelets
    }

    pub fn arrivals(&self) -> Vec<Arrival> {
        self.arrivals.lock().clone()
    }

    pub fn set_off(&self, node: &str, is_off: bool) {
        self.off.send_modify(|off| _ = if is_off { off.insert(node.to_owned()) } else { off.remove(node) });
    }

    /// Returns the event's pod if a kubelet is responsible for it.
    fn note(&self, mut event: Value) -> Option<Arc<Value>> {
        let pod = Arc::new(event["object"].take());
        let mut pods = self.pods.lock();
        if event["type"] == "DELETED" || node_of(&pod).is_empty() {
            pods.remove(pod.uid());
            return None;
        }

        if !pods.contains_key(pod.uid()) {
            let neighbours = pods.values().filter(|other| node_of(other) == node_of(&pod)).cloned().collect();
            self.arrivals.lock().push(Arrival { pod: pod.clone(), neighbours });
        }
        pods.insert(pod.uid().to_owned(), pod.clone());
        Some(pod)
    }

    /// Takes the next step for this version of a pod, unless a newer one has come.
    async fn tend(self: Arc<Self>, pod: Arc<Value>, delay: Duration) {
        tokio::time::sleep(delay).await;
        self.off.subscribe().wait_for(|off| !off.contains(node_of(&pod))).await.unwrap();
        if !self.pods.lock().get(pod.uid()).is_some_and(|newest| Arc::ptr_eq(newest, &pod)) {
            return;
        }

        let path = fake_kubelet::path(&pod);
        let answer = if pod.is_deleting() && pod["metadata"]["deletionGracePeriodSeconds"] != 0 {
            self.server.send("DELETE", &path, &fake_kubelet::removal(&pod)).await
        } else if let Some(report) = self.next_report(&pod) {
            let mut patch = report.patch(&pod);
            patch["metadata"] = json!({ "resourceVersion": pod.resource_version() });
            self.server.send("PATCH", &format!("{path}/status"), &patch).await
        } else {
            return;
        };
        // If the pod has changed meanwhile, another event follows.
        assert!([200, 404, 409].contains(&answer.code), "{answer:?}");
    }

    fn next_report(&self, pod: &Value) -> Option<Report> {
        let is_sick = !pod["metadata"]["annotations"][SICK].is_null();
        let report = Report { is_sick, ..Report::after_start(pod["spec"]["restartPolicy"].as_str()) };
        if pod.is_deleting() || pod["status"]["phase"] == report.phase() && is_ready(pod) == report.is_ready() {
            return None;
        }

        let number = self.arrivals.lock().iter().position(|arrival| arrival.pod.uid() == pod.uid()).unwrap();
        let ip = Ipv4Addr::from_bits(Ipv4Addr::new(10, 42, 0, 1).to_bits() + u32::try_from(number).unwrap());
        Some(Report { address: Some(ip.to_string()), changed_at: Some("2026-01-01T00:00:00Z".to_owned()), ..report })
    }
}
