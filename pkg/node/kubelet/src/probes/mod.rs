//! Startup, liveness and readiness probes: one task per probe, with results by container.
//! Follows `k8s.io/kubernetes/pkg/kubelet/prober`.

mod exec;
mod grpc;
pub mod http;
mod tcp;

use std::collections::HashMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use client::EventType::Warning;
use component_base::task;
use cri::RuntimeService;
use k8s_openapi::api::core::v1::{Container, ContainerPort, Pod, Probe};
use k8s_openapi::apimachinery::pkg::util::intstr::IntOrString;
use kubelet_base::events::KubeletEventRecorder;
use kubelet_base::pod::{PodExt as _, is_sidecar};
use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio_util::task::AbortOnDropHandle;

use crate::actions::{LatestProbeResults, ProbeResults};
use crate::runtime::{ContainerRunState, ContainerStatus, PodRuntimeStatus};
use crate::status::manager::StatusManager;
use crate::status::readiness;

/// Upstream's kubelet notices a new container up to a second late, and by then most programs listen. We probe at once, so
/// a failure within this time does not count: it would cost a whole period, or get the container killed.
const HEAD_START: Duration = Duration::from_secs(1);
/// The time between attempts during the head start.
const EARLY_RETRY: Duration = Duration::from_millis(250);

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
enum ProbeKind {
    Startup,
    Liveness,
    Readiness,
}

impl ProbeKind {
    const ALL: [Self; 3] = [Self::Startup, Self::Liveness, Self::Readiness];

    fn as_str(self) -> &'static str {
        match self {
            Self::Startup => "Startup",
            Self::Liveness => "Liveness",
            Self::Readiness => "Readiness",
        }
    }

    fn of(self, container: &Container) -> Option<&Probe> {
        match self {
            Self::Startup => container.startup_probe.as_ref(),
            Self::Liveness => container.liveness_probe.as_ref(),
            Self::Readiness => container.readiness_probe.as_ref(),
        }
    }

    fn slot(self, probed: &mut LatestProbeResults) -> &mut Option<bool> {
        match self {
            Self::Startup => &mut probed.startup,
            Self::Liveness => &mut probed.liveness,
            Self::Readiness => &mut probed.readiness,
        }
    }
}

/// The number of attempts by container name, type of probe and result.
pub type ProbeCounts = HashMap<(String, &'static str, &'static str), u64>;

#[derive(Default)]
struct PodProbes {
    results: ProbeResults,
    /// By container id, because each new instance of a container is probed from the start.
    tasks: HashMap<(String, ProbeKind), AbortOnDropHandle<()>>,
    /// The pod is stopping, so probes that would restart a container are disabled.
    stopping: bool,
    /// A copy of a volume has frozen the pod.
    is_frozen: bool,
    thawed: Option<Instant>,
    counts: ProbeCounts,
}

/// The probes of all pods.
pub struct ProbeManager {
    runtime: Arc<dyn RuntimeService>,
    statuses: Arc<StatusManager>,
    events: KubeletEventRecorder,
    /// The address for probing pods on the host network.
    node_ip: String,
    pods: Mutex<HashMap<String, PodProbes>>,
}

impl ProbeManager {
    pub fn new(
        runtime: Arc<dyn RuntimeService>,
        statuses: Arc<StatusManager>,
        events: KubeletEventRecorder,
        node_ip: String,
    ) -> Arc<Self> {
        Arc::new(Self { runtime, statuses, events, node_ip, pods: Mutex::default() })
    }

    pub fn results(&self, uid: &str) -> ProbeResults {
        self.pods.lock().get(uid).map(|p| p.results.clone()).unwrap_or_default()
    }

    pub fn counts(&self, uid: &str) -> ProbeCounts {
        self.pods.lock().get(uid).map(|pod| pod.counts.clone()).unwrap_or_default()
    }

    /// Runs `report` while no result changes, so that its status cannot replace one with a newer verdict.
    pub fn with_results<T>(&self, uid: &str, report: impl FnOnce(&ProbeResults) -> T) -> T {
        report(self.pods.lock().get(uid).map_or(&ProbeResults::new(), |of_pod| &of_pod.results))
    }

    /// Runs probes for exactly the running containers. `changed` is notified when a result changes.
    pub fn sync(self: &Arc<Self>, pod: &Arc<Pod>, status: &PodRuntimeStatus, changed: &Arc<Notify>) {
        let probed = |c: &&Container| ProbeKind::ALL.iter().any(|kind| kind.of(c).is_some());
        let sidecars = pod.init_containers().iter().filter(|c| is_sidecar(c));
        let containers: Vec<&Container> = pod.containers().iter().chain(sidecars).filter(probed).collect();
        let mut pods = self.pods.lock();
        if containers.is_empty() && !pods.contains_key(pod.uid()) {
            return;
        }
        let of_pod = pods.entry(pod.uid().to_owned()).or_default();
        let running = |id: &str| status.by_id(id).is_some_and(|c| c.state == ContainerRunState::Running);
        of_pod.tasks.retain(|(id, _), _| running(id));
        of_pod.results.retain(|id, _| status.by_id(id).is_some());
        for container in containers {
            let Some(found) = status.find(&container.name).filter(|c| c.state == ContainerRunState::Running) else {
                continue;
            };
            self.sync_container(pod, container, found, status, of_pod, changed);
        }
    }

