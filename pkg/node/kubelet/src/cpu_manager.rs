//! The static CPU policy: a container of a Guaranteed pod that requests whole CPUs gets some for itself, and all
//! other containers share the rest. Follows `k8s.io/kubernetes/pkg/kubelet/cm/cpumanager`.

mod topology;

use std::collections::{BTreeMap, HashMap, HashSet};
use std::path::{Path, PathBuf};
use std::time::Duration;

use component_base::durable;
use cri::{RuntimeService, v1};
use k8s_openapi::api::core::v1::{Container, Pod};
use kubelet_base::cpu_set::CpuSet;
use kubelet_base::pod::{PodExt as _, QosClass, is_sidecar};
use kubelet_base::reservations::Reservations;
use kubelet_base::{names, resources, warn_once};
use parking_lot::Mutex;
use tokio::sync::Notify;

use self::topology::CpuTopology;

/// The time until a failed change is tried again.
const RETRY: Duration = Duration::from_secs(10);

#[derive(Debug, thiserror::Error)]
pub enum CpuError {
    #[error("not enough cpus available to satisfy request: requested={requested}, available={available}")]
    Short { requested: usize, available: usize },
    #[error("cannot save the assigned CPUs: {0}")]
    Save(#[from] durable::WriteError),
}

/// The CPUs of containers, by the UID of the pod and the name of the container.
type Assignments = BTreeMap<String, BTreeMap<String, CpuSet>>;

pub struct CpuManager {
    /// `None` without the static policy.
    topology: Option<CpuTopology>,
    /// These stay in the shared pool, so that it is never empty.
    reserved: CpuSet,
    file: PathBuf,
    assigned: Mutex<Assignments>,
    changed: Notify,
}

impl CpuManager {
    pub fn open(root_dir: &Path, is_static: bool, reservations: &Reservations) -> Self {
        Self::with(root_dir, is_static.then(CpuTopology::read), reservations)
    }

    fn with(root_dir: &Path, topology: Option<CpuTopology>, reservations: &Reservations) -> Self {
        let count = usize::try_from(reservations.total().cpu_milli.unsigned_abs().div_ceil(1000)).unwrap_or(1);
        let reserved = match &topology {
            Some(topology) if reservations.cpus.is_empty() => topology.take(&topology.all(), count).unwrap_or_default(),
            _ => reservations.cpus.clone(),
        };
        let file = root_dir.join("assigned-cpus.json");
        let saved = kubelet_base::checkpoint::read(&file);
        let mut assigned: Assignments = saved.unwrap_or_default();
        // After a change of the machine or the reservation, such pods get other CPUs.
        let usable = topology.as_ref().map(|topology| topology.all().without(&reserved)).unwrap_or_default();
        assigned.retain(|_, containers| containers.values().all(|cpus| cpus.is_subset(&usable)));
        Self { topology, reserved, file, assigned: Mutex::new(assigned), changed: Notify::new() }
    }

    pub fn is_static(&self) -> bool {
        self.topology.is_some()
    }

    /// The CPUs that containers can get for themselves.
    pub fn allocatable(&self) -> CpuSet {
        self.topology.as_ref().map(|topology| topology.all().without(&self.reserved)).unwrap_or_default()
    }

    /// Gives the pod's containers their CPUs, unless they have them.
    pub fn assign(&self, pod: &Pod) -> Result<(), CpuError> {
        let Some(topology) = &self.topology else { return Ok(()) };
        let mut assigned = self.assigned.lock();
        if assigned.contains_key(pod.uid()) || pod.all_containers().all(|container| wanted(pod, container) == 0) {
            return Ok(());
        }
        let mut free = self.allocatable().without(&taken(&assigned));
        let mut own = BTreeMap::new();
        let mut idle = CpuSet::default();
        let (sidecars, early): (Vec<_>, Vec<_>) = pod.init_containers().iter().partition(|one| is_sidecar(one));
        let mut take = |count: usize| {
            let short = CpuError::Short { requested: count, available: free.len() };
            topology.take(&free, count).inspect(|cpus| free = free.without(cpus)).ok_or(short)
        };
        for container in sidecars {
            own.insert(container.name.clone(), take(wanted(pod, container))?);
        }
        for container in pod.containers() {
            let cpus = take(wanted(pod, container))?;
            idle.extend(cpus.iter().copied());
            own.insert(container.name.clone(), cpus);
        }
        // Init containers run one by one, while the CPUs of the main containers are idle.
        for container in early {
            let count = wanted(pod, container);
            idle.extend(take(count.saturating_sub(idle.len()))?.iter().copied());
            own.insert(container.name.clone(), topology.take(&idle, count).unwrap_or_default());
        }
        own.retain(|_, cpus| !cpus.is_empty());
        assigned.insert(pod.uid().to_owned(), own);
        self.save(&assigned).inspect_err(|_| drop(assigned.remove(pod.uid())))?;
        self.changed.notify_one();
        Ok(())
    }

    /// The CPUs that a container has for itself.
    pub fn exclusive(&self, uid: &str, container: &str) -> Option<CpuSet> {
        self.assigned.lock().get(uid)?.get(container).cloned()
    }

    /// The CPUs that a container may use; empty for all.
    pub fn usable(&self, uid: &str, container: &str) -> CpuSet {
        let Some(topology) = &self.topology else { return CpuSet::default() };
        self.exclusive(uid, container).unwrap_or_else(|| topology.all().without(&taken(&self.assigned.lock())))
    }

    /// Whether the pod asks for another number of own CPUs than it has. Those cannot change while it runs.
    pub fn differs(&self, pod: &Pod) -> bool {
        let has = |container: &Container| self.exclusive(pod.uid(), &container.name).map_or(0, |cpus| cpus.len());
        self.is_static() && pod.all_containers().any(|container| has(container) != wanted(pod, container))
    }

