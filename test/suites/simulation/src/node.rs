//! A node that runs nothing. It keeps its Node and Lease, reports its pods, and obeys the protocol of permits.
//! It prints each [`PodReport`] for the rules.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::time::Duration;

use anyhow::Result;
use apimachinery::meta::ObjectExt as _;
use failover::permit::protocol::{DURATION, READ_EVERY, TIMER};
use failover::permit::{FencingMethod, PermitRecord, PermitState, RECORD};
use failover::spare::SPARE_FOR;
use fake_kubelet::Report;
use serde_json::{Value, json};
use tokio::time::{Instant, sleep};

use crate::api::{Answer, Api};
use crate::host::name_of;

const LEASES: &str = "/apis/coordination.k8s.io/v1/namespaces/kube-node-lease/leases";
const RENEW_EVERY: Duration = Duration::from_secs(10);
pub const CORES: usize = 4;
/// A pod with this annotation is not ready.
pub const SICK: &str = "sick";
/// Begins the line about a pod that does not belong on its node.
pub const REFUSED: &str = "refusing the pod";

#[derive(Debug, PartialEq)]
pub enum PodReport<'a> {
    Arrived {
        uid: &'a str,
    },
    /// A pod with a permit may act for so long.
    Permitted {
        name: &'a str,
        time: Duration,
    },
    Stopped {
        name: &'a str,
    },
}

impl<'a> PodReport<'a> {
    pub fn parse(line: &'a str) -> Option<Self> {
        match Vec::from_iter(line.split(' '))[..] {
            ["arrived", uid, _] => Some(Self::Arrived { uid }),
            ["permitted", name, millis] => {
                Some(Self::Permitted { name, time: Duration::from_millis(millis.parse().ok()?) })
            }
            ["stopped", name] => Some(Self::Stopped { name }),
            _ => None,
        }
    }
}

struct FakeNode {
    api: Api,
    number: u8,
    name: String,
    boot: String,
    renewed: Option<Instant>,
    arrived: BTreeSet<String>,
    /// The names of the pods that have had a permit, by UID.
    permitted: BTreeMap<String, String>,
}

pub async fn run(number: u8, servers: &[u8]) -> Result<()> {
    let name = name_of(number);
    let mut node = FakeNode {
        api: Api::of_servers(servers, &format!("system:node:{name}"))?,
        number,
        name,
        boot: random_name(),
        renewed: None,
        arrived: BTreeSet::new(),
        permitted: BTreeMap::new(),
    };

    loop {
        let outcome = if hang_marker(&node.name).exists() { node.guard().await } else { node.sync().await };
        if let Err(failure) = outcome {
            println!("{failure}");
        }
        sleep(READ_EVERY).await;
    }
}

/// While this file exists, the node's kubelet hangs. Its guard, which is another process on a real node, goes on.
pub fn hang_marker(node: &str) -> PathBuf {
    crate::paths::path(&format!("{node}.hangs"))
}

fn stored_record(node: &Value) -> Option<PermitRecord> {
    serde_json::from_str(node["metadata"]["annotations"][RECORD].as_str()?).ok()
}

fn random_name() -> String {
    format!("{:016x}", rand::random::<u64>())
}

pub fn is_ready(object: &Value) -> bool {
    object.array_at("status/conditions").iter().any(|one| one["type"] == "Ready" && one["status"] == "True")
}

fn asks_for_permit(pod: &Value) -> bool {
    pod["metadata"]["annotations"][failover::choice::ANNOTATION] == "permit"
}

fn has_ended(pod: &Value) -> bool {
    ["Succeeded", "Failed"].contains(&pod.str_at("status/phase"))
}

fn cores_of(pod: &Value) -> usize {
    pod["spec"]["containers"][0].str_at("resources/requests/cpu").parse().unwrap_or(0)
}

/// Why the scheduler should not have sent a new pod to the node of these pods.
fn objection(pod: &Value, pods: &[Value]) -> Option<&'static str> {
    let original = &pod["metadata"]["annotations"][SPARE_FOR];
    if pods.iter().any(|other| original == other.name() && !other.is_deleting()) {
        return Some("its original is here");
    }
    let used: usize = pods.iter().filter(|other| !has_ended(other)).map(cores_of).sum();
    (cores_of(pod) > 0 && used > CORES).then_some("the node is full")
}

impl FakeNode {
    /// The pods are read after the Node, so a pod that was fenced before that is not among them.
    async fn sync(&mut self) -> Answer<()> {
        let sent = Instant::now();
        let node = self.keep_node().await?;
        self.renew_lease().await?;
        let pods = self.api.list(&format!("/api/v1/pods?fieldSelector=spec.nodeName%3D{}", self.name)).await?;
        self.keep_permits(&node, &pods, sent).await?;

        let mut addresses = BTreeSet::from_iter(pods.iter().map(|pod| pod.str_at("status/podIP").to_owned()));
        for pod in &pods {
            self.tend(pod, &pods, &mut addresses).await?;
        }
        Ok(())
    }

    async fn guard(&mut self) -> Answer<()> {
        let sent = Instant::now();
        let node = self.api.get(&self.path()).await?;
        self.renew_permits(&node, self.permitted.clone(), sent);
        Ok(())
    }

