//! `/runningpods`: the pods that the runtime really runs, whatever the API says.

use std::collections::BTreeMap;

use axum::response::Response;
use cri::{RuntimeService, v1};
use http::StatusCode;
use kubelet_base::names;
use serde_json::{Value, json};

use super::responses::text;

pub async fn serve(runtime: &dyn RuntimeService) -> Response {
    match tokio::try_join!(runtime.list_pod_sandboxes(None), runtime.list_containers(None)) {
        Ok((sandboxes, containers)) => super::responses::json(&list(&sandboxes, &containers)),
        Err(error) => text(StatusCode::INTERNAL_SERVER_ERROR, &error.to_string()),
    }
}

/// The uid, namespace and name of the pod, unless another program made the sandbox or container.
fn pod_of(labels: &BTreeMap<String, String>) -> Option<[&String; 3]> {
    Some([labels.get(names::POD_UID)?, labels.get(names::POD_NAMESPACE)?, labels.get(names::POD_NAME)?])
}

fn list(sandboxes: &[v1::PodSandbox], containers: &[v1::Container]) -> Value {
    let ready = sandboxes.iter().filter(|sandbox| sandbox.state() == v1::PodSandboxState::SandboxReady);
    let mut pods: BTreeMap<_, _> = ready.filter_map(|sandbox| Some((pod_of(&sandbox.labels)?, Vec::new()))).collect();
    for container in containers.iter().filter(|container| container.state() == v1::ContainerState::ContainerRunning) {
        let Some(pod) = pod_of(&container.labels) else { continue };
        let image = container.image.as_ref().map(|image| &image.image);
        pods.entry(pod).or_default().push(json!({"name": container.labels.get(names::CONTAINER_NAME), "image": image}));
    }
    let pod = |([uid, namespace, name], containers): ([&String; 3], Vec<Value>)| json!({"metadata": {"name": name, "namespace": namespace, "uid": uid}, "spec": {"containers": containers}});
    let items: Vec<_> = pods.into_iter().map(pod).collect();
    json!({"kind": "PodList", "apiVersion": "v1", "metadata": {}, "items": items})
}
