//! Attaches CSI volumes to the nodes of their pods, and detaches them when no pod there needs them any more.
//! Follows `k8s.io/kubernetes/pkg/controller/volume/attachdetach`.
//!
//! Each driver's attacher does the work; it watches the VolumeAttachments that are created and deleted here. Node and
//! controller coordinate through two lists in the node's status. A volume is first removed from `volumesAttached`, and
//! detached only if `volumesInUse` does not contain it then; the node mounts only volumes that are in both.
//! [`plan()`](plan::plan) decides.

mod attachment;
mod inline;
mod notes;
mod plan;

use std::collections::{HashMap, HashSet};
use std::sync::Arc;

use client::{Api, Index, ObjectChange, ObjectKey, Store, WatchScope, WorkQueue};
use compact_str::CompactString;
use k8s_openapi::api::core::v1::{AttachedVolume, Node, PersistentVolumeSpec};
use k8s_openapi::api::storage::v1::{CSIDriver, VolumeAttachment, VolumeAttachmentSource, VolumeAttachmentSpec};
use kube::api::{ObjectMeta, Patch, PatchParams, PostParams};
use parking_lot::Mutex;
use serde_json::json;
use tokio::time::Instant;
use volume_binding::{Claim, ClaimPhase, CsiSource, Volume};

use self::attachment::Attachment;
use self::plan::{AttachReason, AttachStep, AttachmentState, Wanted};
use super::{EventNote, pods_by_claim};
use crate::node::is_ready;
use crate::pod::SlimPod;
use crate::skeleton::{
    ControllerContext, ControllerTasks, Error, SyncResult, delete_uid, ignore_not_found, is_already_exists,
    is_not_found,
};

const NAME: &str = "attachdetach";
/// A single worker, because each one replaces whole lists in the status of nodes.
const WORKERS: usize = 1;

/// What to sync.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
enum AttachKey {
    /// Where a volume is attached.
    Volume(CompactString),
    /// The attached volumes in a node's status.
    Node(CompactString),
}

/// Information that is in no object.
#[derive(Default)]
struct AttacherState {
    /// Attachments that no pod needs, and since when.
    unwanted: HashMap<CompactString, Instant>,
    /// Attachments whose attacher has not answered yet, and since when.
    asked: HashMap<CompactString, Instant>,
    /// Attachments being removed, with their UIDs.
    leaving: HashMap<CompactString, CompactString>,
    /// Pods (by UID) and volumes for which the Event about a volume on another node was already sent.
    refused: HashSet<(CompactString, CompactString)>,
}

struct AttachDetachController {
    context: ControllerContext,
    pods: Index<SlimPod>,
    pods_of_disks: Index<SlimPod>,
    claims: Store<Claim>,
    volumes: Store<Volume>,
    volumes_of_claims: Index<Volume>,
    drivers: Store<CSIDriver>,
    nodes: Store<Node>,
    attachments: Store<Attachment>,
    of_volumes: Index<Attachment>,
    of_nodes: Index<Attachment>,
    queue: WorkQueue<AttachKey>,
    memory: Mutex<AttacherState>,
}

