//! Measures the cgroups of a pod and its containers.

use std::path::Path;
use std::sync::Arc;

use cri::v1;
use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::core::v1::{Pod, PodStatus};
use kubelet_base::names;
use kubelet_base::pod::PodExt as _;

use super::containers::ContainerSample;
use super::{GroupKind, MeasuredGroup, NetworkSample, PodSample, disk_io};
use crate::cgroups::{CgroupCounters, CounterSet};
use crate::config::RuntimeChoice;
use crate::kubelet::Kubelet;

/// A container's cgroup goes with it. Its count of kills stays this long, so that a scrape sees it rise.
const KILL_SHOWN: SignedDuration = SignedDuration::from_mins(5);

pub struct PodMeter<'a> {
    pub kubelet: &'a Kubelet,
    pub pod: Arc<Pod>,
    pub wanted: CounterSet,
}

impl PodMeter<'_> {
    pub fn sample(self, samples: &[ContainerSample], sandboxes: &[v1::PodSandbox]) -> PodSample {
        let own = samples.iter().filter(|sample| sample.uid == self.pod.uid());
        let containers: Vec<_> = own.map(|sample| self.container(sample)).collect();
        let mut status = self.kubelet.status_of(&self.pod).unwrap_or_default();
        let started = status.start_time.take().map(|time| time.0);
        let mut killed = self.killed_containers(status);
        killed.dedup_by(|a, b| a.path == b.path);
        killed.retain(|killed| containers.iter().all(|group| group.path != killed.path));

        let is_own =
            |sandbox: &&v1::PodSandbox| sandbox.labels.get(names::POD_UID).is_some_and(|uid| uid == self.pod.uid());
        let ready =
            sandboxes.iter().filter(is_own).find(|sandbox| sandbox.state() == v1::PodSandboxState::SandboxReady);
        let whole = ready.map(|_| MeasuredGroup { started, ..self.whole(&containers) });
        let has_network = self.wanted != CounterSet::Usage && !self.pod.host_network();
        let sandbox = ready.filter(|_| has_network).map(|sandbox| self.sandbox(&sandbox.id));
        PodSample { pod: self.pod, started, whole, sandbox, containers, killed }
    }

    fn whole(&self, containers: &[MeasuredGroup]) -> MeasuredGroup {
        let path = self.kubelet.cgroups.pod_path(&self.pod);
        let mut counters = self.kubelet.cgroups.counters(&path, self.wanted);
        // With another runtime, the pod may have no cgroup at our path.
        if counters.cpu_nanos.is_none() && !containers.is_empty() {
            let sum = |read: fn(&CgroupCounters) -> Option<u64>| containers.iter().map(|it| read(&it.counters)).sum();
            counters.cpu_nanos = sum(|it| it.cpu_nanos);
            counters.memory = sum(|it| it.memory);
            counters.working_set = sum(|it| it.working_set);
            counters.rss = sum(|it| it.rss);
        }
        MeasuredGroup { counters, ..self.group(GroupKind::Pod, path) }
    }

    fn group(&self, kind: GroupKind, path: String) -> MeasuredGroup {
        MeasuredGroup {
            namespace: self.pod.namespace().to_owned(),
            pod: self.pod.name().to_owned(),
            ..MeasuredGroup::new(kind, path)
        }
    }

    fn group_of_runtime(&self, kind: GroupKind, container: &str, id: &str) -> MeasuredGroup {
        let image = self.pod.find_container(container).and_then(|container| container.image).unwrap_or_default();
        MeasuredGroup {
            container: container.to_owned(),
            runtime_id: id.to_owned(),
            image: apimachinery::image::normalize(&image).unwrap_or(image),
            ..self.group(kind, self.kubelet.cgroups.container_path(&self.pod, id))
        }
    }

    fn container(&self, sample: &ContainerSample) -> MeasuredGroup {
        MeasuredGroup {
            at: sample.at,
            started: sample.started,
            writable_layer: Some(sample.writable_layer),
            counters: sample.counters.clone(),
            ..self.group_of_runtime(GroupKind::Container, &sample.container, &sample.id)
        }
    }

    fn sandbox(&self, id: &str) -> MeasuredGroup {
        let group = self.group_of_runtime(GroupKind::Sandbox, "", id);
        let chosen = match &self.kubelet.config.runtime {
            RuntimeChoice::Private(options) => options.pause_image.as_deref().unwrap_or(kubelet_images::pause::IMAGE),
            // Only that runtime knows the name. Dashboards just ask that there is one.
            RuntimeChoice::Endpoint(_) => "pause",
        };
        let processes = self.kubelet.cgroups.container_counters(&self.pod, id, CounterSet::Processes).processes;
        let network = processes.first().and_then(|id| NetworkSample::of_process(*id));
        MeasuredGroup { image: chosen.to_owned(), network, ..group }
    }

    fn killed_containers(&self, status: PodStatus) -> Vec<MeasuredGroup> {
        let mut groups = Vec::new();
        for container in [status.init_container_statuses, status.container_statuses].into_iter().flatten().flatten() {
            for end in [container.state, container.last_state].into_iter().filter_map(|state| state?.terminated) {
                let is_recent = end.finished_at.is_some_and(|at| is_kill_shown(at.0));
                if is_recent
                    && end.reason.as_deref() == Some("OOMKilled")
                    && let Some(id) = end.container_id
                {
                    let id = id.trim_start_matches("containerd://");
                    let mut group = self.group_of_runtime(GroupKind::KilledContainer, &container.name, id);
                    group.counters.oom_kills = Some(1);
                    groups.push(group);
                }
            }
        }
        groups
    }
}

fn is_kill_shown(at: Timestamp) -> bool {
    let now = Timestamp::now();
    now.duration_since(apimachinery::stored_time::credible(at, now)) < KILL_SHOWN
}

/// The pods that have a worker, and the finished ones with a kill to show.
pub fn measured_pods(kubelet: &Kubelet) -> Vec<Arc<Pod>> {
    let mut killed = kubelet.finished_pods();
    killed.retain(|pod| pod.finished().and_then(|pod| pod.last_oom_kill).is_some_and(is_kill_shown));
    kubelet.pods().into_iter().chain(killed.iter().map(|pod| pod.pod())).collect()
}

pub fn read_disk_io(group: &mut MeasuredGroup) {
    group.disk_io = disk_io::read(Path::new(crate::cgroups::ROOT), &group.path);
}
