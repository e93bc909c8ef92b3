//! Backs up local volumes, keeps their standby copies, and moves, restores and promotes them.
//!
//! Nodes do the copying, in jobs. All state is in each volume's record (see [`volume_api::record`]), so a new leader goes
//! on where the old one stopped. Until a volume needs it, this controller has no cache and no worker.
//! Start reading at [`operation`].

mod backup;
mod group;
mod jobs;
mod metrics;
mod operation;
mod promotion;
mod standby;
mod upkeep;

use std::sync::Arc;
use std::time::Duration;

use client::{Api, Cached as _, EventType, Index, ObjectChange, Store, WatchScope, WorkQueue};
use compact_str::CompactString;
use failover::permit::PermitRecord;
use failover::suspicion::is_lost;
use jiff::Timestamp;
use k8s_openapi::api::core::v1::{Node, PersistentVolume};
use tokio::sync::watch;
use volume_api::job::JobTransport;
use volume_api::volume::{self, LocalVolume, VolumeError};
use volume_binding::{Claim, Volume};

use crate::pod::SlimPod;
use crate::skeleton::{ControllerContext, ControllerTasks, Error};

pub const NAME: &str = "volume-copy-controller";
/// The jobs that run at a time in the whole cluster. Each node has one backup and one standby copy at a time.
const BACKUP_WORKERS: usize = 2;
const STANDBY_WORKERS: usize = 4;
const COPYING_WORKERS: usize = 2;
/// Pods wait for these steps, so no long copy may delay them.
const SWITCH_WORKERS: usize = 16;
const UPKEEP_WORKERS: usize = 4;

#[derive(Clone)]
pub struct VolumeCopySettings {
    pub transport: Arc<dyn JobTransport>,
    /// `None` turns backups off.
    pub backups: Option<BackupSchedule>,
}

#[derive(Clone)]
pub struct BackupSchedule {
    /// Returns the next time after the given one. Without one, backups run only on request.
    pub next_time: Arc<dyn Fn(Timestamp) -> Option<Timestamp> + Send + Sync>,
    /// 0 keeps all.
    pub retention: usize,
}

struct CopyQueues {
    /// By node.
    backups: WorkQueue<CompactString>,
    standby: WorkQueue<CompactString>,
    /// By volume.
    copying: WorkQueue<CompactString>,
    switches: WorkQueue<CompactString>,
    upkeep: WorkQueue<CompactString>,
}

struct VolumeCopyController {
    context: ControllerContext,
    settings: VolumeCopySettings,
    volumes: Store<PersistentVolume>,
    volumes_by_node: Index<PersistentVolume>,
    nodes: Store<Node>,
    claims: Store<Claim>,
    pods_by_claim: Index<SlimPod>,
    /// Wakes the running jobs when a volume, a node or a pod has changed.
    changes: watch::Sender<()>,
    queues: CopyQueues,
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
    let informers = &context.informers;
    if settings.backups.is_some() {
        // Early, so that the next snapshot of the cluster has it.
        volume_api::keys::get_or_create(&context.client).await?;
    } else {
        // The binder has this cache anyway.
        let mut changes = informers.get::<Volume>(WatchScope::all()).subscribe();
        loop {
            let Some(Some(change)) = context.shutdown.race(changes.next()).await else { return Ok(()) };
            if change.new.is_some_and(|volume| volume.has_copies) {
                break;
            }
        }
    }
    let volumes = informers.get::<PersistentVolume>(WatchScope::all());
    let nodes = informers.get::<Node>(WatchScope::all());
    let claims = informers.get::<Claim>(WatchScope::all());
    let pods = informers.get::<SlimPod>(WatchScope::all());
    tokio::join!(volumes.synced(), nodes.synced(), claims.synced(), pods.synced());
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
            backups: WorkQueue::new("volume_backup"),
            standby: WorkQueue::new("volume_standby"),
            copying: WorkQueue::new("volume_copying"),
            switches: WorkQueue::new("volume_switch"),
            upkeep: WorkQueue::new("volume_upkeep"),
        },
        metrics: metrics::CopyMetrics::default(),
    });
    let mut tasks = ControllerTasks::new();
    tasks.feed_with(&volumes, &controller, VolumeCopyController::on_volume);
    tasks.feed_with(&nodes, &controller, VolumeCopyController::on_node);
    tasks.feed_with(&claims, &controller, |c, change| c.on_claim(change.new.as_deref()));
    tasks.feed_with(&pods, &controller, VolumeCopyController::on_pod);
    start_workers(&mut tasks, &controller);
    tasks.run(&context).await
}