pub async fn run(context: ControllerContext) -> Result<(), Error> {
    let informers = &context.informers;
    let pods = informers.get::<SlimPod>(WatchScope::all());
    let claims = informers.get::<Claim>(WatchScope::all());
    let volumes = informers.get::<Volume>(WatchScope::all());
    let drivers = informers.get::<CSIDriver>(WatchScope::all());
    let nodes = informers.get::<Node>(WatchScope::all());
    let attachments = informers.get::<Attachment>(WatchScope::all());
    tokio::join!(pods.synced(), claims.synced(), volumes.synced(), drivers.synced(), nodes.synced());
    attachments.synced().await;
    let attacher = Arc::new(AttachDetachController {
        pods: pods_by_claim(&pods.store()),
        pods_of_disks: pods.store().index("disk", inline::names),
        claims: claims.store(),
        volumes: volumes.store(),
        volumes_of_claims: volumes.store().index("claim", |volume| {
            let owner = volume.claim.as_ref().filter(|_| volume.csi.is_some());
            owner.map(|owner| owner.key().to_string().into()).into_iter().collect()
        }),
        drivers: drivers.store(),
        nodes: nodes.store(),
        attachments: attachments.store(),
        of_volumes: attachments.store().index("volume", |one| vec![one.volume().clone()]),
        of_nodes: attachments.store().index("node", |one| vec![one.node().clone()]),
        queue: WorkQueue::new(NAME),
        memory: Mutex::default(),
        context: context.clone(),
    });
    let mut tasks = ControllerTasks::new();
    tasks.feed_with(&volumes, &attacher, |a, change| a.on_volume(change));
    tasks.feed_with(&claims, &attacher, |a, change| a.on_claim(change));
    tasks.feed_with(&pods, &attacher, |a, change| a.on_pod(change));
    tasks.feed_with(&drivers, &attacher, |a, change| a.on_driver(&change.key.name));
    tasks.feed_with(&nodes, &attacher, |a, change| a.on_node(change));
    tasks.feed_with(&attachments, &attacher, |a, change| a.on_attachment(change));
    tasks.work_with(NAME, &attacher.queue, WORKERS, &attacher, |a, key| async move {
        match key {
            AttachKey::Volume(name) => a.sync_volume(&name).await,
            AttachKey::Node(name) => a.sync_node(&name).await,
        }
    });
    tasks.run(&context).await
}

/// Event handlers.
impl AttachDetachController {
    fn look_at(&self, volume: &CompactString) {
        self.queue.add(AttachKey::Volume(volume.clone()));
    }

    fn on_volume(&self, change: &ObjectChange<Volume>) {
        if change.latest().is_some_and(|volume| volume.csi.is_some()) {
            self.look_at(&change.key.name);
        }
    }

    fn on_claim(&self, change: &ObjectChange<Claim>) {
        let binding = |claim: &Claim| (claim.phase == ClaimPhase::Bound, claim.volume.clone());
        let old = change.old.as_deref().map(binding);
        let new = change.new.as_deref().map(binding);
        if old != new {
            let volumes = [old, new].into_iter().flatten().filter(|(_, volume)| !volume.is_empty());
            volumes.for_each(|(_, volume)| self.look_at(&volume));
        }
    }

    fn on_pod(&self, change: &ObjectChange<SlimPod>) {
        let Some(pod) = change.latest().filter(|pod| !pod.claims.is_empty() || !pod.disks.is_empty()) else { return };
        let needs = |pod: &Option<Arc<SlimPod>>| pod.as_deref().is_some_and(plan::needs_volumes);
        if change.new.is_none() {
            self.memory.lock().refused.retain(|(uid, _)| *uid != pod.uid);
        }
        if needs(&change.old) != needs(&change.new) {
            inline::names(pod).iter().for_each(|name| self.look_at(name));
            for claim in &pod.claims {
                let key = ObjectKey::new(&pod.namespace, &claim.name).to_string();
                self.volumes_of_claims.get(&key).iter().for_each(|volume| self.look_at(&volume.name));
            }
        }
    }

    /// The driver may have changed whether its volumes need to be attached.
    fn on_driver(&self, name: &str) {
        let is_of = |volume: &Volume| volume.csi.as_ref().is_some_and(|csi| csi.driver == name);
        self.volumes.list().iter().filter(|volume| is_of(volume)).for_each(|volume| self.look_at(&volume.name));
    }

    fn on_node(&self, change: &ObjectChange<Node>) {
        fn matters(node: &Node) -> impl PartialEq {
            let status = node.status.as_ref();
            let lists = status.map(|status| (&status.volumes_in_use, &status.volumes_attached));
            (is_ready(node), plan::is_out_of_service(node), lists)
        }
        // Most changes of nodes are heartbeats.
        if change.old.as_deref().map(matters) != change.new.as_deref().map(matters) {
            self.queue.add(AttachKey::Node(change.key.name.clone()));
            self.of_nodes.get(&change.key.name).iter().for_each(|one| self.look_at(one.volume()));
        }
    }

