//! Keeps the status of each pod on the API server equal to the node's: one request at a time per pod, with retries.
//!
//! The comparison is always with the server's copy. Others change it too: the node controller marks the pods of a silent
//! node as not ready, and a restored snapshot brings old addresses back.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use client::{Api, Store};
use component_base::Shutdown;
use component_base::backoff::Backoff;
use k8s_openapi::api::core::v1::{Pod, PodStatus};
use kube::api::{DeleteParams, Patch, PatchParams, Preconditions};
use kubelet_base::failures::in_time;
use kubelet_base::names;
use kubelet_base::pod::PodExt as _;
use kubelet_base::restores::revision;
use kubelet_base::warn_once;
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout};
use tokio_util::task::AbortOnDropHandle;

use super::patch::patch;
use crate::bound_pod::BoundPod;

const RETRY_FIRST: Duration = Duration::from_millis(250);
const RETRY_MAX: Duration = Duration::from_secs(4);
/// How long the removal of a pod waits for its last status to be sent.
const FLUSH: Duration = Duration::from_secs(10);
/// How long the answer to a write counts while the watch shows an older pod. After a restore, the watch is right.
const ECHO: Duration = Duration::from_secs(5);
/// The least time between two writes of the same status, in case another writer insists on its own.
const CORRECTION: Duration = Duration::from_secs(1);

#[derive(Clone)]
struct DesiredStatus {
    pod: Arc<Pod>,
    status: PodStatus,
    /// Counts the changes of the status.
    version: u64,
}

struct StatusEntry {
    wanted: watch::Sender<DesiredStatus>,
    /// The last version for which there was nothing left to do.
    settled: watch::Receiver<u64>,
    _reporter: Option<AbortOnDropHandle<()>>,
}

/// The statuses of all pods that have a worker.
pub struct StatusManager {
    server: Option<(client::Client, Store<BoundPod>)>,
    shutdown: Shutdown,
    entries: Mutex<HashMap<String, StatusEntry>>,
}

impl StatusManager {
    /// `server` is a client with the watched pods of this node.
    pub fn new(server: Option<(client::Client, Store<BoundPod>)>, shutdown: Shutdown) -> Arc<Self> {
        Arc::new(Self { server, shutdown, entries: Mutex::default() })
    }

    /// Updates the status, which is sent if it differs from the server's.
    pub fn set(&self, pod: &Arc<Pod>, status: PodStatus) {
        let mut entries = self.entries.lock();
        if let Some(entry) = entries.get(pod.uid()) {
            entry.wanted.send_if_modified(|wanted| {
                let changed = wanted.status != status;
                *wanted = DesiredStatus { pod: pod.clone(), status, version: wanted.version + u64::from(changed) };
                changed
            });
            return;
        }
        let (wanted, changes) = watch::channel(DesiredStatus { pod: pod.clone(), status, version: 1 });
        let (progress, settled) = watch::channel(0);
        let reporter = self.server.clone().map(|(client, watched)| {
            let reporter = PodStatusReporter { api: Api::namespaced(client, pod.namespace()), watched, answer: None };
            let shutdown = self.shutdown.clone();
            AbortOnDropHandle::new(
                self.shutdown.spawn(async move { shutdown.race(reporter.run(changes, progress)).await }),
            )
        });
        entries.insert(pod.uid().to_owned(), StatusEntry { wanted, settled, _reporter: reporter });
    }

    /// Changes the last status, if there is one. `change` returns whether it did.
    pub fn amend(&self, uid: &str, change: impl FnOnce(&Pod, &mut PodStatus) -> bool) {
        if let Some(entry) = self.entries.lock().get(uid) {
            entry.wanted.send_if_modified(|wanted| {
                let changed = change(&wanted.pod, &mut wanted.status);
                wanted.version += u64::from(changed);
                changed
            });
        }
    }

    /// Compares again, because the server's copy of a pod has changed.
    pub fn observe(&self, observed: &Pod) {
        if let Some(entry) = self.entries.lock().get(local_uid(observed)) {
            entry.wanted.send_modify(|_| {});
        }
    }

    pub fn get(&self, uid: &str) -> Option<PodStatus> {
        self.entries.lock().get(uid).map(|entry| entry.wanted.borrow().status.clone())
    }

    /// Whether the node has accepted the pod.
    pub fn is_accepted(&self, pod: &Pod) -> bool {
        match self.get(pod.uid()) {
            Some(status) => {
                status.start_time.is_some() && !matches!(status.phase.as_deref(), Some("Failed" | "Succeeded"))
            }
            None => pod.status.as_ref().is_some_and(|s| s.start_time.is_some()),
        }
    }

    /// Waits until the last status is sent, up to a limit.
    pub async fn flush(&self, uid: &str) {
        let _ = timeout(FLUSH, self.sent(uid)).await;
    }

    /// The same without a limit.
    pub async fn sent(&self, uid: &str) {
        let found = self.entries.lock().get(uid).map(|entry| (entry.wanted.borrow().version, entry.settled.clone()));
        if let Some((version, mut settled)) = found {
            let _ = settled.wait_for(|settled| *settled >= version).await;
        }
    }

    pub fn forget(&self, uid: &str) {
        self.entries.lock().remove(uid);
    }
}

