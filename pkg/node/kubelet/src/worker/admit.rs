//! Decides whether the node takes a new pod, and waits for the pods whose place it takes.

use std::sync::Arc;
use std::time::Duration;

use client::Api;
use client::EventType::Warning;
use k8s_openapi::api::core::v1::{Node, Pod};
use kubelet_base::failures::in_time;
use kubelet_base::pod::PodExt as _;
use kubelet_base::reasons::PodFailure;

use super::PodWorker;
use super::error::SyncError;
use crate::admission::{self, preemption};

/// The pods that must go for an accepted one, or the reason for its rejection.
type Verdict = Result<Vec<Arc<Pod>>, PodFailure>;

impl PodWorker {
    /// Returns the reason if the node rejects the pod. A pod that it has accepted before is not checked again.
    pub(super) async fn admit(&mut self, pod: &Arc<Pod>) -> Result<Option<PodFailure>, SyncError> {
        if self.status.start_time.is_some() || !self.runtime.sandboxes.is_empty() {
            return Ok(None);
        }
        let kubelet = self.kubelet.clone();
        if pod.is_static() {
            // The earlier version of the manifest still has the ports and the files.
            kubelet.wait_for_ends(&kubelet.removed_namesakes(pod)).await;
        }

        let mut verdict = self.try_to_enter(pod, kubelet.own_node().as_deref()).await?;
        if verdict.is_err()
            && let Some(client) = &kubelet.config.client
        {
            // The scheduler may have seen a label, a taint or a device before our watch.
            let nodes = Api::<Node>::all(client.clone());
            let node =
                in_time(nodes.get(&kubelet.config.node_name)).await.map_err(|error| SyncError::Node(error.into()))?;
            verdict = self.try_to_enter(pod, Some(&node)).await?;
        }

        match verdict {
            Ok(victims) => {
                self.preempt(&victims).await;
                Ok(None)
            }
            // The next start decides.
            Err(_) if kubelet.is_pausing() => std::future::pending().await,
            Err(failure) => {
                kubelet.events.pod(pod, Warning, &failure.reason, &failure.message);
                Ok(Some(PodFailure { message: format!("Pod was rejected: {}", failure.message), ..failure }))
            }
        }
    }

    /// An accepted pod gets its first status in the same turn, so the next pod finds its resources taken.
    async fn try_to_enter(&mut self, pod: &Arc<Pod>, node: Option<&Node>) -> Result<Verdict, SyncError> {
        let kubelet = self.kubelet.clone();
        let _turn = kubelet.admissions.lock().await;
        let mut verdict = self.judge(pod, node);
        if verdict.is_ok() && !pod.is_static() {
            verdict = self.judge_with_runtime(pod).await?.and(verdict);
        }
        if verdict.is_ok() {
            self.report(pod, false, false);
        }
        Ok(verdict)
    }

    fn judge(&self, pod: &Pod, node: Option<&Node>) -> Verdict {
        let kubelet = &self.kubelet;
        let view = kubelet.view_of(node);
        let mut others = kubelet.active_pods(pod.uid());
        let victims = preemption::take_victims(pod, &mut others, |others| admission::fits(pod, others, &view).is_ok());
        // Nothing would run a static pod elsewhere.
        if pod.is_static() {
            return Ok(victims);
        }
        if kubelet.is_going_down() {
            return Err(admission::going_down());
        }

        admission::check_pressure(pod, &kubelet.pressure.lock().conditions())?;
        admission::admit(pod, &others, &view, &kubelet.config.containers.allowed_unsafe_sysctls)?;
        admission::check_app_armor(pod, has_app_armor)?;
        if let Some(node) = node {
            admission::check_node_object(pod, &others, node)?;
        }
        Ok(victims)
    }

    /// Also assigns the pod's own CPUs.
    async fn judge_with_runtime(&self, pod: &Pod) -> Result<Result<(), PodFailure>, SyncError> {
        let kubelet = &self.kubelet;
        if admission::wants_strict_groups(pod)
            && let Err(failure) =
                admission::check_groups(pod, &kubelet.runtime.status().await?, &kubelet.runtime.version().await?)
        {
            return Ok(Err(failure));
        }
        if !kubelet.cpu_manager.is_static() {
            return Ok(Ok(()));
        }

        kubelet.cpu_manager.release(&*kubelet.runtime, || kubelet.unfinished_pods()).await?;
        Ok(kubelet.cpu_manager.assign(pod).map_err(|error| {
            PodFailure::new("UnexpectedAdmissionError", format!("Allocate failed due to {error}, which is unexpected"))
        }))
    }

    async fn preempt(&self, victims: &[Arc<Pod>]) {
        for victim in victims {
            let failure = PodFailure::disruption("Preempting", "Preempted in order to admit critical pod");
            self.kubelet.evict(victim, failure, Duration::MAX);
        }
        self.kubelet.wait_for_ends(victims).await;
    }
}

fn has_app_armor() -> bool {
    std::fs::read("/sys/module/apparmor/parameters/enabled").is_ok_and(|text| text.starts_with(b"Y"))
}
