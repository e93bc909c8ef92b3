//! Backs up local volumes, keeps their standby copies, and moves, restores and promotes them.
//!
//! [`volume_plan`] decides, and nodes do the copying, in jobs. All state is in VolumeOperations, in each volume's record and on the
//! nodes' disks, so a new leader goes on where the old one stopped. Until the cluster has a local volume, this controller has
//! no worker. Start reading at [`operations`] and [`upkeep`].

mod backup;
mod backup_job;
mod backup_run;
mod backup_times;
mod comparison;
mod effects;
mod facts;
mod group;
mod hand_written;
mod helm;
mod jobs;
mod last_backup;
mod metrics;
mod object_listing;
mod object_selection;
mod objects;
mod operations;
mod passwords;
mod rollouts;
mod standby;
mod surveys;
mod turns;
mod upkeep;
mod workloads;

use std::sync::Arc;
use std::time::Duration;

use client::{Api, Cached as _, EventType, Index, Informer, ObjectChange, ObjectKey, Store, WatchScope, WorkQueue};
use compact_str::CompactString;
use component_base::backoff::Backoff;
use failover::permit::PermitRecord;
use failover::suspicion::is_lost;
use futures::future::BoxFuture;
use jiff::Timestamp;
use k8s_openapi::api::core::v1::{Node, PersistentVolume};
use parking_lot::Mutex;
use tokio::sync::{Notify, Semaphore, watch};
use volume_api::catalogue::{BackupReader, RepositoryUpkeep};
use volume_api::inventory;
use volume_api::job::JobTransport;
use volume_api::placement::VolumePlacement;
use volume_api::record::Beginning;
use volume_api::retention::Retention;
use volume_api::volume::{self, LocalVolume, VolumeError};
use volume_api::volume_operation::VolumeOperation;
use volume_binding::{Claim, LOCAL_PATH, Volume};

use crate::pod::SlimPod;
use crate::skeleton::{ControllerContext, ControllerTasks, Error};

pub const NAME: &str = "volume-copy-controller";
/// The syncs that run at a time in each queue. Most of their time is waiting for a node.
const WORKERS: usize = 32;
const BEGINNING_WORKERS: usize = 2;
const COMPARISON_WORKERS: usize = 8;
const NAMESPACE_WORKERS: usize = 4;
/// The listings of objects that run at a time. This bounds their memory.
const LISTINGS: usize = 2;
const DEFINITION_RETRY_FIRST: Duration = Duration::from_secs(1);
const DEFINITION_RETRY_MAX: Duration = Duration::from_secs(300);

#[derive(Clone)]
pub struct VolumeCopySettings {
    /// The ID of the cluster, which each restore of the store changes.
    pub cluster: String,
    pub transport: Arc<dyn JobTransport>,
    pub reader: Arc<dyn BackupReader>,
    pub upkeep: Arc<dyn RepositoryUpkeep>,
    pub placement: Arc<dyn VolumePlacement>,
    /// `None` turns backups off.
    pub backups: Option<BackupSchedule>,
}

#[derive(Clone)]
pub struct BackupSchedule {
    /// Returns the next time after the given one. Without one, backups run only on request.
    pub next_time: Arc<dyn Fn(Timestamp) -> Option<Timestamp> + Send + Sync>,
    pub retention: Retention,
    /// Changes with the bucket and the recovery keys.
    pub destination: String,
    /// Whether the pods of a volume serve the bucket. `None` without a bucket.
    pub holds_bucket: Option<Arc<VolumeQuestion>>,
}

type VolumeQuestion = dyn Fn(LocalVolume) -> BoxFuture<'static, kube::Result<bool>> + Send + Sync;

struct CopyQueues {
    /// By node.
    standby: WorkQueue<CompactString>,
    surveys: WorkQueue<CompactString>,
    /// By volume.
    upkeep: WorkQueue<CompactString>,
    beginnings: WorkQueue<CompactString>,
    comparisons: WorkQueue<CompactString>,
    operations: WorkQueue<ObjectKey>,
    namespaces: WorkQueue<CompactString>,
}

