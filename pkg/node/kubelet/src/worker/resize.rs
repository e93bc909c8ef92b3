//! Changes the resources of running containers.

use std::sync::Arc;

use client::EventType::{Normal, Warning};
use k8s_openapi::api::core::v1::Pod;
use kubelet_base::pod::PodExt as _;
use kubelet_base::resources;

use super::PodWorker;
use crate::resize::{ContainerResize, ResizePendingReason};

const OWN_CPUS: &str = "Resize is infeasible for Guaranteed Pods alongside CPU Manager policy \"static\"";

/// The reason why accepted resources are not in force. Users see the messages, which are upstream's.
#[derive(Debug, thiserror::Error)]
enum ResizeError {
    #[error(
        "cannot decrease memory limits: attempting to set {of} memory limit ({limit}) below current usage ({usage})"
    )]
    BelowUsage { of: String, limit: i64, usage: i64 },
    #[error("cannot set the limits of the pod: {0}")]
    Cgroups(#[from] std::io::Error),
    #[error("{}", .0.message())]
    Runtime(#[from] cri::Error),
}

impl PodWorker {
    /// Asks the node for the resources of the spec. Returns the pod with those that it may use.
    pub(super) fn allocate(&mut self, pod: &Arc<Pod>) -> Arc<Pod> {
        let kubelet = self.kubelet.clone();
        kubelet.allocations.enter(pod.uid(), || self.given.in_force(pod, &self.runtime));
        let is_asked = kubelet.allocations.is_asked_to_resize(pod);
        let ask = || match kubelet.cpu_manager.differs(pod) {
            true => Some(ResizePendingReason { reason: "Infeasible", message: OWN_CPUS.to_owned() }),
            false => kubelet.allocations.resize(pod, &kubelet.active_pods(""), &kubelet.node_view()).err(),
        };
        let pending = is_asked.then(ask).flatten();
        if is_asked && pending.is_none() {
            // The pod's cgroup changes even if no container runs. A container that ran out of memory tries again at once.
            self.announce_resize(pod);
            kubelet.crash_backoff.forget(&format!("{}/", pod.uid()));
        }
        let before = std::mem::replace(&mut self.resize.pending, pending.clone());
        match pending {
            Some(pending) if before.is_none_or(|before| before.reason != pending.reason) => {
                let text = format!("Pod resize {}: {}", pending.reason, pending.message);
                kubelet.events.pod(pod, Warning, &format!("Resize{}", pending.reason), &text);
                kubelet.retry_resizes(pod.uid());
            }
            Some(_) => {}
            None if is_asked || self.had_pending_resize() => kubelet.retry_resizes(pod.uid()),
            None => {}
        }
        kubelet.allocations.accepted(pod)
    }

    fn announce_resize(&mut self, pod: &Pod) {
        if !std::mem::replace(&mut self.resize.is_under_way, true) {
            self.kubelet.events.pod(pod, Normal, "ResizeStarted", "Pod resize started");
        }
    }

    fn had_pending_resize(&self) -> bool {
        self.status.conditions.iter().flatten().any(|c| c.type_ == crate::status::conditions::RESIZE_PENDING)
    }

    /// Changes the containers that can be changed in place. Returns those that need a restart, by id and name.
    pub(super) async fn start_resize(&mut self, pod: &Arc<Pod>) -> Vec<(String, String)> {
        self.given.follow(pod, &self.runtime);
        let changes = self.given.changes(pod, &self.runtime);
        self.resize.error = None;
        if changes.is_empty() && !self.given.pod_differs(pod) && !self.resize.is_under_way {
            return Vec::new();
        }
        self.announce_resize(pod);
        if let Err(error) = self.resize_in_place(pod, &changes).await {
            self.resize_failed(pod, &error);
            return Vec::new();
        }
        let restarts = changes.into_iter().filter_map(|change| match change {
            ContainerResize::Restart { id, name } => Some((id, name)),
            ContainerResize::InPlace { .. } => None,
        });
        restarts.collect()
    }

    /// Lowers the pod's own limits once all containers have theirs.
    pub(super) async fn finish_resize(&mut self, pod: &Arc<Pod>) {
        let is_ready = self.resize.is_under_way && self.resize.error.is_none();
        if !is_ready || !self.given.changes(pod, &self.runtime).is_empty() {
            return;
        }
        if let Err(error) = self.kubelet.cgroups.make_pod(pod, self.kubelet.config.pod_pids_max).await {
            return self.resize_failed(pod, &error.into());
        }
        self.given.set_pod(pod);
        self.resize.is_under_way = false;
        self.kubelet.weigh_burstable();
        self.kubelet.events.pod(pod, Normal, "ResizeCompleted", "Pod resize completed");
    }

    fn resize_failed(&mut self, pod: &Pod, error: &ResizeError) {
        self.kubelet.events.pod(pod, Warning, "ResizeError", &format!("Pod resize error: {error}"));
        self.resize.error = Some(error.to_string());
        self.wake_in(super::RETRY_MAX);
    }

    async fn resize_in_place(&mut self, pod: &Arc<Pod>, changes: &[ContainerResize]) -> Result<(), ResizeError> {
        let before = self.given.in_force(pod, &self.runtime);
        self.check_memory(&before, pod, changes).await?;
        self.kubelet.cgroups.widen_pod(&before, pod, self.kubelet.config.pod_pids_max).await?;
        for change in changes {
            let ContainerResize::InPlace { id, name } = change else { continue };
            let Some(container) = pod.find_container(name) else { continue };
            let wanted = self.kubelet.container_resources(pod, &container);
            self.kubelet.runtime.update_container_resources(id, wanted).await?;
            self.given.set(id, pod, &container);
        }
        Ok(())
    }

    /// Refuses to lower a limit below the memory in use, because the kernel would kill a process.
    async fn check_memory(&self, before: &Pod, pod: &Pod, changes: &[ContainerResize]) -> Result<(), ResizeError> {
        let stats = self.kubelet.runtime.list_container_stats().await?;
        let usage = |id: &str| {
            let found = stats.iter().find(|stats| stats.attributes.as_ref().is_some_and(|of| of.id == id));
            let bytes = found.and_then(|stats| stats.memory.as_ref()?.working_set_bytes);
            bytes.map_or(0, |bytes| i64::try_from(bytes.value).unwrap_or(i64::MAX))
        };
        let check = |of: String, old: Option<i64>, new: Option<i64>, usage: i64| match new {
            Some(limit) if limit < usage && new != old => Err(ResizeError::BelowUsage { of, limit, usage }),
            _ => Ok(()),
        };
        let mut staying: i64 = self.runtime.running().map(|found| usage(&found.id)).sum();
        for change in changes {
            match change {
                ContainerResize::Restart { id, .. } => staying -= usage(id),
                ContainerResize::InPlace { id, name } => {
                    let limit = |pod: &Pod| {
                        let limits = resources::effective_limits(pod.pod_spec(), &pod.find_container(name)?);
                        limits.get("memory").map(resources::whole)
                    };
                    check(format!("container {name:?}"), limit(before), limit(pod), usage(id))?;
                }
            }
        }
        let limit = |pod: &Pod| resources::pod_limit_milli(pod.pod_spec(), "memory").map(|milli| milli / 1000);
        check("pod".to_owned(), limit(before), limit(pod), staying)
    }
}
