//! The scheduler with a real API server.

mod conditions;
mod decisions;
mod gangs;
mod memory;
mod preemption;
mod spares;

use std::sync::Arc;

use api_fixture::Api;
use apimachinery::UserInfo;
use client::election::ElectionTimings;
use serde_json::{Value, json};
use testkit::ensure;
use tower::ServiceExt as _;

const PODS: &str = "/api/v1/namespaces/default/pods";

/// A server that knows PodGroups, with a scheduler.
async fn start() -> Api {
    let api = Api::unstarted_with(|_| {}, &["scheduling.k8s.io/v1beta1".to_owned()]).await;
    api.server.start().await.unwrap();
    let account = json!({ "metadata": { "name": "default" } });
    api.post("/api/v1/namespaces/default/serviceaccounts", &account).await.expect(201);
    schedule(&api);
    api
}

fn schedule(api: &Api) {
    schedule_with(api, client::in_process(api.server.service().map_request(as_scheduler), "default"));
}

fn as_scheduler(mut request: http::Request<kube::client::Body>) -> http::Request<kube::client::Body> {
    request.extensions_mut().insert(Arc::new(UserInfo::new("system:kube-scheduler", [])));
    request
}

fn schedule_with(api: &Api, client: client::Client) {
    let config = scheduler::Config {
        client,
        identity: "test".to_owned(),
        timings: ElectionTimings::default(),
        configuration: Arc::default(),
    };
    api.shutdown.spawn(scheduler::run(config, api.shutdown.clone()));
}

/// A node for the pods of one test case.
async fn add_node(api: &Api, case: &str, name: &str, cpu: u32) {
    let capacity = json!({ "cpu": cpu.to_string(), "memory": "64Gi", "pods": "110" });
    let status = json!({ "capacity": capacity, "allocatable": capacity });
    let metadata = json!({ "name": format!("{case}-{name}"), "labels": { "case": case } });
    api.post("/api/v1/nodes", &json!({ "metadata": metadata, "status": status })).await.expect(201);
    // New nodes have a taint until a controller finds them ready.
    let path = format!("/api/v1/nodes/{case}-{name}");
    api.merge(&path, &json!({ "spec": { "taints": null } })).await.expect(200);
}

/// Adds pods of one core each.
async fn add_pods(api: &Api, case: &str, group: &str, numbers: std::ops::Range<usize>, priority: &str) {
    for number in numbers {
        let containers = json!([{ "name": "c", "image": "i", "resources": { "requests": { "cpu": "1" } } }]);
        let mut spec = json!({
            "containers": containers, "nodeSelector": { "case": case }, "priorityClassName": priority,
            "terminationGracePeriodSeconds": if case == "full" { 30 } else { 0 },
        });
        if !group.is_empty() {
            spec["schedulingGroup"] = json!({ "podGroupName": group });
        }
        let name = if group.is_empty() { format!("{case}-single-{number}") } else { format!("{group}-{number}") };
        api.post(PODS, &json!({ "metadata": { "name": name }, "spec": spec })).await.expect(201);
    }
}

/// The number of a group's pods that have a node.
async fn bound(api: &Api, prefix: &str) -> usize {
    let pods = api.get(PODS).await.expect(200);
    let is_bound = |pod: &&Value| {
        pod["metadata"]["name"].as_str().unwrap().starts_with(prefix) && pod["spec"]["nodeName"].is_string()
    };
    pods["items"].as_array().unwrap().iter().filter(is_bound).count()
}

async fn until_bound(api: &Api, prefix: &str, count: usize) {
    let enough = async || {
        let bound = bound(api, prefix).await;
        ensure!(bound >= count, "{prefix} has {bound} pods with a node, not {count}");
        Ok(())
    };
    api.wait_on(&[PODS]).await.until(enough).await.unwrap();
    assert_eq!(bound(api, prefix).await, count, "{prefix}");
}
