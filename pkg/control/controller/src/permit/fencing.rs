//! Revokes the permits of a lost node, waits until they have surely ended, and deletes their pods.
//! [`FencingCountdown`] decides. Each write to the Node fails if the Node has changed, so a stale cache does no harm.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;

use client::{Api, Cached as _, EventType, Index, ObjectChange, ObjectKey, Store, WatchScope, WorkQueue};
use compact_str::CompactString;
use failover::permit::protocol::{self, ControllerStep, FencingCountdown};
use failover::permit::{self, PermitRecord, PermitState};
use k8s_openapi::api::core::v1::Node;
use kube::api::{Patch, PatchParams};
use parking_lot::Mutex;
use serde_json::json;
use tokio::time::Instant;
use volume_binding::{Claim, Volume};

use crate::node::lifecycle::pods_by_node;
use crate::pod::SlimPod;
use crate::pod_gc;
use crate::skeleton::{ControllerContext, ControllerTasks, Error, SyncResult, most_urgent};
use crate::volume::attach::names_in_use;

pub const NAME: &str = "permit-controller";
const WORKERS: usize = 4;

struct FencingController {
    nodes: Store<Node>,
    pods_by_node: Index<SlimPod>,
    claims: Store<Claim>,
    volumes: Store<Volume>,
    countdowns: Mutex<HashMap<CompactString, FencingCountdown>>,
    started: Instant,
    context: ControllerContext,
}

pub async fn run(context: ControllerContext) -> Result<(), Error> {
    let informers = &context.informers;
    let nodes = informers.get::<Node>(WatchScope::all());
    let pods = informers.get::<SlimPod>(WatchScope::all());
    let claims = informers.get::<Claim>(WatchScope::all());
    let volumes = informers.get::<Volume>(WatchScope::all());
    tokio::join!(nodes.synced(), pods.synced(), claims.synced(), volumes.synced());
    let queue: WorkQueue<ObjectKey> = WorkQueue::new(NAME);
    let mut tasks = ControllerTasks::new();
    tasks.feed(&nodes, {
        let queue = queue.clone();
        move |change: &ObjectChange<Node>| {
            if change.old.iter().chain(&change.new).any(|node| PermitRecord::of(&node.metadata).is_some()) {
                queue.add(change.key.clone());
            }
        }
    });
    let controller = Arc::new(FencingController {
        nodes: nodes.store(),
        pods_by_node: pods_by_node(&pods.store()),
        claims: claims.store(),
        volumes: volumes.store(),
        countdowns: Mutex::default(),
        started: Instant::now(),
        context: context.clone(),
    });
    tasks.work_with(NAME, &queue, WORKERS, &controller, |c, key: ObjectKey| async move { c.sync(&key.name).await });
    tasks.run(&context).await
}

impl FencingController {
    async fn sync(&self, name: &str) -> SyncResult {
        let found = self.nodes.get("", name).and_then(|node| Some((PermitRecord::of(&node.metadata)?, node)));
        let Some((record, node)) = found else {
            self.countdowns.lock().remove(name);
            return Ok(None);
        };
        let wait = protocol::wait(record.duration());
        let is_lost = permit::must_revoke(&node);
        let step =
            self.countdowns.lock().entry(name.into()).or_default().step(&record, is_lost, self.started.elapsed(), wait);
        let with = |state| Some(PermitRecord { state, ..record.clone() });
        match step {
            ControllerStep::Rest => {}
            ControllerStep::Wait(left) => return Ok(Some(left)),
            ControllerStep::Revoke => {
                self.write(&node, with(PermitState::Revoked(format!("{:016x}", rand::random::<u64>())))).await?;
                tracing::warn!(node = name, "revoked the permits of a lost node");
                let text =
                    format!("Node {name} is lost. The pod moves in {} s, unless the node returns", wait.as_secs());
                self.tell(&self.listed(name, &record), EventType::Warning, "PermitRevoked", &text);
            }
            ControllerStep::Cancel => {
                self.write(&node, with(PermitState::Granted)).await?;
                tracing::info!(node = name, "granted the permits of a node again");
                let text = format!("Node {name} no longer counts as lost, so the pod stays there");
                self.tell(&self.listed(name, &record), EventType::Normal, "PermitGranted", &text);
            }
            ControllerStep::Fence => self.write(&node, with(PermitState::Fenced)).await?,
            ControllerStep::Delete => self.delete_pods(&node, &record).await?,
        }
        Ok(None)
    }

