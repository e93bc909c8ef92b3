//! The usage of the running containers, for all endpoints. It comes from their cgroups, because containerd would ask each
//! shim, which reads the same files at several times the cost.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use component_base::task;
use cri::v1;
use jiff::Timestamp;
use k8s_openapi::api::core::v1::Pod;
use kubelet_base::names;
use kubelet_base::pod::PodExt as _;
use kubelet_volumes::volumes::DirectorySize;
use parking_lot::Mutex;

use crate::cgroups::{CgroupCounters, CgroupManager, CounterSet};
use crate::kubelet::Kubelet;
use crate::runtime::observe;

/// Only the runtime knows the sizes of writable layers. Upstream's kubelet also measures them once a minute.
const LAYERS_AGE_MAX: Duration = Duration::from_secs(60);

pub struct ContainerSample {
    pub id: String,
    pub uid: String,
    pub container: String,
    pub at: Timestamp,
    pub counters: CgroupCounters,
    pub writable_layer: DirectorySize,
    pub started: Option<Timestamp>,
}

#[derive(Clone, Copy)]
struct EarlierSample {
    writable_layer: DirectorySize,
    started: Option<Timestamp>,
}

#[derive(Default)]
pub struct ContainerSampler {
    /// By the ID of the container.
    before: Mutex<HashMap<String, EarlierSample>>,
    runtime_asked: Mutex<Option<Instant>>,
}

impl ContainerSampler {
    pub async fn samples(
        &self,
        kubelet: &Kubelet,
        cgroups: &CgroupManager,
        wanted: CounterSet,
    ) -> Result<Vec<ContainerSample>, cri::Error> {
        let state = Some(v1::ContainerStateValue { state: v1::ContainerState::ContainerRunning.into() });
        let containers =
            kubelet.runtime.list_containers(Some(v1::ContainerFilter { state, ..Default::default() })).await?;
        let (pods, cgroups) = (kubelet.pods(), cgroups.clone());
        let mut samples =
            task::spawn_blocking(move || read_cgroups(&cgroups, &pods, containers, wanted)).await.unwrap_or_default();

        let before = self.before.lock().clone();
        for sample in &mut samples {
            if let Some(earlier) = before.get(&sample.id) {
                (sample.writable_layer, sample.started) = (earlier.writable_layer, earlier.started);
            }
        }

        let is_unknown = |sample: &ContainerSample| sample.counters.cpu_nanos.is_none();
        if samples.iter().any(is_unknown) || self.runtime_asked.lock().is_none_or(|at| at.elapsed() >= LAYERS_AGE_MAX) {
            // One shim that fails must not take the numbers of the cgroups with it.
            let all = match kubelet.runtime.list_container_stats().await {
                Ok(all) => all,
                Err(error) if samples.iter().all(is_unknown) => return Err(error),
                Err(error) => {
                    tracing::warn!(%error, "cannot measure the writable layers of containers");
                    Vec::new()
                }
            };
            *self.runtime_asked.lock() = Some(Instant::now());
            for stats in all {
                let id = stats.attributes.as_ref().map(|attributes| &attributes.id);
                if let Some(sample) = samples.iter_mut().find(|sample| Some(&sample.id) == id) {
                    sample.complete(stats);
                }
            }
        }

        // These have ended meanwhile.
        samples.retain(|sample| !is_unknown(sample));
        for sample in &mut samples {
            if sample.started.is_none() {
                let status = kubelet.runtime.container_status(&sample.id).await;
                sample.started = status.ok().and_then(|status| observe::nanoseconds(status.started_at));
            }
        }
        *self.before.lock() = samples.iter().map(|sample| (sample.id.clone(), sample.remembered())).collect();
        Ok(samples)
    }
}

fn read_cgroups(
    cgroups: &CgroupManager,
    pods: &[Arc<Pod>],
    containers: Vec<v1::Container>,
    wanted: CounterSet,
) -> Vec<ContainerSample> {
    let running = containers.into_iter().filter(|container| container.state() == v1::ContainerState::ContainerRunning);
    let read = |mut container: v1::Container| {
        let uid = container.labels.remove(names::POD_UID)?;
        let pod = pods.iter().find(|pod| pod.uid() == uid)?;
        Some(ContainerSample {
            counters: cgroups.container_counters(pod, &container.id, wanted),
            at: Timestamp::now(),
            container: container.labels.remove(names::CONTAINER_NAME).unwrap_or_default(),
            id: container.id,
            uid,
            writable_layer: DirectorySize::default(),
            started: None,
        })
    };
    running.filter_map(read).collect()
}

impl ContainerSample {
    /// A container in a virtual machine, or of another runtime, has no cgroup at our path. Then the runtime's numbers count.
    fn complete(&mut self, stats: v1::ContainerStats) {
        self.writable_layer = stats.writable_layer.as_ref().map(size).unwrap_or_default();

        let (cpu, memory) = (stats.cpu.unwrap_or_default(), stats.memory.unwrap_or_default());
        if self.counters.cpu_nanos.is_none()
            && let Some(at) = observe::nanoseconds(cpu.timestamp)
        {
            self.at = at;
            self.counters.cpu_nanos = Some(value(cpu.usage_core_nano_seconds));
            self.counters.memory = Some(value(memory.usage_bytes));
            self.counters.working_set = Some(value(memory.working_set_bytes));
            self.counters.rss = Some(value(memory.rss_bytes));
            self.counters.page_faults = memory.page_faults.map(|faults| faults.value);
            self.counters.major_page_faults = memory.major_page_faults.map(|faults| faults.value);
        }
    }

    fn remembered(&self) -> EarlierSample {
        EarlierSample { writable_layer: self.writable_layer, started: self.started }
    }
}

pub fn size(usage: &v1::FilesystemUsage) -> DirectorySize {
    DirectorySize { bytes: value(usage.used_bytes), inodes: value(usage.inodes_used) }
}

fn value(number: Option<v1::UInt64Value>) -> u64 {
    number.map_or(0, |number| number.value)
}
