//! Applies a description to a cluster that exists. Nodes stop or leave before the record changes, and everything else
//! follows the record, so a second `up` completes an interrupted one.

use std::time::Duration;

use anyhow::{anyhow, ensure};
use config::dev::{NodeAction, PortProtocol};
use dev_description::ClusterRequest;
use dev_description::plan::{self, ClusterChange};
use futures::future::LocalBoxFuture;

use super::{jobs, start};
use crate::host_settings::HostSettings;
use crate::readiness::ClusterReadiness;
use crate::record::{DevCluster, DevNode};
use crate::{Progress, caller, contexts, driver, forwarder, host_ports, objects};

/// Also starts whatever does not run, and makes the cluster's context the current one.
pub fn update<'a>(
    seen: &'a DevCluster,
    request: &'a ClusterRequest,
    progress: Progress<'a>,
) -> LocalBoxFuture<'a, anyhow::Result<(DevCluster, ClusterReadiness)>> {
    Box::pin(async move {
        let _turn = seen.lock()?;
        let mut present = DevCluster::read(seen.directory.clone())?;
        ensure!(present.description == seen.description, "another command has just changed the cluster");
        contexts::check(&caller::kubeconfig()?, &present.name, Some(&present))?;
        let changes = plan::changes(&present.description, &request.description)?;

        let mut wanted = present.clone();
        wanted.description = request.description.clone();
        wanted.description.image.clone_from(&present.description.image);
        wanted.host = HostSettings::present(&present.host)?;
        let held = held_ports(&present).await;
        host_ports::settle(&mut wanted, &held, request.expected_registry_port)?;

        let rebooted = nodes_to_reboot(&present, &changes).await;
        let opens_low_port = host_ports::HostSocket::fixed(&wanted)
            .iter()
            .any(|it| it.address.port() < 1024 && !held.contains(&it.port()));
        let changes_nodes = !rebooted.is_empty() || changes.iter().any(|it| matches!(it, ClusterChange::RemoveNode(_)));
        if opens_low_port || changes_nodes || !wanted.nodes_by_power().await.1.is_empty() {
            driver::authorize(present.driver).await?;
        }
        start::create_directories(request).await?;

        remove_nodes(&mut present, &changes, progress).await?;
        if !rebooted.is_empty() {
            progress("shutting nodes down");
            jobs::suspend(&present).await;
            driver::end(&present, NodeAction::ShutDown, &rebooted).await?;
        }
        wanted.save()?;
        match start::bring_up(&wanted, false, request.wait, progress).await {
            Ok(readiness) => start::finish(&mut wanted, request, progress).await.map(|()| (wanted, readiness)),
            Err(error) => Err(undo_settings(&present, &changes, error, progress).await),
        }
    })
}

/// The host's ports that the cluster's forwarder has now.
async fn held_ports(cluster: &DevCluster) -> Vec<(u16, PortProtocol)> {
    let Ok(forwarded) = forwarder::ports(cluster).await else { return Vec::new() };
    let own = [cluster.api_port, cluster.registry_port].map(|port| (port, PortProtocol::Tcp));
    forwarded.iter().filter_map(|port| Some((port.local?, port.protocol))).chain(own).collect()
}

async fn nodes_to_reboot(cluster: &DevCluster, changes: &[ClusterChange]) -> Vec<DevNode> {
    let mut rebooted = Vec::new();
    for node in cluster.nodes_by_power().await.0 {
        if changes.contains(&ClusterChange::Remount(node.name.clone())) {
            rebooted.push(node);
        } else if changes.contains(&ClusterChange::Reconfigure(node.name.clone()))
            && cluster.status(&node).await.is_none_or(|status| !status.can_restart)
        {
            tracing::warn!("{} runs an earlier binary, so it reboots and its pods restart", node.name);
            rebooted.push(node);
        }
    }
    rebooted
}

async fn remove_nodes(
    cluster: &mut DevCluster,
    changes: &[ClusterChange],
    progress: Progress<'_>,
) -> anyhow::Result<()> {
    for change in changes {
        let ClusterChange::RemoveNode(name) = change else { continue };
        let node = cluster.node(name)?;
        // The API must answer. An agent that leaves may be broken, so nothing waits for it.
        let mut servers = cluster.clone();
        servers.description.nodes.retain(|other| other.is_server());
        if !answers(cluster).await {
            start::bring_up(&servers, false, Some(Duration::ZERO), progress).await?;
        }

        progress(&format!("removing {name}"));
        let client = client::from_kubeconfig(&cluster.own_kubeconfig()).await?;
        if node.is_server {
            objects::delete_member(&client, &node).await?;
        }
        for action in [NodeAction::ShutDown, NodeAction::Erase] {
            driver::end(cluster, action, std::slice::from_ref(&node)).await?;
        }
        objects::delete_node(&client, &node).await?;
        cluster.description.nodes.retain(|other| other.name != node.name);
        cluster.save()?;
    }
    Ok(())
}

pub(super) async fn answers(cluster: &DevCluster) -> bool {
    let Ok(client) = client::from_kubeconfig(&cluster.own_kubeconfig()).await else { return false };
    matches!(tokio::time::timeout(crate::control::ANSWER_LIMIT, client::raw::get(&client, "/readyz")).await, Ok(Ok(_)))
}

/// Goes back to the earlier record, unless the nodes or their mounts have changed. Returns the error for the user.
async fn undo_settings(
    earlier: &DevCluster,
    changes: &[ClusterChange],
    error: anyhow::Error,
    progress: Progress<'_>,
) -> anyhow::Error {
    let is_lasting = |change: &ClusterChange| {
        matches!(change, ClusterChange::AddNode(_) | ClusterChange::RemoveNode(_) | ClusterChange::Remount(_))
    };
    if changes.is_empty() || changes.iter().any(is_lasting) {
        return error;
    }

    progress("going back to the earlier settings");
    let undone = async {
        earlier.save()?;
        start::bring_up(earlier, false, Some(Duration::ZERO), progress).await
    };
    match undone.await {
        Ok(_) => anyhow!("{error:#}\nThe cluster runs with its earlier settings"),
        Err(_) => anyhow!("{error:#}\nThe cluster has its earlier settings, but does not start with them either"),
    }
}
