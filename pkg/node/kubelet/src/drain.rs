//! Stops the pods when the machine shuts down. Follows `k8s.io/kubernetes/pkg/kubelet/nodeshutdown`.

use std::sync::Arc;
use std::time::{Duration, Instant};

use failover::permit::PermitRecord;
use failover::suspicion::is_shutting_down;
use futures::future::{OptionFuture, join, join_all};
use k8s_openapi::api::core::v1::Node;
use kubelet_base::pod::PodExt as _;
use kubelet_base::reasons::PodFailure;
use tokio_util::sync::CancellationToken;

use crate::kubelet::Kubelet;
use crate::shutdown::{ShutdownGrace, TERMINATED, logind, plan};

const TERMINATED_MESSAGE: &str = "Pod was terminated in response to imminent node shutdown.";
/// How long the last statuses may take to reach the server.
const REPORT_LIMIT: Duration = Duration::from_secs(4);

/// Delays a machine shutdown while pods are stopping. Runs until dropped.
pub async fn follow_logind(kubelet: Arc<Kubelet>) {
    let Some(settings) = kubelet.config.node_shutdown.clone().filter(|settings| settings.logind) else {
        return;
    };
    logind::follow(settings.switch, settings.grace.total, &kubelet.events).await;
}

/// Waits for a shutdown and then stops the pods. Runs until dropped.
pub async fn run(kubelet: Arc<Kubelet>) {
    let Some(settings) = kubelet.config.node_shutdown.clone() else { return };
    loop {
        settings.switch.announced().await;
        tracing::warn!("machine is shutting down; stopping pods");
        drain(&kubelet, settings.grace).await;
        settings.switch.mark_drained();
        settings.switch.cancelled().await;
        kubelet.notify_all();
    }
}

/// Stops all pods, group by group.
pub(crate) async fn drain(kubelet: &Arc<Kubelet>, grace: ShutdownGrace) {
    let begun = Instant::now();
    let pods = kubelet.active_pods("");
    for group in plan::groups(&pods, grace) {
        let ends = group.pods.iter().filter_map(|(uid, grace)| {
            let failure = PodFailure::disruption(TERMINATED, TERMINATED_MESSAGE);
            kubelet.stop_with_machine(uid, failure, *grace);
            kubelet.ended(uid)
        });
        let ends: Vec<_> = ends.collect();
        let all = join_all(ends.iter().map(|end| end.cancelled()));
        if tokio::time::timeout(group.limit, all).await.is_err() {
            let late = ends.iter().filter(|end| !end.is_cancelled()).count();
            tracing::warn!(pods = late, limit = ?group.limit, "some pods did not stop in time");
        }
    }
    let reports = join_all(pods.iter().map(|pod| async move {
        // A pod that has used up its time is being killed now, and fails only afterwards.
        OptionFuture::from(kubelet.ended(pod.uid()).map(CancellationToken::cancelled_owned)).await;
        kubelet.statuses.flush(pod.uid()).await;
    }));
    if tokio::time::timeout(REPORT_LIMIT, join(reports, until_signed_off(kubelet))).await.is_err() {
        tracing::warn!("cannot report the shutdown and the end of all pods, permits and volumes to the server in time");
    }
    let stopped = pods.iter().filter(|pod| kubelet.ended(pod.uid()).is_none_or(|end| end.is_cancelled())).count();
    tracing::info!(pods = stopped, seconds = begun.elapsed().as_secs_f32(), "stopped pods");
}

/// Waits until the Node shows the shutdown, and neither a permit nor a volume. The cluster then takes its silence as planned.
async fn until_signed_off(kubelet: &Kubelet) {
    let Some(informer) = &kubelet.node else { return };
    let has_signed_off = |node: &Node| {
        is_shutting_down(node)
            && PermitRecord::of(&node.metadata).is_none_or(|record| record.pods.is_empty())
            && node.status.as_ref().and_then(|status| status.volumes_in_use.as_ref()).is_none_or(Vec::is_empty)
    };

    let mut changes = informer.subscribe();
    while kubelet.own_node().is_some_and(|node| !has_signed_off(&node)) && changes.next().await.is_some() {}
}
