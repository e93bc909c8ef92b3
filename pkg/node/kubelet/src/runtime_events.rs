//! Forwards the runtime's events to the workers of the affected pods.

use std::sync::Arc;
use std::time::Duration;

use component_base::backoff::Backoff;
use component_base::task;
use cri::{EventKind, RuntimeService};
use futures::StreamExt as _;
use kubelet_base::warn_once;

use crate::kubelet::Kubelet;
use crate::pleg::RuntimeProcess;

/// containerd reports an exit before its CRI plugin has recorded it, sometimes long before on a busy machine. So ask
/// again until the exit is visible, because the event is sent only once.
const SETTLE_FIRST: Duration = Duration::from_millis(5);
const SETTLE_STEP_MAX: Duration = Duration::from_secs(1);
const SETTLE_MAX: Duration = Duration::from_secs(120);
/// The delay before subscribing again after the stream broke.
const RESUBSCRIBE: Duration = Duration::from_secs(1);
/// An exit from just before a subscription has no event, and may not be visible yet. So all pods are checked again after
/// each of these pauses.
const RECHECKS: [Duration; 3] = [Duration::from_secs(2), Duration::from_secs(8), Duration::from_secs(30)];

/// Follows the runtime's events until shutdown.
pub async fn run(kubelet: Arc<Kubelet>) {
    loop {
        match kubelet.runtime.events().await {
            Ok(events) => tokio::select! {
                biased;
                () = catch_up(&kubelet) => {}
                () = follow(&kubelet, events) => {}
            },
            Err(error) => warn_once!((), error, "cannot receive events from the container runtime, retrying"),
        }
        tokio::time::sleep(RESUBSCRIBE).await;
    }
}

/// Finds the exits from before a subscription. Never ends.
async fn catch_up(kubelet: &Kubelet) {
    let check = || {
        kubelet.pleg.report_exit(None);
        kubelet.notify_all();
    };
    check();
    for pause in RECHECKS {
        tokio::time::sleep(pause).await;
        check();
    }
    std::future::pending().await
}

/// Ends with the stream.
async fn follow(kubelet: &Arc<Kubelet>, mut events: cri::EventStream) {
    while let Some(event) = events.next().await {
        match event {
            Ok(event) => {
                let kubelet = kubelet.clone();
                task::spawn(async move { deliver(&kubelet, &event).await });
            }
            Err(error) => return warn_once!((), error, "runtime closed the event stream; subscribing again"),
        }
    }
}

async fn deliver(kubelet: &Kubelet, event: &cri::ContainerEvent) {
    if !matches!(event.kind, EventKind::Exited | EventKind::OutOfMemory) {
        // All other events result from our own calls, whose results are read anyway.
        return;
    }
    let uid = match kubelet.pleg.look_up(&*kubelet.runtime, &event.container_id).await {
        Ok(Some(uid)) => uid,
        Ok(None) => return,
        Err(error) => {
            // The pod cannot be determined now, and the event is not repeated.
            tracing::warn!(container = event.container_id, %error, "cannot determine the pod of an exited container");
            return kubelet.notify_all();
        }
    };
    if event.kind == EventKind::Exited {
        kubelet.pleg.note_exit(&event.container_id);
        settle(&*kubelet.runtime, &event.container_id).await;
        kubelet.pleg.report_exit(Some(event.container_id.clone()));
    }
    kubelet.notify(&uid);
}

/// Waits until the runtime itself shows the exit. A short-lived container may exit before its start is recorded.
async fn settle(runtime: &dyn RuntimeService, id: &str) {
    let started = tokio::time::Instant::now();
    let mut backoff = Backoff::new(SETTLE_FIRST, SETTLE_STEP_MAX);
    while started.elapsed() < SETTLE_MAX && !has_ended(runtime, id).await {
        backoff.wait().await;
    }
}

/// Also true if the runtime does not answer; the pod's worker will find out why.
async fn has_ended(runtime: &dyn RuntimeService, id: &str) -> bool {
    RuntimeProcess::find(runtime, id).await.ok().flatten().is_none_or(|found| found.has_ended)
}

/// Checks all pods periodically, in case events were missed, and removes leftovers of deleted pods.
pub async fn relist(kubelet: Arc<Kubelet>) {
    let mut ticks = tokio::time::interval(kubelet.config.timings.relist);
    ticks.tick().await;
    loop {
        ticks.tick().await;
        kubelet.notify_all();
        crate::gc::remove_orphans(&kubelet).await;
    }
}

#[cfg(test)]
mod tests {
    use cri::fake::Fake;
    use cri::v1;

    use super::*;

    /// A sandbox with a container that is not started yet.
    async fn created(fake: &Fake) -> String {
        let metadata = v1::PodSandboxMetadata { name: "p".into(), uid: "u".into(), ..Default::default() };
        let sandbox = v1::PodSandboxConfig { metadata: Some(metadata), ..Default::default() };
        let id = fake.run_pod_sandbox(sandbox.clone(), "").await.expect("a sandbox");
        fake.add_image("busybox:1");
        let container = v1::ContainerConfig {
            metadata: Some(v1::ContainerMetadata { name: "a".into(), attempt: 0 }),
            image: Some(v1::ImageSpec { image: "busybox:1".into(), ..Default::default() }),
            ..Default::default()
        };
        fake.create_container(&id, container, sandbox).await.expect("a container")
    }

    #[tokio::test(start_paused = true)]
    async fn an_exit_counts_when_the_runtime_has_noted_it() {
        let fake = Arc::new(Fake::new());
        let id = created(&fake).await;
        let settling = tokio::spawn({
            let fake = fake.clone();
            let id = id.clone();
            async move { settle(&*fake, &id).await }
        });
        tokio::time::sleep(Duration::from_secs(30)).await;
        assert!(!settling.is_finished(), "its start is not noted yet");
        fake.start_container(&id).await.expect("it starts");
        tokio::time::sleep(Duration::from_secs(30)).await;
        assert!(!settling.is_finished(), "it is still shown as running");
        fake.note_exit(&id, 1);
        tokio::time::timeout(2 * SETTLE_STEP_MAX, settling).await.expect("in time").expect("no panic");
    }
}
