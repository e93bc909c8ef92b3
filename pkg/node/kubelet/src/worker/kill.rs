//! Stops containers: the preStop hook, the stop signal, and the order within a pod.

use std::sync::Arc;
use std::time::{Duration, Instant};

use client::EventType::{Normal, Warning};
use futures::future::join_all;
use k8s_openapi::api::core::v1::{LifecycleHandler, Pod};
use kubelet_base::pod::{PodExt as _, is_sidecar};
use kubelet_base::warn_once;
use tokio_util::sync::CancellationToken;

use crate::hooks;
use crate::kubelet::Kubelet;
use crate::runtime::{ContainerRunState, ContainerStatus, PodRuntimeStatus};

/// The minimum time between the stop signal and the kill, even if the grace period is over.
const GRACE_MIN: Duration = Duration::from_secs(2);

/// A container to stop.
pub struct KillRequest<'a> {
    pub id: &'a str,
    pub name: &'a str,
    pub message: &'a str,
    /// Overrides the pod's grace period.
    pub grace: Option<Duration>,
}

/// Runs preStop, waits for `turn`, and stops the container, all within the grace period.
pub async fn kill_container(
    kubelet: &Arc<Kubelet>,
    pod: &Pod,
    pod_ips: &[String],
    request: &KillRequest<'_>,
    turn: impl Future<Output = ()>,
) {
    let grace = request.grace.unwrap_or(pod.grace_period());
    let started = Instant::now();
    let message = if request.message.is_empty() {
        format!("Stopping container {}", request.name)
    } else {
        request.message.to_owned()
    };
    kubelet.events.container(pod, request.name, Normal, "Killing", &message);
    let container = pod.find_container(request.name);
    let hook = container.as_ref().and_then(|c| c.lifecycle.as_ref()).and_then(|l| l.pre_stop.clone());
    if let Some(hook) = hook.filter(|_| !grace.is_zero()) {
        pre_stop(kubelet, pod, pod_ips, request, container.as_ref(), &hook, grace).await;
    }
    let _ = tokio::time::timeout(grace.saturating_sub(started.elapsed()), turn).await;
    let left = grace.saturating_sub(started.elapsed());
    // A grace period of zero means an immediate kill. Otherwise there is a minimum, even if preStop used up the time.
    let left = if grace.is_zero() { Duration::ZERO } else { left.max(GRACE_MIN) };
    if let Err(error) = kubelet.runtime.stop_container(request.id, left).await {
        warn_once!(request.id, error, pod = pod.describe(), container = request.name, "cannot stop container");
    }
}

async fn pre_stop(
    kubelet: &Arc<Kubelet>,
    pod: &Pod,
    pod_ips: &[String],
    request: &KillRequest<'_>,
    container: Option<&k8s_openapi::api::core::v1::Container>,
    hook: &LifecycleHandler,
    grace: Duration,
) {
    // The runtime knows no address of a pod on the host's network.
    let host_ips = kubelet.host_ips();
    let ip = if pod.host_network() { &host_ips } else { pod_ips }.first().map(String::as_str).unwrap_or_default();
    let run = hooks::run(&*kubelet.runtime, request.id, container, ip, hook);
    match tokio::time::timeout(grace, run).await {
        Ok(Ok(())) => {}
        Ok(Err(error)) => {
            let cause = error.without_details();
            tracing::warn!(pod = pod.describe(), container = request.name, cause, "preStop hook failed");
            kubelet.events.container(pod, request.name, Warning, "FailedPreStopHook", "PreStopHook failed");
        }
        Err(_) => {
            tracing::info!(pod = pod.describe(), container = request.name, "preStop hook used up the grace period")
        }
    }
}

/// Stops all containers, first the main ones together and then the sidecars in reverse order, and finally all
/// sandboxes.
pub async fn kill_pod(
    kubelet: &Arc<Kubelet>,
    pod: &Pod,
    status: &PodRuntimeStatus,
    grace: Option<Duration>,
) -> Result<(), cri::Error> {
    let alive = |c: &&ContainerStatus| matches!(c.state, ContainerRunState::Running | ContainerRunState::Unknown);
    let running: Vec<&ContainerStatus> = status.containers.iter().filter(alive).collect();
    // The position of a sidecar among the init containers. Main and ephemeral containers have none and stop first.
    let place = |name: &str| pod.init_containers().iter().position(|c| c.name == name && is_sidecar(c));
    let stopped: Vec<CancellationToken> = running.iter().map(|_| CancellationToken::new()).collect();
    let kills = running.iter().enumerate().map(|(at, container)| {
        let mine = place(&container.name);
        let before: Vec<CancellationToken> = running
            .iter()
            .zip(&stopped)
            .filter(|(other, _)| match (mine, place(&other.name)) {
                (None, _) => false,
                (Some(_), None) => true,
                (Some(mine), Some(other)) => other > mine,
            })
            .map(|(_, token)| token.clone())
            .collect();
        let turn = async move {
            for token in before {
                token.cancelled().await;
            }
        };
        let token = stopped.get(at).cloned().unwrap_or_default();
        async move {
            let request = KillRequest { id: &container.id, name: &container.name, message: "", grace };
            kill_container(kubelet, pod, status.ips(), &request, turn).await;
            token.cancel();
        }
    });
    join_all(kills).await;
    let mut outcome = Ok(());
    // A sandbox that is not ready may still have its address, because only this call frees the network.
    for sandbox in &status.sandboxes {
        outcome = outcome.and(kubelet.runtime.stop_pod_sandbox(&sandbox.id).await);
    }
    outcome
}
