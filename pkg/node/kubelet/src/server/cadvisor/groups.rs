//! Measures the cgroups that have metrics: the machine, all pods together, each pod and each container.

use std::cell::OnceCell;
use std::sync::Arc;

use component_base::task;
use cri::v1;
use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::core::v1::Pod;
use kubelet_base::names;
use kubelet_base::pod::PodExt as _;

use crate::cgroups::{CgroupCounters, CounterSet};
use crate::config::RuntimeChoice;
use crate::kubelet::Kubelet;
use crate::server::samples::ContainerSample;
use crate::server::stats::{self, StatsProvider};

/// A container's cgroup goes with it. Its count of kills stays this long, so that a scrape sees it rise.
const KILL_SHOWN: SignedDuration = SignedDuration::from_mins(5);

#[derive(Clone, Copy, Default, PartialEq)]
pub enum GroupKind {
    #[default]
    Machine,
    AllPods,
    Pod,
    /// Has only the pod's network.
    Sandbox,
    Container,
    /// Has only the count of kills.
    KilledContainer,
}

/// The labels that do not apply to a kind are empty.
#[derive(Default)]
pub struct MeasuredGroup {
    pub kind: GroupKind,
    pub path: String,
    pub namespace: String,
    pub pod: String,
    pub container: String,
    pub runtime_id: String,
    pub image: String,
    pub at: Timestamp,
    pub started: Option<Timestamp>,
    pub writable_layer: Option<u64>,
    /// A directory of `/proc` that shows the network interfaces of this group.
    pub network: Option<String>,
    pub counters: CgroupCounters,
    /// See [`Self::labels`].
    labels: OnceCell<[(&'static str, String); 6]>,
}

impl MeasuredGroup {
    fn new(kind: GroupKind, path: String) -> Self {
        Self { kind, path, at: Timestamp::now(), ..Self::default() }
    }

    /// Each name with its quoted value. A group has about 40 series, so it quotes them once.
    pub fn labels(&self) -> &[(&'static str, String)] {
        self.labels.get_or_init(|| {
            let Self { container, path, image, runtime_id, namespace, pod, .. } = self;
            [
                ("container", container),
                ("id", path),
                ("image", image),
                ("name", runtime_id),
                ("namespace", namespace),
                ("pod", pod),
            ]
            .map(|(name, value)| (name, format!("{value:?}")))
        })
    }

    pub fn has_usage(&self) -> bool {
        !matches!(self.kind, GroupKind::Sandbox | GroupKind::KilledContainer)
    }
}

/// Also returns whether the runtime has failed to answer.
pub async fn measure(kubelet: &Arc<Kubelet>, stats: &StatsProvider, wanted: CounterSet) -> (Vec<MeasuredGroup>, bool) {
    let answers = tokio::try_join!(stats.containers.samples(kubelet, wanted), kubelet.runtime.list_pod_sandboxes(None));
    let has_failed = answers.is_err();
    let (samples, sandboxes) = answers.unwrap_or_default();

    let kubelet = kubelet.clone();
    let reading = task::spawn_blocking(move || {
        let mut all_pods = MeasuredGroup::new(GroupKind::AllPods, kubelet.cgroups.top_path());
        all_pods.counters = kubelet.cgroups.counters(&all_pods.path, wanted);
        let mut groups = vec![machine(&kubelet, wanted), all_pods];
        for pod in kubelet.pods() {
            groups.extend(PodMeter { kubelet: &kubelet, pod: &pod, wanted }.groups(&samples, &sandboxes));
        }
        groups
    });
    reading.await.map_or((Vec::new(), true), |groups| (groups, has_failed))
}

/// The root group of version 2 lacks most files, so the totals come from `/proc`.
fn machine(kubelet: &Kubelet, wanted: CounterSet) -> MeasuredGroup {
    let node = stats::node();
    let root = kubelet.cgroups.counters("/", wanted);
    let working_set = node.memory_total.saturating_sub(node.memory_available);
    let counters = CgroupCounters {
        cpu_nanos: Some(node.cpu_total),
        memory: Some(working_set.max(node.memory_anonymous + root.cache.unwrap_or(0))),
        working_set: Some(working_set),
        memory_limit: Some(node.memory_total),
        rss: Some(node.memory_anonymous),
        swap: Some(node.swap_used),
        ..root
    };
    MeasuredGroup {
        counters,
        network: Some("self".to_owned()),
        ..MeasuredGroup::new(GroupKind::Machine, "/".to_owned())
    }
}

struct PodMeter<'a> {
    kubelet: &'a Kubelet,
    pod: &'a Pod,
    wanted: CounterSet,
}

impl PodMeter<'_> {
    fn groups(&self, samples: &[ContainerSample], sandboxes: &[v1::PodSandbox]) -> Vec<MeasuredGroup> {
        let own = samples.iter().filter(|sample| sample.uid == self.pod.uid());
        let mut groups: Vec<_> = own.map(|sample| self.container(sample)).collect();
        for killed in self.killed_containers() {
            if groups.iter().all(|group| group.path != killed.path) {
                groups.push(killed);
            }
        }

        let is_own =
            |sandbox: &&v1::PodSandbox| sandbox.labels.get(names::POD_UID).is_some_and(|uid| uid == self.pod.uid());
        let ready =
            sandboxes.iter().filter(is_own).find(|sandbox| sandbox.state() == v1::PodSandboxState::SandboxReady);
        if let Some(sandbox) = ready {
            let path = self.kubelet.cgroups.pod_path(self.pod);
            groups.push(MeasuredGroup {
                counters: self.kubelet.cgroups.counters(&path, self.wanted),
                ..self.group(GroupKind::Pod, path)
            });
            if self.wanted == CounterSet::All && !self.pod.host_network() {
                groups.push(self.sandbox(&sandbox.id));
            }
        }
        groups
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
            ..self.group(kind, self.kubelet.cgroups.container_path(self.pod, id))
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
        let network =
            self.kubelet.cgroups.counters(&group.path, CounterSet::Processes).processes.first().map(u32::to_string);
        MeasuredGroup { image: chosen.to_owned(), network, ..group }
    }

    fn killed_containers(&self) -> Vec<MeasuredGroup> {
        let status = self.kubelet.statuses.get(self.pod.uid()).unwrap_or_default();
        let mut groups = Vec::new();
        for container in [status.init_container_statuses, status.container_statuses].into_iter().flatten().flatten() {
            for end in [container.state, container.last_state].into_iter().filter_map(|state| state?.terminated) {
                let is_recent = end.finished_at.is_some_and(|at| Timestamp::now().duration_since(at.0) < KILL_SHOWN);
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
