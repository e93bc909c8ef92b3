//! Makes the processes of a cluster match its record.

use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::{Context as _, bail, ensure};
use dev_description::ClusterRequest;
use jiff::Timestamp;

use crate::control::{self, NodeRequest};
use crate::readiness::{self, ClusterReadiness};
use crate::record::{DevCluster, DevNode};
use crate::{Progress, caller, contexts, driver, forwarder, image_ledger, objects, other_account, program};

pub(super) async fn create_directories(request: &ClusterRequest) -> anyhow::Result<()> {
    for directory in &request.missing_directories {
        let created = match std::fs::create_dir_all(directory) {
            Err(error) if error.kind() == std::io::ErrorKind::PermissionDenied => {
                program::output(program::as_root("mkdir").arg("-p").arg(directory)).await.map(drop)
            }
            outcome => outcome.map_err(Into::into),
        };
        created.with_context(|| format!("cannot create {} for a mount", directory.display()))?;
    }
    Ok(())
}

pub(super) async fn bring_up(
    cluster: &DevCluster,
    is_new: bool,
    limit: Option<Duration>,
    progress: Progress<'_>,
) -> anyhow::Result<ClusterReadiness> {
    if is_new {
        other_account::announce(&cluster.name)?;
    }

    let (on, off) = cluster.nodes_by_power().await;
    // A signal must not abandon the driver's programs, or a removal would miss what they create afterwards.
    let mut interrupted = std::pin::pin!(host::service::wait_for_signal());
    let is_interrupted = futures::poll!(&mut interrupted).is_ready();
    ensure!(!is_interrupted, "interrupted");

    let mut started = BTreeMap::new();
    started.extend(off.iter().map(|node| (node.name.clone(), Timestamp::now())));
    if !off.is_empty() {
        progress(&format!("starting the nodes ({})", cluster.driver.name()));
    }
    // A new node must join servers that have the new settings. A running one may be waiting for the first server.
    let is_first_on = cluster.is_on(&cluster.first_server()?).await;
    if is_first_on {
        started.extend(reconfigure(cluster, &on).await?);
    }
    switch_on(cluster, &off, is_new).await?;

    let ready = async {
        if !is_first_on {
            started.extend(reconfigure(cluster, &on).await?);
        }
        let readiness = readiness::wait(cluster, &started, limit, progress).await?;
        if !is_new {
            image_ledger::sync(cluster, &cluster.nodes()).await;
            super::jobs::resume(cluster).await;
        }
        Ok(readiness)
    };
    tokio::select! {
        biased;
        _ = interrupted => bail!("interrupted"),
        readiness = ready => readiness,
    }
}

/// Returns the nodes whose server or agent has restarted, each with the time.
async fn reconfigure(cluster: &DevCluster, nodes: &[DevNode]) -> anyhow::Result<Vec<(String, Timestamp)>> {
    let mut restarted = Vec::new();
    for node in nodes {
        let answer = control::call::<Option<Timestamp>>(
            &cluster.directory,
            &node.name,
            &NodeRequest::Apply,
            control::STOP_LIMIT,
        );
        restarted.extend(answer.await.with_context(|| node.name.clone())?.map(|time| (node.name.clone(), time)));
    }
    Ok(restarted)
}

/// Also opens the cluster's ports.
pub(super) async fn switch_on(cluster: &DevCluster, nodes: &[DevNode], is_new: bool) -> anyhow::Result<()> {
    for node in nodes {
        // The log belongs to the caller, and begins anew with each start.
        cluster.open_log(&node.name)?.set_len(0)?;
    }

    let start = async { if nodes.is_empty() { Ok(()) } else { driver::start(cluster, nodes, is_new).await } };
    // Both run to their end, so that a removal after a failure finds everything.
    let (started, needs_root) = tokio::join!(start, forwarder::follow_record(cluster));
    if started.and(needs_root)? {
        driver::bind_privileged_ports(cluster).await?;
    }
    Ok(())
}

/// The steps after which the cluster stays, even if they fail.
pub(super) async fn finish(
    cluster: &mut DevCluster,
    request: &ClusterRequest,
    progress: Progress<'_>,
) -> anyhow::Result<()> {
    contexts::make_current(cluster, &caller::kubeconfig()?)?;
    if request.manifests.is_empty() {
        return Ok(());
    }

    progress("applying the manifests");
    let client = client::from_kubeconfig(&cluster.own_kubeconfig()).await?;
    tokio::select! {
        _ = host::service::wait_for_signal() => bail!("interrupted"),
        applied = objects::apply_manifests(&client, &request.manifests) => applied,
    }
}
