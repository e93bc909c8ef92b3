//! Brings the guard and the record in line with one pod.
//!
//! The order makes it safe. The guard covers a pod before the record lists it, and until the record no longer does. The
//! pod is read after the record: a controller deletes the pods of a record before it removes that record.

use std::time::Duration;

use client::EventType::{Normal, Warning};
use client::{Api, Client};
use failover::permit::{FencingMethod, PermitRecord, PermitRefusal, PermitState, VOTERS_MIN, protocol};
use guard::{FencingOrder, GuardVerdict, Request};
use k8s_openapi::api::core::v1::{Node, Pod};
use kube::api::{ObjectMeta, Patch, PatchParams};
use kubelet_base::failures::within;
use kubelet_base::pod::PodExt as _;

use crate::kubelet::Kubelet;
use crate::permits::{Entry, Error, PermitManager, consent};

/// The pod's worker waits meanwhile.
const REQUEST_LIMIT: Duration = Duration::from_secs(5);

impl PermitManager {
    /// Whether the observed record and the guard agree with the wish.
    pub fn is_arranged(&self, kubelet: &Kubelet, pod: &Pod, wish: &Option<Entry>) -> bool {
        let record = kubelet.own_node().and_then(|node| PermitRecord::of(&node.metadata));
        let Some(record) = record.filter(|record| record.boot == kubelet.machine.boot_id) else { return false };
        let covered_for = self.status(pod.uid()).map(|status| status.record);
        let wants_permit = matches!(wish, Some(Ok(_)));
        record.entry(pod.uid()) == *wish
            && covered_for.as_ref() == wants_permit.then_some(&record.id)
            && (!wants_permit || record.duration() >= self.settings.duration)
    }

    /// Returns the entry that the pod has now. A wish for a permit may end in a refusal.
    pub async fn arrange(&self, kubelet: &Kubelet, pod: &Pod, wish: Option<Entry>) -> Result<Option<Entry>, Error> {
        let client = kubelet.config.client.as_ref().ok_or(Error::NoPermit)?;
        let _turn = self.turn.lock().await;
        let (node, mut record) = self.granted_record(kubelet, client).await?;
        let pods: Api<Pod> = Api::namespaced(client.clone(), pod.namespace());
        let live = within(REQUEST_LIMIT, pods.get_metadata_opt(pod.name())).await?;
        if live.is_none_or(|live| live.metadata.uid != pod.metadata.uid || live.metadata.deletion_timestamp.is_some()) {
            return Err(Error::Deleted);
        }
        let entry = match wish {
            Some(Ok(means)) => Some(self.cover(kubelet, client, pod, &record, means).await?),
            other => other,
        };
        if record.entry(pod.uid()) != entry {
            record.set_entry(pod.uid(), entry.clone());
            write(client, &node, Some(&record)).await?;
            tell(kubelet, pod, &record, entry.as_ref());
        }
        if !matches!(entry, Some(Ok(_))) && self.status(pod.uid()).is_some() {
            self.ask(Request::Uncover(pod.uid().to_owned())).await?;
        }
        Ok(entry)
    }

    /// Reads the record, and writes one for this boot if there is none.
    async fn granted_record(&self, kubelet: &Kubelet, client: &Client) -> Result<(ObjectMeta, PermitRecord), Error> {
        let nodes: Api<Node> = Api::all(client.clone());
        let node = within(REQUEST_LIMIT, nodes.get_metadata(&kubelet.config.node_name)).await?.metadata;
        let found = PermitRecord::of(&node);
        let boot = &kubelet.machine.boot_id;
        let seconds = u32::try_from(self.settings.duration.as_secs()).unwrap_or(u32::MAX);
        let record = match found.clone() {
            Some(record) if record.state != PermitState::Granted => return Err(Error::NoPermit),
            Some(record) if record.boot == *boot => PermitRecord { seconds: seconds.max(record.seconds), ..record },
            _ => PermitRecord::new(format!("{:016x}", rand::random::<u64>()), boot.clone(), seconds),
        };
        if found.as_ref() == Some(&record) {
            return Ok((node, record));
        }
        Ok((write(client, &node, Some(&record)).await?, record))
    }

    async fn cover(
        &self,
        kubelet: &Kubelet,
        client: &Client,
        pod: &Pod,
        record: &PermitRecord,
        means: FencingMethod,
    ) -> Result<Entry, Error> {
        // A permit stays while a server is replaced.
        if !record.pods.contains_key(pod.uid()) {
            let voters = within(REQUEST_LIMIT, (self.settings.count_voters)(client.clone())).await?;
            if voters < VOTERS_MIN {
                return Ok(Err(PermitRefusal::FewVoters(voters)));
            }
        }
        // After a power cut, the saved pod must wait for a server.
        if let Some(checkpoint) = &kubelet.checkpoint {
            checkpoint.save(pod).then_some(()).ok_or_else(|| std::io::Error::other("the pod's checkpoint"))?;
            checkpoint.flush().await?;
        }
        self.save_guard_settings(&kubelet.config.node_name)?;
        self.is_needed.cancel();
        let order = FencingOrder {
            name: pod.describe(),
            record: record.id.clone(),
            means,
            has_own_network: !pod.host_network(),
            groups: kubelet.cgroups.pod_directories(pod),
            volumes: kubelet.directories().volumes(pod.uid()),
            devices: kubelet.directories().devices(pod.uid()),
        };
        match self.guard.ask(Request::Cover(pod.uid().to_owned(), order)).await? {
            GuardVerdict::Refused(refusal) => Ok(Err(refusal)),
            answer => consent(answer).map(|()| Ok(means)),
        }
    }
}

/// Sets or removes the record, unless the Node has changed since it was read. Returns the Node's new metadata.
pub(super) async fn write(
    client: &Client,
    node: &ObjectMeta,
    record: Option<&PermitRecord>,
) -> kube::Result<ObjectMeta> {
    let nodes: Api<Node> = Api::all(client.clone());
    let patch = Patch::Merge(PermitRecord::patch(record, node));
    let name = node.name.as_deref().unwrap_or_default();
    Ok(within(REQUEST_LIMIT, nodes.patch(name, &PatchParams::default(), &patch)).await?.metadata)
}

fn tell(kubelet: &Kubelet, pod: &Pod, record: &PermitRecord, entry: Option<&Entry>) {
    match entry {
        Some(Ok(means)) => {
            let backstop = match means {
                FencingMethod::Network => "",
                FencingMethod::Watchdog => ", and the watchdog reboots the machine if that fails",
            };
            let text = format!(
                "The pod has a permit: its node stops it after {} s without a quorum of the servers{backstop}. It moves \
                 {} s after its node is found lost",
                record.seconds,
                protocol::wait(record.duration()).as_secs(),
            );
            kubelet.events.pod(pod, Normal, "PermitGranted", &text);
        }
        Some(Err(refusal)) => kubelet.events.pod(pod, Warning, PermitRefusal::REASON, &refusal.event()),
        None => {}
    }
}