    fn on_attachment(&self, change: &ObjectChange<Attachment>) {
        let Some(one) = change.latest().filter(|one| one.is_ours()) else { return };
        if change.new.is_none() {
            let mut memory = self.memory.lock();
            memory.unwanted.remove(one.name());
            memory.asked.remove(one.name());
            memory.leaving.remove(one.name());
        }
        self.look_at(one.volume());
        self.queue.add(AttachKey::Node(one.node().clone()));
        if let Some(note) = notes::news(change.old.as_deref(), change.new.as_deref())
            && let Some(volume) = self.volume(one.volume())
        {
            self.tell(self.wanted(&volume).get(one.node()), &note);
        }
    }

    fn tell<'a>(&self, pods: impl IntoIterator<Item = &'a Vec<Arc<SlimPod>>>, note: &EventNote) {
        for pod in pods.into_iter().flatten() {
            self.context.recorder.event(&pod.reference(), note.kind, note.reason, &note.text);
        }
    }
}

/// Queries.
impl AttachDetachController {
    fn volume(&self, name: &CompactString) -> Option<Arc<Volume>> {
        self.volumes.get("", name).or_else(|| inline::volume(name, self.inline_spec(name).as_ref()).map(Arc::new))
    }

    fn inline_spec(&self, name: &str) -> Option<PersistentVolumeSpec> {
        self.pods_of_disks.get(name).iter().find_map(|pod| inline::spec(pod, name)).cloned()
    }

    /// The pods that need the volume, by node.
    fn wanted(&self, volume: &Volume) -> Wanted {
        let mut wanted = Wanted::new();
        if volume.csi.as_ref().is_some_and(|csi| self.attaches(csi)) {
            for pod in self.users(volume).into_iter().filter(|pod| plan::needs_volumes(pod)) {
                if self.nodes.get("", &pod.node_name).is_some() {
                    wanted.entry(pod.node_name.clone()).or_default().push(pod);
                }
            }
        }
        wanted
    }

    /// The pods that refer to the volume and may have it.
    fn users(&self, volume: &Volume) -> Vec<Arc<SlimPod>> {
        let Some(owner) = &volume.claim else { return self.pods_of_disks.get(&volume.name) };
        let claim = self.claims.get_key(&owner.key());
        let is_bound =
            |claim: &Claim| claim.uid == owner.uid && claim.volume == volume.name && claim.phase == ClaimPhase::Bound;
        let Some(claim) = claim.filter(|claim| is_bound(claim)) else { return Vec::new() };
        // An ephemeral volume's claim may belong to somebody else who was faster.
        let may_have = |pod: &SlimPod| {
            let mut uses = pod.claims.iter().filter(|one| one.name == claim.name);
            uses.any(|one| one.ephemeral.is_empty() || claim.controller() == Some(&pod.uid))
        };
        self.pods.get(&claim.key().to_string()).into_iter().filter(|pod| may_have(pod)).collect()
    }

    /// Drivers attach their volumes unless they say otherwise.
    fn attaches(&self, csi: &CsiSource) -> bool {
        self.drivers.get("", &csi.driver).is_none_or(|driver| driver.spec.attach_required != Some(false))
    }

    fn place(&self, one: &Attachment, volume: Option<&Volume>, wanted: &Wanted) -> AttachmentState {
        let node = one.node();
        // A volume that was recreated under the same name is a different one.
        let is_needed = wanted.contains_key(node) && volume.is_some_and(|volume| is_for(one, volume));
        let mut memory = self.memory.lock();
        let hold = if is_needed {
            memory.unwanted.remove(one.name());
            AttachReason::Needed
        } else {
            let since = memory.unwanted.entry(one.name().clone()).or_insert_with(Instant::now);
            plan::hold(self.nodes.get("", node).as_deref(), one.name(), since.elapsed())
        };
        let asked = if is_needed && !one.is_attached() && one.fault().is_none() {
            Some(memory.asked.entry(one.name().clone()).or_insert_with(Instant::now).elapsed())
        } else {
            memory.asked.remove(one.name());
            None
        };
        AttachmentState {
            attachment: one.name().clone(),
            node: node.clone(),
            is_deleting: one.is_deleting(),
            hold,
            asked,
        }
    }

