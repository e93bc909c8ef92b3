//! Hooks of containers. Each sends a request to a server, whose log proves it.

use anyhow::{Context as _, ensure};
use serde_json::{Value, json};

use crate::Cluster;
use crate::container::{log, with};
use crate::kinds::POD;
use crate::samples::{WEB, pod_spec};
use crate::visitor::{is_ready, server_of};
use crate::wait::eventually;

tests!(hooks: started_by_command, started_by_request, stopped_by_command, stopped_by_request, stopped_by_kill);

/// The hooks of a pod that runs until it is deleted, when `event` is `preStop`.
async fn calls(cluster: &Cluster, event: &str, hook: impl Fn(&str) -> Value) -> anyhow::Result<()> {
    let server = server_of(cluster, "server", "server", &[("http", 8080)]).await?;
    let ip = server.as_str().context("an address")?;
    let container = with(json!({"name": "main", "image": WEB}), json!({"lifecycle": {event: hook(ip)}}));
    let mut spec = pod_spec(container);
    spec["terminationGracePeriodSeconds"] = json!(30);
    let pods = cluster.of(POD);
    pods.create(&json!({"metadata": {"name": "caller"}, "spec": spec})).await?;
    pods.until("caller", "the pod MUST run", is_ready).await?;
    if event == "preStop" {
        pods.delete("caller").await?;
        pods.until_gone("caller").await?;
    }
    eventually(async || {
        let requests = log(cluster, "server").await?;
        ensure!(requests.contains("GET /echo?hook"), "the hook MUST reach the server: {requests}");
        Ok(())
    })
    .await
}

fn command(ip: &str) -> Value {
    let host = if ip.contains(':') { format!("[{ip}]") } else { ip.to_owned() };
    json!({"exec": {"command": ["/web", "get", format!("http://{host}:8080/echo?hook")]}})
}

fn request(ip: &str) -> Value {
    json!({"httpGet": {"host": ip, "port": 8080, "path": "/echo?hook"}})
}

async fn started_by_command(cluster: &Cluster) -> anyhow::Result<()> {
    calls(cluster, "postStart", command).await
}

async fn started_by_request(cluster: &Cluster) -> anyhow::Result<()> {
    calls(cluster, "postStart", request).await
}

async fn stopped_by_command(cluster: &Cluster) -> anyhow::Result<()> {
    calls(cluster, "preStop", command).await
}

async fn stopped_by_request(cluster: &Cluster) -> anyhow::Result<()> {
    calls(cluster, "preStop", request).await
}

/// The hook of a script: a shell that sends the request and then waits a moment.
async fn stopped_by_kill(cluster: &Cluster) -> anyhow::Result<()> {
    calls(cluster, "preStop", |ip| {
        let get = command(ip)["exec"]["command"][2].as_str().unwrap_or_default().to_owned();
        json!({"exec": {"command": ["sh", "-c", format!("/web get '{get}' && sleep 1")]}})
    })
    .await
}