    fn sync_container(
        self: &Arc<Self>,
        pod: &Arc<Pod>,
        container: &Container,
        found: &ContainerStatus,
        status: &PodRuntimeStatus,
        of_pod: &mut PodProbes,
        changed: &Arc<Notify>,
    ) {
        let known = of_pod.results.entry(found.id.clone()).or_insert_with(|| last_known(pod, container, found));
        let started = container.startup_probe.is_none() || known.startup == Some(true);
        for kind in ProbeKind::ALL {
            let Some(probe) = kind.of(container) else { continue };
            // The startup probe runs until the container has started; the others run after that.
            let due = (kind == ProbeKind::Startup) != started;
            let wanted = due && !(of_pod.stopping && kind != ProbeKind::Readiness);
            let key = (found.id.clone(), kind);
            if !wanted {
                of_pod.tasks.remove(&key);
                continue;
            }
            of_pod.tasks.entry(key).or_insert_with(|| {
                let task = ProbeWorker {
                    probes: self.clone(),
                    pod: pod.clone(),
                    container: container.clone(),
                    probe: probe.clone(),
                    kind,
                    id: found.id.clone(),
                    ip: match status.ips().first() {
                        Some(ip) if !pod.host_network() => ip.clone(),
                        _ => self.node_ip.clone(),
                    },
                    changed: changed.clone(),
                };
                AbortOnDropHandle::new(task::spawn(task.run(found.age())))
            });
        }
    }

    pub fn stop_restarting(&self, uid: &str) {
        let mut pods = self.pods.lock();
        let pod = pods.entry(uid.to_owned()).or_default();
        pod.stopping = true;
        pod.tasks.retain(|(_, kind), _| *kind == ProbeKind::Readiness);
    }

    /// A frozen pod gets no probes, and those that were under way do not count.
    pub fn set_frozen(&self, uid: &str, is_frozen: bool) {
        if let Some(pod) = self.pods.lock().get_mut(uid) {
            pod.is_frozen = is_frozen;
            pod.thawed = Some(Instant::now());
        }
    }

    fn was_frozen_since(&self, uid: &str, time: Instant) -> bool {
        self.pods.lock().get(uid).is_some_and(|pod| pod.is_frozen || pod.thawed.is_some_and(|thawed| thawed > time))
    }

    pub fn remove(&self, uid: &str) {
        self.pods.lock().remove(uid);
    }

    /// Stores a result; returns whether it is new. Readiness goes into the pod's status from here, because the worker may
    /// be waiting for the runtime.
    fn set(&self, uid: &str, id: &str, kind: ProbeKind, result: bool) -> bool {
        let mut pods = self.pods.lock();
        let Some(of_pod) = pods.get_mut(uid) else {
            return false;
        };
        let slot = kind.slot(of_pod.results.entry(id.to_owned()).or_default());
        let changed = *slot != Some(result);
        *slot = Some(result);
        if changed && kind == ProbeKind::Readiness {
            self.statuses.amend(uid, |pod, status| readiness::set(pod, status, id, result, jiff::Timestamp::now()));
        }
        changed
    }
}

/// After a restart of the kubelet, running containers keep their last reported state, so that they stay in their
/// Services.
fn last_known(pod: &Pod, container: &Container, found: &ContainerStatus) -> LatestProbeResults {
    let statuses = pod
        .status
        .iter()
        .flat_map(|s| s.container_statuses.iter().flatten().chain(s.init_container_statuses.iter().flatten()));
    let same = |s: &&k8s_openapi::api::core::v1::ContainerStatus| {
        s.container_id.as_deref().is_some_and(|id| id.ends_with(&found.id)) && s.name == container.name
    };
    match statuses.filter(|s| !s.name.is_empty()).find(same) {
        Some(status) => LatestProbeResults {
            startup: status.started.filter(|started| *started),
            readiness: Some(status.ready).filter(|ready| *ready),
            liveness: None,
        },
        None => LatestProbeResults::default(),
    }
}

/// The result of one attempt.
pub(crate) enum ProbeOutcome {
    Success,
    /// A success with a warning.
    Warning(String),
    Failure(String),
    /// The probe could not run (the runtime is unavailable), which says nothing about the container.
    Unknown(String),
}

struct ProbeWorker {
    probes: Arc<ProbeManager>,
    pod: Arc<Pod>,
    container: Container,
    probe: Probe,
    kind: ProbeKind,
    id: String,
    ip: String,
    changed: Arc<Notify>,
}