/// The uid under which the node runs a pod of the server. A mirror pod stands for a static one.
fn local_uid(observed: &Pod) -> &str {
    observed.annotations().get(names::MIRROR_POD).map_or(observed.uid(), String::as_str)
}

/// What the server had after the last write.
struct LastStatusResponse {
    pod: Arc<Pod>,
    /// The version of the status that was written.
    version: u64,
    at: Instant,
}

/// Writes the status of one pod.
struct PodStatusReporter {
    api: Api<Pod>,
    watched: Store<BoundPod>,
    answer: Option<LastStatusResponse>,
}

impl PodStatusReporter {
    async fn run(mut self, mut changes: watch::Receiver<DesiredStatus>, settled: watch::Sender<u64>) {
        let mut backoff = Backoff::new(RETRY_FIRST, RETRY_MAX);
        loop {
            let wanted = changes.borrow_and_update().clone();
            if let Err(error) = in_time(Box::pin(self.reconcile(&wanted))).await {
                if !matches!(&error, kube::Error::Api(status) if matches!(status.code, 404 | 409)) {
                    warn_once!((), error, pod = wanted.pod.describe(), "cannot send pod status, retrying");
                }
                backoff.wait().await;
                continue;
            }
            backoff.reset();
            settled.send_replace(wanted.version);
            let awaits_echo = self.watched(&wanted).is_some_and(|watched| self.newer_than(&watched).is_some());
            tokio::select! {
                changed = changes.changed() => if changed.is_err() { return },
                () = sleep(ECHO), if awaits_echo => {}
            }
        }
    }

    fn watched(&self, wanted: &DesiredStatus) -> Option<Arc<Pod>> {
        let pod = self.watched.get(wanted.pod.namespace(), wanted.pod.name())?.pod();
        (local_uid(&pod) == wanted.pod.uid()).then_some(pod)
    }

    fn newer_than(&self, watched: &Pod) -> Option<&LastStatusResponse> {
        self.answer.as_ref().filter(|answer| revision(&answer.pod.metadata) > revision(&watched.metadata))
    }

    async fn reconcile(&mut self, wanted: &DesiredStatus) -> kube::Result<()> {
        // The pod is gone or not listed yet. Its arrival wakes this task.
        let Some(watched) = self.watched(wanted) else { return Ok(()) };
        let answer = self.newer_than(&watched).filter(|answer| answer.at.elapsed() < ECHO);
        let observed = answer.map_or(watched, |answer| answer.pod.clone());
        match self.write(&observed, wanted).await {
            Err(kube::Error::Api(status)) if status.code == 409 => {
                let live = self.api.get(wanted.pod.name()).await?;
                self.write(&live, wanted).await
            }
            outcome => outcome,
        }
    }

    async fn write(&mut self, observed: &Pod, wanted: &DesiredStatus) -> kube::Result<()> {
        let written = self.answer.as_ref().filter(|answer| answer.version == wanted.version);
        // The server may store a status in another form. A second write would not change that.
        let is_stored = written.is_some_and(|answer| answer.pod.status == observed.status);
        // A restore has undone the deletion, so the end of the containers is not the end of the pod.
        let is_back = wanted.pod.is_deleting() && !observed.is_deleting();
        if is_stored || is_back || local_uid(observed) != wanted.pod.uid() {
            return Ok(());
        }
        let Some(body) = patch(observed, &wanted.status, jiff::Timestamp::now()) else {
            self.answer.take_if(|answer| revision(&answer.pod.metadata) != revision(&observed.metadata));
            return Ok(());
        };
        if let Some(written) = written {
            tokio::time::sleep_until(written.at + CORRECTION).await;
        }
        let mut pod = self.api.patch_status(observed.name(), &PatchParams::default(), &Patch::Strategic(body)).await?;
        (pod.spec, pod.metadata.managed_fields) = (None, None);
        self.answer = Some(LastStatusResponse { pod: Arc::new(pod), version: wanted.version, at: Instant::now() });
        Ok(())
    }
}

/// Whether the pod no longer exists on the server. A conflict alone may come from another writer.
async fn is_gone(api: &Api<Pod>, pod: &Pod) -> bool {
    match in_time(api.get_metadata_opt(pod.name())).await {
        Ok(Some(there)) => there.metadata.uid.as_deref() != Some(pod.uid()),
        Ok(None) => true,
        Err(_) => false,
    }
}

/// Deletes the Pod object for good, unless it has been replaced. Returns whether it is gone.
pub async fn confirm_deletion(client: &client::Client, pod: &Pod) -> bool {
    let api: Api<Pod> = Api::namespaced(client.clone(), pod.namespace());
    let parameters = DeleteParams {
        grace_period_seconds: Some(0),
        preconditions: Some(Preconditions { uid: Some(pod.uid().to_owned()), resource_version: None }),
        ..DeleteParams::default()
    };
    match in_time(api.delete(pod.name(), &parameters)).await {
        Ok(_) => true,
        Err(kube::Error::Api(status)) if status.code == 404 => true,
        Err(kube::Error::Api(status)) if status.code == 409 && is_gone(&api, pod).await => true,
        Err(error) => {
            warn_once!((), error, pod = pod.describe(), "cannot delete the Pod object, retrying");
            false
        }
    }
}