    /// A pod that no longer asks for a permit follows Kubernetes' rules.
    fn listed(&self, node: &str, record: &PermitRecord) -> Vec<Arc<SlimPod>> {
        let has_permit = |pod: &Arc<SlimPod>| pod.asks_for_permit() && record.pods.contains_key(&*pod.uid);
        self.pods_by_node.get(node).into_iter().filter(has_permit).collect()
    }

    async fn delete_pods(&self, node: &Node, record: &PermitRecord) -> Result<(), Error> {
        let mut pods = self.listed(node.name(), record);
        pods.retain(|pod| !pod.is_finished() || pod.is_deleting() || pod.is_condition_true("DisruptionTarget"));
        // First, because only the pods tell their volumes. The Node's change leads here again.
        if self.release_volumes(node, &pods).await? {
            return Ok(());
        }
        let text =
            format!("The permits of node {} have ended, so the pod is deleted and may start elsewhere", node.name());
        self.tell(&pods, EventType::Warning, "Fenced", &text);
        let mut outcome = Ok(());
        let mut stuck = HashSet::new();
        for pod in &pods {
            let removed = pod_gc::remove(&self.context, pod, Some(("PermitEnded", &text))).await;
            stuck.extend(removed.is_err().then_some(&*pod.uid));
            outcome = most_urgent(outcome, removed);
        }

        if outcome.is_err() {
            // The volumes of the others are promoted only when their pods have left the record.
            let mut rest = record.clone();
            rest.pods.retain(|uid, _| stuck.contains(uid.as_str()));
            if rest != *record {
                self.write(node, Some(rest)).await?;
            }
            return outcome;
        }
        self.write(node, None).await?;
        tracing::warn!(node = node.name(), pods = pods.len(), "deleted the pods whose permits have ended");
        Ok(())
    }

    /// Says in the node's place that it no longer uses the volumes of these pods, so that they are detached. Returns
    /// whether the Node has changed.
    async fn release_volumes(&self, node: &Node, fenced: &[Arc<SlimPod>]) -> Result<bool, Error> {
        let names = |pod: &Arc<SlimPod>| names_in_use(pod, &self.claims, &self.volumes);
        let mut released: HashSet<CompactString> = fenced.iter().flat_map(names).collect();
        let mut others = self.pods_by_node.get(node.name());
        others.retain(|pod| !pod.is_finished() && fenced.iter().all(|it| it.uid != pod.uid));
        others.iter().flat_map(names).for_each(|name| _ = released.remove(&name));
        let in_use = node.status.iter().flat_map(|status| status.volumes_in_use.iter().flatten());
        let (gone, kept): (Vec<&String>, Vec<&String>) = in_use.partition(|name| released.contains(name.as_str()));
        if gone.is_empty() {
            return Ok(false);
        }
        let patch =
            json!({ "metadata": { "resourceVersion": node.resource_version() }, "status": { "volumesInUse": kept } });
        let nodes: Api<Node> = Api::all(self.context.client.clone());
        nodes.patch_status(node.name(), &PatchParams::default(), &Patch::Merge(&patch)).unread().await?;
        Ok(true)
    }

    async fn write(&self, node: &Node, record: Option<PermitRecord>) -> Result<(), Error> {
        let nodes: Api<Node> = Api::all(self.context.client.clone());
        let patch = Patch::Merge(PermitRecord::patch(record.as_ref(), &node.metadata));
        Ok(nodes.patch(node.name(), &PatchParams::default(), &patch).unread().await?)
    }

    fn tell(&self, pods: &[Arc<SlimPod>], kind: EventType, reason: &str, text: &str) {
        pods.iter().for_each(|pod| self.context.recorder.event(&pod.reference(), kind, reason, text));
    }
}
