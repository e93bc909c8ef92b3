//! Web servers, and a pod that sends them requests on behalf of a test.

use std::collections::BTreeSet;

use anyhow::ensure;
use serde_json::{Value, json};

use crate::Cluster;
use crate::kinds::{DEPLOYMENT, NODE, POD, SERVICE};
use crate::must::is_refusal;
use crate::samples::{WEB, pod_spec, push};
use crate::wait::eventually;

/// Consecutive responses of one pod that count as session affinity. Without it, chance gives them about once in 3^14.
const CONSECUTIVE: usize = 15;

/// A container that serves HTTP and UDP on `port`, and is ready when it does.
pub fn web_container(name: &str, port: u16) -> Value {
    json!({
        "name": name, "image": WEB, "env": [{"name": "WEB_LISTEN", "value": port.to_string()}],
        "ports": [{"name": name, "containerPort": port}],
        "readinessProbe": {"httpGet": {"path": "/readyz", "port": port}, "periodSeconds": 1, "timeoutSeconds": 30},
    })
}

/// Starts web servers on port 8080 with the label `app`, and returns the names of their pods once they are ready.
pub async fn servers(cluster: &Cluster, app: &str, replicas: u32) -> anyhow::Result<BTreeSet<String>> {
    let labels = json!({"app": app});
    let template = json!({"metadata": {"labels": labels}, "spec": pod_spec(web_container("http", 8080))});
    let spec = json!({"replicas": replicas, "selector": {"matchLabels": labels}, "template": template});
    let deployments = cluster.of(DEPLOYMENT);
    deployments.create(&json!({"metadata": {"name": app}, "spec": spec})).await?;
    deployments.until(app, "the servers MUST be ready", |d| d["status"]["readyReplicas"] == replicas).await?;
    let pods = cluster.of(POD).until_count(&format!("app={app}"), replicas as usize).await?;
    Ok(pods.iter().filter_map(|pod| pod["metadata"]["name"].as_str().map(str::to_owned)).collect())
}

/// Creates a Service for the pods with the label `app`, or without a selector if that is empty.
pub async fn service(cluster: &Cluster, name: &str, app: &str, mut spec: Value) -> anyhow::Result<Value> {
    if !app.is_empty() {
        spec["selector"] = json!({"app": app});
    }
    cluster.of(SERVICE).create(&json!({"metadata": {"name": name}, "spec": spec})).await
}

/// The port of a Service in front of [`servers`].
pub fn http_port() -> Value {
    json!([{"port": 80, "targetPort": 8080}])
}

pub struct Visitor<'a> {
    cluster: &'a Cluster,
    /// The path of the pod's proxy endpoint.
    proxy: String,
}

impl<'a> Visitor<'a> {
    pub async fn start(cluster: &'a Cluster) -> anyhow::Result<Self> {
        Self::start_as(cluster, 8080, pod_spec(web_container("visitor", 8080))).await
    }

    /// Starts a visitor on the first node's own network, where `port` must be free.
    pub async fn start_on_node(cluster: &'a Cluster, port: u16) -> anyhow::Result<Self> {
        let mut spec = pod_spec(web_container("visitor", port));
        spec["hostNetwork"] = json!(true);
        spec["nodeName"] = cluster.of(NODE).items("").await?[0]["metadata"]["name"].take();
        Self::start_as(cluster, port, spec).await
    }

    async fn start_as(cluster: &'a Cluster, port: u16, spec: Value) -> anyhow::Result<Self> {
        let pods = cluster.of(POD);
        pods.create(&json!({"metadata": {"name": "visitor"}, "spec": spec})).await?;
        pods.until("visitor", "the visitor MUST be ready", is_ready).await?;
        Ok(Self { cluster, proxy: format!("{}/visitor:{port}/proxy", pods.path()) })
    }

    /// Requests an `http://` URL and returns the body of a successful response.
    pub async fn get(&self, url: &str) -> anyhow::Result<String> {
        let text = self.cluster.text("GET", &format!("{}/get?{url}", self.proxy), "").await?;
        Ok(text.trim().to_owned())
    }

    /// Sends a datagram to `host:port` and returns the name of the pod that replied.
    pub async fn send(&self, address: &str) -> anyhow::Result<String> {
        let text = self.cluster.text("GET", &format!("{}/udp?{address}", self.proxy), "").await?;
        Ok(text.split(' ').next().unwrap_or_default().to_owned())
    }

    /// Repeats a request until each of `pods` has responded.
    pub async fn meets_all(&self, url: &str, pods: &BTreeSet<String>) -> anyhow::Result<()> {
        let mut met = BTreeSet::new();
        eventually(async || {
            for _ in 0..CONSECUTIVE {
                if met != *pods {
                    met.insert(self.get(url).await?);
                }
            }
            ensure!(met == *pods, "{url} MUST lead to each of {pods:?}; only {met:?} responded");
            Ok(())
        })
        .await
    }

    /// Waits until all requests lead to the same pod.
    pub async fn meets_one(&self, url: &str) -> anyhow::Result<()> {
        eventually(async || {
            let first = self.get(url).await?;
            for _ in 1..CONSECUTIVE {
                let next = self.get(url).await?;
                ensure!(next == first, "{url} MUST always lead to the same pod, not to {first} and {next}");
            }
            Ok(())
        })
        .await
    }

    /// Waits until a connection fails.
    pub async fn is_refused(&self, ask: impl AsyncFn(&Self) -> anyhow::Result<String>) -> anyhow::Result<()> {
        eventually(async || match ask(self).await {
            // The visitor answers with this code. Other errors are those of the way to it.
            Err(error) if is_refusal(&error, 502) => Ok(()),
            Err(error) => Err(error),
            Ok(reply) => anyhow::bail!("the connection MUST fail, but {reply:?} came back"),
        })
        .await
    }
}

pub fn is_ready(pod: &Value) -> bool {
    let conditions = pod["status"]["conditions"].as_array();
    conditions.is_some_and(|all| all.iter().any(|c| c["type"] == "Ready" && c["status"] == "True"))
}

/// Starts one web server for each port, in one pod with the label `app`, and returns its address.
pub async fn server_of(cluster: &Cluster, name: &str, app: &str, ports: &[(&str, u16)]) -> anyhow::Result<Value> {
    let mut spec = pod_spec(json!({}));
    spec["containers"] = json!([]);
    for (name, port) in ports {
        push(&mut spec["containers"], web_container(name, *port));
    }
    let pods = cluster.of(POD);
    pods.create(&json!({"metadata": {"name": name, "labels": {"app": app}}, "spec": spec})).await?;
    let pod = pods.until(name, "the server MUST be ready", is_ready).await?;
    Ok(pod["status"]["podIP"].clone())
}
