//! The condition `PodScheduled`.

use std::time::Duration;

use api_fixture::Api;
use tokio::sync::watch;
use tower::ServiceExt as _;

use super::{PODS, add_node, add_pods, as_scheduler, schedule_with, until_bound};

/// Longer than the pod's first backoff.
const SLOW_WRITE: Duration = Duration::from_secs(2);

#[tokio::test(flavor = "multi_thread")]
async fn a_binding_does_not_overtake_the_report_that_no_node_fits() {
    let api = Api::start().await;
    let (begun, mut has_begun) = watch::channel(false);
    let under_way = watch::Sender::new(());
    let (server, writes) = (api.server.service(), under_way.clone());
    let slow = tower::service_fn(move |request: http::Request<kube::client::Body>| {
        let write = request.uri().path().ends_with("/status").then(|| writes.subscribe());
        let (server, begun) = (server.clone(), begun.clone());
        async move {
            if write.is_some() {
                begun.send_replace(true);
                tokio::time::sleep(SLOW_WRITE).await;
            }
            server.oneshot(as_scheduler(request)).await
        }
    });
    schedule_with(&api, client::in_process(slow, "default"));

    add_pods(&api, "late", "", 0..1, "").await;
    has_begun.changed().await.unwrap();
    add_node(&api, "late", "a", 1).await;
    until_bound(&api, "late-single", 1).await;
    under_way.closed().await;

    let pod = api.get(&format!("{PODS}/late-single-0")).await.expect(200);
    assert_eq!(pod["status"]["conditions"][0]["status"], "True");
    api.shutdown.trigger();
}
