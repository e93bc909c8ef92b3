//! Waits until pods can run on a cluster that has just been started. It also looks for nodes that end, which no watch reports.

use std::time::{Duration, Instant};

use anyhow::{Context as _, bail, ensure};
use apimachinery::tree::json;
use client::{Api, Cached as _, Client};
use component_base::durable;
use jiff::Timestamp;
use k8s_openapi::api::coordination::v1::Lease;
use k8s_openapi::api::core::v1::{ConfigMap, Node, ServiceAccount};
use kube::api::{Patch, PatchParams};

use crate::Progress;
use crate::control::{self, NodeRequest};
use crate::record::{API_PORT, DevCluster, DevNode};

const PAUSE: Duration = Duration::from_millis(40);
/// For the first process of a node, for one request, and for the whole start.
const INIT_LIMIT: Duration = Duration::from_secs(30);
const REQUEST_LIMIT: Duration = Duration::from_secs(15);
const START_LIMIT: Duration = Duration::from_secs(300);
/// The first process of a node begins its last line like this.
const ENDED: &str = "error: ";

/// `started` are the nodes that were switched on at `begun`. Their Nodes may still be Ready from their last run.
pub(crate) async fn wait(
    cluster: &DevCluster,
    started: &[DevNode],
    begun: Timestamp,
    progress: Progress<'_>,
) -> anyhow::Result<()> {
    wait_until_on(cluster, started).await?;
    progress("waiting for the API server");
    let client = until(cluster, async || connect(cluster).await).await?;
    for node in cluster.nodes() {
        progress(&format!("waiting for {}", node.name));
        let since = started.iter().any(|own| own.name == node.name).then_some(begun);
        until(cluster, async || is_ready(&client, &node.name, since).await).await?;
    }
    until(cluster, async || {
        Api::<ServiceAccount>::namespaced(client.clone(), "default").get("default").unread().await?;
        Api::<ConfigMap>::namespaced(client.clone(), "default").get("kube-root-ca.crt").unread().await?;
        announce_registry(&client, cluster.registry_port).await
    })
    .await
}

pub(crate) async fn wait_until_on(cluster: &DevCluster, nodes: &[DevNode]) -> anyhow::Result<()> {
    let deadline = Instant::now() + INIT_LIMIT;
    for node in nodes {
        while !cluster.is_on(node).await {
            let tail = cluster.log_tail(&node.name);
            let has_ended = tail.lines().any(|line| line.starts_with(ENDED));
            ensure!(!has_ended && Instant::now() < deadline, "{} did not start. Its log ends:\n{tail}", node.name);
            tokio::time::sleep(PAUSE).await;
        }
    }
    Ok(())
}

/// Repeats `attempt` while all nodes run.
async fn until<T>(cluster: &DevCluster, attempt: impl AsyncFn() -> anyhow::Result<T>) -> anyhow::Result<T> {
    let deadline = Instant::now() + START_LIMIT;
    loop {
        let error = match tokio::time::timeout(REQUEST_LIMIT, attempt()).await.map_err(Into::into).flatten() {
            Ok(value) => return Ok(value),
            Err(error) => error,
        };
        if let Some(ended) = cluster.nodes_by_power().await.1.first() {
            bail!("{} has ended. Its log ends:\n{}", ended.name, cluster.log_tail(&ended.name));
        }
        let tail = || cluster.log_tail("server-1");
        ensure!(
            Instant::now() < deadline,
            "the cluster is not ready: {error:#}. The log of server-1 ends:\n{}",
            tail()
        );
        tokio::time::sleep(PAUSE).await;
    }
}

/// Fetches the kubeconfig at each start, because its certificate may have been renewed.
async fn connect(cluster: &DevCluster) -> anyhow::Result<Client> {
    let text: String =
        control::call(&cluster.directory, "server-1", &NodeRequest::Kubeconfig, control::ANSWER_LIMIT).await?;
    let text = text.replace(&format!("//127.0.0.1:{API_PORT}"), &format!("//127.0.0.1:{}", cluster.api_port));
    let file = cluster.own_kubeconfig();
    if std::fs::read_to_string(&file).ok().as_ref() != Some(&text) {
        durable::write_private(&file, text.as_bytes())?;
    }
    let client = client::from_kubeconfig(&file).await?;
    client::raw::get(&client, "/readyz").await?;
    Ok(client)
}

async fn is_ready(client: &Client, name: &str, since: Option<Timestamp>) -> anyhow::Result<()> {
    let node = Api::<Node>::all(client.clone()).get(name).await?;
    let mut conditions = node.status.iter().flat_map(|status| status.conditions.iter().flatten());
    let ready = conditions.find(|condition| condition.type_ == "Ready").context("the node has no status")?;
    ensure!(ready.status == "True", "{}: {}", node.name(), ready.message.as_deref().unwrap_or_default());
    let mut taints = node.spec.iter().flat_map(|spec| spec.taints.iter().flatten());
    let is_passing = |key: &str| key.starts_with("node.kubernetes.io/") && !key.ends_with("/unschedulable");
    if let Some(taint) = taints.find(|taint| is_passing(&taint.key)) {
        bail!("{name} has the taint {}", taint.key);
    }
    let lease = Api::<Lease>::namespaced(client.clone(), "kube-node-lease").get(name).await?;
    let renewed = lease.spec.and_then(|spec| spec.renew_time).map(|time| time.0);
    ensure!(renewed >= since, "{name} has not reported since its start");
    Ok(())
}

/// See <https://github.com/kubernetes/enhancements/tree/master/keps/sig-cluster-lifecycle/generic/1755-communicating-a-local-registry>.
async fn announce_registry(client: &Client, port: u16) -> anyhow::Result<()> {
    const NAME: &str = "local-registry-hosting";
    let hosts = format!("host: \"localhost:{port}\"\nhostFromContainerRuntime: \"localhost:{port}\"\n");
    let announcement = json!({
        "apiVersion": "v1",
        "kind": "ConfigMap",
        "metadata": { "name": NAME },
        "data": { "localRegistryHosting.v1": hosts },
    });
    let api = Api::<ConfigMap>::namespaced(client.clone(), "kube-public");
    api.patch(NAME, &PatchParams::apply("coracle-dev").force(), &Patch::Apply(announcement)).unread().await?;
    Ok(())
}