struct VolumeCopyController {
    context: ControllerContext,
    settings: VolumeCopySettings,
    volumes: Store<PersistentVolume>,
    volumes_by_node: Index<PersistentVolume>,
    nodes: Store<Node>,
    claims: Store<Claim>,
    pods: Store<SlimPod>,
    pods_by_claim: Index<SlimPod>,
    operations: Store<VolumeOperation>,
    /// `None` while backups are off.
    workloads: Option<workloads::WorkloadCaches>,
    listings: Semaphore,
    /// Wakes the running jobs when a volume, a node, a pod or an operation has changed.
    changes: watch::Sender<()>,
    queues: CopyQueues,
    backups: backup::BackupQueue,
    /// A backup has succeeded.
    backed_up: Arc<Notify>,
    surveys: surveys::NodeSurveys,
    turns: turns::StandbyTurns,
    /// The node of each long copy that runs.
    long_copies: Mutex<Vec<String>>,
    metrics: metrics::CopyMetrics,
}

impl From<VolumeError> for Error {
    fn from(error: VolumeError) -> Self {
        match error {
            VolumeError::Client(error) => Self::Client(error),
            other => Self::Invalid(other.to_string()),
        }
    }
}

pub async fn run(context: ControllerContext, settings: VolumeCopySettings) -> Result<(), Error> {
    // A webhook may refuse the definition for a long time, and backups do not need it.
    let mut defined = effects::define_operations(&context.client).await;
    let defining = async {
        let mut backoff = Backoff::new(DEFINITION_RETRY_FIRST, DEFINITION_RETRY_MAX);
        while let Err(error) = &defined {
            tracing::warn!(%error, "cannot define the kind VolumeOperation, retrying");
            backoff.wait().await;
            defined = effects::define_operations(&context.client).await;
        }
        std::future::pending().await
    };

    let backed_up = Arc::new(Notify::new());
    tokio::select! {
        outcome = run_workers(context.clone(), settings.clone(), backed_up.clone()) => outcome,
        never = passwords::keep_current(&context.client, &*settings.transport, &backed_up) => match never {},
        never = defining => never,
    }
}

async fn run_workers(
    context: ControllerContext,
    settings: VolumeCopySettings,
    backed_up: Arc<Notify>,
) -> Result<(), Error> {
    let informers = &context.informers;
    let operations = informers.get::<VolumeOperation>(WatchScope::all());
    if settings.backups.is_some() {
        // Early, so that the next snapshot of the cluster has it.
        volume_api::keys::get_or_create(&context.client).await?;
    } else if context.shutdown.race(until_needed(&context, &operations)).await.is_none() {
        return Ok(());
    }

    let volumes = informers.get::<PersistentVolume>(WatchScope::all());
    let nodes = informers.get::<Node>(WatchScope::all());
    let claims = informers.get::<Claim>(WatchScope::all());
    let pods = informers.get::<SlimPod>(WatchScope::all());
    tokio::join!(volumes.synced(), nodes.synced(), claims.synced(), pods.synced());
    let workloads =
        if settings.backups.is_some() { Some(workloads::WorkloadCaches::synced(informers).await) } else { None };
    let controller = Arc::new(VolumeCopyController {
        context: context.clone(),
        settings,
        volumes: volumes.store(),
        volumes_by_node: volumes.store().index("node", |it| volume::node_of(it).into_iter().map(Into::into).collect()),
        nodes: nodes.store(),
        claims: claims.store(),
        pods_by_claim: super::pods_by_claim(&pods.store()),
        changes: watch::Sender::new(()),
        queues: CopyQueues {
            standby: WorkQueue::new("volume_standby"),
            surveys: WorkQueue::new("volume_survey"),
            upkeep: WorkQueue::new("volume_upkeep"),
            beginnings: WorkQueue::new("volume_beginning"),
            comparisons: WorkQueue::new("volume_comparison"),
            operations: WorkQueue::new("volume_operation"),
            namespaces: WorkQueue::new("volume_namespace"),
        },
        pods: pods.store(),
        operations: operations.store(),
        workloads,
        listings: Semaphore::new(LISTINGS),
        backups: backup::BackupQueue::default(),
        backed_up,
        surveys: surveys::NodeSurveys::new(),
        turns: turns::StandbyTurns::default(),
        long_copies: Mutex::default(),
        metrics: metrics::CopyMetrics::default(),
    });
    let mut tasks = ControllerTasks::new();
    tasks.feed_with(&volumes, &controller, VolumeCopyController::on_volume);
    tasks.feed_with(&nodes, &controller, VolumeCopyController::on_node);
    tasks.feed_with(&claims, &controller, |c, change| c.on_claim(change.new.as_deref()));
    tasks.feed_with(&pods, &controller, VolumeCopyController::on_pod);
    tasks.feed_with(&operations, &controller, VolumeCopyController::on_operation);
    start_workers(&mut tasks, &controller);
    tasks.run(&context).await
}

