//! Checks that the loops work: a new pod gets a node, and a new Deployment gets a ReplicaSet.

use std::time::{Duration, Instant};

use anyhow::Context as _;
use hyper::Method;
use serde_json::{Value, json};
use testkit::Wait;
use tokio::time::sleep;

use crate::caller::{Answer, Caller};

const PODS: &str = "/api/v1/namespaces/default/pods";
const DEPLOYMENTS: &str = "/apis/apps/v1/namespaces/default/deployments";
const REPLICA_SETS: &str = "/apis/apps/v1/namespaces/default/replicasets";
const LEASES: &str = "/apis/coordination.k8s.io/v1/namespaces/kube-system/leases";
const AGAIN: Duration = Duration::from_millis(20);

/// Returns the time from `begun` until a new pod has a node and a new Deployment a ReplicaSet, or `None` if that
/// exceeds the limit.
pub async fn loops(mut caller: Caller, name: String, begun: Instant, limit: Duration) -> [Option<Duration>; 2] {
    let labels = json!({ "app": name });
    let container = json!([{ "name": "main", "image": "coracle.invalid/web:v1" }]);
    let spec = json!({ "terminationGracePeriodSeconds": 0, "containers": container });
    let pod =
        json!({ "apiVersion": "v1", "kind": "Pod", "metadata": { "name": name, "labels": labels }, "spec": spec });
    let template = json!({ "metadata": { "labels": labels }, "spec": spec });
    // The ReplicaSet is enough proof, so the Deployment has no pods.
    let spec = json!({ "replicas": 0, "selector": { "matchLabels": labels }, "template": template });
    let deployment =
        json!({ "apiVersion": "apps/v1", "kind": "Deployment", "metadata": { "name": name }, "spec": spec });
    let until = begun + limit;
    create(&mut caller, PODS, &pod, until).await;
    create(&mut caller, DEPLOYMENTS, &deployment, until).await;
    let mut times = [None; 2];
    while times.contains(&None) && Instant::now() < until {
        if times[0].is_none() {
            let pod = caller.ask(Method::GET, &format!("{PODS}/{name}"), "").await.unwrap_or_default();
            times[0] = pod["spec"]["nodeName"].is_string().then(|| begun.elapsed());
        }
        if times[1].is_none() {
            let sets = caller.ask(Method::GET, &format!("{REPLICA_SETS}?labelSelector=app%3D{name}"), "").await;
            let any = sets.is_some_and(|sets| sets["items"].as_array().is_some_and(|items| !items.is_empty()));
            times[1] = any.then(|| begun.elapsed());
        }
        sleep(AGAIN).await;
    }
    caller.ask(Method::DELETE, &format!("{PODS}/{name}"), r#"{"gracePeriodSeconds":0}"#).await;
    caller.ask(Method::DELETE, &format!("{DEPLOYMENTS}/{name}"), r#"{"propagationPolicy":"Background"}"#).await;
    times
}

/// Creates an object, with retries.
async fn create(caller: &mut Caller, path: &str, object: &Value, until: Instant) {
    let body = object.to_string();
    while Instant::now() < until {
        for server in 0..caller.servers() {
            // An earlier attempt without a response may have created it.
            if let Answer::Said(201 | 409, _) = caller.call(server, Method::POST, path, body.clone()).await {
                return;
            }
        }
        sleep(AGAIN).await;
    }
}

/// Returns the names of the servers that hold the Leases of the scheduler and the controllers.
pub async fn holders(caller: &mut Caller) -> [Option<String>; 2] {
    let mut holders = [None, None];
    for (at, lease) in ["kube-scheduler", "kube-controller-manager"].iter().enumerate() {
        let lease = caller.ask(Method::GET, &format!("{LEASES}/{lease}"), "").await.unwrap_or_default();
        let identity = lease["spec"]["holderIdentity"].as_str().unwrap_or_default();
        holders[at] = identity.split('_').next().filter(|name| !name.is_empty()).map(str::to_owned);
    }
    holders
}

/// Creates pods that must not be disturbed and waits until they run.
pub async fn pods(caller: &mut Caller) -> anyhow::Result<Vec<String>> {
    let labels = json!({ "app": "stay" });
    let container = json!([{ "name": "main", "image": "coracle.invalid/web:v1" }]);
    let template = json!({ "metadata": { "labels": labels }, "spec": { "containers": container } });
    let spec = json!({ "replicas": 3, "selector": { "matchLabels": labels }, "template": template });
    let deployment =
        json!({ "apiVersion": "apps/v1", "kind": "Deployment", "metadata": { "name": "stay" }, "spec": spec });
    caller.ask(Method::POST, DEPLOYMENTS, &deployment.to_string()).await.context("a Deployment")?;
    let check = async || {
        let running = containers(caller).await;
        let runs = |line: &String| line.contains("containerd://") && line.contains("true");
        anyhow::ensure!(running.len() == 3 && running.iter().all(runs), "pods do not run: {running:?}");
        Ok(running)
    };
    Wait::polling().until(check).await
}

/// Returns the names, containers, restarts and readiness of these pods.
pub async fn containers(caller: &mut Caller) -> Vec<String> {
    let list = caller.ask(Method::GET, &format!("{PODS}?labelSelector=app%3Dstay"), "").await.unwrap_or_default();
    let mut lines: Vec<String> = list["items"]
        .as_array()
        .into_iter()
        .flatten()
        .map(|pod| {
            let status = &pod["status"]["containerStatuses"][0];
            let name = pod["metadata"]["name"].as_str().unwrap_or_default();
            let id = status["containerID"].as_str().unwrap_or_default();
            format!("{name} {id} {} {}", status["restartCount"], status["ready"])
        })
        .collect();
    lines.sort();
    lines
}
