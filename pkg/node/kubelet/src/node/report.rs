//! Sends the node's status: when it has changed, when the server's copy has, and at a long interval regardless.

use std::sync::Arc;
use std::time::Duration;

use client::Api;
use client::EventType::Normal;
use component_base::backoff::Backoff;
use component_base::clock::until_beat;
use k8s_openapi::api::core::v1 as api;
use kube::api::{Patch, PatchParams};
use kubelet_base::failures::in_time;
use kubelet_base::warn_once;
use serde_json::{Value, json};
use tokio::sync::Notify;
use tokio::time::{Instant, sleep, sleep_until};

use super::advertised::AdvertisedResources;
use super::status::{ReportedConditions, compute};
use crate::kubelet::Kubelet;

/// The interval until the node is ready, since everything waits for that.
const STARTING: Duration = Duration::from_millis(100);
const STARTING_MAX: Duration = Duration::from_secs(3);
/// The time that the watch gets to show a write. It also slows down a fight with another writer.
const ECHO: Duration = Duration::from_secs(1);
/// The conditions that the kubelet reports. All others belong to other components.
const OWNED: [&str; 4] = ["MemoryPressure", "DiskPressure", "PIDPressure", "Ready"];

/// The kubelet's part of the last status, as it was computed and in the form in which the server stored it.
struct WrittenNodeStatus {
    computed: api::NodeStatus,
    stored: api::NodeStatus,
    at: Instant,
}

struct NodeStatusReporter {
    nodes: Api<api::Node>,
    kubelet: Arc<Kubelet>,
    known: ReportedConditions,
    /// The resources that the server's copy had when it was last seen.
    resources: AdvertisedResources,
    /// `None` if the server may have something else.
    written: Option<WrittenNodeStatus>,
}

/// Computes and sends the status until dropped. `doubt` is notified if the server's copy may have changed unseen.
pub async fn run(client: client::Client, kubelet: Arc<Kubelet>, doubt: &Notify) {
    let mut reporter = NodeStatusReporter {
        nodes: Api::all(client.clone()),
        kubelet: kubelet.clone(),
        known: ReportedConditions::default(),
        resources: AdvertisedResources::default(),
        written: None,
    };
    kubelet.events.node(Normal, "Starting", "Starting kubelet.");
    let mut backoff = Backoff::new(STARTING, STARTING_MAX);
    loop {
        let in_use = kubelet.csi.drivers.in_use.latest();
        match reporter.report().await {
            Ok(()) => kubelet.csi.drivers.in_use.tell(in_use),
            Err(kube::Error::Api(answer)) if answer.code == 404 => super::register::run(&client, &kubelet).await,
            Err(error) => warn_once!((), error, "cannot send node status, retrying"),
        }
        let is_calm =
            reporter.written.is_some() && ready(&reporter.known.conditions).is_some_and(|c| c.status == "True");
        let delay = if is_calm {
            backoff.reset();
            until_beat(kubelet.config.timings.node_status)
        } else {
            backoff.next_delay()
        };
        // Report immediately when the machine starts or cancels a shutdown, because it affects scheduling.
        let turned = async {
            match &kubelet.config.node_shutdown {
                Some(settings) => settings.switch.turned().await,
                None => std::future::pending().await,
            }
        };
        tokio::select! {
            () = sleep(delay) => {}
            _ = turned => {}
            // Pods wait for their volumes to appear in the status, and other nodes for them to disappear.
            () = kubelet.csi.drivers.in_use.changed_after(in_use) => {}
            () = kubelet.devices.changed() => {}
            Some(()) = reporter.overwritten() => reporter.written = None,
            () = doubt.notified() => reporter.written = None,
        }
    }
}

impl NodeStatusReporter {
    async fn report(&mut self) -> kube::Result<()> {
        let config = &self.kubelet.config;
        if self.written.is_none() {
            let node = in_time(self.nodes.get(&config.node_name)).await?;
            self.resources = AdvertisedResources::of(&node);
            self.known.conditions = node.status.and_then(|status| status.conditions).unwrap_or_default();
        }
        let mut status = compute(&self.kubelet, &self.known).await;
        // The addresses of the registration stay until the cloud's controller replaces them.
        status.addresses.take_if(|_| config.cloud.is_external);
        let computed = own_part(Some(&status));
        self.written
            .take_if(|last| last.computed != computed || last.at.elapsed() >= config.timings.node_status_report);
        let corrections = self.resources.corrections(&status);
        if self.written.is_some() && corrections.is_empty() {
            return Ok(());
        }
        self.written = None;
        let mut tree = whole_addresses(&status);
        for (name, amount) in corrections {
            tree["allocatable"][name] = json!(amount);
        }
        let patch = Patch::Strategic(json!({"status": tree}));
        let node = in_time(self.nodes.patch_status(&config.node_name, &PatchParams::default(), &patch)).await?;
        self.resources = AdvertisedResources::of(&node);
        self.written = Some(WrittenNodeStatus { computed, stored: own_part(node.status.as_ref()), at: Instant::now() });
        let before = std::mem::replace(&mut self.known.conditions, status.conditions.unwrap_or_default());
        self.announce(ready(&before));
        Ok(())
    }

    /// Waits until the watch shows another status than the server had after the last write.
    async fn overwritten(&self) -> Option<()> {
        let (written, node) = self.written.as_ref().zip(self.kubelet.node.as_ref())?;
        sleep_until(written.at + ECHO).await;
        let mut changes = node.subscribe();
        while changes.next().await?.new.is_none_or(|node| own_part(node.status.as_ref()) == written.stored) {}
        Some(())
    }

    /// Logs a change of the node's readiness, and records it as an Event for `kubectl describe node`.
    fn announce(&self, before: Option<&api::NodeCondition>) {
        let Some(now) = ready(&self.known.conditions) else { return };
        let what = match (before.is_some_and(|before| before.status == "True"), now.status == "True") {
            (false, true) => {
                tracing::info!(before = before.and_then(|before| before.message.as_deref()), "this node is Ready");
                "NodeReady"
            }
            (true, false) => {
                tracing::warn!(cause = now.message, "this node is NotReady");
                "NodeNotReady"
            }
            _ => return,
        };
        let message = format!("Node {} status is now: {what}", self.kubelet.config.node_name);
        self.kubelet.events.node(Normal, what, &message);
    }
}

fn ready(conditions: &[api::NodeCondition]) -> Option<&api::NodeCondition> {
    conditions.iter().find(|condition| condition.type_ == "Ready")
}

/// The status as a patch that replaces all addresses. The API would merge them by their types, but a dual-stack node has
/// two of the same.
fn whole_addresses(status: &api::NodeStatus) -> Value {
    let mut tree = serde_json::to_value(status).unwrap_or_default();
    if let Some(addresses) = tree.get_mut("addresses").and_then(Value::as_array_mut) {
        addresses.push(json!({"$patch": "replace"}));
    }
    tree
}

/// The status without what others write, and without heartbeats, which alone are not worth sending.
fn own_part(status: Option<&api::NodeStatus>) -> api::NodeStatus {
    let mut own = api::NodeStatus { volumes_attached: None, ..status.cloned().unwrap_or_default() };
    let conditions = own.conditions.get_or_insert_default();
    conditions.retain(|condition| OWNED.contains(&condition.type_.as_str()));
    conditions.iter_mut().for_each(|condition| condition.last_heartbeat_time = None);
    own
}