    /// The volumes that the node may mount, as named in its status.
    fn attached(&self, node: &str) -> Vec<AttachedVolume> {
        let memory = self.memory.lock();
        let stays = |one: &Attachment| {
            one.is_attached() && !one.is_deleting() && memory.leaving.get(one.name()) != Some(one.uid())
        };
        let there = self.of_nodes.get(node).into_iter().filter(|one| stays(one));
        let volumes = there.filter_map(|one| self.volume(one.volume()).filter(|volume| is_for(&one, volume)));
        let mut names: Vec<String> = volumes
            .filter_map(|volume| volume.csi.as_ref().map(|csi| csi::in_use(&csi.driver, &csi.volume_handle)))
            .collect();
        names.sort();
        names.into_iter().map(|name| AttachedVolume { name, device_path: String::new() }).collect()
    }
}

fn is_for(one: &Attachment, volume: &Volume) -> bool {
    let name = |csi: &CsiSource| csi::attachment(&csi.driver, &csi.volume_handle, one.node());
    volume.csi.as_deref().is_some_and(|csi| name(csi) == *one.name())
}

/// The pod's volumes, as named in the status of its node.
pub fn names_in_use(pod: &SlimPod, claims: &Store<Claim>, volumes: &Store<Volume>) -> Vec<CompactString> {
    let bound = pod.claims.iter().filter_map(|claim| volumes.get("", &claims.get(&pod.namespace, &claim.name)?.volume));
    let names =
        bound.filter_map(|volume| volume.csi.as_ref().map(|csi| csi::in_use(&csi.driver, &csi.volume_handle).into()));
    names.chain(inline::names(pod)).collect()
}

/// Whether only one node at a time may have the volume. As upstream, a single mode for several nodes is enough.
pub fn is_for_one_node(volume: &Volume) -> bool {
    let has = |mode: &str| volume.modes.contains([mode].into_iter().collect());
    !has("ReadOnlyMany") && !has("ReadWriteMany")
}

/// Actions.
impl AttachDetachController {
    async fn sync_volume(&self, name: &CompactString) -> SyncResult {
        let volume = self.volume(name);
        let wanted = volume.as_deref().map(|volume| self.wanted(volume)).unwrap_or_default();
        let attachments = self.of_volumes.get(name).into_iter().filter(|one| one.is_ours());
        let places: Vec<AttachmentState> =
            attachments.map(|one| self.place(&one, volume.as_deref(), &wanted)).collect();
        let is_exclusive = volume.as_ref().is_some_and(|volume| is_for_one_node(volume));
        let plan = plan::plan(&wanted, &places, is_exclusive);
        let mut outcome = Ok(plan.again);
        for step in plan.steps {
            let done = match &step {
                AttachStep::Attach { node } => self.attach(volume.as_deref(), node, &wanted).await,
                AttachStep::Detach { attachment, node, is_lost } => self.detach(attachment, node, *is_lost).await,
                AttachStep::Miss { attachment, node } => {
                    self.memory.lock().asked.insert(attachment.clone(), Instant::now());
                    let csi = volume.as_ref().and_then(|volume| volume.csi.as_deref());
                    csi.into_iter().for_each(|csi| self.tell(wanted.get(node), &notes::missed(name, csi)));
                    Ok(())
                }
                AttachStep::Refuse { node, users } => {
                    self.refuse(name, wanted.get(node), users);
                    Ok(())
                }
            };
            // A failure must not delay the others.
            outcome = done.and(outcome);
        }
        outcome
    }

