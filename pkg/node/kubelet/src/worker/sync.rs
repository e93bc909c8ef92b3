//! One sync of a pod that should be running.

use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use apimachinery::stored_time::credible;
use client::EventType::{Normal, Warning};
use cri::v1;
use guard::Request;
use k8s_openapi::api::core::v1::{Container, Pod};
use kubelet_base::names::reason;
use kubelet_base::pod::{PodExt as _, as_container};
use kubelet_base::reasons::{PodFailure, WaitingReason};
use kubelet_volumes::volumes;
use kubelet_volumes::volumes::FailedStep;

use super::error::{SandboxError, SyncError};
use super::kill;
use super::start::{ContainerStarter, NotStarted, backoff_key};
use super::{PodWorker, SyncOutcome};
use crate::actions::{ContainerToKill, KillReason, PodActions, compute_pod_actions};
use crate::runtime::container_config::container_hash;
use crate::runtime::{pod_network, sandbox};
use crate::volume_data::gate::PodGate;

impl PodWorker {
    /// Observes, plans, acts, and observes again.
    pub(super) async fn sync(&mut self, pod: &Arc<Pod>) -> Result<SyncOutcome, SyncError> {
        self.observe(pod).await?;
        if !self.admitted {
            if let Some(failure) = self.admit(pod).await? {
                self.failure = Some(failure);
                return Ok(SyncOutcome::Stop);
            }
            self.admitted = true;
            self.objects.prefetch(pod);
        }
        self.objects.keep_secrets(pod.namespace());
        if self.deadline_passed(pod) {
            let message = "Pod was active on the node longer than the specified deadline".to_owned();
            self.kubelet.events.pod(pod, Normal, reason::DEADLINE, &message);
            self.failure = Some(PodFailure::new(reason::DEADLINE, message));
            return Ok(SyncOutcome::Stop);
        }
        let pod = &self.allocate(pod);
        self.kubelet.probes.sync(pod, &self.runtime, &self.changed);
        let resized = self.start_resize(pod).await;
        self.finish_resize(pod).await;
        self.report(pod, false, false);
        if self.is_finished() {
            return Ok(SyncOutcome::Stop);
        }
        if !self.may_run(pod).await? {
            return Ok(SyncOutcome::Wait);
        }
        let mut actions = self.plan(pod);
        for (id, name) in resized {
            actions.restart_for_resize(pod, id, name);
        }
        if !actions.is_empty() && self.kubelet.config.holds_pods_back.clone().wait_for(|holds| !holds).await.is_err() {
            return Ok(SyncOutcome::Wait);
        }
        // Content that changes (tokens, ConfigMaps) is renewed even if there is nothing to start.
        if let SyncOutcome::Stop = self.prepare(pod).await? {
            return Ok(SyncOutcome::Stop);
        }
        if self.stop_for_older_data(pod).await? {
            return Ok(SyncOutcome::Wait);
        }
        self.prepare_claims(pod).await?;
        if actions.is_empty() {
            return Ok(SyncOutcome::Wait);
        }
        let outcome = self.act(pod, &actions).await;
        self.observe(pod).await?;
        self.given.follow(pod, &self.runtime);
        self.finish_resize(pod).await;
        self.kubelet.probes.sync(pod, &self.runtime, &self.changed);
        self.report(pod, false, false);
        outcome?;
        // Such a pod gets no second sandbox, so its remaining containers would wait for ever.
        let is_over = actions.kill_pod && actions.create_sandbox.is_none() && crate::runtime::restarts::never(pod);
        if is_over || self.is_finished() {
            return Ok(SyncOutcome::Stop);
        }
        // Other containers may have waited for those that just started, and there is no event for a start.
        if self.plan(pod).goes_beyond(&actions) {
            self.changed.notify_one();
        }
        Ok(SyncOutcome::Wait)
    }

    fn plan(&self, pod: &Pod) -> PodActions {
        compute_pod_actions(pod, &self.runtime, &self.kubelet.probes.results(pod.uid()), container_hash)
    }

    fn is_finished(&self) -> bool {
        crate::status::has_ended(&self.status)
    }

    /// Whether `activeDeadlineSeconds` have passed; otherwise schedules a wakeup for that time.
    fn deadline_passed(&mut self, pod: &Pod) -> bool {
        let Some(seconds) = pod.pod_spec().active_deadline_seconds else {
            return false;
        };
        let Some(start) = self.status.start_time.as_ref().map(|t| t.0) else {
            return false;
        };
        let now = jiff::Timestamp::now();
        let deadline = credible(start, now) + Duration::from_secs(u64::try_from(seconds).unwrap_or(0));
        if deadline <= now {
            return true;
        }
        self.wake_at_time(deadline);
        false
    }

