//! Pods that make room for more important ones.

use api_fixture::{Api, until};
use serde_json::{Value, json};

use super::{PODS, add_node, add_pods, bound, start, until_bound};

/// The names of the pods that are being deleted.
async fn leaving(api: &Api) -> Vec<String> {
    let pods = api.get(PODS).await.expect(200);
    let all = pods["items"].as_array().unwrap().iter();
    let leaving = all.filter(|pod| pod["metadata"]["deletionTimestamp"].is_string());
    leaving.map(|pod| pod["metadata"]["name"].as_str().unwrap().to_owned()).collect()
}

/// Victims may take long to end. Meanwhile, others are scheduled, and no more pods have to leave.
#[tokio::test(flavor = "multi_thread")]
async fn a_pod_waits_for_its_victims_alone() {
    let api = start().await;
    let class = json!({ "metadata": { "name": "high" }, "value": 1000 });
    api.post("/apis/scheduling.k8s.io/v1/priorityclasses", &class).await.expect(201);
    for name in ["a", "b"] {
        add_node(&api, "full", name, 1).await;
    }
    add_pods(&api, "full", "", 0..2, "").await;
    until_bound(&api, "full-single", 2).await;
    // Nothing confirms the end of a pod with a grace period here: there is no kubelet.
    let spec = json!({
        "containers": [{ "name": "c", "image": "i", "resources": { "requests": { "cpu": "1" } } }],
        "nodeSelector": { "case": "full" }, "priorityClassName": "high",
    });
    api.post(PODS, &json!({ "metadata": { "name": "important" }, "spec": spec })).await.expect(201);
    let nominated = |_, pod: &Value| pod["status"]["nominatedNodeName"].as_str().map(str::to_owned);
    let node = until(&api, &format!("{PODS}/important"), nominated).await;
    let is_leaving = |pod: &Value| pod["metadata"]["deletionTimestamp"].is_string();
    until(&api, PODS, |_, pods| pods["items"].as_array()?.iter().any(is_leaving).then_some(())).await;

    add_node(&api, "other", "c", 4).await;
    add_pods(&api, "other", "", 0..4, "").await;
    until_bound(&api, "other-single", 4).await;
    // These events wake the pod.
    for name in ["other-single-0", "other-single-1"] {
        api.delete(&format!("{PODS}/{name}?gracePeriodSeconds=0")).await.expect(200);
    }
    add_pods(&api, "other", "", 4..6, "").await;
    until_bound(&api, "other-single", 4).await;
    let victims = leaving(&api).await;
    assert_eq!((victims.len(), bound(&api, "important").await), (1, 0), "{victims:?}");

    api.delete(&format!("{PODS}/{}?gracePeriodSeconds=0", victims[0])).await.expect(200);
    until_bound(&api, "important", 1).await;
    let pod: Value = api.get(&format!("{PODS}/important")).await.expect(200);
    assert_eq!(pod["spec"]["nodeName"], node.as_str());
    assert!(leaving(&api).await.is_empty(), "one victim was enough");
    api.shutdown.trigger();
}

#[tokio::test(flavor = "multi_thread")]
async fn the_room_of_a_deleted_nominee_goes_to_a_waiting_pod() {
    let api = start().await;
    add_node(&api, "kept", "a", 1).await;
    let containers = json!([{ "name": "c", "image": "i", "resources": { "requests": { "cpu": "1" } } }]);
    let spec = json!({ "containers": containers, "schedulingGates": [{ "name": "wait" }] });
    api.post(PODS, &json!({ "metadata": { "name": "nominee" }, "spec": spec })).await.expect(201);
    let nomination = json!({ "status": { "nominatedNodeName": "kept-a" } });
    api.merge(&format!("{PODS}/nominee/status"), &nomination).await.expect(200);

    add_pods(&api, "kept", "", 0..1, "").await;
    let lacks_room = |_, pod: &Value| pod["status"]["conditions"][0]["message"].as_str()?.find("Insufficient cpu");
    until(&api, &format!("{PODS}/kept-single-0"), lacks_room).await;

    api.delete(&format!("{PODS}/nominee")).await.expect(200);
    until_bound(&api, "kept-single", 1).await;
    api.shutdown.trigger();
}