    async fn attach(&self, volume: Option<&Volume>, node: &str, wanted: &Wanted) -> Result<(), Error> {
        let Some((volume, csi)) = volume.and_then(|volume| Some((volume, volume.csi.as_ref()?))) else { return Ok(()) };
        let name = csi::attachment(&csi.driver, &csi.volume_handle, node);
        let inline_volume_spec = self.inline_spec(&volume.name);
        let persistent_volume_name = inline_volume_spec.is_none().then(|| volume.name.to_string());
        let source = VolumeAttachmentSource { inline_volume_spec, persistent_volume_name };
        let object = VolumeAttachment {
            metadata: ObjectMeta { name: Some(name), ..ObjectMeta::default() },
            spec: VolumeAttachmentSpec { attacher: csi.driver.to_string(), node_name: node.to_owned(), source },
            status: None,
        };
        let all: Api<VolumeAttachment> = Api::all(self.context.client.clone());
        match all.create(&PostParams::default(), &object).await {
            Err(error) if !is_already_exists(&error) => {
                let error = Error::from(error);
                self.tell(wanted.get(node), &notes::failed(&volume.name, &error.to_string()));
                Err(error)
            }
            _ => Ok(()),
        }
    }

    async fn detach(&self, attachment: &CompactString, node: &CompactString, is_lost: bool) -> Result<(), Error> {
        let Some(one) = self.attachments.get("", attachment) else { return Ok(()) };
        self.memory.lock().leaving.insert(attachment.clone(), one.uid().clone());
        let outcome = self.detach_unless_used(&one, is_lost).await;
        if !matches!(outcome, Ok(true)) {
            self.memory.lock().leaving.remove(attachment);
            self.queue.add(AttachKey::Node(node.clone()));
        }
        outcome.map(drop)
    }

    /// Returns whether it is detached, or will be by its driver.
    async fn detach_unless_used(&self, one: &Attachment, is_lost: bool) -> Result<bool, Error> {
        let node = self.report(one.node(), &self.attached(one.node())).await?;
        // A pod may just have arrived. The node's next update triggers another sync.
        if !is_lost && node.is_some_and(|node| plan::uses(&node, one.name())) {
            return Ok(false);
        }
        if is_lost {
            tracing::warn!(node = %one.node(), volume = %one.volume(), "detaching a volume that its node has not released");
        }
        let all: Api<VolumeAttachment> = Api::all(self.context.client.clone());
        ignore_not_found(all.delete(one.name(), &delete_uid(one.uid())).await)?;
        Ok(true)
    }

    fn refuse(&self, volume: &CompactString, pods: Option<&Vec<Arc<SlimPod>>>, users: &[CompactString]) {
        let is_news = |pod: &SlimPod| self.memory.lock().refused.insert((pod.uid.clone(), volume.clone()));
        let pods: Vec<_> = pods.into_iter().flatten().filter(|pod| is_news(pod)).cloned().collect();
        self.tell([&pods], &notes::refused(volume, users));
    }

    async fn sync_node(&self, name: &str) -> SyncResult {
        let Some(node) = self.nodes.get("", name) else { return Ok(None) };
        let said = node.status.as_ref().and_then(|status| status.volumes_attached.as_deref());
        let attached = self.attached(name);
        if said.unwrap_or_default() != attached {
            self.report(name, &attached).await?;
        }
        Ok(None)
    }

    /// Returns the updated node; none if it is gone.
    async fn report(&self, node: &str, attached: &[AttachedVolume]) -> Result<Option<Node>, Error> {
        let nodes: Api<Node> = Api::all(self.context.client.clone());
        let patch = json!({ "status": { "volumesAttached": attached } });
        match nodes.patch_status(node, &PatchParams::default(), &Patch::Merge(&patch)).await {
            Ok(node) => Ok(Some(node)),
            Err(error) if is_not_found(&error) => Ok(None),
            Err(error) => Err(error.into()),
        }
    }
}
