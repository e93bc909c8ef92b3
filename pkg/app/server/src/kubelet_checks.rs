//! The leader of the store tries the way to each kubelet, and notes on the Node what it finds: no way at all, a NAT, or
//! several machines. A firewall that begins to drop packets sends no event, so this needs a timer.

use std::collections::HashMap;
use std::time::Duration;

use apimachinery::meta::ObjectExt as _;
use apiserver::KubeletDialer;
use client::{Api, Client, Recorder};
use component_base::Shutdown;
use component_base::clock::until_beat;
use component_base::task::supervise;
use failover::node_faults::{DUPLICATE_MACHINE, KUBELET_UNREACHABLE};
use futures::{FutureExt as _, StreamExt as _, stream};
use k8s_openapi::api::core::v1::Node;
use kube::api::{Patch, PatchParams};
use node_conditions::{CheckResult, ConditionUpdate};
use serde_json::{Value, json};
use storage::Storage;
use tokio::time::timeout;
use tunnel::machine::{ConnectedMachine, MachineState};

use crate::kubelet_routes::{is_behind_nat, true_condition};

const INTERVAL: Duration = Duration::from_secs(10);
/// A kubelet that has answered rests for one round, and one more for each time that the cluster has this many nodes.
const NODES_PER_ROUND: usize = 100;
const DIAL_TIMEOUT: Duration = Duration::from_secs(7);
const FAILURES_MAX: u32 = 3;
const NODES_AT_ONCE: usize = 64;

/// What the earlier rounds have shown about one node.
#[derive(Default)]
struct CheckHistory {
    rest: usize,
    failures: u32,
    /// The node's heartbeat at the last failure.
    heartbeat: String,
    /// The kubelet's address at the last failure.
    endpoint: String,
    had_copies: bool,
}

impl CheckHistory {
    /// Returns whether the kubelet counts as unreachable. Without new heartbeats, the whole node is away.
    fn note_failure(&mut self, endpoint: &str, heartbeat: &str) -> bool {
        if self.endpoint != endpoint {
            endpoint.clone_into(&mut self.endpoint);
            self.failures = 0;
        }

        if self.heartbeat != heartbeat {
            heartbeat.clone_into(&mut self.heartbeat);
            self.failures = self.failures.saturating_add(1);
        }
        self.failures >= FAILURES_MAX
    }
}

#[derive(Clone)]
struct KubeletChecks {
    server: apiserver::Server,
    admin: Client,
    recorder: Recorder,
}

pub fn start(server: &apiserver::Server, storage: Storage, admin: Client, shutdown: &Shutdown) {
    let recorder = Recorder::new(admin.clone(), "coracle-server", &server.config().name, shutdown);
    let checks = KubeletChecks { server: server.clone(), admin, recorder };
    supervise("kubelet checks", shutdown, move || checks.clone().run(storage.clone()));
}

impl KubeletChecks {
    async fn run(self, storage: Storage) -> anyhow::Result<()> {
        let mut leads = storage.leadership();
        loop {
            leads.wait_for(|leads| *leads).await?;
            let mut histories = HashMap::new();
            while *leads.borrow() {
                histories = self.check_all(histories).await;
                // The agents take a minute without a round for their own absence.
                let interval = if histories.len() > NODES_PER_ROUND { 3 * INTERVAL } else { INTERVAL };
                tokio::time::sleep(until_beat(interval)).await;
            }
        }
    }

    async fn check_all(&self, mut histories: HashMap<String, CheckHistory>) -> HashMap<String, CheckHistory> {
        let config = self.server.config();
        let machines = &config.kubelets.tunnels.machines(None).await;

        let nodes = config.registry.read_all("", "nodes", "");
        let rest = 1 + nodes.len() / NODES_PER_ROUND;
        let checks = stream::iter(nodes).map(|stored| {
            let node = stored.decode();
            let mut history = histories.remove(node.uid()).unwrap_or_default();
            let own: Vec<_> = machines.iter().filter(|machine| machine.node == node.name()).cloned().collect();
            async move {
                let copies = self.check_copies(&node, &own, &mut history).await;
                if let Err(error) = copies.and(self.check_route(&node, &own, &mut history, rest).await) {
                    tracing::debug!(node = node.name(), %error, "cannot note the check of a kubelet; retrying");
                }
                (node.uid().to_owned(), history)
            }
            .boxed()
        });
        checks.buffer_unordered(NODES_AT_ONCE).collect().await
    }