    /// Sets up the pod's directory, cgroup and volumes.
    async fn prepare(&mut self, pod: &Arc<Pod>) -> Result<SyncOutcome, SyncError> {
        let kubelet = self.kubelet.clone();
        let path = kubelet.directories().pod(pod.uid());
        std::fs::create_dir_all(&path).map_err(|source| SyncError::Directory { path, source })?;
        if self.runtime.ready_sandbox().is_none() {
            let made = kubelet.cgroups.make_pod(pod, kubelet.config.pod_pids_max).await;
            made.map_err(|source| SyncError::Cgroups { uid: pod.uid().to_owned(), source })?;
            kubelet.weigh_burstable();
        }
        if !self.recursive_read_only && pod.all_containers().any(volumes::wants_recursive_read_only) {
            self.recursive_read_only = kubelet.has_recursive_read_only(pod).await.unwrap_or(false);
        }
        let host_ips = kubelet.host_ips();
        let pod_ips = self.pod_ips(pod);
        let given = kubelet.given(pod.uid());
        let node = || kubelet.known_node();
        let is_confined = *kubelet.config.is_confined.borrow();
        let context = volumes::SetUpContext {
            pod,
            budget: kubelet_base::budget::ByteBudget::for_files_of_pod(),
            plugins: &kubelet.volumes,
            objects: &self.objects,
            tokens: &kubelet.tokens,
            events: &kubelet.events,
            given: given.as_ref(),
            resources: &kubelet.node_resources(),
            node: &node,
            gate: &PodGate { kubelet: &kubelet, uid: pod.uid(), is_running: self.runtime.ready_sandbox().is_some() },
            is_confined,
            pod_ips: &pod_ips,
            host_ips: &host_ips,
        };
        match self.volumes.set_up(&context).await {
            Ok(renew_at) => {
                if let Some(at) = renew_at {
                    self.wake_at_time(at);
                }
                Ok(SyncOutcome::Wait)
            }
            Err(error) if self.runtime.ready_sandbox().is_some() => {
                // The pod keeps running with its current volumes, and a later change updates them.
                tracing::debug!(pod = pod.describe(), %error, "cannot update volumes");
                SyncError::Volumes(error).record(&kubelet.events, pod);
                self.wake_in(super::RETRY_MAX);
                Ok(SyncOutcome::Wait)
            }
            Err(troubles) if troubles.0.iter().any(|message| message.step == FailedStep::AttachmentLimit) => {
                let message = format!("Node has reached its volume attachment limit, rejecting pod. {troubles}");
                let failure = PodFailure::new("VolumeAttachmentLimitExceeded", message);
                kubelet.events.pod(pod, Warning, &failure.reason, &failure.message);
                self.failure = Some(failure);
                Ok(SyncOutcome::Stop)
            }
            Err(troubles) => Err(SyncError::Volumes(troubles)),
        }
    }

    /// Lets the drivers prepare the pod's devices before its first container starts.
    async fn prepare_claims(&self, pod: &Pod) -> Result<(), SyncError> {
        let claims = &self.kubelet.claims;
        if self.runtime.ready_sandbox().is_some() && claims.knows(pod) {
            return Ok(());
        }
        Ok(claims.prepare(pod, self.kubelet.given(pod.uid()).as_ref()).await?)
    }

    fn pod_ips(&self, pod: &Pod) -> Vec<String> {
        if pod.host_network() { self.kubelet.host_ips() } else { self.runtime.ips().to_vec() }
    }

    async fn act(&mut self, pod: &Arc<Pod>, actions: &PodActions) -> Result<(), SyncError> {
        let kubelet = self.kubelet.clone();
        if actions.kill_pod {
            if actions.create_sandbox.is_some() {
                kubelet.events.pod(
                    pod,
                    Normal,
                    "SandboxChanged",
                    "Pod sandbox changed, it will be killed and re-created.",
                );
            }
            kill::kill_pod(&kubelet, pod, &self.runtime, None).await.map_err(SyncError::Kill)?;
            self.observe(pod).await?;
            if actions.create_sandbox.is_none() {
                return Ok(());
            }
        }
        let kills = actions.kill.iter().map(|kill| self.kill_one(pod, kill));
        futures::future::join_all(kills).await;
        if !actions.kill.is_empty() {
            self.observe(pod).await?;
        }
        // Its successor would run beside it.
        if let Some(kill) = actions.kill.iter().find(|kill| self.runtime.running().any(|found| found.id == kill.id)) {
            return Err(SyncError::StillRunning(kill.name.clone()));
        }
        if *kubelet.config.is_confined.borrow() {
            crate::confinement::check(pod, kubelet.config.pod_network.as_deref())?;
        }
        let attempt = actions.create_sandbox.or(self.runtime.sandboxes.first().map(|s| s.attempt)).unwrap_or(0);
        let users = kubelet.user_namespace(pod).await.map_err(SandboxError::from)?;
        let config = sandbox::sandbox_config(pod, attempt, &kubelet.config, &kubelet.cgroups, &users);
        let sandbox_id = match actions.create_sandbox {
            Some(_) => self.create_sandbox(pod, &config).await?,
            None => self.runtime.sandboxes.first().map(|s| s.id.clone()).unwrap_or_default(),
        };
        let mut starts: Vec<Container> = Vec::new();
        let ephemeral = pod.ephemeral_containers().iter().filter(|e| actions.start_ephemeral.contains(&e.name));
        starts.extend(ephemeral.map(as_container));
        starts.extend(actions.start_init.iter().chain(&actions.start).filter_map(|name| pod.find_container(name)));
        if !starts.is_empty() {
            self.enter_network(pod).await?;
            self.ask_guard(pod, Request::Start).await?;
        }
        self.start_all(pod, starts, &sandbox_id, &config, &users).await;
        Ok(())
    }

