//! The shared state of a kubelet, and the pods that it runs.

use std::collections::{BTreeMap, HashMap, HashSet};
use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;

use client::informer::Informer;
use client::{Index, Informers, WatchScope};
use component_base::Shutdown;
use cri::{RuntimeService, v1};
use k8s_openapi::api::core::v1::{Container, Node, Pod, PodStatus, ResourceStatus, Service};
use k8s_openapi::api::node::v1::RuntimeClass;
use kubelet_base::backoff::KeyedBackoff;
use kubelet_base::checkpoint::{Checkpoint, PATIENCE_WITH_KEPT, PodObjectCheckpoint};
use kubelet_base::events::KubeletEventRecorder;
use kubelet_base::fields::NodeResources;
use kubelet_base::machine::MachineInfo;
use kubelet_base::machine::NodeView;
use kubelet_base::pod::PodExt as _;
use kubelet_base::resources;
use kubelet_devices::claims::ClaimManager;
use kubelet_devices::devices::DeviceManager;
use kubelet_images::images::ImageManager;
use kubelet_volumes::drivers::CsiHost;
use kubelet_volumes::volumes::tokens::TokenManager;
use kubelet_volumes::volumes::{self, Directories};
use parking_lot::Mutex;
use serde::Serialize;
use serde::de::DeserializeOwned;
use tokio_util::sync::CancellationToken;

use crate::bound_pod::BoundPod;
use crate::cgroups::CgroupManager;
use crate::config::Config;
use crate::cpu_manager::CpuManager;
use crate::followed_cluster::FollowedCluster;
use crate::lookup_error::LookupError;
use crate::permits::PermitManager;
use crate::pleg::Pleg;
use crate::pressure::PressureHistory;
use crate::probes::ProbeManager;
use crate::recent::RuntimeResponseCache;
use crate::resize::PodAllocations;
use crate::start_reports::StartReports;
use crate::status::manager::StatusManager;
use crate::userns::{self, UserNamespaceError, UserNamespaces};
use crate::volume_disks::VolumeDisks;
use crate::worker_handle::WorkerHandle;

/// Everything that the workers, the server and the node's loops share.
pub struct Kubelet {
    pub config: Config,
    pub shutdown: Shutdown,
    pub runtime: Arc<dyn RuntimeService>,
    pub images: Arc<ImageManager>,
    pub informers: Option<Informers>,
    pub services: Option<Informer<Service>>,
    pub node: Option<Informer<Node>>,
    /// The pods that are bound to this node.
    pub bound: Option<Informer<BoundPod>>,
    pub bound_by_uid: Option<Index<BoundPod>>,
    pub events: KubeletEventRecorder,
    pub cgroups: CgroupManager,
    pub cpu_manager: CpuManager,
    pub permits: Option<PermitManager>,
    pub pressure: Mutex<PressureHistory>,
    pub volumes: volumes::Plugins,
    pub volume_disks: VolumeDisks,
    pub cluster: FollowedCluster,
    pub csi: CsiHost,
    pub devices: Arc<DeviceManager>,
    pub claims: Arc<ClaimManager>,
    pub user_namespaces: UserNamespaces,
    pub answers: RuntimeResponseCache,
    pub tokens: TokenManager,
    pub probes: Arc<ProbeManager>,
    pub statuses: Arc<StatusManager>,
    pub starts: StartReports,
    pub pleg: Arc<Pleg>,
    pub machine: MachineInfo,
    /// The size of the disk when the node last computed its status.
    pub disk_size: Mutex<i64>,
    pub crash_backoff: KeyedBackoff,
    pub allocations: PodAllocations,
    /// Held while a new pod is judged.
    pub admissions: tokio::sync::Mutex<()>,
    pub checkpoint: Option<Checkpoint>,
    /// The static pods, for which mirror pods are maintained.
    pub static_pods: tokio::sync::watch::Sender<Vec<Arc<Pod>>>,
    pub(crate) workers: Mutex<HashMap<String, WorkerHandle>>,
    pub(crate) this: OnceLock<Weak<Kubelet>>,
}

/// The source of a pod. A source removes only its own pods.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PodSource {
    Api,
    Static,
    Checkpoint,
}

impl Kubelet {
    pub fn host_ips(&self) -> Vec<String> {
        self.config.node_ips.iter().map(ToString::to_string).collect()
    }

