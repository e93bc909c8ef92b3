//! Spare pods. No node here has a taint, as when the watch of nodes lags behind the watch of pods.

use api_fixture::{Api, until};
use serde_json::{Value, json};

use super::{PODS, add_node, start, until_bound};

/// Creates a pod, and returns its node or the reason why it has none.
async fn place(api: &Api, metadata: Value) -> String {
    let name = metadata["name"].as_str().unwrap();
    let spec = json!({ "containers": [{ "name": "c", "image": "i" }] });
    api.post(PODS, &json!({ "metadata": metadata, "spec": spec })).await.expect(201);
    until(api, &format!("{PODS}/{name}"), |_, pod| {
        pod["spec"]["nodeName"].as_str().or(pod["status"]["conditions"][0]["message"].as_str()).map(str::to_owned)
    })
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_spare_waits_for_another_node_or_for_the_deletion_of_its_original() {
    let api = start().await;
    let spare = |name: &str| json!({ "name": name, "annotations": { "coracle.io/spare-for": "original" } });
    add_node(&api, "node", "a", 4).await;
    place(&api, json!({ "name": "original" })).await;
    until_bound(&api, "original", 1).await;

    let first = place(&api, spare("spare-1")).await;
    assert!(first.starts_with("0/1 nodes are available: 1 node(s) had a pod that this spare replaces."), "{first}");
    add_node(&api, "node", "b", 4).await;
    until_bound(&api, "spare", 1).await;

    let second = place(&api, spare("spare-2")).await;
    assert!(second.starts_with("0/2 nodes are available: 2 node(s) had a pod that this spare replaces."), "{second}");
    // Without a kubelet, the pod stays Terminating.
    api.delete(&format!("{PODS}/original")).await.expect(200);
    until_bound(&api, "spare", 2).await;
    api.shutdown.trigger();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_spare_preempts_only_after_the_deletion_of_its_original() {
    let api = start().await;
    let class = json!({ "metadata": { "name": "high" }, "value": 10 });
    api.post("/apis/scheduling.k8s.io/v1/priorityclasses", &class).await.expect(201);
    let containers = json!([{ "name": "c", "image": "i", "resources": { "requests": { "cpu": "1" } } }]);
    for (name, node) in [("original", "a"), ("bystander", "b")] {
        add_node(&api, "node", node, 1).await;
        let spec = json!({ "nodeName": format!("node-{node}"), "containers": containers });
        api.post(PODS, &json!({ "metadata": { "name": name }, "spec": spec })).await.expect(201);
    }
    let taint = json!({ "key": "lost", "effect": "NoSchedule" });
    api.merge("/api/v1/nodes/node-a", &json!({ "spec": { "taints": [taint] } })).await.expect(200);

    let metadata = json!({ "name": "spare", "annotations": { "coracle.io/spare-for": "original" } });
    let spec = json!({ "priorityClassName": "high", "containers": containers });
    api.post(PODS, &json!({ "metadata": metadata, "spec": spec })).await.expect(201);
    until(&api, &format!("{PODS}/spare"), |_, pod| {
        let message = pod["status"]["conditions"][0]["message"].as_str()?;
        (message.contains("Insufficient cpu") && message.contains("not eligible until the original")).then_some(())
    })
    .await;

    api.delete(&format!("{PODS}/original")).await.expect(200);
    until(&api, &format!("{PODS}/bystander"), |_, pod| pod["metadata"]["deletionTimestamp"].as_str().map(drop)).await;
    api.shutdown.trigger();
}