    /// Waits until the pod's traffic is filtered, so that no container can send or receive anything before.
    async fn enter_network(&self, pod: &Pod) -> Result<(), SyncError> {
        let Some(network) = self.kubelet.config.pod_network.as_ref().filter(|_| !pod.host_network()) else {
            return Ok(());
        };
        let addresses: Vec<IpAddr> = self.runtime.ips().iter().filter_map(|ip| ip.parse().ok()).collect();
        network.enter(pod, &addresses).await.map_err(SyncError::Network)
    }

    async fn kill_one(&self, pod: &Pod, kill: &ContainerToKill) {
        let container = pod.find_container(&kill.name);
        let probe_grace = container.and_then(|c| match kill.reason {
            KillReason::LivenessProbe => c.liveness_probe.and_then(|p| p.termination_grace_period_seconds),
            KillReason::StartupProbe => c.startup_probe.and_then(|p| p.termination_grace_period_seconds),
            KillReason::RestartAll => Some(0),
            _ => None,
        });
        let grace = probe_grace.map(|s| Duration::from_secs(u64::try_from(s).unwrap_or(0)));
        if kill.reason == KillReason::Resize {
            // The restart is no crash, and must not wait for the delay of earlier ones.
            self.kubelet.crash_backoff.forget(&format!("{}/{}/", pod.uid(), kill.name));
        }
        let request = kill::KillRequest { id: &kill.id, name: &kill.name, message: &kill.message, grace };
        let turn = std::future::ready(());
        kill::kill_container(&self.kubelet, pod, self.runtime.ips(), &request, turn).await;
    }

    async fn create_sandbox(&mut self, pod: &Arc<Pod>, config: &v1::PodSandboxConfig) -> Result<String, SyncError> {
        let id = self.run_sandbox(pod, config).await?;
        self.kubelet.pleg.remember(&id, pod.uid());
        self.observe(pod).await?;
        // Report the pod's address as early as possible, because init containers may take long.
        self.report(pod, false, false);
        Ok(id)
    }

    #[tracing::instrument(level = "debug", name = "run_sandbox", skip_all)]
    async fn run_sandbox(&self, pod: &Pod, config: &v1::PodSandboxConfig) -> Result<String, SandboxError> {
        let length = config.hostname.len();
        if length > sandbox::FQDN_MAX {
            return Err(SandboxError::LongFqdn { name: config.hostname.clone(), max: sandbox::FQDN_MAX, length });
        }
        if !pod.host_network() {
            pod_network::check(pod, &self.kubelet.runtime.status().await?)?;
        }

        let path = crate::logs::log_directory(pod);
        std::fs::create_dir_all(&path).map_err(|source| SandboxError::LogDirectory { path, source })?;
        let handler = self.kubelet.runtime_handler(pod).await?;
        self.kubelet.images.ensure_sandbox_image().await?;
        let starting = self.kubelet.runtime.run_pod_sandbox(config.clone(), &handler);
        Ok(self.kubelet.starts.observe(pod.uid(), starting).await?)
    }

    /// Starts containers one after the other; a failure does not stop the rest.
    async fn start_all(
        &mut self,
        pod: &Arc<Pod>,
        containers: Vec<Container>,
        sandbox_id: &str,
        config: &v1::PodSandboxConfig,
        users: &v1::UserNamespace,
    ) {
        let pod_ips = self.pod_ips(pod);
        let kubelet = self.kubelet.clone();
        for container in containers {
            let session = ContainerStarter {
                kubelet: &kubelet,
                pod,
                status: &self.runtime,
                objects: &self.objects,
                volumes: &self.volumes,
                sandbox_id,
                sandbox_config: config,
                pod_ips: &pod_ips,
                users,
                changed: &self.changed,
                starting: &self.starting,
            };
            match session.start(&container).await {
                Ok(_) => {
                    self.waiting.remove(&container.name);
                }
                Err(NotStarted::Pulling) => {}
                Err(NotStarted::Waiting { why, retry_in }) => {
                    self.note_waiting(pod, &container, why);
                    if let Some(wait) = retry_in {
                        self.wake_in(wait);
                    }
                }
            }
        }
    }

    fn note_waiting(&mut self, pod: &Pod, container: &Container, why: WaitingReason) {
        tracing::debug!(
            pod = pod.describe(),
            container = container.name,
            reason = why.reason,
            key = backoff_key(pod, container),
            "container did not start"
        );
        self.waiting.insert(container.name.clone(), why);
    }
}
