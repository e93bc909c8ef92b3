//! Measures the node and its pods. `/stats/summary`, `/metrics/cadvisor` and `/metrics/resource`, which the metrics API reads,
//! all show one [`NodeSample`]. Nothing is measured unless a client asks.

mod containers;
pub mod disk_io;
mod groups;
mod machine;
mod network;
mod rates;
mod sample;
mod storage;
#[cfg(test)]
mod tests;

use std::sync::Arc;

use component_base::task;

use self::containers::ContainerSampler;
use self::groups::PodMeter;
use self::rates::CpuRates;
use self::storage::StorageMeter;
use crate::cgroups::CounterSet;
use crate::kubelet::Kubelet;

pub use network::{InterfaceCounters, NetworkSample};
pub use sample::{GroupKind, MeasuredGroup, NodeSample, PodSample};
pub use storage::StorageSample;

/// Remembers what a sample needs from those before it.
#[derive(Default)]
pub struct StatsProvider {
    containers: ContainerSampler,
    rates: CpuRates,
    storage: StorageMeter,
}

impl StatsProvider {
    /// [`CounterSet::Usage`] has only CPU time and memory. The larger sets add the networks, and what only their endpoint shows.
    pub async fn sample(&self, kubelet: &Arc<Kubelet>, wanted: CounterSet) -> NodeSample {
        let state = Some(cri::v1::PodSandboxStateValue { state: cri::v1::PodSandboxState::SandboxReady.into() });
        let (containers, sandboxes) = tokio::join!(
            self.containers.samples(kubelet, &kubelet.cgroups, wanted),
            kubelet.runtime.list_pod_sandboxes(Some(cri::v1::PodSandboxFilter { state, ..Default::default() }))
        );
        let has_failed = containers.is_err() || sandboxes.is_err();
        let (containers, sandboxes) = (containers.unwrap_or_default(), sandboxes.unwrap_or_default());

        let reader = kubelet.clone();
        let reading = task::spawn_blocking(move || {
            let of_pod = |pod| PodMeter { kubelet: &reader, pod, wanted }.sample(&containers, &sandboxes);
            let pods = groups::measured_pods(&reader).into_iter().map(of_pod).collect();
            let mut sample = NodeSample { pods, has_failed, ..machine::sample(&reader, wanted) };
            sample.fill_in_swap();
            if wanted == CounterSet::All {
                sample.groups_mut().filter(|group| group.has_usage()).for_each(groups::read_disk_io);
            }
            sample
        });
        let mut sample = reading.await.unwrap_or_else(|_| NodeSample { has_failed: true, ..NodeSample::default() });

        self.rates.fill_in(&mut sample);
        if wanted == CounterSet::Summary {
            let running = sample.pods.iter().filter(|pod| pod.is_running()).map(|it| it.pod.clone()).collect();
            sample.storage = Some(self.storage.sample(kubelet, running).await);
        }
        sample
    }
}
