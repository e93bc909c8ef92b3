//! Garbage collection: leftovers of deleted pods, dead containers, unused images.

mod images;

use std::collections::{HashMap, HashSet};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use component_base::files;
use cri::v1;
use kubelet_base::machine::{FileSystem, file_system};
use kubelet_base::names;
use kubelet_base::warn_once;
use kubelet_volumes::volumes::{PodVolumes, TearDownScope};

pub use self::images::SharedImageGc;
use crate::kubelet::Kubelet;
use crate::logs::{labelled_log_directory, remove_container_logs, remove_logs};

/// The number of dead instances kept per container besides the newest; upstream's default.
const DEAD_KEPT: usize = 1;

/// Removes what is left of pods that were deleted while the node was away. Retries while something cannot be removed,
/// because the driver of a volume may start after us.
pub async fn remove_first_orphans(kubelet: &Arc<Kubelet>) {
    let mut wait = Duration::from_secs(5);
    while kubelet.shutdown.race(tokio::time::sleep(wait)).await.is_some() && !remove_orphans(kubelet).await {
        wait = Duration::from_secs(10);
    }
}

/// Stops and removes the sandboxes, containers and directories of pods that no longer exist anywhere. Returns whether
/// nothing is left.
pub async fn remove_orphans(kubelet: &Arc<Kubelet>) -> bool {
    if kubelet.bound.as_ref().is_some_and(|pods| !pods.is_synced()) {
        // A pod without a worker may only lack its checkpoint.
        return false;
    }
    let mut all_gone = true;
    if let Err(error) = remove_orphan_sandboxes(kubelet).await {
        warn_once!((), error, "cannot remove orphaned sandboxes");
        all_gone = false;
    }
    let directories = files::entries(kubelet.directories().all_pods()).unwrap_or_else(|error| {
        warn_once!((), error, "cannot look for orphaned volumes");
        all_gone = false;
        Vec::new()
    });
    for directory in directories {
        let uid = directory.file_name().to_string_lossy().into_owned();
        if !is_orphan(kubelet, &uid) {
            continue;
        }
        kubelet.cgroups.remove_orphan(&uid);
        if let Err(error) = PodVolumes::default().tear_down(&kubelet.volumes, &uid, TearDownScope::All).await {
            warn_once!(&uid, error, uid, "cannot remove orphaned volumes");
            all_gone = false;
        }
    }
    for uid in kubelet.claims.users().into_iter().filter(|uid| is_orphan(kubelet, uid)) {
        if let Err(error) = kubelet.claims.unprepare(&uid).await {
            warn_once!(&uid, error, uid, "cannot release the dynamic resources of a deleted pod");
            all_gone = false;
        }
    }
    all_gone
}

fn is_orphan(kubelet: &Kubelet, uid: &str) -> bool {
    !kubelet.has_worker(uid) && kubelet.bound_pod(uid).is_none() && !kubelet.starts.is_running_trial(uid)
}

/// Whether the worker of a finished pod has done its work and left.
fn has_left(kubelet: &Kubelet, uid: &str) -> bool {
    !kubelet.has_worker(uid) && crate::finished_pods::is_marked(kubelet, uid)
}

async fn remove_orphan_sandboxes(kubelet: &Arc<Kubelet>) -> Result<(), cri::Error> {
    let runtime = &kubelet.runtime;
    let ours = |labels: &std::collections::BTreeMap<String, String>| labels.get(names::POD_UID).cloned();
    let containers = runtime.list_containers(None).await?;
    let orphans = containers.iter().filter(|c| ours(&c.labels).is_some_and(|uid| is_orphan(kubelet, &uid)));
    // All at once, because their replacements may already run elsewhere.
    let removals = orphans.map(|container| async {
        runtime.stop_container(&container.id, Duration::from_secs(2)).await?;
        remove_container_logs(container);
        runtime.remove_container(&container.id).await
    });
    let mut outcome = futures::future::join_all(removals).await.into_iter().collect::<Result<(), _>>();
    for sandbox in runtime.list_pod_sandboxes(None).await? {
        let Some(uid) = ours(&sandbox.labels) else { continue };
        if is_orphan(kubelet, &uid) {
            outcome = outcome.and(remove_orphan_sandbox(&**runtime, &sandbox).await);
        } else if sandbox.state() == v1::PodSandboxState::SandboxReady && has_left(kubelet, &uid) {
            // The runtime has completed a start that was cut short, after the pod's end.
            outcome = outcome.and(runtime.stop_pod_sandbox(&sandbox.id).await);
        }
    }
    outcome
}

