//! The condition `PodScheduled`.

use std::time::Duration;

use api_fixture::Api;
use serde_json::Value;
use tokio::sync::watch;
use tower::ServiceExt as _;

use super::{PODS, add_node, add_pods, as_scheduler, schedule_with, until_bound};

/// Longer than the pod's first backoff.
const SLOW_WRITE: Duration = Duration::from_secs(2);

/// The scheduler's writes of a status.
#[derive(Default)]
struct StatusWrites {
    begun: usize,
    ended: usize,
}

/// Adds a pod to a cluster without nodes. Returns while the scheduler's slow report about it is under way.
async fn report_slowly(api: &Api) -> watch::Receiver<StatusWrites> {
    let (counts, mut writes) = watch::channel(StatusWrites::default());
    let server = api.server.service();
    let slow = tower::service_fn(move |request: http::Request<kube::client::Body>| {
        let (server, counts) = (server.clone(), counts.clone());
        async move {
            if !request.uri().path().ends_with("/status") {
                return server.oneshot(as_scheduler(request)).await;
            }

            let is_first = counts.borrow().begun == 0;
            counts.send_modify(|writes| writes.begun += 1);
            if is_first {
                tokio::time::sleep(SLOW_WRITE).await;
            }
            let response = server.oneshot(as_scheduler(request)).await;
            counts.send_modify(|writes| writes.ended += 1);
            response
        }
    });
    schedule_with(api, client::in_process(slow, "default"));

    add_pods(api, "late", "", 0..1, "").await;
    writes.changed().await.unwrap();
    writes
}

async fn condition(api: &Api) -> Value {
    api.get(&format!("{PODS}/late-single-0")).await.expect(200)["status"]["conditions"][0].clone()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_binding_does_not_overtake_the_report_that_no_node_fits() {
    let api = Api::start().await;
    let mut writes = report_slowly(&api).await;

    add_node(&api, "late", "a", 1).await;
    until_bound(&api, "late-single", 1).await;
    writes.wait_for(|writes| writes.ended == writes.begun).await.unwrap();

    assert_eq!(condition(&api).await["status"], "True");
    api.shutdown.trigger();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_report_does_not_overtake_an_earlier_one() {
    let api = Api::start().await;
    let mut writes = report_slowly(&api).await;

    add_node(&api, "other", "a", 1).await;
    writes.wait_for(|writes| writes.ended >= 2 && writes.ended == writes.begun).await.unwrap();

    let condition = condition(&api).await;
    assert!(condition["message"].as_str().unwrap().starts_with("0/1 nodes"), "{condition}");
    api.shutdown.trigger();
}
