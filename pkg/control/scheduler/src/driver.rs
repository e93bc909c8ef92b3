//! The loop: reads changes from informers and schedules pods. One task makes all decisions; bindings are written
//! concurrently.

mod changes;
mod choice;
mod devices;
mod gangs;
mod unschedulable;
mod volumes;
mod write_order;

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use client::{Client, Informer, Informers, ObjectKey, Recorder, Store, WatchScope};
use component_base::Shutdown;
use k8s_openapi::api::policy::v1::PodDisruptionBudget;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc};
use tokio::time::Instant;
use tracing::Instrument as _;

use crate::cluster::{ClusterState, NodeIndex};
use crate::configuration::Configuration;
use crate::cycle::Scheduler;
use crate::events::{ClusterEventKinds, EventSubject, PendingClusterEvents, RequeueTriggers};
use crate::extenders::{ExtenderObjects, Extenders};
use crate::groups::PodGroup;
use crate::metrics;
use crate::plugins::{PluginState, VolumeReservation, WrittenVersions};
use crate::profile::Profile;
use crate::queue::SchedulingQueue;
use crate::types::Pod;
use crate::writer::ApiWriter;
use choice::SchedulingFailure;
use write_order::WriteOrder;

/// The number of concurrent bindings; a decision waits until one is free.
const BINDINGS: usize = 128;
/// The number of decisions before changes are read again.
const BATCH: usize = 32;

/// The outcome of a concurrent write.
enum WriteOutcome {
    /// A binding failed.
    Failed { key: ObjectKey, pod: Arc<Pod>, error: String },
    /// The condition of an unschedulable pod was not written. Autoscalers wait for it.
    Unsaid { key: ObjectKey, uid: String },
    /// The victims of the pod's preemption were deleted, or one was not. The pod is not tried before this.
    Evicted { key: ObjectKey, pod: Arc<Pod>, requeue_triggers: RequeueTriggers, gone: bool },
    /// The requests for a pod's volumes were written, or failed.
    Volumes { key: ObjectKey, uid: String, outcome: Result<WrittenVersions, kube::Error> },
    /// The claims of a pod with this UID have their devices, or failed to get them.
    Devices { uid: String, outcome: Result<(), kube::Error> },
}

/// A pod that counts on its node, but nothing is written yet.
struct AssumedPod {
    key: ObjectKey,
    pod: Arc<Pod>,
    node: String,
    volumes: Option<(VolumeReservation, Duration)>,
    /// The node for which the pod was nominated.
    nomination: Option<String>,
}

struct SchedulingLoop {
    /// By the name of their profile. Pods that name another one are not ours.
    schedulers: HashMap<String, Scheduler>,
    cluster: ClusterState,
    queue: SchedulingQueue,
    state: PluginState,
    extenders: Extenders,
    budgets: Store<PodDisruptionBudget>,
    groups: Informer<PodGroup>,
    writer: ApiWriter,
    shutdown: Shutdown,
    bindings: Arc<Semaphore>,
    reports: mpsc::Sender<WriteOutcome>,
    /// Pods with a node whose binding the watch has not confirmed yet.
    assumed: HashMap<ObjectKey, Arc<Pod>>,
    /// Those among them that are waiting for volumes.
    waiting: volumes::VolumeWaiters,
    /// Those among them that get devices.
    allotted: devices::DeviceBindings,
    /// The last message about each unschedulable pod, so that it is not repeated.
    said: HashMap<ObjectKey, String>,
    /// The writes of these messages. A binding waits for them, or a late one would call the bound pod unschedulable.
    condition_writes: WriteOrder,
    group_writes: WriteOrder,
    /// Events since the queue was last notified.
    happened: PendingClusterEvents,
}

