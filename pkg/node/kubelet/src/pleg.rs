//! Pod lifecycle events: the pods that containers belong to, and their exits. Upstream's counterpart is
//! `k8s.io/kubernetes/pkg/kubelet/pleg`.

use std::collections::{HashMap, HashSet, VecDeque};

use cri::{RuntimeService, v1};
use kubelet_base::names;
use parking_lot::Mutex;
use tokio::sync::broadcast;

use crate::runtime::{ContainerRunState, PodRuntimeStatus};

/// The number of exits that a slow listener may miss before it has to ask the runtime.
const EXITS: usize = 256;
const VICTIMS_MAX: usize = 64;

/// The cgroups of the latest processes that the kernel has killed for lack of memory.
#[derive(Default)]
pub struct OomVictims(Mutex<VecDeque<String>>);

impl OomVictims {
    pub fn add(&self, cgroup: &str) {
        let mut victims = self.0.lock();
        victims.retain(|known| known != cgroup);
        victims.push_front(cgroup.to_owned());
        victims.truncate(VICTIMS_MAX);
    }

    /// Gives the reason `OOMKilled` to the containers that have failed after a kill.
    pub fn mark(&self, status: &mut PodRuntimeStatus) {
        let victims = self.0.lock();
        for container in &mut status.containers {
            let has_failed = container.state == ContainerRunState::Exited && container.exit_code != 0;
            if has_failed && victims.iter().any(|cgroup| cgroup.contains(&container.id)) {
                "OOMKilled".clone_into(&mut container.reason);
            }
        }
    }
}

/// Maps containers and sandboxes to their pods.
pub struct Pleg {
    owners: Mutex<HashMap<String, String>>,
    /// The containers for whose exit there was an event. The runtime may still show them as running.
    exited: Mutex<HashSet<String>>,
    /// The ids of exited containers; `None` if some exits may have been missed.
    exits: broadcast::Sender<Option<String>>,
    pub oom_victims: OomVictims,
}

impl Default for Pleg {
    fn default() -> Self {
        Self {
            owners: Mutex::default(),
            exited: Mutex::default(),
            exits: broadcast::channel(EXITS).0,
            oom_victims: OomVictims::default(),
        }
    }
}

impl Pleg {
    pub fn remember(&self, id: &str, uid: &str) {
        self.owners.lock().insert(id.to_owned(), uid.to_owned());
    }

    pub fn remember_all(&self, uid: &str, status: &PodRuntimeStatus) {
        let mut owners = self.owners.lock();
        let ids = status.sandboxes.iter().map(|s| &s.id).chain(status.containers.iter().map(|c| &c.id));
        for id in ids {
            if !owners.contains_key(id) {
                owners.insert(id.clone(), uid.to_owned());
            }
        }
    }

    pub fn forget(&self, uid: &str) {
        let mut owners = self.owners.lock();
        owners.retain(|_, owner| owner != uid);
        self.exited.lock().retain(|id| owners.contains_key(id));
    }

    pub fn note_exit(&self, id: &str) {
        self.exited.lock().insert(id.to_owned());
    }

    pub fn has_exited(&self, id: &str) -> bool {
        self.exited.lock().contains(id)
    }

    fn owner(&self, id: &str) -> Option<String> {
        self.owners.lock().get(id).cloned()
    }

    /// Reports the exit of a container, or with `None` that some exits may have been missed.
    pub fn report_exit(&self, id: Option<String>) {
        // There may be no listener.
        let _ = self.exits.send(id);
    }

    /// Waits for the exit of a container.
    pub async fn wait_for_exit(&self, runtime: &dyn RuntimeService, id: &str) {
        let mut exits = self.exits.subscribe();
        loop {
            let status = runtime.container_status(id).await;
            if !status.is_ok_and(|s| s.state() == v1::ContainerState::ContainerRunning) {
                return;
            }
            loop {
                match exits.recv().await {
                    Ok(Some(ended)) if ended == id => return,
                    Ok(Some(_)) => {}
                    // Some exits were missed, so ask the runtime.
                    Ok(None) | Err(broadcast::error::RecvError::Lagged(_)) => break,
                    Err(broadcast::error::RecvError::Closed) => return,
                }
            }
        }
    }

    /// Finds the pod of an unknown container by its labels. `None` if the container is gone or not ours.
    pub async fn look_up(&self, runtime: &dyn RuntimeService, id: &str) -> Result<Option<String>, cri::Error> {
        if let Some(uid) = self.owner(id) {
            return Ok(Some(uid));
        }
        let found = RuntimeProcess::find(runtime, id).await?;
        let Some(uid) = found.and_then(|found| found.pod_uid) else { return Ok(None) };
        self.remember(id, &uid);
        Ok(Some(uid))
    }
}

/// A container or a sandbox. An event does not say which of them it is about.
pub struct RuntimeProcess {
    pod_uid: Option<String>,
    pub has_ended: bool,
}

impl RuntimeProcess {
    /// Uses lists, because containerd logs an error for each request for the status of an unknown ID.
    pub async fn find(runtime: &dyn RuntimeService, id: &str) -> Result<Option<Self>, cri::Error> {
        use v1::ContainerState::{ContainerCreated, ContainerRunning};
        let containers = runtime.list_containers(Some(v1::ContainerFilter { id: id.to_owned(), ..Default::default() }));
        if let Some(container) = containers.await?.into_iter().find(|container| container.id == id) {
            let has_ended = !matches!(container.state(), ContainerCreated | ContainerRunning);
            return Ok(Some(Self { pod_uid: container.labels.get(names::POD_UID).cloned(), has_ended }));
        }

        let sandboxes =
            runtime.list_pod_sandboxes(Some(v1::PodSandboxFilter { id: id.to_owned(), ..Default::default() }));
        Ok(sandboxes.await?.into_iter().find(|sandbox| sandbox.id == id).map(|sandbox| {
            let has_ended = sandbox.state() != v1::PodSandboxState::SandboxReady;
            Self { pod_uid: sandbox.labels.get(names::POD_UID).cloned(), has_ended }
        }))
    }
}
