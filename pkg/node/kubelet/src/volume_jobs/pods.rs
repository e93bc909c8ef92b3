//! What one job does to the pods of its claims.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};

use client::EventType::Warning;
use component_base::task;
use component_base::{durable, files};
use k8s_openapi::api::core::v1::Pod;
use kubelet_base::pod::{PodExt as _, claim_of};
use kubelet_volumes::volumes::mount_table::is_mounted_anywhere;
use tokio::sync::{Mutex, OwnedMutexGuard};
use tokio_util::task::AbortOnDropHandle;
use volume_api::job::{ClaimName, KubeletCall};
use volume_copy::freezer;

use super::hooks::{self, BackupHookError, HookPhase};
use crate::kubelet::Kubelet;

/// The kubelet's file with the cgroups that may be frozen.
const FROZEN: &str = "frozen-groups";
/// After the worker's own limit. A worker that goes on later finds that limit passed, and fails.
const THAW_AFTER: Duration = freezer::LIMIT.saturating_add(Duration::from_secs(2));
/// How long a mount may outlast its pod. No event tells of the mounts in other namespaces.
const UNMOUNT_PATIENCE: Duration = Duration::from_secs(60);
const UNMOUNT_POLL: Duration = Duration::from_millis(200);

#[derive(Debug, thiserror::Error)]
pub enum PodCallError {
    #[error(transparent)]
    Hook(#[from] BackupHookError),
    #[error("cannot freeze the pod {pod}: {} does not exist", group.display())]
    NoFreezer { pod: String, group: PathBuf },
    #[error("a pod of the volume started during the freeze")]
    Started,
    #[error("{} is still mounted on this node", .0.display())]
    Mounted(PathBuf),
    #[error(transparent)]
    Io(#[from] io::Error),
}

/// Thaws the pods of a job that was killed together with the last kubelet.
pub fn thaw_leftovers(root_dir: &Path) {
    let file = root_dir.join(FROZEN);
    let Some(text) = files::or_problem(&file, std::fs::read_to_string(&file)) else { return };
    let groups: Vec<PathBuf> = text.lines().map(PathBuf::from).collect();
    if let Err(error) = freezer::thaw(&groups).and_then(|()| std::fs::remove_file(&file)) {
        tracing::error!(%error, "cannot thaw the pods of a volume");
    }
}

/// Pods that may be frozen. Dropping it thaws them.
struct FrozenPods {
    kubelet: Arc<Kubelet>,
    uids: Vec<String>,
    _turn: OwnedMutexGuard<()>,
}

impl Drop for FrozenPods {
    fn drop(&mut self) {
        thaw_leftovers(&self.kubelet.config.root_dir);
        self.uids.iter().for_each(|uid| self.kubelet.probes.set_frozen(uid, false));
    }
}

struct Freeze {
    claims: Vec<ClaimName>,
    groups: Vec<PathBuf>,
    /// Owns the [`FrozenPods`] until [`THAW_AFTER`].
    _timer: AbortOnDropHandle<()>,
}

pub struct JobPods {
    kubelet: Arc<Kubelet>,
    freezing: Arc<Mutex<()>>,
    freeze: Option<Freeze>,
    /// The pods whose first hook has begun.
    hooked: Vec<Arc<Pod>>,
}

impl JobPods {
    pub fn new(kubelet: Arc<Kubelet>, freezing: Arc<Mutex<()>>) -> Self {
        Self { kubelet, freezing, freeze: None, hooked: Vec::new() }
    }

    pub async fn answer(&mut self, call: KubeletCall) -> Result<Vec<PathBuf>, PodCallError> {
        match call {
            KubeletCall::RunPreHooks(claims) => {
                for pod in self
                    .users(&claims)
                    .into_iter()
                    .filter(|pod| hooks::is_running(&self.kubelet, pod))
                    .collect::<Vec<_>>()
                {
                    self.hooked.push(pod.clone());
                    hooks::run(&self.kubelet, &pod, HookPhase::Pre).await?;
                }
            }
            KubeletCall::BeginFreeze(claims) => return self.begin_freeze(claims).await,
            KubeletCall::EndFreeze => {
                let Some(Freeze { claims, groups, .. }) = self.freeze.take() else { return Ok(Vec::new()) };
                if !self.groups(&claims)?.iter().all(|(_, group)| groups.contains(group)) {
                    return Err(PodCallError::Started);
                }
            }
            KubeletCall::RunPostHooks => {
                while let Some(pod) = self.hooked.pop() {
                    hooks::run(&self.kubelet, &pod, HookPhase::Post).await?;
                }
            }
            KubeletCall::WaitUntilUnused { claim, directory } => self.wait_until_unused(claim, directory).await?,
        }
        Ok(Vec::new())
    }

    pub fn thaw(&mut self) {
        self.freeze = None;
    }

    /// Undoes what the first hooks have done, after a job that did not get that far.
    pub async fn finish(self) {
        for pod in &self.hooked {
            if let Err(error) = hooks::run(&self.kubelet, pod, HookPhase::Post).await {
                self.kubelet.events.pod(pod, Warning, hooks::FAILED, &error.to_string());
            }
        }
    }

    /// The pods with one of the claims that run or may still start.
    fn users(&self, claims: &[ClaimName]) -> Vec<Arc<Pod>> {
        let unfinished = self.kubelet.unfinished_pods();
        let uses = |pod: &Arc<Pod>| {
            let mut names = pod.pod_spec().volumes.iter().flatten().filter_map(|volume| claim_of(pod, volume));
            names.any(|name| claims.iter().any(|claim| claim.namespace == pod.namespace() && claim.name == name))
        };
        self.kubelet.pods().into_iter().filter(|pod| unfinished.contains(pod.uid()) && uses(pod)).collect()
    }

    /// The UID and cgroup of each pod that may have a process.
    fn groups(&self, claims: &[ClaimName]) -> Result<Vec<(String, PathBuf)>, PodCallError> {
        let mut groups = Vec::new();
        for pod in self.users(claims) {
            let group = self.kubelet.cgroups.freezer_directory(&pod);
            if group.is_dir() {
                groups.push((pod.uid().to_owned(), group));
            } else if hooks::is_running(&self.kubelet, &pod) {
                return Err(PodCallError::NoFreezer { pod: pod.name().to_owned(), group });
            }
        }
        Ok(groups)
    }

    async fn begin_freeze(&mut self, claims: Vec<ClaimName>) -> Result<Vec<PathBuf>, PodCallError> {
        // A kubelet that has just started may not know the running pods yet.
        if let Some(bound) = &self.kubelet.bound {
            bound.synced().await;
            while bound.store().list().iter().filter_map(|pod| pod.live()).any(|pod| self.is_unknown(pod)) {
                tokio::time::sleep(UNMOUNT_POLL).await;
            }
        }
        let turn = self.freezing.clone().lock_owned().await;
        let (uids, groups): (Vec<String>, Vec<PathBuf>) = self.groups(&claims)?.into_iter().unzip();
        let lines: String = groups.iter().map(|group| format!("{}\n", group.display())).collect();
        // No cgroup outlives a power cut.
        durable::write_unsynced(&self.kubelet.config.root_dir.join(FROZEN), lines.as_bytes())
            .map_err(io::Error::from)?;
        uids.iter().for_each(|uid| self.kubelet.probes.set_frozen(uid, true));
        let frozen = FrozenPods { kubelet: self.kubelet.clone(), uids, _turn: turn };
        let timer = task::spawn(async move {
            tokio::time::sleep(THAW_AFTER).await;
            drop(frozen);
        });
        self.freeze = Some(Freeze { claims, groups: groups.clone(), _timer: AbortOnDropHandle::new(timer) });
        Ok(groups)
    }

    /// Whether the pod has processes, but no worker yet.
    fn is_unknown(&self, pod: &Pod) -> bool {
        !self.kubelet.has_worker(pod.uid()) && self.kubelet.cgroups.freezer_directory(pod).is_dir()
    }

    /// The controller deletes the pods. Their grace periods are the limit.
    async fn wait_until_unused(&self, claim: ClaimName, directory: Option<PathBuf>) -> Result<(), PodCallError> {
        let claims = [claim];
        let mut last_pod = Instant::now();
        loop {
            if let Some(ended) = self.users(&claims).first().and_then(|pod| self.kubelet.ended(pod.uid())) {
                ended.cancelled().await;
                last_pod = Instant::now();
                continue;
            }
            let Some(directory) = directory.clone() else { return Ok(()) };
            let path = directory.clone();
            if !task::spawn_blocking(move || is_mounted_anywhere(&path)).await.map_err(io::Error::from)?? {
                return Ok(());
            }
            if last_pod.elapsed() > UNMOUNT_PATIENCE {
                return Err(PodCallError::Mounted(directory));
            }
            tokio::time::sleep(UNMOUNT_POLL).await;
        }
    }
}
