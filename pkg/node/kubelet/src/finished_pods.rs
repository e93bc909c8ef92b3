//! Finished pods without a worker. A worker leaves once its pod's sandboxes are stopped, its volumes are released and the
//! server has its last status. Then only the informer has the pod, and its deletion brings a worker back.
//!
//! The runtime does not show whether the stop of a sandbox was completed. So the worker leaves a mark in the pod's
//! directory, and a finished pod without one gets a worker again.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use client::{Informer, ObjectKey};
use futures::future::OptionFuture;
use kubelet_base::pod::is_safe_name;
use tokio_util::sync::CancellationToken;

use crate::bound_pod::BoundPod;
use crate::kubelet::{Kubelet, PodSource};

const MARK: &str = "finished";
/// How long one pod that is slow to stop holds up the next.
const PATIENCE: Duration = Duration::from_secs(2);

fn mark_of(kubelet: &Kubelet, uid: &str) -> Option<PathBuf> {
    is_safe_name(uid).then(|| kubelet.directories().pod(uid).join(MARK))
}

/// A mark that is lost costs only a second stop, so this does not wait for the disk, and a failure does no harm.
pub fn mark(kubelet: &Kubelet, uid: &str) {
    let Some(mark) = mark_of(kubelet, uid) else { return };
    // A rejected pod has no directory yet.
    let made = std::fs::create_dir_all(kubelet.directories().pod(uid)).and_then(|()| std::fs::write(mark, ""));
    if let Err(error) = made {
        tracing::debug!(uid, %error, "cannot mark a pod as finished");
    }
}

/// For a pod that runs again, as after a restore of the cluster.
pub fn unmark(kubelet: &Kubelet, uid: &str) {
    if let Some(mark) = mark_of(kubelet, uid) {
        // Most pods have none.
        let _ = std::fs::remove_file(mark);
    }
}

pub fn is_marked(kubelet: &Kubelet, uid: &str) -> bool {
    mark_of(kubelet, uid).is_some_and(|mark| mark.exists())
}

/// Gives workers to the finished pods without a mark. They take turns, so that thousands of them leave the runtime to
/// the running pods.
pub async fn stop_unmarked(kubelet: &Kubelet, pods: &Informer<BoundPod>) {
    let store = pods.store();
    for key in Vec::from_iter(store.list().iter().map(|pod| ObjectKey::of(&**pod))) {
        let Some(bound) = store.get_key(&key).filter(|pod| pod.finished().is_some()) else { continue };
        if kubelet.has_worker(&bound.uid) || is_marked(kubelet, &bound.uid) {
            continue;
        }
        kubelet.upsert(bound.pod(), PodSource::Api);
        let freed = OptionFuture::from(kubelet.freed(&bound.uid).map(CancellationToken::cancelled_owned));
        let _ = tokio::time::timeout(PATIENCE, freed).await;
    }
}

impl Kubelet {
    /// The finished pods that [`Self::pods`] lacks.
    pub fn finished_pods(&self) -> Vec<Arc<BoundPod>> {
        let mut pods = self.bound.as_ref().map(|pods| pods.store().list()).unwrap_or_default();
        pods.retain(|pod| pod.finished().is_some() && !self.has_worker(&pod.uid));
        pods
    }

    /// The pod with this uid, if the server has bound it to this node.
    pub fn bound_pod(&self, uid: &str) -> Option<Arc<BoundPod>> {
        self.bound_by_uid.as_ref()?.get(uid).pop()
    }
}