fn start_workers(tasks: &mut ControllerTasks, c: &Arc<VolumeCopyController>) {
    let CopyQueues { backups, standby, copying, switches, upkeep } = &c.queues;
    tasks.work_with(NAME, backups, BACKUP_WORKERS, c, |c, node| async move { c.sync_backups(&node).await });
    tasks.work_with(NAME, standby, STANDBY_WORKERS, c, |c, node| async move { c.sync_standby(&node).await });
    tasks.work_with(NAME, copying, COPYING_WORKERS, c, |c, name| async move { c.sync_operation(&name, true).await });
    tasks.work_with(NAME, switches, SWITCH_WORKERS, c, |c, name| async move { c.sync_operation(&name, false).await });
    tasks.work_with(NAME, upkeep, UPKEEP_WORKERS, c, |c, name| async move { c.sync_upkeep(&name).await });
}

impl VolumeCopyController {
    fn on_volume(&self, change: &ObjectChange<PersistentVolume>) {
        self.changes.send_replace(());
        self.queues.upkeep.add(change.key.name.clone());
        for volume in change.old.iter().chain(&change.new).filter_map(|it| LocalVolume::of((**it).clone()).ok()) {
            self.enqueue(&volume);
        }
    }

    fn enqueue(&self, volume: &LocalVolume) {
        let record = &volume.record;
        self.queues.upkeep.add(volume.name.as_str().into());
        if self.settings.backups.is_some() || record.backup_request.is_some() {
            self.queues.backups.add(volume.node.as_str().into());
        }
        if volume.standby_settings().is_some() {
            self.queues.standby.add(volume.node.as_str().into());
        }
        if let Some(operation) = &record.operation {
            let own = if operation::is_long(operation) { &self.queues.copying } else { &self.queues.switches };
            own.add(volume.name.as_str().into());
            operation.with.iter().for_each(|name| self.queues.switches.add(name.into()));
        }
        // One volume decides about the promotion of all that were copied together.
        record.standby.last.iter().flat_map(|copy| &copy.with).for_each(|name| self.queues.upkeep.add(name.into()));
    }

    /// Only a node's loss, its return and the end of its permits matter.
    fn on_node(&self, change: &ObjectChange<Node>) {
        let state =
            |node: &Option<Arc<Node>>| node.as_ref().map(|it| is_lost(it).then(|| PermitRecord::of(&it.metadata)));
        if state(&change.old) != state(&change.new) {
            self.changes.send_replace(());
            self.volumes.list().iter().filter_map(|it| self.cached(it.name())).for_each(|volume| self.enqueue(&volume));
        }
    }

    fn on_claim(&self, claim: Option<&Claim>) {
        if let Some(claim) = claim.filter(|claim| !claim.volume.is_empty()) {
            self.queues.upkeep.add(claim.volume.clone());
        }
    }

    fn on_pod(&self, change: &ObjectChange<SlimPod>) {
        let Some(pod) = change.latest().filter(|pod| !pod.claims.is_empty()) else { return };
        self.changes.send_replace(());
        if !pod.node_name.is_empty() && self.reachable(&pod.node_name).is_err() {
            pod.claims.iter().for_each(|claim| self.on_claim(self.claims.get(&pod.namespace, &claim.name).as_deref()));
        }
    }

    fn cached(&self, name: &str) -> Option<LocalVolume> {
        LocalVolume::of((*self.volumes.get("", name)?).clone()).ok()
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
