//! The usage of the node and its pods at one moment.

use std::cell::OnceCell;
use std::sync::Arc;

use jiff::Timestamp;
use k8s_openapi::api::core::v1::Pod;
use kubelet_base::thresholds::SignalObservation;
use kubelet_volumes::volumes::{DirectorySize, VolumeUsage};

use super::disk_io::ByDevice;
use super::{NetworkSample, StorageSample};
use crate::cgroups::CgroupCounters;

#[derive(Default)]
pub struct NodeSample {
    pub machine: MeasuredGroup,
    pub all_pods: MeasuredGroup,
    pub pods: Vec<PodSample>,
    /// The device and the use of the disk with the kubelet's directory.
    pub disk: Option<(String, VolumeUsage)>,
    pub own_process: Option<MeasuredGroup>,
    /// This and the next are measured only for the summary.
    pub process_ids: Option<SignalObservation>,
    pub storage: Option<StorageSample>,
    /// Whether the runtime has failed to answer.
    pub has_failed: bool,
}

pub struct PodSample {
    pub pod: Arc<Pod>,
    pub started: Option<Timestamp>,
    /// `None` without a ready sandbox.
    pub whole: Option<MeasuredGroup>,
    /// Only for a pod with a network of its own.
    pub sandbox: Option<MeasuredGroup>,
    pub containers: Vec<MeasuredGroup>,
    pub killed: Vec<MeasuredGroup>,
}

#[derive(Clone, Copy, Default, PartialEq)]
pub enum GroupKind {
    #[default]
    Machine,
    /// Coracle's process, which may share its cgroup with the runtime or with the whole machine.
    OwnProcess,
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
    pub counters: CgroupCounters,
    /// Nanoseconds of CPU time a second, since the sample before.
    pub cpu_now: Option<u64>,
    pub writable_layer: Option<DirectorySize>,
    pub network: Option<NetworkSample>,
    pub disk_io: ByDevice,
    /// See [`Self::labels`].
    pub(super) labels: OnceCell<[(&'static str, String); 6]>,
}

impl NodeSample {
    /// All groups that stand for a cgroup.
    pub fn groups(&self) -> impl Iterator<Item = &MeasuredGroup> {
        let of_pods = self.pods.iter().flat_map(|PodSample { whole, sandbox, containers, killed, .. }| {
            containers.iter().chain(killed).chain(whole).chain(sandbox)
        });
        [&self.machine, &self.all_pods].into_iter().chain(of_pods)
    }

    /// The same with the own process.
    pub(super) fn groups_mut(&mut self) -> impl Iterator<Item = &mut MeasuredGroup> {
        let of_pods = self.pods.iter_mut().flat_map(|PodSample { whole, sandbox, containers, killed, .. }| {
            containers.iter_mut().chain(killed).chain(whole).chain(sandbox)
        });
        [&mut self.machine, &mut self.all_pods].into_iter().chain(&mut self.own_process).chain(of_pods)
    }

    /// Some kernels do not count the swap of groups. While the machine uses none, no group does.
    pub(super) fn fill_in_swap(&mut self) {
        if self.machine.counters.swap != Some(0) {
            return;
        }
        for group in self.groups_mut().filter(|group| group.counters.memory.is_some()) {
            group.counters.swap.get_or_insert(0);
        }
    }
}

impl PodSample {
    pub fn is_running(&self) -> bool {
        self.whole.is_some() || !self.containers.is_empty()
    }
}

impl MeasuredGroup {
    pub(super) fn new(kind: GroupKind, path: String) -> Self {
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