/// Schedules until `shutdown`.
pub async fn run(client: Client, configuration: &Configuration, shutdown: Shutdown) {
    let informers = Informers::new(client.clone(), shutdown.clone());
    let host = rustix::system::uname().nodename().to_string_lossy().into_owned();
    let recorder = |name: &str| Recorder::events_v1(client.clone(), name, &host, &shutdown);
    let budgets = informers.get::<PodDisruptionBudget>(WatchScope::all());
    let (reports, mut reported) = mpsc::channel(BINDINGS);
    let objects = ExtenderObjects::new(client.clone(), &informers, &configuration.extenders);
    let Some(objects) = shutdown.race(objects).await else { return };
    let state = PluginState::default();
    let profiles = || configuration.profiles.iter().map(|profile| (profile.scheduler_name.clone(), profile));
    let scheduler = |profile| Scheduler::new(Profile::new(profile, &state));
    let mut driver = SchedulingLoop {
        schedulers: profiles().map(|(name, profile)| (name, scheduler(profile))).collect(),
        cluster: ClusterState::default(),
        queue: SchedulingQueue::new(configuration.backoff),
        state: state.clone(),
        extenders: Extenders::new(&configuration.extenders, objects),
        budgets: budgets.store(),
        groups: informers.get(WatchScope::all()),
        writer: ApiWriter::new(client.clone(), profiles().map(|(name, _)| (name.clone(), recorder(&name))).collect()),
        shutdown: shutdown.clone(),
        bindings: Arc::new(Semaphore::new(BINDINGS)),
        reports,
        assumed: HashMap::new(),
        waiting: volumes::VolumeWaiters::default(),
        allotted: devices::DeviceBindings::default(),
        said: HashMap::new(),
        condition_writes: WriteOrder::default(),
        group_writes: WriteOrder::default(),
        happened: PendingClusterEvents::default(),
    };
    let mut sources = changes::ClusterWatches::new(&informers);
    if shutdown.race(sources.synced(&informers)).await.is_none() {
        return;
    }
    let pending = metrics::PendingPods;
    while !shutdown.is_triggered() {
        sources.drain(&mut driver);
        while let Ok(report) = reported.try_recv() {
            driver.take_in(report);
        }
        driver.tell_queue();
        driver.queue.advance(Instant::now());
        driver.end_waiting(Instant::now());
        driver.end_waiting_for_devices(Instant::now());
        pending.show(driver.queue.lengths());
        if driver.decide(BATCH).await {
            tokio::task::yield_now().await;
            continue;
        }
        let deadlines = driver.queue.next_deadline().into_iter().chain(driver.waiting.next_deadline());
        let deadlines = deadlines.chain(driver.allotted.next_deadline());
        let deadline = deadlines.min().unwrap_or_else(|| Instant::now() + Duration::from_secs(3600));
        tokio::select! {
            () = shutdown.triggered() => {}
            () = sources.next(&mut driver) => {}
            Some(report) = reported.recv() => driver.take_in(report),
            () = tokio::time::sleep_until(deadline) => {}
        }
    }
}

/// Waits for a slot for writes, unless the decision already has one.
async fn slot(held: Option<OwnedSemaphorePermit>, all: Arc<Semaphore>) -> Option<OwnedSemaphorePermit> {
    match held {
        Some(held) => Some(held),
        None => all.acquire_owned().await.ok(),
    }
}

impl SchedulingLoop {
    fn profile_of(&self, pod: &Pod) -> Option<&Profile> {
        self.schedulers.get(&pod.spec.scheduler_name).map(Scheduler::profile)
    }

    /// Notes events that may help waiting pods.
    fn note(&mut self, events: ClusterEventKinds) {
        self.happened.add(events, None);
    }

    /// Notes events with their subject, so that only pods that it concerns are woken.
    fn note_about(&mut self, events: ClusterEventKinds, subject: EventSubject) {
        if !events.is_empty() {
            self.happened.add(events, Some(subject));
        }
    }

    fn tell_queue(&mut self) {
        let happened = std::mem::take(&mut self.happened);
        if happened.kinds.is_empty() {
            return;
        }
        let schedulers = &self.schedulers;
        let cluster = &self.cluster;
        self.queue.happened(happened.kinds, Instant::now(), |pod, requeue_triggers| {
            let scheduler = schedulers.get(&pod.spec.scheduler_name);
            scheduler.is_some_and(|scheduler| scheduler.profile().may_help(pod, requeue_triggers, &happened, cluster))
        });
    }

    /// Schedules up to `count` pods; false if none was ready.
    async fn decide(&mut self, count: usize) -> bool {
        for decided in 0..count {
            // Shutdown also ends the wait for a free binding slot.
            let permit = match self.queue.has_ready() {
                true => self.shutdown.race(self.bindings.clone().acquire_owned()).await,
                false => return decided > 0,
            };
            let (Some(Ok(permit)), Some((key, pod))) = (permit, self.queue.pop()) else { return false };
            let span = tracing::debug_span!("schedule_one", pod = %key);
            if !self.schedule_one(key, pod, permit).instrument(span).await {
                return false;
            }
        }
        true
    }

    /// Makes one attempt for a pod, or for its gang; false after shutdown.
    async fn schedule_one(&mut self, key: ObjectKey, pod: Arc<Pod>, permit: OwnedSemaphorePermit) -> bool {
        if let Some(group) = pod.group()
            && !self.is_alone(&key, &group).await
        {
            return true;
        }
        let Some(scheduler) = self.schedulers.get_mut(&pod.spec.scheduler_name) else { return true };
        let started = Instant::now();
        self.queue.begin(&key, started);
        let choosing = choice::choose_node(scheduler, &self.extenders, &pod, &mut self.cluster);
        let Some(outcome) = self.shutdown.race(choosing).await else { return false };
        metrics::ALGORITHM_SECONDS.observe(started.elapsed().as_secs_f64());
        match outcome {
            Ok(index) => {
                if let Some(assumed) = self.assume(key, pod, index) {
                    self.commit(assumed, Some(permit));
                }
            }
            Err(SchedulingFailure::NoFit(error)) => self.no_node(key, pod, &error).await,
            Err(SchedulingFailure::Error(error)) => {
                self.queue.failed(&key, RequeueTriggers::BACKOFF, Instant::now());
                self.report_error(key, pod, error);
            }
        }
        true
    }