    pub fn directories(&self) -> &Directories {
        &self.volumes.directories
    }

    pub fn present_machine(&self) -> MachineInfo {
        MachineInfo { ephemeral_storage: *self.disk_size.lock(), ..self.machine.clone() }
    }

    pub fn node_resources(&self) -> NodeResources {
        let allocatable = self.config.allocatable(&self.present_machine());
        NodeResources {
            cpu_milli: allocatable.cpu_milli,
            memory: allocatable.memory,
            ephemeral_storage: allocatable.ephemeral_storage,
        }
    }

    /// The limits of a container, for the runtime.
    pub fn container_resources(&self, pod: &Pod, container: &Container) -> v1::LinuxContainerResources {
        let mut all = resources::linux_resources(pod, container, self.machine.memory);
        all.cpuset_cpus = self.cpu_manager.usable(pod.uid(), &container.name).to_string();
        if let Some(swap) = all.unified.get_mut("memory.swap.max").filter(|_| self.config.containers.limited_swap) {
            *swap = resources::limited_swap(pod, container, &self.machine).to_string();
        }
        all
    }

    /// The stored objects that the pod with this uid got from the server.
    pub fn given(&self, uid: &str) -> Option<PodObjectCheckpoint> {
        self.checkpoint.as_ref()?.of(uid)
    }

    /// The variables of the Services that are visible to `pod`: those of its namespace, unless it opts out, and the API
    /// server's.
    pub async fn service_variables(&self, pod: &Pod) -> Result<BTreeMap<String, String>, LookupError> {
        let Some(services) = &self.services else {
            return Ok(BTreeMap::new());
        };
        let read = || {
            let store = services.store();
            let own = pod.pod_spec().enable_service_links.unwrap_or(true);
            let mut visible: Vec<Arc<Service>> = store.get("default", "kubernetes").into_iter().collect();
            if own {
                visible.extend(store.list_namespace(pod.namespace()));
            }
            Ok(crate::runtime::env::service_variables(visible.iter().map(|s| &**s)))
        };
        self.read_or_recall(pod, "services", services, read, || LookupError::ServicesNotSynced).await
    }

    /// The runtime handler of the pod's RuntimeClass; empty for the default.
    pub async fn runtime_handler(&self, pod: &Pod) -> Result<String, LookupError> {
        let Some(class) = pod.pod_spec().runtime_class_name.as_deref().filter(|name| !name.is_empty()) else {
            return Ok(String::new());
        };
        let informers = self.informers.as_ref().ok_or(LookupError::NoServer)?;
        let classes = informers.get::<RuntimeClass>(WatchScope::object("", class));
        let read = || {
            let found = classes.store().get("", class);
            found.map(|found| found.handler.clone()).ok_or_else(|| LookupError::NoRuntimeClass(class.to_owned()))
        };
        let missing = || LookupError::RuntimeClassNotSynced(class.to_owned());
        self.read_or_recall(pod, "runtimeclass", &classes, read, missing).await
    }

    /// The pod's user namespace: the node's or, with `hostUsers: false`, a separate one. Fails if the runtime does not
    /// support that.
    pub async fn user_namespace(&self, pod: &Pod) -> Result<v1::UserNamespace, UserNamespaceError> {
        if pod.pod_spec().host_users != Some(false) {
            return Ok(userns::of_node());
        }
        let handler = self.runtime_handler(pod).await?;
        let version = self.runtime.version().await.map_err(LookupError::from)?;
        userns::check(&self.runtime_handlers().await?, &handler, &version)?;
        self.user_namespaces.of_pod(pod.uid())
    }

    /// Whether the runtime can make a read-only mount apply to all mounts below it, for this pod.
    pub async fn has_recursive_read_only(&self, pod: &Pod) -> Result<bool, LookupError> {
        let handler = self.runtime_handler(pod).await?;
        let all = self.runtime_handlers().await?;
        let features = all.into_iter().find(|h| h.name == handler).and_then(|h| h.features);
        Ok(features.is_some_and(|features| features.recursive_read_only_mounts))
    }

    async fn runtime_handlers(&self) -> Result<Vec<v1::RuntimeHandler>, LookupError> {
        Ok(self.runtime.status().await?.runtime_handlers)
    }