    /// Tells [`Self::follow`] that a container has started or a pod has ended.
    pub fn wake(&self) {
        self.changed.notify_one();
    }

    /// Takes back the CPUs of pods that are not `active` and have no running container. Returns the running ones.
    pub async fn release(
        &self,
        runtime: &dyn RuntimeService,
        active: impl Fn() -> HashSet<String>,
    ) -> Result<Vec<v1::Container>, cri::Error> {
        let mut containers = runtime.list_containers(None).await?;
        containers.retain(|container| container.state() == v1::ContainerState::ContainerRunning);
        // Under the lock, so that a pod which is just getting CPUs is among the active ones.
        let mut assigned = self.assigned.lock();
        let mut users = active();
        users.extend(containers.iter().filter_map(|container| container.labels.get(names::POD_UID).cloned()));
        let before = assigned.len();
        assigned.retain(|uid, _| users.contains(uid));
        if assigned.len() != before {
            // An outdated file does no harm: the next start releases the same.
            let _ = self.save(&assigned);
            self.changed.notify_one();
        }
        Ok(containers)
    }

    /// Moves running containers whenever the shared pool changes. Without the static policy, it only frees the containers
    /// of an earlier start that had it.
    pub async fn follow(&self, runtime: &dyn RuntimeService, active: impl Fn() -> HashSet<String>) {
        let mut applied = HashMap::new();
        while self.is_static() || self.file.exists() {
            match self.move_containers(runtime, &active, &mut applied).await {
                Ok(()) if self.is_static() => self.changed.notified().await,
                Ok(()) => break,
                Err(error) => {
                    warn_once!((), error, "cannot move containers to their CPUs, retrying");
                    tokio::time::sleep(RETRY).await;
                }
            }
        }
        // Usually there is none.
        let _ = std::fs::remove_file(&self.file);
        std::future::pending().await
    }

    async fn move_containers(
        &self,
        runtime: &dyn RuntimeService,
        active: impl Fn() -> HashSet<String>,
        applied: &mut HashMap<String, CpuSet>,
    ) -> Result<(), cri::Error> {
        let mut before = std::mem::take(applied);
        let mut outcome = Ok(());
        for container in self.release(runtime, active).await? {
            let label = |name| container.labels.get(name).map_or("", String::as_str);
            let cpus = match self.is_static() {
                true => self.usable(label(names::POD_UID), label(names::CONTAINER_NAME)),
                false => CpuSet::online(),
            };
            if before.remove(&container.id).as_ref() != Some(&cpus) {
                let only_cpus = v1::LinuxContainerResources { cpuset_cpus: cpus.to_string(), ..Default::default() };
                if let Err(error) = runtime.update_container_resources(&container.id, only_cpus).await {
                    outcome = Err(error);
                    continue;
                }
            }
            applied.insert(container.id, cpus);
        }
        outcome
    }

    fn save(&self, assigned: &Assignments) -> Result<(), durable::WriteError> {
        durable::write_private(&self.file, serde_json::json!(assigned).to_string().as_bytes())
    }
}

fn taken(assigned: &Assignments) -> CpuSet {
    assigned.values().flat_map(BTreeMap::values).flat_map(|cpus| cpus.iter().copied()).collect()
}

/// The number of CPUs that a container gets for itself.
fn wanted(pod: &Pod, container: &Container) -> usize {
    let milli = resources::requests(container).get("cpu").map_or(0, resources::milli);
    let is_exclusive =
        pod.qos_class() == QosClass::Guaranteed && pod.pod_spec().resources.is_none() && milli % 1000 == 0;
    if is_exclusive { usize::try_from(milli / 1000).unwrap_or(0) } else { 0 }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn pod(uid: &str, init: &[&str], main: &[&str]) -> Pod {
        let containers = |prefix: &str, cpus: &[&str]| -> Vec<_> {
            let container = |(at, cpu)| {
                let amounts = json!({"cpu": cpu, "memory": "1Gi"});
                json!({"name": format!("{prefix}{at}"), "resources": {"requests": amounts, "limits": amounts}})
            };
            cpus.iter().enumerate().map(container).collect()
        };
        let spec = json!({"initContainers": containers("init", init), "containers": containers("main", main)});
        serde_json::from_value(json!({"metadata": {"uid": uid}, "spec": spec})).expect("a pod")
    }

    #[test]
    fn whole_processors_leave_the_shared_pool_and_stay_assigned_over_a_restart() {
        let directory = tempfile::tempdir().expect("a directory");
        let reservations = Reservations { kube: "cpu=1500m".parse().expect("an amount"), ..Reservations::default() };
        let open = || CpuManager::with(directory.path(), Some(topology::tests::two_sockets()), &reservations);
        let manager = open();
        manager.assign(&pod("a", &["3"], &["2", "500m"])).expect("there is room");
        let usable = |manager: &CpuManager, container| manager.usable("a", container).to_string();
        assert_eq!([usable(&manager, "main0"), usable(&manager, "init0")], ["1,5", "1-2,5"]);
        assert_eq!(usable(&manager, "main1"), "0,3-4,6-7");
        let refused = manager.assign(&pod("b", &[], &["4"])).expect_err("three are left");
        assert!(refused.to_string().contains("requested=4, available=3"), "{refused}");
        assert!(
            manager.differs(&pod("a", &["3"], &["1", "500m"])) && !manager.differs(&pod("a", &["3"], &["2", "600m"]))
        );
        assert_eq!(usable(&open(), "main0"), "1,5");
    }
}