    /// `pods` has names by UID. The Node was read after `sent`.
    fn renew_permits(&mut self, node: &Value, pods: BTreeMap<String, String>, sent: Instant) {
        let is_valid = |record: &PermitRecord| record.boot == self.boot && record.state == PermitState::Granted;
        let Some(record) = stored_record(node).filter(is_valid).filter(|_| sent.elapsed() < DURATION) else { return };

        let left = DURATION + 2 * TIMER - sent.elapsed();
        for (uid, name) in pods.into_iter().filter(|(uid, _)| record.pods.contains_key(uid)) {
            println!("permitted {name} {}", left.as_millis());
            self.permitted.insert(uid, name);
        }
    }

    fn path(&self) -> String {
        format!("/api/v1/nodes/{}", self.name)
    }

    async fn keep_node(&self) -> Answer {
        let room = json!({ "cpu": CORES.to_string(), "memory": "8Gi", "pods": "110" });
        let ready =
            json!({ "type": "Ready", "status": "True", "lastHeartbeatTime": format!("{:.0}", jiff::Timestamp::now()) });
        let status = json!({ "capacity": room, "allocatable": room, "conditions": [ready], "nodeInfo": { "bootID": self.boot } });

        match self.api.get(&self.path()).await {
            Ok(node) if is_ready(&node) && node.str_at("status/nodeInfo/bootID") == self.boot => Ok(node),
            Ok(_) => self.api.send("PATCH", &format!("{}/status", self.path()), &json!({ "status": status })).await,
            Err(failure) if failure.is(404) => {
                let metadata = json!({ "name": self.name, "labels": { "kubernetes.io/hostname": self.name } });
                self.api.send("POST", "/api/v1/nodes", &json!({ "metadata": metadata, "status": status })).await
            }
            failure => failure,
        }
    }

    async fn renew_lease(&mut self) -> Answer<()> {
        if self.renewed.is_some_and(|renewed| renewed.elapsed() < RENEW_EVERY) {
            return Ok(());
        }

        let now = format!("{:.6}", jiff::Timestamp::now());
        let spec = json!({ "holderIdentity": self.name, "leaseDurationSeconds": 40, "renewTime": now });
        let lease = json!({ "metadata": { "name": self.name }, "spec": spec });
        match self.api.send("PATCH", &format!("{LEASES}/{}", self.name), &lease).await {
            Err(failure) if failure.is(404) => self.api.send("POST", LEASES, &lease).await,
            answer => answer,
        }?;
        self.renewed = Some(Instant::now());
        Ok(())
    }

    async fn keep_permits(&mut self, node: &Value, pods: &[Value], sent: Instant) -> Answer<()> {
        let asking = pods.iter().filter(|pod| asks_for_permit(pod) && !pod.is_deleting());
        let asking = BTreeMap::from_iter(asking.map(|pod| (pod.uid().to_owned(), pod.name().to_owned())));
        for (_, name) in self.permitted.extract_if(.., |uid, _| !asking.contains_key(uid)) {
            println!("stopped {name}");
        }
        self.renew_permits(node, asking.clone(), sent);

        let stored = stored_record(node);
        if stored.iter().any(|stored| stored.state != PermitState::Granted) {
            return Ok(());
        }

        let new = || PermitRecord::new(random_name(), self.boot.clone(), DURATION.as_secs() as u32);
        let mut record = stored.clone().filter(|record| record.boot == self.boot).unwrap_or_else(new);
        record.pods = asking.into_keys().map(|uid| (uid, FencingMethod::Network)).collect();
        if stored.as_ref().map_or(!record.is_empty(), |stored| *stored != record) {
            let annotations = json!({ RECORD: json!(record).to_string() });
            let metadata = json!({ "resourceVersion": node.resource_version(), "annotations": annotations });
            self.api.send("PATCH", &self.path(), &json!({ "metadata": metadata })).await?;
        }
        Ok(())
    }

    async fn tend(&mut self, pod: &Value, pods: &[Value], addresses: &mut BTreeSet<String>) -> Answer<()> {
        if self.arrived.insert(pod.uid().to_owned()) {
            println!("arrived {} {}", pod.uid(), pod.name());
        }

        let path = fake_kubelet::path(pod);
        let mut report = Report::after_start(pod["spec"]["restartPolicy"].as_str());
        report.is_sick = pod["metadata"]["annotations"][SICK].is_string();
        let is_reported =
            has_ended(pod) || pod["status"]["phase"] == report.phase() && is_ready(pod) == report.is_ready();
        let may_run = !asks_for_permit(pod) || self.permitted.contains_key(pod.uid());
        let is_held = pod["metadata"]["deletionGracePeriodSeconds"] == 0 && !pod.finalizers().is_empty();
        let answer = if pod.is_deleting() && !is_held {
            self.api.send("DELETE", &path, &fake_kubelet::removal(pod)).await
        } else if !pod.is_deleting() && !is_reported && may_run {
            if let Some(reason) = objection(pod, pods).filter(|_| pod["status"]["phase"] == "Pending") {
                println!("{REFUSED} {}: {reason}", pod.name());
                report.exit_code = Some(1);
            }

            let mut free = (2..255).map(|last| format!("10.42.{}.{last}", self.number));
            let known = pod["status"]["podIP"].as_str().map(str::to_owned);
            report.address = known.or_else(|| free.find(|address| addresses.insert(address.clone())));
            report.changed_at = Some(format!("{:.0}", jiff::Timestamp::now()));

            let mut patch = report.patch(pod);
            patch["metadata"] = json!({ "resourceVersion": pod.resource_version() });
            self.api.send("PATCH", &format!("{path}/status"), &patch).await
        } else {
            return Ok(());
        };

        match answer {
            Err(failure) if !failure.is(404) && !failure.is(409) => Err(failure),
            _ => Ok(()),
        }
    }
}