    async fn check_copies(
        &self,
        node: &Value,
        machines: &[ConnectedMachine],
        history: &mut CheckHistory,
    ) -> kube::Result<()> {
        let message = describe_copies(machines);
        let had_copies = std::mem::replace(&mut history.had_copies, message.is_some());
        if machines.iter().filter(|machine| machine.claim.state != MachineState::Refused).count() > 1 {
            self.server.config().kubelets.tunnels.compare(node.name()).await;
            // One round may see the old and the new claim of an agent that is changing its server.
            if !had_copies {
                return Ok(());
            }
        }
        self.set_condition(node, DUPLICATE_MACHINE, message.as_deref()).await
    }

    async fn check_route(
        &self,
        node: &Value,
        machines: &[ConnectedMachine],
        history: &mut CheckHistory,
        rest: usize,
    ) -> kube::Result<()> {
        let config = self.server.config();
        let has_kubelet = node.i64_at("status/daemonEndpoints/kubeletEndpoint/Port").is_some_and(|port| port != 0);
        if !has_kubelet || node.name() == config.name || true_condition(node, "Ready").is_none() {
            history.failures = 0;
            return self.set_condition(node, KUBELET_UNREACHABLE, None).await;
        }
        if history.rest > 0 {
            history.rest -= 1;
            return Ok(());
        }

        let machine = machines.iter().find(|machine| machine.claim.state == MachineState::Active);
        if matches!(timeout(DIAL_TIMEOUT, config.kubelets.dial(node)).await, Ok(Ok(_))) {
            history.failures = 0;
            history.rest = rest;
            self.set_condition(node, KUBELET_UNREACHABLE, None).await?;
            return self.check_nat(node, machine).await;
        }

        let lease = config.registry.read("coordination.k8s.io", "leases", "kube-node-lease", node.name());
        let endpoint = KubeletDialer::endpoint_of(node);
        if !history.note_failure(&endpoint, lease.unwrap_or_default().str_at("spec/renewTime")) {
            return Ok(());
        }
        let tunnel = if machine.is_some() { "nor through its tunnel" } else { "and it has no tunnel" };
        let message = format!(
            "the server {} gets no verified connection to the kubelet at TCP {endpoint}, {tunnel}; logs, exec and metrics fail",
            config.name
        );
        self.set_condition(node, KUBELET_UNREACHABLE, Some(&message)).await
    }

    /// A balancer also changes the source of a tunnel, and a firewall also closes the port. Only a NAT does both.
    async fn check_nat(&self, node: &Value, machine: Option<&ConnectedMachine>) -> kube::Result<()> {
        let kubelets = &self.server.config().kubelets;
        let is_hidden = machine.map_or(is_behind_nat(node), ConnectedMachine::is_translated)
            && !matches!(timeout(DIAL_TIMEOUT, kubelets.dial_directly(node)).await, Ok(Ok(_)));
        if is_hidden == is_behind_nat(node) {
            return Ok(());
        }

        let patch = json!({ "metadata": { "annotations": { controller::BEHIND_NAT: is_hidden.then_some("true") } } });
        self.nodes().patch(node.name(), &PatchParams::default(), &Patch::Merge(&patch)).unread().await
    }

    /// A Node has the condition only while the fault lasts.
    async fn set_condition(&self, node: &Value, kind: &str, message: Option<&str>) -> kube::Result<()> {
        if true_condition(node, kind) == message {
            return Ok(());
        }

        let node = self.nodes().get(node.name()).await?;
        let result = message.map(|cause| CheckResult::Failed(cause.to_owned()));
        ConditionUpdate::new(&node, kind, result).write(&self.admin, &self.recorder).await.map(drop)
    }

    fn nodes(&self) -> Api<Node> {
        Api::all(self.admin.clone())
    }
}

fn describe_copies(machines: &[ConnectedMachine]) -> Option<String> {
    if machines.len() < 2 && machines.iter().all(|machine| machine.claim.state != MachineState::Refused) {
        return None;
    }

    let describe = |machine: &ConnectedMachine| match machine.claim.state {
        MachineState::Refused => format!("the machine at {machine} is refused as a copy"),
        MachineState::Active | MachineState::Starting => format!("the machine at {machine} acts as this node"),
    };
    let mut parts: Vec<String> = machines.iter().map(describe).collect();
    parts.sort();
    Some(parts.join("; "))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_failures_between_heartbeats_count() {
        let mut history = CheckHistory::default();
        let verdicts = ["1", "2", "2", "2", "3"].map(|heartbeat| history.note_failure("a:10250", heartbeat));
        assert_eq!(verdicts, [false, false, false, false, true]);
    }

    #[test]
    fn failures_at_an_earlier_address_do_not_count() {
        let mut history = CheckHistory::default();
        let failures = [("a:10250", "1"), ("b:10250", "2"), ("b:10250", "3"), ("b:10250", "4")];
        let verdicts = failures.map(|(endpoint, heartbeat)| history.note_failure(endpoint, heartbeat));
        assert_eq!(verdicts, [false, false, false, true]);
    }
}
