//! Builds the node's inventory.

use std::collections::HashMap;
use std::io;
use std::path::Path;

use client::Api;
use futures::future::join_all;
use k8s_openapi::api::core::v1::Node;
use kubelet_base::failures::in_time;
use kubelet_base::warn_once;
use volume_api::inventory::{DataRole, HeldData, InventoryRequest};
use volume_copy::holdings::{self, FoundData};

use crate::kubelet::Kubelet;

/// Fails if the disk of a requested volume hangs, because a slow disk has lost no data.
pub async fn held_data(kubelet: &Kubelet, request: &InventoryRequest) -> io::Result<Vec<HeldData>> {
    let mut roots = if request.with_others { kubelet.volume_disks.roots() } else { Default::default() };
    roots.extend(request.volumes.iter().filter(|it| it.is_valid()).map(|it| it.root.clone()));

    let mut held = Vec::new();
    let mut is_own = HashMap::from([(kubelet.config.node_name.clone(), true)]);
    for listed in join_all(roots.iter().map(|root| list_root(kubelet, root, request))).await {
        for found in listed? {
            if let Some(node) = found.node.as_ref().filter(|node| !is_own.contains_key(*node)) {
                is_own.insert(node.clone(), !node_exists(kubelet, node).await.map_err(io::Error::other)?);
            }
            if found.node.is_none_or(|node| is_own[&node]) {
                held.push(found.held);
            }
        }
    }
    Ok(held)
}

async fn list_root(kubelet: &Kubelet, root: &Path, request: &InventoryRequest) -> io::Result<Vec<FoundData>> {
    let volumes: Vec<_> = request.volumes.iter().filter(|it| it.root == root && it.is_valid()).cloned().collect();
    // The path of a hand-written volume may be anything here, such as a dead mount, and must not silence the node.
    let is_requested = volumes.iter().any(|location| !location.is_hand_written());
    let with_others = request.with_others;
    let path = root.to_owned();

    match kubelet.volume_disks.on_root(root, move || holdings::list(&path, &volumes, with_others)).await {
        // The root of a hand-written volume exists only after a restore.
        Ok(found) if found.iter().any(|it| !it.held.location.is_hand_written() || it.held.role != DataRole::Live) => {
            kubelet.volume_disks.remember(root).await;
            Ok(found)
        }
        Err(error) if !is_requested => {
            warn_once!((), error, "cannot look for the data of deleted or hand-written volumes");
            Ok(Vec::new())
        }
        outcome => outcome,
    }
}

/// Data with the name of another node lies on a shared file system. If that Node is gone, this machine has its disk now.
async fn node_exists(kubelet: &Kubelet, name: &str) -> kube::Result<bool> {
    let Some(client) = &kubelet.config.client else { return Ok(true) };
    let nodes: Api<Node> = Api::all(client.clone());
    Ok(in_time(nodes.get_metadata_opt(name)).await?.is_some())
}
