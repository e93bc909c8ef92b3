//! What the built-in network does before the containers of a pod start.

use std::error::Error;
use std::net::IpAddr;

use client::{EventType, Recorder};
use cni::trial::{KernelFeature, try_all};
use component_base::task::spawn_blocking;
use families::Family;
use futures::future::BoxFuture;
use k8s_openapi::api::core::v1::Pod;
use kubelet::BANDWIDTH;
use kubelet::pod_network::PodNetwork;

use crate::cni_directories::CniDirectories;

const MODULES: &str = "sch_tbf, sch_ingress, cls_u32, act_mirred and ifb";

pub struct PodGate {
    pub policies: Option<network_policy::LocalPodAddresses>,
    pub recorder: Recorder,
    pub cni: CniDirectories,
    pub families: Vec<Family>,
}

impl PodGate {
    /// The plugin leaves out the limits that the kernel cannot apply, and has no way to say so.
    async fn report_missing_limits(&self, pod: &Pod) {
        if !pod.metadata.annotations.iter().flatten().any(|(key, _)| BANDWIDTH.contains(&key.as_str())) {
            return;
        }
        if let Ok(Ok(outcomes)) = spawn_blocking(|| try_all([KernelFeature::Shaping].iter())).await
            && let [Err(error)] = &outcomes[..]
        {
            let message = format!(
                "The node cannot apply all bandwidth limits, because {error} fails. Its kernel needs {MODULES}"
            );
            self.recorder.event(&client::recorder::reference(pod), EventType::Warning, "BandwidthNotLimited", &message);
        }
    }
}

impl PodNetwork for PodGate {
    fn enter<'a>(
        &'a self,
        pod: &'a Pod,
        addresses: &'a [IpAddr],
    ) -> BoxFuture<'a, Result<(), Box<dyn Error + Send + Sync>>> {
        Box::pin(async move {
            self.report_missing_limits(pod).await;
            if let Some(policies) = &self.policies {
                policies.enter(serde_json::to_value(pod)?, addresses).await?;
            }
            Ok(())
        })
    }

    fn connects_unknown_pods(&self) -> bool {
        !cni::has_other_plugins(&self.cni.conf, &self.cni.bin)
    }

    /// Another plugin, such as Multus, may give a pod an interface that leads past the node.
    fn confines_pods(&self) -> bool {
        !cni::has_other_plugins(&self.cni.conf, &self.cni.bin)
            && self.families.iter().copied().all(cni::Confinement::is_in_force)
    }

    fn leave(&self, uid: &str) {
        if let Some(policies) = &self.policies {
            policies.leave(uid);
        }
    }
}