    /// The result of `read` once the informer has its list. If that takes too long, the result stored earlier, or the
    /// error `missing` if there is none.
    async fn read_or_recall<T: client::Cached, V: Serialize + DeserializeOwned>(
        &self,
        pod: &Pod,
        name: &str,
        informer: &Informer<T>,
        read: impl Fn() -> Result<V, LookupError>,
        missing: impl Fn() -> LookupError,
    ) -> Result<V, LookupError> {
        const FIRST_ANSWER: Duration = Duration::from_secs(10);
        let given = self.given(pod.uid());
        let kept = given.as_ref().filter(|_| !informer.is_synced()).and_then(|given| given.recall::<V>(name));
        let patience = if kept.is_some() { PATIENCE_WITH_KEPT } else { FIRST_ANSWER };
        if tokio::time::timeout(patience, informer.synced()).await.is_err() {
            return kept.ok_or_else(missing);
        }
        let value = read()?;
        if let Some(given) = given {
            given.keep(name, &value);
        }
        Ok(value)
    }

    /// The pods that use the node's resources, except the one with the uid `except`, with the amounts that they may use.
    pub fn active_pods(&self, except: &str) -> Vec<Arc<Pod>> {
        let workers = self.workers.lock();
        let others = workers.iter().filter(|(uid, handle)| uid.as_str() != except && handle.is_active());
        // A pod that is not accepted yet uses nothing.
        let active =
            others.map(|(_, handle)| handle.pod()).filter(|pod| !pod.is_terminal() && self.statuses.is_accepted(pod));
        active.map(|pod| self.allocations.accepted(&pod)).collect()
    }

    /// Wakes the pods whose resizes wait for room, because the one with this uid may have made some.
    pub fn retry_resizes(&self, uid: &str) {
        self.allocations.deferred().iter().filter(|other| *other != uid).for_each(|other| self.notify(other));
    }

    /// Sets the CPU weight of all burstable pods together from the sum of their requests.
    pub fn weigh_burstable(&self) {
        let burstable =
            self.active_pods("").into_iter().filter(|pod| pod.qos_class() == kubelet_base::pod::QosClass::Burstable);
        let milli = burstable.map(|pod| resources::pod_request_milli(pod.pod_spec(), "cpu")).sum();
        if let Err(error) = self.cgroups.set_burstable_request(milli) {
            tracing::debug!(%error, "cannot set the weight of burstable pods");
        }
    }

    /// The health of the devices that the pod's containers have, by container.
    pub fn device_health(&self, pod: &Pod) -> BTreeMap<String, Vec<ResourceStatus>> {
        let of = |container: &Container| {
            let mut all = self.devices.health(pod.uid(), &container.name);
            all.extend(self.claims.health(pod, container));
            (!all.is_empty()).then(|| (container.name.clone(), all))
        };
        pod.all_containers().filter_map(of).collect()
    }

    /// The UIDs of the pods that run or may still start.
    pub fn unfinished_pods(&self) -> HashSet<String> {
        let workers = self.workers.lock();
        workers.iter().filter(|(_, handle)| !handle.ended().is_cancelled()).map(|(uid, _)| uid.clone()).collect()
    }

    /// The pods that have a worker. See also [`Self::finished_pods`].
    pub fn pods(&self) -> Vec<Arc<Pod>> {
        self.workers.lock().values().map(WorkerHandle::pod).collect()
    }

    pub fn find_pod(&self, namespace: &str, name: &str) -> Option<Arc<Pod>> {
        let mut found: Vec<_> =
            self.pods().into_iter().filter(|p| p.namespace() == namespace && p.name() == name).collect();
        let bound = self.bound.as_ref().and_then(|pods| pods.store().get(namespace, name));
        found.extend(bound.filter(|pod| pod.finished().is_some()).map(|pod| pod.pod()));
        // If two pods have this name, prefer the one that is not being deleted.
        found.iter().find(|p| !p.is_deleting()).or(found.first()).cloned()
    }

    /// The last status that a worker has computed, or else the pod's own.
    pub fn status_of(&self, pod: &Pod) -> Option<PodStatus> {
        self.statuses.get(pod.uid()).or_else(|| pod.status.clone())
    }

    pub fn own_node(&self) -> Option<Arc<Node>> {
        self.node.as_ref()?.store().get("", &self.config.node_name)
    }