    /// Counts the pod on its node from now on. `None` if its devices are gone: it is scheduled again.
    fn assume(&mut self, key: ObjectKey, pod: Arc<Pod>, index: NodeIndex) -> Option<AssumedPod> {
        let node = self.cluster.node(index).and_then(|info| info.node.clone())?;
        if !self.reserve_devices(&key, &pod, &node) {
            return None;
        }
        let profile = self.profile_of(&pod);
        let timeout = profile.and_then(|profile| profile.volume_timeout).filter(|_| !pod.spec.volumes.is_empty());
        let volumes = timeout.and_then(|timeout| Some((self.state.volumes.reserve(&pod, &node)?, timeout)));
        self.cluster.place(pod.clone(), &node.metadata.name);
        let nomination = self.cluster.nominated.remove(&key);
        self.assumed.insert(key.clone(), pod.clone());
        Some(AssumedPod { key, pod, node: node.metadata.name.clone(), volumes, nomination })
    }

    /// Binds the pod, after its volumes are bound. Without a slot, it waits for one.
    fn commit(&mut self, assumed: AssumedPod, permit: Option<OwnedSemaphorePermit>) {
        let AssumedPod { key, pod, node, volumes, nomination } = assumed;
        // The room that was kept for it on another node is free.
        if nomination.is_some_and(|nominated| nominated != node) {
            self.note_about(ClusterEventKinds::POD_GONE, EventSubject::Pod(pod.clone()));
        }

        match volumes {
            None => self.bind(key, pod, node, permit),
            Some((reservation, timeout)) => self.ask_for_volumes(key, pod, reservation, timeout, permit),
        }
    }

    /// Undoes [`Self::assume`].
    fn withdraw(&mut self, assumed: AssumedPod) {
        let AssumedPod { key, pod, volumes, nomination, .. } = assumed;
        if let Some((reservation, _)) = volumes {
            self.state.volumes.unreserve(&reservation);
        }
        self.assumed.remove(&key);
        self.cluster.remove(&pod.metadata.uid);
        self.return_devices(&pod.metadata.uid);
        if let Some(node) = nomination {
            self.cluster.nominated.insert(key, &node, pod);
        }
    }

    /// Writes the binding, as soon as a slot is free.
    fn write_binding(&self, key: ObjectKey, pod: Arc<Pod>, node: String, permit: Option<OwnedSemaphorePermit>) {
        let writer = self.writer.clone();
        let reports = self.reports.clone();
        let places = self.bindings.clone();
        let extenders = self.extenders.clone();
        let begun = self.queue.begun(&key);
        metrics::BINDING.inc();
        let span = tracing::debug_span!("bind", pod = %key, node);
        let conditions_written = self.condition_writes.written(&key);
        let binding = async move {
            conditions_written.await;

            let permit = slot(permit, places).await;
            let outcome = match extenders.bind(&pod, &node).await {
                Some(outcome) => outcome.inspect(|()| writer.scheduled(&pod, &node)).map_err(|error| error.to_string()),
                None => writer.bind(&pod, &node).await.map_err(|error| error.to_string()),
            };
            metrics::BINDING.dec();
            metrics::attempt(if outcome.is_ok() { "scheduled" } else { "error" }, begun);
            if let Err(error) = outcome {
                // The receiver lives until shutdown, after which there is nothing left to do.
                let _ = reports.send(WriteOutcome::Failed { key, pod, error }).await;
            }
            drop(permit);
        };
        self.shutdown.spawn(binding.instrument(span));
    }

    fn take_in(&mut self, report: WriteOutcome) {
        match report {
            WriteOutcome::Failed { key, pod, error } => {
                tracing::warn!(pod = %key, error, "binding was rejected");
                self.give_back(&key, &pod);
            }
            WriteOutcome::Unsaid { key, uid } => {
                self.said.remove(&key);
                self.queue.retry(&key, &uid, Instant::now());
            }
            WriteOutcome::Evicted { key, pod, requeue_triggers, gone } => {
                self.evicted(&key, &pod, requeue_triggers, gone)
            }
            WriteOutcome::Volumes { key, uid, outcome } => self.volumes_asked_for(&key, &uid, outcome),
            WriteOutcome::Devices { uid, outcome } => self.devices_written(&uid, outcome),
        }
    }

    /// The pod has no node after all, unless the watch has meanwhile shown that it is placed or gone.
    fn give_back(&mut self, key: &ObjectKey, pod: &Arc<Pod>) {
        // A late failure may be about an earlier pod of this name.
        if self.assumed.get(key).is_some_and(|assumed| assumed.metadata.uid == pod.metadata.uid) {
            self.assumed.remove(key);
            self.cluster.remove(&pod.metadata.uid);
            self.return_devices(&pod.metadata.uid);
            self.note_about(ClusterEventKinds::POD_GONE, EventSubject::Pod(pod.clone()));
            self.queue.failed(key, RequeueTriggers::BACKOFF, Instant::now());
        }
    }
}
