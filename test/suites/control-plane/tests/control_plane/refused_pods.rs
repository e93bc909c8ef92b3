//! Workloads whose pods a node refuses. The tests write what a kubelet would.

use api_fixture::{Api, until};
use serde_json::{Value, json};

use crate::running::start;
use crate::workloads::{CORE, SETS, workload};

/// Their delays add up to minutes, so a workload that backs off has said so long before.
const REFUSALS_MAX: usize = 9;

fn items(list: &Value) -> &[Value] {
    list["items"].as_array().map_or(&[], Vec::as_slice)
}

async fn until_pending(api: &Api) -> Value {
    let pending = |_, list: &Value| items(list).iter().find(|pod| pod["status"]["phase"] == "Pending").cloned();
    until(api, &format!("{CORE}/pods"), pending).await
}

async fn backs_off(collection: &str, mut spec: Value) {
    let (api, shutdown) = start().await;
    api.post("/api/v1/nodes", &json!({ "metadata": { "name": "a" } })).await.expect(201);
    spec["template"]["spec"]["nodeName"] = "a".into();
    api.post(collection, &json!({ "metadata": { "name": "web" }, "spec": spec })).await.expect(201);

    let refusing = async {
        for _ in 0..REFUSALS_MAX {
            let pod = until_pending(&api).await;
            let path = format!("{CORE}/pods/{}/status", pod["metadata"]["name"].as_str().unwrap());
            api.merge(&path, &json!({ "status": { "phase": "Failed", "reason": "OutOfcpu" } })).await.expect(200);
        }
    };
    let events = format!("{CORE}/events");
    let told = until(&api, &events, |_, list| items(list).iter().any(|it| it["reason"] == "BackOff").then_some(()));
    tokio::select! {
        () = refusing => panic!("each refused pod was replaced without a word"),
        () = told => {}
    }

    // The delay ends by itself, and the refused pods go.
    until_pending(&api).await;
    until(&api, &format!("{CORE}/pods"), |_, list| (items(list).len() == 1).then_some(())).await;
    shutdown.trigger();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_replica_set_backs_off() {
    backs_off(&format!("{SETS}/replicasets"), workload(1)).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_stateful_set_backs_off() {
    backs_off(&format!("{SETS}/statefulsets"), workload(1)).await;
}
