//! The pods that are bound to this node in the API, and their saved copies while no server answers.

use std::collections::HashSet;
use std::sync::Arc;
use std::time::Duration;

use client::{Informer, ObjectChange};
use component_base::clock::until_beat;
use k8s_openapi::api::core::v1::Pod;
use kubelet_base::checkpoint::{Checkpoint, PATIENCE_WITH_KEPT};
use kubelet_base::objects::saved_volume;
use kubelet_base::pod::PodExt as _;
use tokio::sync::Notify;

use crate::bound_pod::BoundPod;
use crate::finished_pods;
use crate::kubelet::{Kubelet, PodSource};
use crate::runtime::PodRuntimeStatus;
use crate::runtime::observe::observe;

/// The delay before pods are saved again after a failure, as on a full disk.
const SAVE_RETRY: Duration = Duration::from_secs(10);

/// Follows the pods until dropped.
pub async fn run(kubelet: Arc<Kubelet>, pods: Informer<BoundPod>) {
    let Some(checkpoint) = &kubelet.checkpoint else { return };
    let mut changes = pods.subscribe();
    if tokio::time::timeout(PATIENCE_WITH_KEPT, pods.synced()).await.is_err() {
        let without_server = async {
            run_saved(&kubelet, checkpoint).await;
            std::future::pending().await
        };
        tokio::select! {
            () = pods.synced() => {}
            () = without_server => {}
        }
    }
    drop_unknown(&kubelet, checkpoint, &pods);
    let unmarked = Notify::new();
    let follow = async {
        let mut all_saved = true;
        loop {
            tokio::select! {
                Some(change) = changes.next() => all_saved &= apply(&kubelet, checkpoint, change, &unmarked),
                () = tokio::time::sleep(until_beat(SAVE_RETRY)), if !all_saved => {
                    let all = pods.store().list();
                    all_saved = all.iter().filter_map(|pod| pod.live()).filter(|pod| !checkpoint.save(pod)).count() == 0;
                }
            }
        }
    };
    let stop_unmarked = async {
        loop {
            unmarked.notified().await;
            finished_pods::stop_unmarked(&kubelet, &pods).await;
        }
    };
    tokio::join!(follow, stop_unmarked);
}

/// Brings changes of the saved pods to the disk, until dropped.
pub async fn flush_checkpoints(kubelet: Arc<Kubelet>) {
    if let Some(checkpoint) = &kubelet.checkpoint {
        checkpoint.keep_flushed().await;
    }
}

/// Runs the saved pods, except those that may have a successor on another node.
async fn run_saved(kubelet: &Kubelet, checkpoint: &Checkpoint) {
    let needs_server = |pod: &Pod| {
        let given = checkpoint.of(pod.uid());
        failover::boot::needs_server(pod, |claim| saved_volume(given.as_ref()?, claim))
    };
    let run = |pod: Pod| {
        tracing::info!(pod = pod.describe(), "no API server is reachable; running pod from its checkpoint");
        kubelet.upsert(Arc::new(pod), PodSource::Checkpoint);
    };
    let (movable, others): (Vec<Pod>, Vec<Pod>) = checkpoint.load().into_iter().partition(needs_server);
    others.into_iter().for_each(run);
    for pod in movable {
        // A ready sandbox shows that only Coracle was restarted, not the machine.
        let observed = observe(&*kubelet.runtime, pod.uid(), &PodRuntimeStatus::default()).await;
        if observed.is_ok_and(|status| status.ready_sandbox().is_some()) {
            run(pod);
        } else {
            tracing::warn!(
                pod = pod.describe(),
                "pod waits for an API server, because it may have moved to another node"
            );
        }
    }
}

/// Returns false if the pod could not be saved. `unmarked` is told of a finished pod that needs a worker once more.
fn apply(kubelet: &Kubelet, checkpoint: &Checkpoint, change: ObjectChange<BoundPod>, unmarked: &Notify) -> bool {
    let ObjectChange { old, new, .. } = change;
    if let Some(old) = old.filter(|old| new.as_ref().is_none_or(|new| new.uid != old.uid)) {
        // At once, so that a reboot does not start the pod again.
        checkpoint.remove(&old.uid);
        kubelet.remove(&old.uid);
        // A finished pod gets a worker again, which removes its containers and files.
        if old.finished().is_some() && !kubelet.has_worker(&old.uid) && kubelet.directories().pod(&old.uid).exists() {
            kubelet.upsert(old.pod(), PodSource::Api);
            kubelet.remove(&old.uid);
        }
    }
    let Some(new) = new else { return true };
    if new.finished().is_some_and(|pod| !pod.is_deleting) && !kubelet.has_worker(&new.uid) {
        checkpoint.remove(&new.uid);
        if !finished_pods::is_marked(kubelet, &new.uid) {
            unmarked.notify_one();
        }
        return true;
    }
    let new = new.pod();
    let saved = checkpoint.save(&new);
    kubelet.statuses.observe(&new);
    kubelet.upsert(new, PodSource::Api);
    saved
}

/// Stops the pods that the first list lacks: they were deleted while the kubelet was away.
fn drop_unknown(kubelet: &Kubelet, checkpoint: &Checkpoint, pods: &Informer<BoundPod>) {
    let known: HashSet<String> = pods.store().list().iter().map(|pod| pod.uid.clone()).collect();
    for pod in kubelet.pods().iter().filter(|pod| !pod.is_static() && !known.contains(pod.uid())) {
        tracing::info!(pod = pod.describe(), "stopping a pod that was deleted while this node was away");
        kubelet.remove(pod.uid());
    }
    checkpoint.retain(&known);
}

#[cfg(test)]
mod tests;