async fn remove_orphan_sandbox(runtime: &dyn cri::RuntimeService, sandbox: &v1::PodSandbox) -> Result<(), cri::Error> {
    tracing::info!(sandbox = sandbox.id, "removing an orphaned sandbox");
    runtime.stop_pod_sandbox(&sandbox.id).await?;
    runtime.remove_pod_sandbox(&sandbox.id).await?;
    if let Some(Err(error)) = labelled_log_directory(&sandbox.labels).as_deref().map(remove_logs) {
        tracing::warn!(sandbox = sandbox.id, %error, "cannot remove the logs of a deleted pod");
    }
    Ok(())
}

/// Removes the dead containers of existing pods, except the newest and `kept` before it, with their logs; also removes
/// dead sandboxes. One that cannot be removed does not keep the others.
pub async fn remove_dead_containers(kubelet: &Arc<Kubelet>, kept: usize) -> Result<(), cri::Error> {
    let runtime = &kubelet.runtime;
    let mut groups: HashMap<(String, String), Vec<v1::Container>> = HashMap::new();
    for container in runtime.list_containers(None).await? {
        let uid = container.labels.get(names::POD_UID).cloned().unwrap_or_default();
        let name = container.labels.get(names::CONTAINER_NAME).cloned().unwrap_or_default();
        groups.entry((uid, name)).or_default().push(container);
    }
    let mut used_sandboxes = HashSet::new();
    let mut outcome = Ok(());
    for ((uid, _), mut group) in groups {
        group.sort_by_key(|c| std::cmp::Reverse((c.metadata.as_ref().map(|m| m.attempt), c.created_at)));
        for (at, container) in group.iter().enumerate() {
            let ended =
                matches!(container.state(), v1::ContainerState::ContainerExited | v1::ContainerState::ContainerCreated);
            if at > kept && ended && !uid.is_empty() {
                let removed = runtime.remove_container(&container.id).await;
                outcome = outcome.and(removed.map(|()| remove_container_logs(container)));
            } else {
                used_sandboxes.insert(container.pod_sandbox_id.clone());
            }
        }
    }
    let mut newest: HashSet<String> = HashSet::new();
    let mut sandboxes = runtime.list_pod_sandboxes(None).await?;
    sandboxes.sort_by_key(|s| std::cmp::Reverse((s.metadata.as_ref().map(|m| m.attempt), s.created_at)));
    for sandbox in sandboxes {
        let Some(uid) = sandbox.labels.get(names::POD_UID) else { continue };
        let is_newest = newest.insert(uid.clone());
        let ready = sandbox.state() == v1::PodSandboxState::SandboxReady;
        if !is_newest && !ready && !used_sandboxes.contains(&sandbox.id) {
            outcome = outcome.and(runtime.remove_pod_sandbox(&sandbox.id).await);
        }
    }
    outcome
}

/// The file system with the images, if the runtime reports it.
pub async fn image_fs(kubelet: &Arc<Kubelet>) -> Result<Option<FileSystem>, cri::Error> {
    Ok(image_directory(kubelet).await?.and_then(|directory| file_system(&directory)))
}

/// The directory with the images, if the runtime reports it.
pub async fn image_directory(kubelet: &Kubelet) -> Result<Option<PathBuf>, cri::Error> {
    kubelet.answers.image_directory.get(kubelet_images::layers::directory(&**kubelet.images.service())).await
}

/// Collects garbage periodically until shutdown.
pub async fn run(kubelet: Arc<Kubelet>, images: SharedImageGc) {
    let note_arrivals = async {
        loop {
            if let Err(error) = images.lock().await.list_unused(&kubelet).await {
                tracing::debug!(%error, "cannot list the images");
            }
            kubelet.images.pulled().await;
        }
    };
    tokio::join!(note_arrivals, collect_regularly(&kubelet, &images));
}

async fn collect_regularly(kubelet: &Arc<Kubelet>, images: &SharedImageGc) {
    let mut ticks = tokio::time::interval(kubelet.config.image_gc.interval);
    ticks.tick().await;
    loop {
        ticks.tick().await;
        if let Err(error) = remove_dead_containers(kubelet, DEAD_KEPT).await {
            tracing::warn!(%error, "cannot remove dead containers");
        }
        if let Err(error) = images.lock().await.collect(kubelet).await {
            tracing::warn!(%error, "cannot remove unused images");
        }
    }
}
