//! Waits until pods can run on a cluster that has just been started. It also looks for nodes that end, which no watch reports.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use anyhow::{Context as _, bail, ensure};
use client::{Api, Cached as _, Client};
use component_base::durable;
use jiff::Timestamp;
use k8s_openapi::api::coordination::v1::Lease;
use k8s_openapi::api::core::v1::{ConfigMap, Node, ServiceAccount};

use crate::control::{self, NodeRequest};
use crate::record::{DevCluster, DevNode};
use crate::{Progress, kubeconfig, objects};

const PAUSE: Duration = Duration::from_millis(40);
/// For the first process of a node, for one request, and for the whole start.
const INIT_LIMIT: Duration = Duration::from_secs(30);
const REQUEST_LIMIT: Duration = Duration::from_secs(15);
const START_LIMIT: Duration = Duration::from_secs(300);
/// The first process of a node begins its last line like this.
const ENDED: &str = "error: ";

/// How far a cluster has come.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ClusterReadiness {
    Ready,
    /// The nodes have registered, and the caller does not wait for more.
    Registered,
    NeedsNetworkPlugin,
}

/// `started` has the nodes that have just started, each with the time. Their Nodes may still be Ready from their last run.
pub(crate) async fn wait(
    cluster: &DevCluster,
    started: &BTreeMap<String, Timestamp>,
    limit: Option<Duration>,
    progress: Progress<'_>,
) -> anyhow::Result<ClusterReadiness> {
    let deadline = Instant::now() + limit.filter(|limit| !limit.is_zero()).unwrap_or(START_LIMIT);
    wait_until_on(cluster, &cluster.nodes()).await?;
    progress("waiting for the API server");
    let client = until(cluster, deadline, async || connect(cluster).await).await?;

    let goal = match cluster.status(&cluster.first_server()?).await {
        Some(status) if status.needs_network_plugin => ClusterReadiness::NeedsNetworkPlugin,
        _ if limit == Some(Duration::ZERO) => ClusterReadiness::Registered,
        _ => ClusterReadiness::Ready,
    };
    let mut are_all_ready = true;
    for node in cluster.nodes() {
        if cluster.status(&node).await.is_some_and(|status| !status.has_kubelet) {
            continue;
        }
        progress(&format!("waiting for {}", node.name));
        let attempt = async || {
            let found = reporting_node(&client, &node.name, started.get(&node.name).copied()).await?;
            if goal == ClusterReadiness::Ready {
                check_ready(&found)?;
            }
            objects::mark_node(&client, &found, &node.description).await?;
            Ok(check_ready(&found).is_ok())
        };
        are_all_ready &= until(cluster, deadline, attempt).await?;
    }

    until(cluster, deadline, async || {
        Api::<ServiceAccount>::namespaced(client.clone(), "default").get("default").unread().await?;
        Api::<ConfigMap>::namespaced(client.clone(), "default").get("kube-root-ca.crt").unread().await?;
        objects::announce_registry(&client, cluster.registry_port).await
    })
    .await?;
    Ok(if are_all_ready { ClusterReadiness::Ready } else { goal })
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
async fn until<T>(
    cluster: &DevCluster,
    deadline: Instant,
    attempt: impl AsyncFn() -> anyhow::Result<T>,
) -> anyhow::Result<T> {
    loop {
        let error = match tokio::time::timeout(REQUEST_LIMIT, attempt()).await.map_err(Into::into).flatten() {
            Ok(value) => return Ok(value),
            Err(error) => error,
        };
        for node in cluster.nodes() {
            ensure!(
                cluster.is_running(&node).await,
                "{} has ended. Its log ends:\n{}",
                node.name,
                cluster.log_tail(&node.name)
            );
        }
        ensure!(Instant::now() < deadline, "the cluster is not ready in time: {}", error.root_cause());
        tokio::time::sleep(PAUSE).await;
    }
}

/// Fetches the kubeconfig at each start, because its certificate may have been renewed.
async fn connect(cluster: &DevCluster) -> anyhow::Result<Client> {
    let text: String = control::call(
        &cluster.directory,
        &cluster.first_server()?.name,
        &NodeRequest::Kubeconfig,
        control::ANSWER_LIMIT,
    )
    .await?;
    let text = kubeconfig::renamed(&text, &cluster.context(), &format!("https://{}", cluster.api_endpoint()))?;
    let file = cluster.own_kubeconfig();
    if std::fs::read_to_string(&file).ok().as_ref() != Some(&text) {
        durable::write_private(&file, text.as_bytes())?;
    }
    let client = client::from_kubeconfig(&file).await?;
    client::raw::get(&client, "/readyz").await?;
    Ok(client)
}

fn check_ready(node: &Node) -> anyhow::Result<()> {
    let name = node.name();
    let mut conditions = node.status.iter().flat_map(|status| status.conditions.iter().flatten());
    let ready = conditions.find(|condition| condition.type_ == "Ready").context("the node has no status")?;
    ensure!(ready.status == "True", "{name}: {}", ready.message.as_deref().unwrap_or_default());
    let mut taints = node.spec.iter().flat_map(|spec| spec.taints.iter().flatten());
    let is_passing = |key: &str| key.starts_with("node.kubernetes.io/") && !key.ends_with("/unschedulable");
    if let Some(taint) = taints.find(|taint| is_passing(&taint.key)) {
        bail!("{name} has the taint {}", taint.key);
    }
    Ok(())
}

async fn reporting_node(client: &Client, name: &str, since: Option<Timestamp>) -> anyhow::Result<Node> {
    let lease = Api::<Lease>::namespaced(client.clone(), "kube-node-lease").get(name).await?;
    let renewed = lease.spec.and_then(|spec| spec.renew_time).map(|time| time.0);
    ensure!(renewed >= since, "{name} has not reported since its start");
    Ok(Api::<Node>::all(client.clone()).get(name).await?)
}