async fn until_needed(context: &ControllerContext, operations: &Informer<VolumeOperation>) {
    // The binder has this cache anyway.
    let mut volumes = context.informers.get::<Volume>(WatchScope::all()).subscribe();
    let mut operations = operations.subscribe();
    let first_volume = async {
        while volumes
            .next()
            .await
            .is_some_and(|change| change.new.is_none_or(|it| it.provisioner != LOCAL_PATH && !it.has_data_node))
        {
        }
    };
    tokio::select! {
        () = first_volume => {}
        _ = operations.next() => {}
    }
}

fn start_workers(tasks: &mut ControllerTasks, c: &Arc<VolumeCopyController>) {
    let CopyQueues { standby, surveys, upkeep, beginnings, comparisons, operations, namespaces } = &c.queues;
    if let Some(workloads) = &c.workloads {
        workloads.feed(tasks, namespaces);
        tasks.work_with(NAME, namespaces, NAMESPACE_WORKERS, c, |c, name| async move { c.sync_namespace(&name).await });
    }
    backup::start_workers(tasks, c);
    tasks.work_with(NAME, standby, WORKERS, c, |c, node| async move { c.sync_standby(&node).await });
    tasks.work_with(NAME, surveys, WORKERS, c, |c, node| async move { c.sync_survey(&node).await });
    tasks.work_with(NAME, upkeep, WORKERS, c, |c, name| async move { c.sync_upkeep(&name).await });
    tasks.work_with(NAME, beginnings, BEGINNING_WORKERS, c, |c, name| async move { c.sync_beginning(&name).await });
    tasks.work_with(NAME, comparisons, COMPARISON_WORKERS, c, |c, name| async move { c.sync_comparison(&name).await });
    tasks.work_with(NAME, operations, WORKERS, c, |c, key| async move { c.sync_operation(&key).await });
}

impl VolumeCopyController {
    fn on_volume(&self, change: &ObjectChange<PersistentVolume>) {
        self.changes.send_replace(());
        self.queues.upkeep.add(change.key.name.clone());
        self.backups.add(&change.key.name);
        if change.new.is_none() {
            self.turns.forget(&change.key.name);
        }
        for volume in change.old.iter().chain(&change.new).filter_map(|it| LocalVolume::of((**it).clone()).ok()) {
            self.enqueue(&volume);
        }
    }

    fn enqueue(&self, volume: &LocalVolume) {
        self.queues.upkeep.add(volume.name.as_str().into());
        self.backups.add(&volume.name);
        self.enqueue_operations(Some(&volume.claim.namespace));
        if volume.record.beginning == Beginning::Unchecked && volume.is_bound() {
            self.queues.beginnings.add(volume.name.as_str().into());
        }
        if volume.standby_settings().is_some() {
            self.queues.standby.add(volume.node.as_str().into());
        }

        // One volume decides about the promotion or the move of all that share a pod.
        if volume.standby_settings().is_some() || volume.record.follows_pod {
            for name in self.partners_of(volume) {
                self.queues.upkeep.add(name.into());
            }
        }
    }

    fn on_node(&self, change: &ObjectChange<Node>) {
        let disks = |node: &Arc<Node>| {
            let info = node.status.as_ref().and_then(|status| status.node_info.clone());
            let token = node.metadata.annotations.as_ref().and_then(|all| all.get(inventory::CHANGED).cloned());
            (node.metadata.uid.clone(), is_lost(node), info, token)
        };
        if change.old.as_ref().map(disks) != change.new.as_ref().map(disks) || self.surveys.is_silent(&change.key.name)
        {
            self.queues.surveys.add(change.key.name.clone());
        }

        // A node's loss, its return, the end of its permits, a drain, and a change of the pods that it suits.
        let state = |node: &Arc<Node>| {
            (
                is_lost(node).then(|| PermitRecord::of(&node.metadata)),
                node.spec.as_ref().map(|it| (it.unschedulable, it.taints.clone())),
                node.metadata.labels.clone(),
            )
        };
        if change.old.as_ref().map(state) != change.new.as_ref().map(state) {
            self.changes.send_replace(());
            for volume in self.volumes.list().iter().filter_map(|it| self.cached(it.name())) {
                self.enqueue(&volume);
            }
        }
    }

