//! Soon after the last fault, all servers and nodes are ready, and each story's objects are as their specs say. Then they
//! stay so.

use std::collections::BTreeSet;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use apimachinery::meta::ObjectExt as _;
use tokio::time::{Instant, sleep};

use crate::api::Api;
use crate::cluster::Cluster;
use crate::host::NODES;
use crate::node::is_ready;
use crate::stories::Stories;

const LIMIT: Duration = Duration::from_mins(2);
const LOOK_EVERY: Duration = Duration::from_secs(5);
/// The time of the loops' timers that recount and retry.
const AFTERWARDS: Duration = Duration::from_secs(30);

pub async fn check(cluster: &Cluster, api: &Api, stories: &Stories<'_>) -> Result<()> {
    let begun = Instant::now();
    loop {
        sleep(LOOK_EVERY).await;
        let outcome = async {
            check_machines(cluster, api).await?;
            stories.check().await
        };
        match outcome.await {
            Err(error) if begun.elapsed() < LIMIT => cluster.history.note("director", &format!("not yet: {error:#}")),
            outcome => return outcome,
        }
    }
}

/// While nobody changes anything, no pod comes or goes.
pub async fn check_afterwards(cluster: &Cluster, api: &Api, stories: &Stories<'_>) -> Result<()> {
    check(cluster, api, stories).await?;
    let before = pod_uids(api).await?;
    sleep(AFTERWARDS).await;

    let after = pod_uids(api).await?;
    ensure!(before == after, "afterwards, {:?} came and {:?} went", &after - &before, &before - &after);
    stories.check().await.context("afterwards")
}

async fn pod_uids(api: &Api) -> Result<BTreeSet<String>> {
    Ok(api.list("/api/v1/pods").await?.iter().map(|pod| format!("{} {}", pod.name(), pod.uid())).collect())
}

async fn check_machines(cluster: &Cluster, api: &Api) -> Result<()> {
    for server in cluster.servers() {
        cluster.api_of(server).get_text("/readyz").await.with_context(|| format!("{} is not ready", server.name))?;
    }
    ensure!(!cluster.form.has_vip() || cluster.vip_answers().await, "the cluster does not answer at its virtual IP");

    let nodes = api.list("/api/v1/nodes").await?;
    ensure!(nodes.len() == NODES.len(), "there are {} nodes", nodes.len());
    for node in &nodes {
        let cordons = usize::from(node["spec"]["unschedulable"] == true);
        ensure!(is_ready(node) && node.array_at("spec/taints").len() == cordons, "{} takes no pods", node.name());
    }

    // A restart for a setting may still be due.
    let report = api.get("/v1-coracle/settings").await?;
    for server in report.array_at("servers") {
        ensure!(server.array_at("pending").is_empty() && server["problem"].is_null(), "settings: {server}");
    }
    Ok(())
}