impl ProbeWorker {
    async fn run(self, age: Duration) {
        let seconds = |value: Option<i32>, default: u64| value.and_then(|v| u64::try_from(v).ok()).unwrap_or(default);
        let delay = Duration::from_secs(seconds(self.probe.initial_delay_seconds, 0));
        let period = Duration::from_secs(seconds(self.probe.period_seconds, 10).max(1));
        let timeout = Duration::from_secs(seconds(self.probe.timeout_seconds, 1).max(1));
        let success = seconds(self.probe.success_threshold, 1).max(1);
        let failure = seconds(self.probe.failure_threshold, 3).max(1);
        let counts_from = tokio::time::Instant::now() + HEAD_START.saturating_sub(age);
        let delay = if self.kind == ProbeKind::Liveness { delay.max(HEAD_START) } else { delay };
        tokio::time::sleep(delay.saturating_sub(age)).await;
        let mut streak = (false, 0u64);
        let mut ticks = tokio::time::interval(period);
        ticks.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
        loop {
            ticks.tick().await;
            let is_early = tokio::time::Instant::now() < counts_from;
            let Some(outcome) = self.attempt_unless_frozen(timeout).await else { continue };
            if is_early && matches!(outcome, ProbeOutcome::Failure(_) | ProbeOutcome::Unknown(_)) {
                ticks.reset_after(EARLY_RETRY);
                continue;
            }

            self.count(&outcome);
            let good = match outcome {
                ProbeOutcome::Success => true,
                ProbeOutcome::Warning(message) => {
                    self.event("ProbeWarning", &format!("probe warning: {message}"));
                    true
                }
                ProbeOutcome::Failure(message) => {
                    self.event("Unhealthy", &format!("probe failed: {message}"));
                    false
                }
                ProbeOutcome::Unknown(message) => {
                    self.event("Unhealthy", &format!("probe errored and resulted in unknown state: {message}"));
                    continue;
                }
            };
            streak = if streak.0 == good { (good, streak.1 + 1) } else { (good, 1) };
            if streak.1 < if good { success } else { failure } {
                continue;
            }
            if self.probes.set(self.pod.uid(), &self.id, self.kind, good) {
                self.changed.notify_one();
                if !good && self.kind != ProbeKind::Readiness || good && self.kind == ProbeKind::Startup {
                    // The probe is finished: the container either has started or will be stopped.
                    return;
                }
            }
        }
    }

    fn count(&self, outcome: &ProbeOutcome) {
        let result = match outcome {
            ProbeOutcome::Success | ProbeOutcome::Warning(_) => "successful",
            ProbeOutcome::Failure(_) => "failed",
            ProbeOutcome::Unknown(_) => "unknown",
        };
        if let Some(pod) = self.probes.pods.lock().get_mut(self.pod.uid()) {
            *pod.counts.entry((self.container.name.clone(), self.kind.as_str(), result)).or_default() += 1;
        }
    }

    fn event(&self, reason: &str, text: &str) {
        let text = format!("{} {text}", self.kind.as_str());
        self.probes.events.container(&self.pod, &self.container.name, Warning, reason, &text);
    }

    async fn attempt_unless_frozen(&self, timeout: Duration) -> Option<ProbeOutcome> {
        let begun = Instant::now();
        let was_frozen = || self.probes.was_frozen_since(self.pod.uid(), begun);
        if was_frozen() {
            return None;
        }
        let outcome = self.attempt(timeout).await;
        (!was_frozen()).then_some(outcome)
    }

    async fn attempt(&self, timeout: Duration) -> ProbeOutcome {
        let ports = self.container.ports.as_deref().unwrap_or_default();
        if let Some(action) = &self.probe.exec {
            return match exec::expanded(action, &self.container) {
                Ok(command) => exec::probe(&*self.probes.runtime, &self.id, command, timeout).await,
                Err(error) => ProbeOutcome::Failure(error.to_string()),
            };
        }
        if let Some(action) = &self.probe.http_get {
            return match http::ProbeRequest::from_action(action, &self.ip, ports) {
                Ok(request) => http::probe(&request, timeout).await,
                Err(error) => ProbeOutcome::Unknown(error.to_string()),
            };
        }
        if let Some(action) = &self.probe.tcp_socket {
            let host = action.host.as_deref().filter(|h| !h.is_empty()).unwrap_or(&self.ip);
            return match resolve_port(&action.port, ports) {
                Ok(port) => tcp::probe(host, port, timeout).await,
                Err(error) => ProbeOutcome::Unknown(error.to_string()),
            };
        }
        if let Some(action) = &self.probe.grpc {
            let service = action.service.as_deref().unwrap_or_default();
            return grpc::probe(&self.ip, action.port, service, timeout).await;
        }
        ProbeOutcome::Unknown(format!("missing probe handler for {}:{}", self.pod.describe(), self.container.name))
    }
}

#[derive(Debug, thiserror::Error)]
#[error("couldn't find a port of that name")]
pub struct UnknownPort;

/// Resolves a port number, or the name of one of the container's ports.
pub fn resolve_port(port: &IntOrString, ports: &[ContainerPort]) -> Result<u16, UnknownPort> {
    let number = match port {
        IntOrString::Int(number) => Some(*number),
        IntOrString::String(name) => match ports.iter().find(|p| p.name.as_deref() == Some(name)) {
            Some(port) => Some(port.container_port),
            None => name.parse().ok(),
        },
    };
    number.and_then(|number| u16::try_from(number).ok()).filter(|n| *n > 0).ok_or(UnknownPort)
}