    fn on_claim(&self, claim: Option<&Claim>) {
        if let Some(claim) = claim.filter(|claim| !claim.volume.is_empty()) {
            self.queues.upkeep.add(claim.volume.clone());
            self.backups.add(&claim.volume);
        }
    }

    fn on_pod(&self, change: &ObjectChange<SlimPod>) {
        let Some(pod) = change.latest().filter(|pod| !pod.claims.is_empty()) else { return };
        self.changes.send_replace(());

        let state = |pod: &Arc<SlimPod>| {
            let is_unschedulable = pod.conditions.iter().any(|it| it.reason == "Unschedulable");
            (
                pod.uid.clone(),
                pod.node_name.clone(),
                pod.phase.clone(),
                pod.is_deleting(),
                pod.is_ready(),
                is_unschedulable,
            )
        };
        if change.old.as_ref().map(state) != change.new.as_ref().map(state) {
            for claim in &pod.claims {
                self.on_claim(self.claims.get(&pod.namespace, &claim.name).as_deref());
            }
        }
    }

    fn on_operation(&self, change: &ObjectChange<VolumeOperation>) {
        self.changes.send_replace(());
        self.queues.operations.add(change.key.clone());

        // Its volumes may need an answer, a release or another attempt.
        let Some(ended) = change.latest().filter(|it| change.new.is_none() || it.status.step.has_ended()) else {
            return;
        };
        for name in ended.spec.claims.iter().chain(&ended.spec.new_claim) {
            let claim = self.claims.get(&change.key.namespace, name);
            self.queues.upkeep.add(claim.map_or(name.into(), |claim| claim.volume.clone()));
        }
        for plan in &ended.status.claims {
            self.queues.upkeep.add(plan.volume.as_str().into());
            if let Some(source) = plan.copied_from.as_ref().and_then(|copied| self.cached(&copied.volume)) {
                self.enqueue(&source);
            }
        }
    }

    fn cached(&self, name: &str) -> Option<LocalVolume> {
        LocalVolume::of((*self.volumes.get("", name)?).clone()).ok()
    }

    /// The bound volumes of a namespace that get backups.
    fn backed_up_in(&self, namespace: &str) -> Vec<LocalVolume> {
        let claims = self.claims.list_namespace(namespace);
        let mut volumes: Vec<_> = claims.iter().filter_map(|claim| self.cached(&claim.volume)).collect();
        volumes.retain(|it| it.is_bound() && it.claim.namespace == namespace && it.record.backup.is_expected);
        volumes
    }

    fn cached_on(&self, node: &str) -> Vec<LocalVolume> {
        self.volumes_by_node.get(node).iter().filter_map(|it| LocalVolume::of((**it).clone()).ok()).collect()
    }

    /// Decisions that start a job read the server, because the cache may lack this controller's last write.
    async fn live(&self, name: &str) -> Result<Option<LocalVolume>, Error> {
        let volumes: Api<PersistentVolume> = Api::all(self.context.client.clone());
        Ok(volumes.get_opt(name).await?.map(LocalVolume::of).transpose()?)
    }

    async fn update<T>(&self, name: &str, change: impl FnMut(&mut LocalVolume) -> T) -> Result<T, Error> {
        Ok(volume::update(&self.context.client, name, change).await?)
    }

    /// The pods of a volume's claim that are bound to a node and have not finished.
    fn pods_of(&self, volume: &LocalVolume) -> Vec<Arc<SlimPod>> {
        // A later claim of this name may have another volume.
        if self.claims.get_key(&volume.claim).is_none_or(|claim| claim.volume != volume.name) {
            return Vec::new();
        }
        let mut pods = self.pods_by_claim.get(&volume.claim.to_string());
        pods.retain(|pod| !pod.node_name.is_empty() && !pod.is_finished());
        pods
    }

    fn tell(&self, volume: &LocalVolume, kind: EventType, reason: &str, text: &str) {
        self.context.recorder.event(&volume.event_subject(), kind, reason, text);
    }

    /// Zero for a time that has passed.
    fn time_until(&self, time: Timestamp) -> Duration {
        time.duration_since(self.context.now()).try_into().unwrap_or_default()
    }
}