    pub fn node_view(&self) -> NodeView {
        self.view_of(self.own_node().as_deref())
    }

    pub fn view_of(&self, node: Option<&Node>) -> NodeView {
        let mut all = self.config.node_labels.clone();
        all.extend(node.and_then(|n| n.metadata.labels.clone()).unwrap_or_default());
        NodeView {
            name: self.config.node_name.clone(),
            labels: all,
            allocatable: self.config.allocatable(&self.present_machine()),
            max_pods: self.config.max_pods,
        }
    }

    /// The node with all its labels; `None` until the server has sent it.
    pub fn known_node(&self) -> Option<NodeView> {
        self.own_node().map(|_| self.node_view())
    }

    /// Wakes the worker of the pod.
    pub fn notify(&self, uid: &str) {
        if let Some(handle) = self.workers.lock().get(uid) {
            handle.notify();
        }
    }

    pub fn notify_all(&self) {
        self.workers.lock().values().for_each(WorkerHandle::notify);
    }

    pub fn has_worker(&self, uid: &str) -> bool {
        self.workers.lock().contains_key(uid)
    }

    /// Terminates a pod that the node cannot keep, although nobody deleted it. `grace_max` limits its own grace period.
    pub fn evict(&self, pod: &Pod, failure: kubelet_base::reasons::PodFailure, grace_max: Duration) {
        self.events.pod(pod, client::EventType::Warning, &failure.reason, &failure.message);
        tracing::warn!(pod = pod.describe(), message = failure.message, "pod evicted");
        if let Some(handle) = self.workers.lock().get(pod.uid()) {
            handle.evict(failure, grace_max, false);
        }
    }

    /// The pods of the same name that have left their source, and may still be stopping.
    pub fn removed_namesakes(&self, pod: &Pod) -> Vec<Arc<Pod>> {
        let workers = self.workers.lock();
        let removed = workers.values().filter(|handle| !handle.is_active()).map(WorkerHandle::pod);
        removed.filter(|other| (other.namespace(), other.name()) == (pod.namespace(), pod.name())).collect()
    }

    /// Waits until pods that are stopping have ended, but not much longer than their grace periods.
    pub async fn wait_for_ends(&self, pods: &[Arc<Pod>]) {
        const PATIENCE: Duration = Duration::from_secs(30);
        let begun = tokio::time::Instant::now();
        for pod in pods {
            let Some(ended) = self.ended(pod.uid()) else { continue };
            let _ = tokio::time::timeout_at(begun + pod.grace_period() + PATIENCE, ended.cancelled()).await;
        }
    }

    /// Stops a pod because the machine is shutting down. A pod without a controller starts again with the machine, as
    /// after a power failure.
    pub fn stop_with_machine(&self, uid: &str, failure: kubelet_base::reasons::PodFailure, grace: Duration) {
        if let Some(handle) = self.workers.lock().get(uid) {
            handle.evict(failure, grace, crate::shutdown::plan::returns(&handle.pod(), self.is_pausing()));
        }
    }

    /// A token that is triggered when nothing of the pod runs any more. `None` if the pod has no worker.
    pub fn ended(&self, uid: &str) -> Option<CancellationToken> {
        self.workers.lock().get(uid).map(WorkerHandle::ended)
    }

    /// A token that is triggered when a pod that has ended has also given its files up.
    pub fn freed(&self, uid: &str) -> Option<CancellationToken> {
        self.workers.lock().get(uid).map(|handle| handle.freed.clone())
    }

    /// Whether the machine is shutting down.
    pub fn is_going_down(&self) -> bool {
        self.config.node_shutdown.as_ref().is_some_and(|settings| settings.switch.is_going_down())
    }

    /// Whether the machine is shutting down, and keeps its pods for the next start.
    pub fn is_pausing(&self) -> bool {
        self.config.node_shutdown.as_ref().is_some_and(|settings| settings.switch.is_pause())
    }

    /// Handles a pod that was removed from its source.
    pub fn remove(&self, uid: &str) {
        if let Some(handle) = self.workers.lock().get(uid) {
            handle.remove();
        }
        self.statuses.forget(uid);
    }
}

/// Selects the pods of one node.
pub fn node_pods(node: &str) -> WatchScope {
    WatchScope::all().fields(&format!("spec.nodeName={node}"))
}
